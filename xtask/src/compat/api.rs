//! Compares the public Rust API of two source trees with cargo-semver-checks.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::reexports;
use crate::step::{cargo, output, root, succeed, target};

/// A release that reads the rustdoc JSON of Rust 1.100.
const TOOL: &str = "cargo-semver-checks@0.51.0";

const RUSTDOC_FLAGS: &str = "-Zunstable-options --output-format=json --cap-lints=allow \
    --document-private-items --document-hidden-items";

/// The libraries in `crates` whose API may change.
const UNSTABLE: [&str; 2] = ["quorate-balance", "quorate-offline"];

/// The features of each library, by package name.
type Libraries = BTreeMap<String, Vec<String>>;

/// Checks every library of the baseline, with all of the baseline's features enabled.
pub(super) fn check(baseline: &Path) -> Result<String> {
    if output(cargo().args(["semver-checks", "--version"])).is_err() {
        println!("compat: installing {TOOL}, which takes about ten minutes");
        succeed(cargo().args(["install", "--locked", TOOL]))?;
    }
    let old = libraries(baseline)?;
    let mut new = libraries(&root())?;
    // Cargo fails if one of the baseline's packages or features is gone.
    new.extend(old.clone());
    let old_docs = document(baseline, &old, &baseline.join("target/api"))?;
    let new_docs = document(&root(), &new, &target().join("compat/api"))?;
    let mut broken = Vec::new();
    for package in old.keys() {
        println!("compat: {package}");
        let mut check = cargo();
        check.args(["semver-checks", "--release-type", "minor"]);
        check.arg("--baseline-rustdoc").arg(with_reexports(&old_docs, package)?);
        check.arg("--current-rustdoc").arg(with_reexports(&new_docs, package)?);
        if !check.status()?.success() {
            broken.push(package.as_str());
        }
    }
    ensure!(broken.is_empty(), "cargo-semver-checks failed for {}", broken.join(", "));
    Ok(format!("the API of {} crates", old.len()))
}

/// Returns the libraries whose API stays compatible.
fn libraries(source: &Path) -> Result<Libraries> {
    let arguments = ["metadata", "--no-deps", "--format-version=1"];
    let metadata: Value =
        serde_json::from_slice(&output(cargo().current_dir(source).args(arguments))?)?;
    // `publish` cannot decide: 0.1.0 set it to false everywhere.
    let crates = Path::new(metadata["workspace_root"].as_str().context("no root")?).join("crates");
    let mut libraries = Libraries::new();
    for package in metadata["packages"].as_array().context("no packages")? {
        let manifest = Path::new(package["manifest_path"].as_str().context("no manifest")?);
        if !manifest.starts_with(&crates) || UNSTABLE.iter().any(|name| package["name"] == *name) {
            continue;
        }
        let mut targets = package["targets"].as_array().context("no targets")?.iter();
        if targets.any(|it| matches!(it["kind"][0].as_str(), Some("lib" | "proc-macro"))) {
            let features = package["features"].as_object().context("no features")?.keys();
            let name = package["name"].as_str().context("no package name")?;
            libraries.insert(name.to_owned(), features.cloned().collect());
        }
    }
    ensure!(!libraries.is_empty(), "no libraries in {}", crates.display());
    Ok(libraries)
}

/// Builds rustdoc JSON, and returns its directory.
fn document(source: &Path, libraries: &Libraries, target: &Path) -> Result<PathBuf> {
    let mut doc = cargo();
    doc.args(["doc", "--quiet", "--locked", "--no-deps", "--lib", "--target-dir"]).arg(target);
    doc.args(["--config", "profile.dev.package.'*'.opt-level=0"]);
    for (package, features) in libraries {
        doc.args(["--package", package]);
        doc.args(features.iter().map(|feature| format!("--features={package}/{feature}")));
    }
    // JSON output is unstable. cargo-semver-checks enables it in the same way.
    succeed(
        doc.env("RUSTC_BOOTSTRAP", "1").env("RUSTDOCFLAGS", RUSTDOC_FLAGS).current_dir(source),
    )?;
    Ok(target.join("doc"))
}

fn with_reexports(docs: &Path, package: &str) -> Result<PathBuf> {
    let load = |name: &str| -> Result<Value> {
        let file = docs.join(format!("{name}.json"));
        Ok(serde_json::from_slice(&fs::read(&file).with_context(|| file.display().to_string())?)?)
    };
    let merged = reexports::inline(load(&package.replace('-', "_"))?, load)?;
    let file = docs.join(format!("{package}.merged.json"));
    fs::write(&file, serde_json::to_vec(&merged)?)?;
    Ok(file)
}
