//! Runs the code blocks of a page in one Bash session, with a new home directory and only loopback.
//!
//! Every command of an `sh` block must succeed. A `text` block lists lines that the preceding `sh`
//! block must print. A `rust,ignore` block quotes the library's guide. Any other block is an error.

use std::fmt::Write as _;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use quorate_testkit::kafka::{SERVER, STORAGE};
use quorate_testkit::{Process, Release};

use crate::markdown::{Block, Page};
use crate::step::{cargo, root, target};
use crate::{binary, confine};

const TIMEOUT: Duration = Duration::from_secs(900);

const GUIDE: &str = "crates/quorate-node/src/program.md";

/// The scripts of a Kafka release, which its Maven artifacts lack, and their main classes.
const KAFKA_SCRIPTS: [(&str, &str); 5] = [
    ("kafka-server-start.sh", SERVER),
    ("kafka-storage.sh", STORAGE),
    ("kafka-topics.sh", "org.apache.kafka.tools.TopicCommand"),
    ("kafka-console-producer.sh", "org.apache.kafka.tools.ConsoleProducer"),
    ("kafka-console-consumer.sh", "org.apache.kafka.tools.consumer.ConsoleConsumer"),
];

/// Sets up the session. `quorate dev` gets a terminal, or with brokers runs in the background and
/// gets the README's keys. The test command is not run a second time: it must be the one that CI
/// runs. `cargo install` reuses the build of `cargo run`; `dist --cargo` checks an optimized one.
const PRELUDE: &str = r#"
set -euo pipefail
trap 'echo "failed: $BASH_COMMAND" >&2' ERR
export CARGO_HOME=${CARGO_HOME:-$HOME/.cargo} RUSTUP_HOME=${RUSTUP_HOME:-$HOME/.rustup}
export HOME=$SESSION CARGO_INSTALL_ROOT=$SESSION/.cargo CARGO_NET_OFFLINE=true
export KAFKA_HOME=$SESSION/kafka PATH=$CARGO_INSTALL_ROOT/bin:$PATH
cd "$CHECKOUT"

start_dev() {
    out=$(mktemp -p "$SESSION")
    # Prints the output, with a line for each row that a terminal would show.
    rows() { sed 's/\x1b\[[0-9;?]*[a-zA-Z]/\n/g' "$out"; }
    await() { until grep -q "$1" < <(rows); do kill -0 $!; sleep 0.2; done; }
    mkfifo "$out.keys"
    if [[ $* == *--brokers* ]]; then
        "$@" <> "$out.keys" > "$out" &
        await '^ready '
        BROKERS=$(sed -n 's/^ready .*=//p' "$out")
        echo kill > "$out.keys"
        await 'fenced after'
        printf 'start\nadd\n' > "$out.keys"
        await ' brokers=4 '
        "${@:1:$#-3}" broker can-stop 12 --wait --bootstrap-server "$BROKERS" >&2
    else
        SHELL=$BASH script --quiet --flush --command "${*@Q}" /dev/null <> "$out.keys" > "$out" &
        for node in 1 2 3; do await "^$node .* \(leader\|follower\) [0-9 ]*$"; done
        echo q > "$out.keys"
        wait $!
    fi
    disown -a
    rows
}

cargo() {
    case "${QUORATE_BIN:+substitute}:$*" in
        *:test*) grep -qxE " *step cargo $*( --no-fail-fast)?" .ci/run || { echo ".ci/run lacks cargo $*" >&2; exit 1; } ;;
        ':run -- dev'*) start_dev "$CARGO" "$@" ;;
        :install*) command "$CARGO" "$@" --debug ;;
        'substitute:run -- dev'*) start_dev "$QUORATE_BIN" "${@:3}" ;;
        substitute:install*) install -D "$QUORATE_BIN" "$CARGO_INSTALL_ROOT/bin/quorate" ;;
        *) echo "the manual check cannot run: cargo $*" >&2; exit 1 ;;
    esac
}
"#;

/// Runs a page. `substitute` replaces the binary that cargo would build.
pub(super) fn run(page: &str, kafka: &Release, substitute: Option<&Path>) -> Result<String> {
    let blocks = Page::read(&root().join(page))?.blocks;
    let script = script(&blocks)?;
    fs::create_dir_all(target())?;
    let dir = tempfile::TempDir::with_prefix_in("manual-", target())?;
    let tmp = dir.path().join("tmp");
    fs::create_dir(&tmp)?;
    confine::check(&tmp)?;
    write_kafka_scripts(kafka, &dir.path().join("kafka/bin"))?;
    std::os::unix::fs::symlink(kafka.libs(), dir.path().join("kafka/libs"))?;

    let mut bash = confine::command("bash", &tmp);
    bash.arg("-c").arg(script).stdin(Stdio::null());
    crate::step::remove_package_variables(&mut bash);
    bash.env("SESSION", dir.path()).env("CHECKOUT", root());
    bash.env("CARGO", cargo().get_program()).env("CARGO_TARGET_DIR", target());
    bash.env_remove(binary::OVERRIDE).envs(substitute.map(|path| (binary::OVERRIDE, path)));
    let result = Process::spawn(page, &mut bash)?.wait(TIMEOUT).and_then(|status| {
        ensure!(status.success(), "a command failed with {status}");
        check_output(&blocks, dir.path())
    });
    result.with_context(|| format!("output and logs are in {}", dir.keep().display()))?;
    Ok(format!("{} blocks", blocks.len()))
}

/// Returns a script that runs the blocks, and saves the stdout of each in `LINE.out`.
fn script(blocks: &[Block]) -> Result<String> {
    ensure!(!blocks.is_empty(), "the page has no commands");
    let mut script = PRELUDE.to_owned();
    for Block { line, language, text, .. } in blocks {
        match language.as_str() {
            "sh" => {
                writeln!(script, "echo '  block at line {line}'")?;
                writeln!(script, "{{\n{text}}} > \"$SESSION/{line}.out\"")?;
            }
            "text" => {}
            "rust,ignore" => check_excerpt(text).with_context(|| format!("line {line}"))?,
            _ => bail!("line {line}: cannot run a {language:?} block; use sh, or text for output"),
        }
    }
    Ok(script)
}

/// Checks that the lines, without comments, are in the guide's first program, which is a doctest.
fn check_excerpt(excerpt: &str) -> Result<()> {
    fn code(line: &str) -> &str {
        line.split_once("//").map_or(line, |(before, _)| before).trim()
    }
    let blocks = Page::read(&root().join(GUIDE))?.blocks;
    let program = blocks.iter().find(|block| block.language == "rust");
    let mut lines = program.context("the guide has no program")?.text.lines();
    for quoted in excerpt.lines().map(code).filter(|line| !line.is_empty()) {
        let is_found = lines.any(|line| code(line) == quoted);
        ensure!(is_found, "the program in {GUIDE} lacks {quoted:?}");
    }
    Ok(())
}

fn check_output(blocks: &[Block], dir: &Path) -> Result<()> {
    let mut output = String::new();
    for Block { line, language, text, .. } in blocks {
        if language == "sh" {
            output = fs::read_to_string(dir.join(format!("{line}.out")))
                .with_context(|| format!("line {line}: the block did not run"))?;
        } else if language == "text" {
            let mut printed = output.lines();
            for expected in text.lines() {
                let is_printed = printed.any(|actual| shape(actual) == shape(expected));
                ensure!(is_printed, "line {line}: expected {expected:?} in {output:?}");
            }
        }
    }
    Ok(())
}

/// Masks what differs between runs in a field of `quorum describe`: ids, and all numbers but the
/// count of tolerated failures. The lines of `dev` and of a preview are compared by their words.
fn shape(line: &str) -> String {
    let marks = [" leads epoch ", " fenced after ", " to copy: ", "WritesAsLeader"];
    let is_row = line.starts_with(|c: char| c.is_ascii_digit()) && line.contains("   ");
    if is_row || marks.iter().any(|mark| line.contains(mark)) {
        return words(line);
    }
    let is_field =
        line.split_once(":  ").is_some_and(|(name, _)| name.chars().all(char::is_alphabetic));
    if !is_field || line.starts_with("FailuresTolerated:") {
        return line.to_owned();
    }
    let is_word = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
    let parts = line.split_inclusive(|c| !is_word(c)).map(|part| {
        let word = part.trim_end_matches(|c| !is_word(c));
        let varies = word.len() == 22 || word.parse::<i64>().is_ok();
        if varies { part.replacen(word, "*", 1) } else { part.to_owned() }
    });
    parts.collect()
}

/// Masks the numbers with their units, the roles and the widths of the columns.
fn words(line: &str) -> String {
    let masked = line.split_whitespace().map(|word| match word.trim_end_matches("/s") {
        "bytes" | "KiB" | "MiB" => "UNIT",
        "leader" | "follower" => "ROLE",
        number if number.trim_matches(['<', ':']).parse::<f64>().is_ok() => "NUMBER",
        _ => word,
    });
    masked.collect::<Vec<_>>().join(" ")
}

fn write_kafka_scripts(kafka: &Release, bin: &Path) -> Result<()> {
    fs::create_dir_all(bin)?;
    for (name, class) in KAFKA_SCRIPTS {
        let level = if class == SERVER { "info" } else { "error" };
        let mut java = kafka.jvm();
        java.arg(format!("-Dorg.slf4j.simpleLogger.defaultLogLevel={level}"));
        // The pages leave the broker's buffers at their defaults.
        java.args(["-Xmx1g", class]);
        let mut text = "#!/bin/sh\nexec java".to_owned();
        for argument in java.get_args() {
            write!(text, " '{}'", argument.to_string_lossy().replace('\'', r"'\''"))?;
        }
        fs::write(bin.join(name), text + " \"$@\"\n")?;
        fs::set_permissions(bin.join(name), Permissions::from_mode(0o755))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Runs a page that needs no network, in a checkout whose CI runs `cargo test --all`.
    fn run_page(markdown: &str) -> Result<()> {
        let blocks = Page::parse(markdown).blocks;
        let dir = tempfile::tempdir()?;
        fs::create_dir(dir.path().join(".ci"))?;
        fs::write(dir.path().join(".ci/run"), "step cargo test --all\n")?;
        let mut bash = Command::new("bash");
        bash.arg("-c").arg(script(&blocks)?).env("CARGO", "echo").env_remove(binary::OVERRIDE);
        bash.envs(["HOME", "SESSION", "CHECKOUT"].map(|name| (name, dir.path())));
        quorate_testkit::stdout_of(&mut bash)?;
        check_output(&blocks, dir.path())
    }

    #[test]
    fn blocks_share_a_shell_and_call_cargo() {
        let page = "```sh\nA=x\ncargo test --all\n```\n\
                    ```sh\ncargo install $A\n```\n```text\ninstall x --debug\n```";
        run_page(page).expect("a valid page");
    }

    #[test]
    fn the_rows_of_a_table_may_differ_in_numbers_roles_and_widths() {
        let page = "```sh\necho '1   leader 9 KiB/s'\n```\n```text\n2    follower 0.5 bytes/s\n```";
        run_page(page).expect("the same shape");
    }

    #[test]
    fn no_block_or_failure_is_skipped() {
        for page in [
            "No commands.",
            "```rust,ignore\nnot_in_the_guide();\n```",
            "```sh\necho node 1 leads epoch 1\n```\n```text\nnode 1 leads epoch 1 (more)\n```",
            "```sh\necho '1   held'\n```\n```text\n1   active\n```",
            "    true",
            "```console\ntrue\n```",
            "```sh\nfalse | cat\ntrue\n```",
            "```sh\necho $UNSET_PLACEHOLDER\n```",
            "```sh\nexit\n```\n```sh\ntrue\n```",
            "```sh\necho a\n```\n```text\nb\n```",
            "```sh\necho 'FailuresTolerated:  0'\n```\n```text\nFailuresTolerated:  1\n```",
            "```sh\necho 'Field:  1 up'\n```\n```text\nField:  1 down\n```",
            "```sh\ncargo test\n```",
            "```sh\ncargo doc\n```",
            "```sh\ncargo run -- dev\n```",
        ] {
            assert!(run_page(page).is_err(), "{page}");
        }
    }
}
