//! The `quorate` binary under test: built from this tree, unless `QUORATE_BIN` names another.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::step::{cargo, remove_package_variables, root, step, succeed, target};

/// The environment variable that replaces the binary in every check and benchmark.
pub const OVERRIDE: &str = "QUORATE_BIN";

/// The environment variable that seeds a power-cut build. Other builds do not contain its name.
pub const POWER_CUT_SEED: &str = "QUORATE_POWER_CUT_SEED";

/// The environment variable that replaces the power-cut build. It takes precedence over [`OVERRIDE`].
pub const POWER_CUT_OVERRIDE: &str = "QUORATE_POWER_CUT_BIN";

/// The environment variable that replaces the self-contained build, to which [`OVERRIDE`] does not
/// apply.
pub const SELF_CONTAINED_OVERRIDE: &str = "QUORATE_SELF_CONTAINED_BIN";

/// The environment variable that names a directory with the simulator and the explorer.
pub const TOOLS_OVERRIDE: &str = "QUORATE_SIM_DIR";

/// Cargo's arguments for the simulator and the explorer.
pub const BUILD_TOOLS: [&str; 7] = [
    "build",
    "--quiet",
    "--locked",
    "--profile=sim",
    "--package=quorate-sim",
    "--package=quorate-explore",
    "--features=controller",
];

const POWER_CUT: &[&str] = &["--features", "power-cut"];
const GSSAPI: &[&str] = &["--features", "gssapi"];

/// Returns the release binary.
pub fn release(check: &str) -> Result<PathBuf> {
    overridden(check)?.map_or_else(|| build(check, &target(), &[]), Ok)
}

/// Returns the binary with link-time optimization, as the packages have it.
pub fn lto(check: &str) -> Result<PathBuf> {
    overridden(check)?.map_or_else(|| build_as("lto", check, &target(), &[]), Ok)
}

/// Returns the binary for a benchmark. A smoke test does not wait for link-time optimization.
pub fn measured(check: &str, is_quick: bool) -> Result<PathBuf> {
    if is_quick { release(check) } else { lto(check) }
}

/// Returns the debug binary.
pub fn debug(check: &str) -> Result<PathBuf> {
    if let Some(path) = overridden(check)? {
        return Ok(path);
    }
    step(check, "build", || {
        succeed(cargo().args(["build", "--locked", "--package", "quorate"]))?;
        Ok(String::new())
    })?;
    Ok(target().join("debug/quorate"))
}

/// Returns the test build that keeps unsynced writes in memory. It has its own target directory, so
/// that it never replaces the release binary.
pub fn power_cut(check: &str) -> Result<PathBuf> {
    let is_set = std::env::var_os(POWER_CUT_OVERRIDE).is_some();
    let variable = if is_set { POWER_CUT_OVERRIDE } else { OVERRIDE };
    let Some(path) = named_by(variable, check)? else {
        return build(check, &target().join("power-cut"), POWER_CUT);
    };
    // An ordinary build would pass the check without ever losing a write.
    ensure!(
        contains(&path, POWER_CUT_SEED)?,
        "{variable}={} cannot simulate power cuts: build it with --features power-cut",
        path.display()
    );
    Ok(path)
}

/// Returns the build with Kerberos, which has its own target directory too.
pub fn gssapi(check: &str) -> Result<PathBuf> {
    gssapi_as("release", check)
}

/// Returns the build with Kerberos and link-time optimization, for packages.
pub fn lto_gssapi(check: &str) -> Result<PathBuf> {
    gssapi_as("lto", check)
}

/// [`OVERRIDE`] applies only if its binary has Kerberos.
fn gssapi_as(profile: &str, check: &str) -> Result<PathBuf> {
    match overridden(check)? {
        Some(path) if contains(&path, "libgssapi_krb5")? => Ok(path),
        _ => build_as(profile, check, &target().join("gssapi"), GSSAPI),
    }
}

/// Returns the images' build, which needs no shared library. It has its own target directory too.
pub fn self_contained(check: &str) -> Result<PathBuf> {
    if let Some(path) = named_by(SELF_CONTAINED_OVERRIDE, check)? {
        return Ok(path);
    }
    let dir = target().join("self-contained");
    step(check, "build", || {
        let mut build = Command::new(root().join("packaging/image/build.sh"));
        remove_package_variables(&mut build);
        build.args(["--profile", "lto", "--target-dir"]).arg(&dir);
        succeed(build.env("CARGO_BUILD_BUILD_DIR", target())).map(|()| String::new())
    })?;
    Ok(dir.join("lto/quorate"))
}

/// Returns `quorate-sim` or `quorate-explore`.
pub fn tool(name: &str) -> Result<PathBuf> {
    if let Some(dir) = std::env::var_os(TOOLS_OVERRIDE) {
        return Ok(Path::new(&dir).join(name));
    }
    succeed(cargo().args(BUILD_TOOLS))?;
    Ok(target().join("sim").join(name))
}

/// Makes Cargo build one binary, from the same crates as `cargo test --workspace`.
pub fn build_debug<'a>(cargo: &'a mut Command, name: &str, features: &str) -> &'a mut Command {
    // Any test target selects the features of the tests.
    cargo.args(["build", "--quiet", "--locked", "--workspace", "--test=scripts"]);
    cargo.args(["--bin", name, "--features", features])
}

fn contains(binary: &Path, text: &str) -> Result<bool> {
    Ok(String::from_utf8_lossy(&std::fs::read(binary)?).contains(text))
}

fn overridden(check: &str) -> Result<Option<PathBuf>> {
    named_by(OVERRIDE, check)
}

fn named_by(variable: &str, check: &str) -> Result<Option<PathBuf>> {
    let Some(value) = std::env::var_os(variable) else { return Ok(None) };
    let path = Path::new(&value).canonicalize();
    let path = path.with_context(|| format!("{variable}={}", value.display()))?;
    println!("{check}: using {variable}={}", path.display());
    Ok(Some(path))
}

fn build(check: &str, target: &Path, features: &[&str]) -> Result<PathBuf> {
    build_as("release", check, target, features)
}

fn build_as(profile: &str, check: &str, target: &Path, features: &[&str]) -> Result<PathBuf> {
    let path = target.join(profile).join("quorate");
    step(check, "build", || {
        let mut command = cargo();
        command.args(["build", "--profile", profile, "--locked", "--package", "quorate"]);
        command.args(features);
        command.arg("--target-dir").arg(target);
        // Crates that the features do not affect are compiled once for all binaries.
        command.env("CARGO_BUILD_BUILD_DIR", crate::step::target());
        succeed(&mut command)?;
        Ok(path.display().to_string())
    })?;
    ensure!(path.exists(), "cargo did not build {}", path.display());
    Ok(path)
}
