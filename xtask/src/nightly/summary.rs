//! The status listing and the summary of a journal.

use anyhow::{Result, ensure};

use super::code::Code;
use super::journal::{Attempt, History};

/// Returns a line with the state of each test.
pub(super) fn listing(history: &History, tests: &[String]) -> String {
    let line = |test: &String| {
        let state = history.result(test).or(history.attempts(test).last().copied());
        format!("{:<22}{test}\n", state.map_or("not run".to_owned(), describe))
    };
    tests.iter().map(line).collect()
}

/// Returns the attempts and logs of each test that has failed or was stopped at any time.
pub(super) fn details(history: &History, tests: &[String]) -> String {
    let mut text = String::new();
    for test in tests.iter().filter(|test| has_setback(history, test)) {
        text += &format!("{test}\n");
        for (number, attempt) in (1..).zip(history.attempts(test)) {
            let (outcome, log) = (describe(*attempt), history.log(test, number));
            text += &format!("  attempt {number}: {outcome}, {}\n", log.display());
        }
    }
    text
}

/// Returns the last line, as an error unless every test has passed.
pub(super) fn verdict(history: &History, tests: &[String], code: &Code) -> Result<String> {
    let (mut failed, mut repeated) = (Vec::new(), Vec::new());
    let (mut passed, mut total_seconds) = (0, 0);
    for test in tests {
        match history.result(test) {
            Some(Attempt::Passed { seconds }) => {
                passed += 1;
                total_seconds += seconds;
                repeated.extend(has_setback(history, test).then_some(test.as_str()));
            }
            Some(_) => failed.push(test.as_str()),
            None => {}
        }
    }
    let mut line = format!("{passed} of {} tests passed in {total_seconds} s", tests.len());
    line += &format!(" on {code}");
    for (title, names) in [("needed another attempt", &repeated), ("failed", &failed)] {
        if !names.is_empty() {
            line += &format!("; {title}: {}", names.join(", "));
        }
    }
    let remaining = tests.len() - passed - failed.len();
    if remaining > 0 {
        line += &format!("; {remaining} still to run");
    }
    ensure!(passed == tests.len(), line);
    Ok(line)
}

fn has_setback(history: &History, test: &str) -> bool {
    history.attempts(test).iter().any(|attempt| !matches!(attempt, Attempt::Passed { .. }))
}

fn describe(attempt: Attempt) -> String {
    match attempt {
        Attempt::Unfinished => "unfinished".to_owned(),
        Attempt::Passed { seconds } => format!("passed in {seconds} s"),
        Attempt::Failed { seconds } => format!("failed after {seconds} s"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nightly::journal::tests::{FAILED, PASSED, code, journal};

    #[test]
    fn the_summary_names_second_attempts_and_passes_only_when_all_have() -> Result<()> {
        let (base, code) = (tempfile::tempdir()?, code("a"));
        let first = [("clean", PASSED), ("flaky", FAILED), ("stopped", Attempt::Unfinished)];
        let second = [("flaky", PASSED), ("stopped", PASSED), ("broken", FAILED)];
        let journal = journal(base.path(), &code, &[first, second].concat());
        let history = journal.history();
        let tests = ["clean", "flaky", "stopped", "broken", "new"].map(str::to_owned);
        assert_eq!(
            verdict(history, &tests[..3], &code)?,
            "3 of 3 tests passed in 21 s on commit a; needed another attempt: flaky, stopped"
        );
        let error = verdict(history, &tests, &code).unwrap_err().to_string();
        assert!(error.ends_with("flaky, stopped; failed: broken; 1 still to run"), "{error}");
        assert!(verdict(history, &tests[4..], &code).is_err());

        let details = details(history, &tests);
        let log = history.log("flaky", 1);
        let start = format!("flaky\n  attempt 1: failed after 3 s, {}\n", log.display());
        assert!(details.starts_with(&start), "{details}");
        let listing = listing(history, &tests[3..]);
        assert_eq!(listing, "failed after 3 s      broken\nnot run               new\n");
        Ok(())
    }
}
