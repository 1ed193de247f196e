//! `quorate run` on a disk that fails while it runs: it says so, promises nothing more, and exits with its own code.

use std::process::Command;

use quorate_testkit::Process;

use crate::support::{BINARY, Home, TIMEOUT};

#[test]
fn a_disk_that_fails_while_it_runs_ends_the_process_with_code_3() {
    let home = Home::formatted("");

    // No file may grow beyond 256 KiB (512 KiB if the shell counts in larger blocks). Writes to the
    // log then fail with EFBIG, as they would on a full disk.
    let limited = r#"ulimit -f "$1"; shift; exec "$@""#;
    let blocks = (256 << 10) / 512;
    let mut command = Command::new("sh");
    command.args(["-c", limited, "sh", &blocks.to_string(), BINARY, "run", "-c", &home.config()]);
    command.args(["--workload", "inflight=8,size=2000,rate=0"]);
    let mut process = Process::start_piped("the node", &mut command, &home.node.log()).unwrap();
    let outcomes = process.stdout_lines().unwrap();
    let status = process.wait(TIMEOUT).unwrap();
    let log = home.log();
    assert_eq!(status.code(), Some(3), "{log}");
    for expected in ["File too large", ".log", "nothing was acknowledged after this failure"] {
        assert!(log.contains(expected), "no {expected:?} in\n{log}");
    }

    let outcomes: Vec<String> = outcomes.iter().collect();
    let first_unsure = outcomes.iter().position(|line| !line.starts_with("ack ")).expect("some");
    assert!(first_unsure > 10, "it worked before: {outcomes:?}");
    for line in &outcomes[first_unsure..] {
        assert!(
            line.starts_with("unknown ") || line.starts_with("notappended "),
            "nothing is acknowledged after the failure: {line}"
        );
    }
}
