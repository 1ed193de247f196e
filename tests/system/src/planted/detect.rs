//! Runs the check of one planted bug, and repeats the run that failed without the bug.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use quorate_testkit::stdout_of;
use serde_json::Value;

use super::patch::{Check, Patch};
use super::switches::VARIABLE;

/// Ends a check that hangs. That is a failure of the run, not a detection.
const TIMEOUT: Duration = Duration::from_secs(1800);

/// The programs that were built with the switches.
#[derive(Default)]
pub(super) struct Detector {
    /// The directory of the simulator and the explorer.
    pub(super) tools: PathBuf,
    tests: Vec<Test>,
    /// Whether each command passes without a bug. Many bugs share a test or a seed.
    controls: Mutex<BTreeMap<String, bool>>,
}

struct Test {
    name: String,
    executable: PathBuf,
    /// The directory of its package.
    dir: PathBuf,
}

/// How a bug was detected.
pub(super) struct Detection {
    pub(super) check: String,
    /// The number of seeds that it took, or 0 for a test.
    pub(super) seeds: u64,
}

impl Detector {
    /// Lists the tests of the executables in Cargo's JSON messages.
    pub(super) fn add_tests(&mut self, messages: &[u8]) -> Result<()> {
        for message in serde_json::Deserializer::from_slice(messages).into_iter::<Value>() {
            let message = message?;
            let path = |key: &str| message[key].as_str().map(PathBuf::from);
            let Some(executable) =
                path("executable").filter(|_| message["profile"]["test"] == true)
            else {
                continue;
            };
            // The tests of a macro start only under Cargo, and no switch works in a macro.
            if message["target"]["kind"][0] == "proc-macro" {
                continue;
            }
            let dir = path("manifest_path").context("no manifest")?.with_file_name("");
            let listed = stdout_of(Command::new(&executable).args(["--list", "--format=terse"]))?;
            for name in listed.lines().filter_map(|line| line.strip_suffix(": test")) {
                let (executable, dir) = (executable.clone(), dir.clone());
                self.tests.push(Test { name: name.to_owned(), executable, dir });
            }
        }
        Ok(())
    }

    pub(super) fn detect(&self, patch: &Patch) -> Result<Detection> {
        let bug = patch.name.as_str();
        let mut detection = match &patch.check {
            Check::Simulator { scenario, cap, only } => {
                self.simulate(bug, scenario, *cap, only.as_deref())?
            }
            Check::Test { package, function } => self.test(bug, package, function)?,
        };
        if let Some(bound) = &patch.explore {
            let explore = || command(&self.tools.join("quorate-explore"), &["--bound", bound]);
            let failure = failure(explore(), bug)?;
            let failure =
                failure.with_context(|| format!("the explorer passes the bound {bound}"))?;
            self.control(explore())?;
            let rule = failure.split([':', ';']).nth(1).unwrap_or_default();
            detection.check += &format!("; explore --bound {bound}:{rule}");
        }
        Ok(detection)
    }

    fn simulate(
        &self,
        bug: &str,
        scenario: &str,
        cap: u64,
        only: Option<&str>,
    ) -> Result<Detection> {
        let sim = |flags: &[&str]| {
            let common = ["--no-shrink", "--jobs=1", "--scenario", scenario];
            command(&self.tools.join("quorate-sim"), &[&common, flags].concat())
        };
        let mut first = 0;
        while first < cap {
            let range = [format!("--first-seed={first}"), format!("--seeds={}", cap - first)];
            let Some(line) = failure(sim(&[&range[0], &range[1]]), bug)? else { break };
            let words: Vec<&str> = line.split(' ').map(|word| word.trim_end_matches(':')).collect();
            let ["sim", "seed", seed, "checker", checker, ..] = words[..] else {
                bail!("no seed fails, but: {line}");
            };
            first = seed.parse::<u64>()? + 1;
            let is_proof = match only {
                Some(only) if only != checker => false,
                Some(only) => failure(sim(&["--seed", seed, "--without", only]), bug)?.is_none(),
                None => true,
            };
            if is_proof {
                self.control(sim(&["--seed", seed]))?;
                let alone = only.map_or("", |_| " alone");
                let check = format!("{scenario}, seed {seed} of {cap}: {checker}{alone}");
                return Ok(Detection { check, seeds: first });
            }
        }
        bail!(
            "{} detects it in none of {cap} seeds of {scenario}",
            only.map_or("the simulator".into(), |only| format!("{only} alone"))
        )
    }

    fn test(&self, bug: &str, package: &str, function: &str) -> Result<Detection> {
        let is_named = |test: &&Test| {
            test.dir.ends_with(package) && test.name.rsplit("::").next() == Some(function)
        };
        for Test { name, executable, dir } in self.tests.iter().filter(is_named) {
            let test = || {
                let mut test = command(executable, &["--include-ignored", "--exact", name]);
                test.current_dir(dir);
                test
            };
            if !run(test(), bug)?.status.success() {
                self.control(test())?;
                return Ok(Detection { check: format!("{package} {name}"), seeds: 0 });
            }
        }
        bail!("no test named {function} fails in {package}")
    }

    /// Requires that a command passes without a bug.
    fn control(&self, command: Command) -> Result<()> {
        let key = format!("{command:?}");
        let controls = || self.controls.lock().expect("no panic holds the lock");
        let known = controls().get(&key).copied();
        let passes = known.map_or_else(|| run(command, "").map(|it| it.status.success()), Ok)?;
        controls().insert(key.clone(), passes);
        ensure!(passes, "{key} also fails without the bug");
        Ok(())
    }
}

fn command(program: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(program);
    command.args(arguments);
    command
}

fn run(mut command: Command, bug: &str) -> Result<Output> {
    quorate_testkit::run(command.env(VARIABLE, bug), TIMEOUT)
}

/// Runs the simulator or the explorer. Returns the rest of its last line if that starts with `FAIL`.
fn failure(command: Command, bug: &str) -> Result<Option<String>> {
    let output = run(command, bug)?;
    let printed = String::from_utf8_lossy(&output.stdout);
    match printed.lines().rev().find_map(|line| line.strip_prefix("FAIL ")) {
        None if !output.status.success() => bail!("it ended with {} and no result", output.status),
        failure => Ok(failure.map(str::to_owned)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scratch::write_script;

    /// Looks for a bug with a simulator in which seed 3 fails under this condition.
    fn detect(condition: &str) -> Result<String> {
        let dir = tempfile::tempdir()?;
        let fail = "echo 'FAIL sim: seed 3 checker one-vote: twice'; exit 1";
        // Executing a new file could fail while another thread's child has it open.
        write_script(&dir.path().join("new"), &format!("if {condition}; then {fail}; fi"))?;
        stdout_of(Command::new("cp").args(["new", "quorate-sim"]).current_dir(&dir))?;
        let detector = Detector { tools: dir.path().to_owned(), ..Detector::default() };
        Ok(detector.simulate("bug", "default", 20, None)?.check)
    }

    #[test]
    fn a_detection_needs_a_failure_with_the_bug_and_a_pass_without_it() {
        let found = detect(&format!("[ \"${VARIABLE}\" = bug ]"));
        assert_eq!(found.unwrap(), "default, seed 3 of 20: one-vote");
        for (condition, error) in
            [("true", "without the bug"), ("false", "none of 20"), ("exit 9", "no result")]
        {
            assert!(detect(condition).unwrap_err().to_string().contains(error), "{condition}");
        }
    }
}
