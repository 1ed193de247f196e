//! Completions, man pages and the command reference.

use std::fs;
use std::process::Command;

use quorate_testkit::stdout_of;

use crate::support::{BINARY, quorate};

#[test]
fn the_command_reference_is_current() {
    let generated = stdout_of(Command::new(BINARY).env_clear().args(["generate", "markdown"]));
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/cli.md");
    assert!(
        generated.unwrap() == fs::read_to_string(page).unwrap(),
        "run: cargo run -- generate markdown > docs/reference/cli.md"
    );
}

#[test]
fn bash_completes_a_subcommand() {
    let script = r#"source <("$0" generate completions bash)
        COMP_WORDS=(quorate quorum desc) COMP_CWORD=2
        _quorate quorate desc quorum
        echo "${COMPREPLY[@]}""#;
    let completed = stdout_of(Command::new("bash").args(["-c", script, BINARY]));
    assert_eq!(completed.unwrap(), "describe\n");
}

#[test]
fn nested_commands_have_man_pages() {
    let dir = tempfile::tempdir().unwrap();
    assert!(quorate(["generate", "man", dir.path().to_str().unwrap()]).status.success());
    let page = fs::read_to_string(dir.path().join("quorate-quorum-add.1")).unwrap();
    assert!(page.contains(r"bootstrap\-controller"), "{page}");
    assert_eq!(quorate(["generate", "man", "/dev/null/man"]).status.code(), Some(1));
}

#[test]
fn no_help_page_is_wider_than_the_terminal() {
    let reference = include_str!("../../../../docs/reference/cli.md");
    let commands = Vec::from_iter(reference.lines().filter_map(|it| it.strip_prefix("## quorate")));
    assert!(commands.len() > 50);
    let mut wide = Vec::new();
    for (columns, flag) in [(60, "--help"), (80, "--help"), (80, "-h")] {
        for name in &commands {
            let mut command = Command::new(BINARY);
            command.env("COLUMNS", columns.to_string()).args(name.split_whitespace()).arg(flag);
            let page = stdout_of(&mut command).unwrap();
            wide.extend(page.lines().filter(|it| it.chars().count() > columns).map(str::to_owned));
        }
    }
    assert_eq!(wide, [""; 0]);
}
