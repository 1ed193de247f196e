//! `README.md` names a test, script or step for each row of two pages in `docs/protocol`.

use std::path::{Path, PathBuf};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// What stands between backticks.
fn names(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// Whether the name is of something that must exist, and does.
fn is_found(name: &str) -> bool {
    if let Some((file, test)) = name.split_once("::") {
        let path = match file.strip_suffix(".rs") {
            Some(_) => root().join("crates").join(file),
            None => root().join(format!("crates/quorate-node/tests/node/hazards/{file}.rs")),
        };
        let source = read(&path);
        let source = source.replace("#[ignore = \"slow; the gate runs it\"]", "");
        let tests = source.split("#[test]").skip(1);
        let wanted = format!("fn {test}()");
        assert!(
            tests.into_iter().any(|test| test.trim_start().starts_with(&wanted)),
            "{} has no test {test}",
            path.display()
        );
        return true;
    }
    if name.ends_with(".txt") {
        let path = root().join("crates/quorate-core/tests/scripts").join(name);
        assert!(path.is_file(), "no script {}", path.display());
        return true;
    }
    if let Some((check, step)) = name.split_once(": ") {
        let file = if ["follow", "lead"].contains(&check) { "mixed" } else { check };
        let path = root().join(format!("tests/system/src/interop/{file}.rs"));
        assert!(read(&path).contains(&format!("\"{step}")), "{} has no {step:?}", path.display());
        return true;
    }
    false
}

/// The numbered rows of a page's tables, with their numbers or letters.
fn rows(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let cells = text.lines().filter_map(|line| line.strip_prefix("| ")?.split_once(" | "));
    cells.filter(|(key, _)| key.len() <= 3)
}

#[test]
fn every_test_that_is_named_exists() {
    let index = read(&root().join("crates/quorate-node/tests/node/hazards/README.md"));
    let found = names(&index).filter(|name| is_found(name)).count();
    assert!(found >= 90, "the index names {found} tests");
    let pages =
        ["hazards.md", "versions.md"].map(|it| read(&root().join("docs/protocol").join(it)));
    let keys: Vec<_> = pages.iter().flat_map(|page| rows(page)).map(|(key, _)| key).collect();
    assert!(keys.len() >= 50, "the pages have {} rows", keys.len());
    assert_eq!(rows(&index).map(|(key, _)| key).collect::<Vec<_>>(), keys);
    for (key, tests) in rows(&index) {
        assert!(names(tests).filter(|name| is_found(name)).count() > 0, "row {key} names no test");
    }
}
