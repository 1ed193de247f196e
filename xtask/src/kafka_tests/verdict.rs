//! The comparison of Quorate's results with Java's. Each variant counts as a test.

use std::collections::BTreeMap;
use std::fmt;

use super::CHECK;
use super::lists::{Reasons, Test};
use super::results::{Outcome, Run, brief};

#[derive(Default)]
pub(super) struct Verdict {
    /// The number of resumed methods that ran with a different binary.
    pub(super) other_builds: usize,
    quorate: Counts,
    java: Counts,
    /// The number of skipped tests by reason.
    skipped: BTreeMap<String, usize>,
    inapplicable: Vec<String>,
    repeated: Vec<String>,
    errors: Vec<String>,
}

#[derive(Default)]
struct Counts {
    passed: usize,
    run: usize,
}

impl Verdict {
    /// Adds one method. `java` has no variants if the baseline did not run.
    pub(super) fn add(&mut self, test: &Test, quorate: &Run, java: &Run, reasons: &Reasons) {
        for (counts, run) in [(&mut self.quorate, quorate), (&mut self.java, java)] {
            counts.passed += run.passes();
            counts.run += run.passes() + run.failures().count();
        }
        let errors = self.errors.len();
        self.errors.extend(quorate.crash.iter().map(|line| format!("{test}: {}", brief(line))));
        for (name, outcome) in &java.variants {
            if *outcome == Outcome::Passed && quorate.variants.get(name) != Some(outcome) {
                let summary = quorate.summary();
                self.errors
                    .push(format!("{test}: {name} passes only with Java; Quorate {summary}"));
            }
        }
        for (name, outcome) in &quorate.variants {
            match (outcome, java.variants.get(name)) {
                (Outcome::Passed, _) | (_, Some(Outcome::Passed)) => {}
                (Outcome::Skipped(why), _) => *self.skipped.entry(why.clone()).or_default() += 1,
                (Outcome::Failed(failure), baseline) => {
                    match (reasons.find(test, failure), baseline) {
                        (Some(reason), Some(Outcome::Failed(_))) => {
                            self.inapplicable.push(format!("{test}: {reason}"));
                        }
                        (Some(_), _) => self.errors.push(format!("{test} has no Java result")),
                        (None, _) => self.errors.push(format!(
                            "{test} fails without a reason in inapplicable.txt: {}",
                            brief(failure)
                        )),
                    }
                }
            }
        }
        if quorate.variants.is_empty() {
            self.errors.push(format!("{test} did not run"));
        } else if reasons.lists(test) && !quorate.failed() {
            self.errors.push(format!("{test} does not fail: remove it from inapplicable.txt"));
        }
        if let Some(failure) = &quorate.first_failure
            && self.errors.len() == errors
            && reasons.find(test, failure).is_none()
        {
            self.repeated.push(format!("{test}: {}", brief(failure)));
        }
    }

    pub(super) fn is_pass(&self) -> bool {
        self.errors.is_empty()
    }

    pub(super) fn print(&self) {
        for (reason, count) in &self.skipped {
            println!("{CHECK}: skipped {count}: {reason}");
        }
        for (label, lines) in [
            ("cannot apply", &self.inapplicable),
            ("needed a second attempt", &self.repeated),
            ("error", &self.errors),
        ] {
            lines.iter().for_each(|line| println!("{CHECK}: {label}: {line}"));
        }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Quorate passed {} of {}, Java {} of {}; {} cannot apply, {} skipped, {} needed a \
             second attempt, {} errors",
            self.quorate.passed,
            self.quorate.run,
            self.java.passed,
            self.java.run,
            self.inapplicable.len(),
            self.skipped.values().sum::<usize>(),
            self.repeated.len(),
            self.errors.len()
        )?;
        match self.other_builds {
            0 => Ok(()),
            count => write!(f, "; {count} resumed methods ran with another build"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Outcome::{Failed, Passed, Skipped};
    use super::*;

    fn judge(quorate: &[Outcome], java: &[Outcome], is_listed: bool) -> Verdict {
        let tests = [Test { class: "a.B".into(), method: "c".into() }];
        let lines = Vec::from_iter(is_listed.then(|| "B.c | inside | Reads a metric.".to_owned()));
        let run = |outcomes: &[Outcome]| Run {
            variants: (0..).map(|n: u8| n.to_string()).zip(outcomes.to_vec()).collect(),
            ..Run::default()
        };
        let mut verdict = Verdict::default();
        verdict.add(&tests[0], &run(quorate), &run(java), &Reasons::parse(&lines, &tests).unwrap());
        verdict
    }

    fn inside() -> Outcome {
        Failed("needs a metric inside the controller".into())
    }

    #[test]
    fn nothing_excuses_a_variant_that_passes_only_with_java() {
        assert!(judge(&[Passed], &[Passed], false).is_pass());
        assert!(!judge(&[inside()], &[Passed], true).is_pass());
        assert!(!judge(&[inside(), Passed], &[Passed, inside()], true).is_pass());
        assert!(!judge(&[Skipped("why".into())], &[Passed], false).is_pass());
        assert!(!judge(&[Passed], &[Passed, Passed], false).is_pass());
    }

    #[test]
    fn a_failure_needs_its_own_reason_and_a_failed_baseline() {
        assert_eq!(
            judge(&[inside(), Passed, Skipped("why".into())], &[inside()], true).to_string(),
            "Quorate passed 1 of 2, Java 0 of 1; 1 cannot apply, 1 skipped, 0 needed a second \
             attempt, 0 errors"
        );
        assert!(!judge(&[inside()], &[inside()], false).is_pass());
        assert!(!judge(&[inside()], &[], true).is_pass());
        assert!(!judge(&[Failed("expected 3".into())], &[inside()], true).is_pass());
    }

    #[test]
    fn a_crash_is_an_error_even_if_the_test_passes() {
        let test = Test { class: "a.B".into(), method: "c".into() };
        let variants = [("c".to_owned(), Passed)].into();
        let run = Run { variants, crash: Some("panicked at".into()), ..Run::default() };
        let mut verdict = Verdict::default();
        verdict.add(&test, &run, &Run::default(), &Reasons::parse(&[], &[]).unwrap());
        assert!(!verdict.is_pass());
    }

    #[test]
    fn an_outdated_reason_and_an_empty_run_are_errors() {
        assert!(!judge(&[Passed], &[], true).is_pass());
        assert!(!judge(&[], &[], false).is_pass());
    }
}
