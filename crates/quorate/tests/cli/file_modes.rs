//! The modes of the directories that Quorate creates, and the warning about open ones.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use quorate_testkit::run;

use crate::support::{BINARY, Home, TIMEOUT, success};

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o7777
}

fn chmod(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

fn shell(script: &str) {
    success(&run(Command::new("sh").args(["-c", script]), TIMEOUT).unwrap());
}

#[test]
fn new_directories_are_closed_to_others_and_keep_the_groups_access() {
    for (umask, parent, own, file) in [
        ("022", 0o2755, 0o2750, 0o640),
        ("002", 0o2775, 0o2770, 0o640),
        ("077", 0o2700, 0o2700, 0o600),
    ] {
        let volume = tempfile::tempdir().unwrap();
        chmod(volume.path(), 0o2777);
        let data = volume.path().join("parent/data");
        let home = Home::new(&format!("log.dirs={}", data.display()));
        shell(&format!(
            "umask {umask}; '{BINARY}' format -t c -s --layout 4.0 -c '{}'",
            home.config()
        ));
        let paths = [
            "",
            "parent",
            "parent/data",
            "parent/data/__cluster_metadata-0",
            "parent/data/bootstrap.checkpoint",
        ];
        assert_eq!(paths.map(|it| mode(&volume.path().join(it))), [0o2777, parent, own, own, file]);
    }
}

#[test]
fn a_log_that_others_can_read_gets_a_warning_with_the_command_that_ends_it() {
    // The temporary directory of the user may be closed.
    let parent = tempfile::tempdir_in("/tmp").unwrap();
    let data = parent.path().join("it's data");
    let log_dir = data.join("__cluster_metadata-0");
    fs::create_dir(&data).unwrap();
    [parent.path(), &data].into_iter().for_each(|dir| chmod(dir, 0o755));
    let mut home = Home::new(&format!("log.dirs={}", data.display()));
    home.format(&["-s", "--layout", "4.0"]);
    let mut command = || {
        home.lead();
        home.stop();
        let log = home.log();
        let line = log.lines().find(|line| line.contains("other users can read"));
        line.map(|line| line.split_once("run: ").unwrap().1.to_owned())
    };
    assert_eq!((command(), mode(&data)), (None, 0o755));

    // The modes of Kafka's files.
    chmod(&log_dir, 0o755);
    chmod(&log_dir.join("00000000000000000000.log"), 0o644);
    chmod(&data.join("bootstrap.checkpoint"), 0o644);
    chmod(parent.path(), 0o750);
    assert_eq!(command(), None);
    chmod(parent.path(), 0o711);
    let fix = command().unwrap();
    assert_eq!(mode(&log_dir), 0o755);
    shell(&fix);
    assert_eq!(command(), None);
}
