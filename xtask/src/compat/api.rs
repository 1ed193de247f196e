//! Compares the Rust API of `quorate-node` in two source trees with cargo-semver-checks.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::{reexports, removals};
use crate::step::{cargo, output, root, succeed, target};

/// A release that reads the rustdoc JSON of Rust 1.100.
const TOOL: &str = "cargo-semver-checks@0.51.0";

const RUSTDOC_FLAGS: &str = "-Zunstable-options --output-format=json --cap-lints=allow \
    --document-private-items --document-hidden-items";

/// The one crate whose API stays compatible.
const PACKAGE: &str = "quorate-node";

/// Checks the API with all of its features. Only the changes that the changelog lists may differ.
pub(super) fn check(baseline: &Path) -> Result<String> {
    if output(cargo().args(["semver-checks", "--version"])).is_err() {
        println!("compat: installing {TOOL}, which takes about ten minutes");
        succeed(cargo().args(["install", "--locked", TOOL]))?;
    }
    let old_dir = document(baseline, &baseline.join("target/api"))?;
    let new_dir = document(&root(), &target().join("compat/api"))?;
    let mut old_api = load(&old_dir, "quorate_node")?;
    let new_api = load(&new_dir, "quorate_node")?;

    let changelog = fs::read_to_string(root().join("CHANGELOG.md"))?;
    let removed = removals::listed(&changelog, super::LAST_RELEASE.0);
    for path in &removed {
        let was_exported = removals::remove(&mut old_api, path);
        ensure!(was_exported, "the changelog lists {path} as removed, but the baseline lacks it");
        let is_exported = removals::remove(&mut new_api.clone(), path);
        ensure!(!is_exported, "the changelog lists {path} as removed, but it still exists");
    }

    let mut old_api = reexports::inline(old_api, |name| load(&old_dir, name))?;
    let mut new_api = reexports::inline(new_api, |name| load(&new_dir, name))?;
    for (variant, field) in removals::added_fields(&changelog, super::LAST_RELEASE.0) {
        let exists = removals::remove_field(&mut new_api, variant, field);
        ensure!(exists, "the changelog adds {field} to {variant}, but it has no such field");
    }
    for name in removals::opened_enums(&changelog, super::LAST_RELEASE.0) {
        let was_exhaustive = removals::open_enum(&mut old_api, name);
        ensure!(was_exhaustive, "the changelog opens {name}, but the baseline has no such enum");
    }

    let mut check = cargo();
    check.args(["semver-checks", "--release-type", "minor"]);
    check.arg("--baseline-rustdoc").arg(store(&old_api, &old_dir)?);
    check.arg("--current-rustdoc").arg(store(&new_api, &new_dir)?);
    succeed(&mut check)?;
    Ok(format!("the API of {PACKAGE}, with {} listed removals", removed.len()))
}

/// Builds rustdoc JSON for the package and for Quorate's crates below it. Returns its directory.
fn document(source: &Path, target: &Path) -> Result<PathBuf> {
    let tree =
        ["tree", "--locked", "--all-features", "--edges=normal", "--prefix=none", "--package"];
    let tree = String::from_utf8(output(cargo().current_dir(source).args(tree).arg(PACKAGE))?)?;
    let mut doc = cargo();
    doc.args(["doc", "--quiet", "--locked", "--no-deps", "--lib", "--target-dir"]).arg(target);
    doc.args(["--config", "profile.dev.package.'*'.opt-level=0"]);
    doc.arg(format!("--features={PACKAGE}/serde,{PACKAGE}/security"));
    for name in tree.lines().filter_map(|line| line.split(' ').next()) {
        if name.starts_with("quorate-") {
            doc.args(["--package", name]);
        }
    }
    // JSON output is unstable. cargo-semver-checks enables it in the same way.
    succeed(
        doc.env("RUSTC_BOOTSTRAP", "1").env("RUSTDOCFLAGS", RUSTDOC_FLAGS).current_dir(source),
    )?;
    Ok(target.join("doc"))
}

fn load(dir: &Path, name: &str) -> Result<Value> {
    let file = dir.join(format!("{name}.json"));
    Ok(serde_json::from_slice(&fs::read(&file).with_context(|| file.display().to_string())?)?)
}

fn store(merged: &Value, dir: &Path) -> Result<PathBuf> {
    let file = dir.join("merged.json");
    fs::write(&file, serde_json::to_vec(merged)?)?;
    Ok(file)
}
