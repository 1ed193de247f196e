//! Steps of a check: each is announced, timed, and shows what its command prints.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Context, Result, bail};

use crate::case::Stage;

/// Runs one step of a check and says how long it took. The error of a failed step begins with its name.
pub fn step(check: &str, name: &str, work: impl FnOnce() -> Result<String>) -> Result<()> {
    println!("{check}: {name} ...");
    let start = Instant::now();
    let result = work();
    let seconds = start.elapsed().as_secs_f64();
    match result {
        Ok(figures) if figures.is_empty() => println!("{check}: {name} ok, {seconds:.1} s"),
        Ok(figures) => println!("{check}: {name} ok, {seconds:.1} s, {figures}"),
        Err(error) => {
            println!("{check}: {name} failed, {seconds:.1} s");
            return Err(error.context(name.to_owned()));
        }
    }
    Ok(())
}

impl Stage {
    /// Runs a step that returns a value beside its summary.
    pub(crate) fn step_for<T>(
        &self,
        name: &str,
        work: impl FnOnce() -> Result<(T, String)>,
    ) -> Result<T> {
        let mut result = None;
        self.step(name, || {
            let (value, summary) = work()?;
            result = Some(value);
            Ok(summary)
        })?;
        result.context("the step did not run")
    }
}

/// The cargo that runs us, in the root of the workspace.
pub fn cargo() -> Command {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    remove_package_variables(&mut command);
    command.current_dir(root()).stdin(Stdio::null());
    command
}

/// Removes the variables that Cargo sets for this program. In a nested build, they would make build
/// scripts run again.
pub fn remove_package_variables(command: &mut Command) {
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(&name);
        }
    }
}

/// Runs a command whose output goes to ours.
pub fn succeed(command: &mut Command) -> Result<()> {
    let name = command.get_program().to_string_lossy().into_owned();
    let status = command.status().with_context(|| format!("{name} does not start"))?;
    if !status.success() {
        bail!("{} ended with {status}", describe(command));
    }
    Ok(())
}

/// Runs a command and returns what it printed to stdout.
pub fn output(command: &mut Command) -> Result<Vec<u8>> {
    let name = command.get_program().to_string_lossy().into_owned();
    let output = command
        .stderr(Stdio::inherit())
        .output()
        .with_context(|| format!("{name} does not start"))?;
    if !output.status.success() {
        bail!("{} ended with {}", describe(command), output.status);
    }
    Ok(output.stdout)
}

/// The root of the workspace.
pub fn root() -> PathBuf {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    package.ancestors().nth(2).unwrap_or(package).to_owned()
}

/// The folder that cargo builds into, absolute.
pub fn target() -> PathBuf {
    match std::env::var_os("CARGO_TARGET_DIR") {
        Some(dir) => root().join(dir),
        None => root().join("target"),
    }
}

/// The command as one would type it.
fn describe(command: &Command) -> String {
    let program = Path::new(command.get_program()).file_name().unwrap_or_default();
    let words = std::iter::once(program).chain(command.get_args());
    words.map(|word| word.to_string_lossy()).collect::<Vec<_>>().join(" ")
}

/// Installs Rust's standard library for another platform, if it is missing.
pub fn add_rust_target(name: &str) -> Result<()> {
    let mut rustc = Command::new("rustc");
    rustc.current_dir(root()).args(["--print", "target-libdir", "--target", name]);
    if Path::new(String::from_utf8(output(&mut rustc)?)?.trim()).exists() {
        return Ok(());
    }
    succeed(Command::new("rustup").current_dir(root()).args(["target", "add", name]))
        .with_context(|| format!("install Rust's standard library for {name}"))
}
