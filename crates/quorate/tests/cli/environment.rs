//! The defaults of `--bootstrap-controller` and `--command-config`.

use std::process::{Command, Output};

use quorate_testkit::{closed_port, run};

use crate::support::{BINARY, Home, TIMEOUT, refusal, success, text, wait_until};

fn quorate_with(controllers: &str, config: &str, args: &[&str]) -> Output {
    let mut command = Command::new(BINARY);
    command.env("QUORATE_BOOTSTRAP_CONTROLLER", controllers).env("QUORATE_COMMAND_CONFIG", config);
    run(command.args(args), TIMEOUT).unwrap()
}

#[test]
fn the_variables_are_defaults_only_for_commands_that_need_a_quorum() {
    let (mut home, dir) = (Home::formatted(""), tempfile::tempdir().unwrap());
    home.lead();
    let (endpoint, config, stopped) = (home.endpoint(), home.config(), Home::new(""));
    let [backup, absent] = ["backup", "absent"].map(|it| dir.path().join(it).display().to_string());
    let take = ["backup", "--force", "--output", &backup];
    wait_until("a backup", || quorate_with(&endpoint, "", &take).status.success());
    for (controllers, config) in [(&*endpoint, ""), ("", &config), (&endpoint, &stopped.config())] {
        let run = |args: &[&str]| quorate_with(controllers, config, args);
        for args in [&take[..], &["metadata"], &["quorum", "describe"], &["broker", "list"]] {
            success(&run(args));
        }
        success(&run(&["snapshot", "create"]));
        assert!(text(&run(&["doctor", "--json"]).stdout).contains(r#""leaderId":1"#));
    }
    success(&quorate_with("invalid", "", &["metadata", "--bootstrap-controller", &endpoint]));
    success(&quorate_with("invalid", &absent, &["metadata", "--command-config", &config]));

    let both = format!("127.0.0.1:{}, {endpoint}", closed_port());
    success(&quorate_with(&both, "", &["metadata"]));
    for (controllers, config, args, expected) in [
        ("", "", &["doctor"][..], "--bootstrap-controller is required"),
        ("", "", &["metadata"], "--directory or --snapshot"),
        ("invalid", "", &["doctor"], "QUORATE_BOOTSTRAP_CONTROLLER has invalid"),
        (&endpoint, &absent, &["doctor"], "QUORATE_COMMAND_CONFIG names this file"),
        (&both, "", &["snapshot", "create"], "choose the node"),
    ] {
        let error = refusal(&quorate_with(controllers, config, args));
        assert!(error.contains(expected), "{error}");
    }

    home.stop();
    let (data, voters) = (home.data().display().to_string(), format!("1@{endpoint}"));
    for args in [
        &["metadata", "--directory", &data][..],
        &["backup", "--verify", &backup],
        &["recover", "--source", &data, "--voters", &voters],
        &["restore", "--backup", &backup, "--voters", &voters],
    ] {
        success(&quorate_with("invalid", &absent, args));
    }
}
