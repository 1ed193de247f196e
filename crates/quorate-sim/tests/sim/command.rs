//! The command: the same seed is the same run in another process, and an interrupted run goes on where it was.

use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

const SIM: &str = env!("CARGO_BIN_EXE_quorate-sim");

fn sim(arguments: &[&str]) -> Output {
    Command::new(SIM).args(arguments).output().unwrap()
}

fn last_line(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).lines().last().unwrap_or_default().to_owned()
}

fn compare_processes(seeds: &str) {
    let output = sim(&["--seeds", seeds, "--against", SIM]);
    let last = last_line(&output);
    assert!(output.status.success(), "{last}");
    let expected = format!("PASS sim: default: {seeds} seeds give the same digests");
    assert!(last.starts_with(&expected), "{last}");
}

#[test]
fn two_processes_agree_on_every_seed() {
    compare_processes("1");
}

#[test]
#[ignore = "slow; the gate runs it"]
fn two_processes_agree_on_every_seed_in_full() {
    compare_processes("3");
}

#[test]
#[ignore = "slow; the gate runs it"]
fn a_run_that_is_killed_goes_on_where_it_was() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("done");
    let resume = ["--resume", file.to_str().unwrap(), "--scenario", "slow-start", "--seeds"];
    let mut endless = Command::new(SIM);
    let mut first = endless.args(resume).arg("100000").stdout(Stdio::null()).spawn().unwrap();
    let patience = Instant::now() + Duration::from_secs(600);
    while !file.exists() {
        assert!(Instant::now() < patience, "nothing is noted");
        std::thread::sleep(Duration::from_millis(20));
    }
    first.kill().unwrap();
    first.wait().unwrap();
    let seeds = (noted(&file) + 50).to_string();
    let resumed = [&resume[..], &[&seeds]].concat();

    let rest = sim(&resumed);
    let whole = sim(&resumed[2..]);
    assert!(rest.status.success() && whole.status.success());
    let digest = |output: &Output| last_line(output).rsplit_once("events").unwrap().1.to_owned();
    assert_eq!(digest(&rest), digest(&whole), "records and digest");
    assert!(last_line(&rest).contains(&format!("{seeds} seeds,")));
    assert_eq!(noted(&file).to_string(), seeds);
    // All is done: a third start runs nothing.
    assert_eq!(digest(&sim(&resumed)), digest(&whole));
}

fn noted(file: &Path) -> u64 {
    let text = std::fs::read_to_string(file).unwrap();
    text.lines().nth(1).unwrap().split(' ').next().unwrap().parse().unwrap()
}

#[test]
fn a_range_can_start_at_any_seed() {
    let digest = |flags: &[&str]| {
        let last = last_line(&sim(&[&["--scenario", "slow-start"], flags].concat()));
        last.rsplit_once("digest ").expect(&last).1.to_owned()
    };
    let from = |first| digest(&["--seeds", "1", "--first-seed", first]);
    assert_eq!(from("900000000000000"), digest(&["--seed", "900000000000000"]));
    assert_ne!(from("900000000000000"), from("0"));
    assert!(last_line(&sim(&["--first-seed", &u64::MAX.to_string()])).contains("leaves fewer"));
}

#[test]
#[ignore = "slow; the gate runs it"]
fn a_run_for_coverage_ends_early_only_if_no_event_can_be_rare() {
    let run = |scenario, seeds| {
        last_line(&sim(&["--scenario", scenario, "--seeds", seeds, "--until-covered"]))
    };
    let uncovered = run("default", "1");
    assert!(uncovered.starts_with("FAIL sim: in less than 1 % of the seeds: "), "{uncovered}");
    // This scenario has no rare event of its own.
    let covered = run("slow-start", "1000");
    assert!(covered.starts_with("PASS sim: slow-start: 20 seeds,"), "{covered}");
    // One percent is 21 seeds here, so the first group cannot be enough.
    let longer = run("retired", "2100");
    assert!(longer.starts_with("PASS") && !longer.contains(": 20 seeds,"), "{longer}");
}

#[test]
fn unknown_names_are_told_with_the_known_ones() {
    let output = sim(&["--without", "one-vot"]);
    assert!(!output.status.success());
    let last = last_line(&output);
    assert!(
        last.starts_with("FAIL sim: no checker is named one-vot") && last.contains("one-vote,")
    );
    let listed = sim(&["--list"]);
    let listed = String::from_utf8_lossy(&listed.stdout).into_owned();
    assert!(listed.contains("checker one-vote\n") && listed.contains("\npower-cuts "));
}
