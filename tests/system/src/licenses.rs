//! Checks the third-party licence texts of a package or an image against its binary.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};

/// Requires texts in `dir` for each entry of its list, and an entry for each crate whose source path
/// is in the binary. Panic messages put those paths there.
pub fn check(binary: &Path, dir: &Path) -> Result<()> {
    let list = fs::read_to_string(dir.join("README"))?;
    let listed: BTreeSet<_> = list.lines().filter_map(|it| Some(it.split_once(": ")?.0)).collect();
    for name in &listed {
        let has_text = fs::read_dir(dir.join(name)).is_ok_and(|mut files| files.next().is_some());
        ensure!(has_text, "{} has no licence text for {name}", dir.display());
    }
    let bytes = fs::read(binary)?;
    let text = String::from_utf8_lossy(&bytes);
    let paths = text.split("/registry/src/").skip(1);
    let linked: BTreeSet<_> = paths.filter_map(|path| path.split('/').nth(1)).collect();
    ensure!(linked.iter().any(|name| name.starts_with("tokio-")), "the binary names no crates");
    let missing: Vec<_> = linked.difference(&listed).collect();
    ensure!(missing.is_empty(), "{} does not list {missing:?}", dir.display());
    Ok(())
}
