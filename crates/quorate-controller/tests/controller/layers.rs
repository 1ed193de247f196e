//! A source file imports only from its own layer or a lower one. `lib.rs` describes the layers.

use std::fs;
use std::path::Path;

/// The top-level modules, from the lowest layer to the highest.
const LAYERS: [&[&str]; 5] = [
    &["turn", "settings"],
    &["brokers", "partitions", "topics", "configs", "features", "controllers", "security"],
    &["health"],
    &["moves"],
    &["service"],
];

fn layer(module: &str) -> Option<usize> {
    LAYERS.iter().position(|modules| modules.contains(&module))
}

/// Returns the first name of a path, or of each path in a `{...}` list.
fn first_names(path: &str) -> Vec<&str> {
    fn first_name(path: &str) -> &str {
        let is_separator = |c: char| !c.is_alphanumeric() && c != '_' && c != '*';
        path.trim_start().split(is_separator).next().unwrap()
    }
    if !path.starts_with('{') {
        return vec![first_name(path)];
    }
    let mut names = Vec::new();
    let mut depth = 0;
    for (index, character) in path.char_indices() {
        match character {
            '{' => depth += 1,
            '}' if depth == 1 => break,
            '}' => depth -= 1,
            _ => {}
        }
        if depth == 1 && matches!(character, '{' | ',') {
            names.push(first_name(&path[index + 1..]));
        }
    }
    names.retain(|name| !name.is_empty());
    names
}

/// Returns the names at the crate's root that a module must not use. That includes the root's
/// re-exports, which hide their layer.
fn forbidden_imports(module: &str, source: &str) -> Vec<String> {
    let own = layer(module.split('/').next().unwrap());
    let own = own.unwrap_or_else(|| panic!("{module} is in no layer"));
    let code = Vec::from_iter(source.lines().filter(|line| !line.trim_start().starts_with("//")));
    let code = code.join("\n");
    // In the unit tests, `super` is the module itself.
    let outside_tests = code.split("\nmod tests {").next().unwrap();
    let up_to_root = "super::".repeat(module.split('/').count());
    let paths = code.split("crate::").skip(1).chain(outside_tests.split(&up_to_root).skip(1));
    let names = paths.flat_map(first_names);
    names.filter(|name| layer(name).is_none_or(|used| used > own)).map(str::to_owned).collect()
}

fn check_directory(dir: &Path, prefix: &str, faults: &mut Vec<String>) -> usize {
    let mut checked = 0;
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        let module = format!("{prefix}{}", path.file_stem().unwrap().display());
        if path.is_dir() {
            checked += check_directory(&path, &format!("{module}/"), faults);
        } else if path.extension() == Some("rs".as_ref()) && module != "lib" {
            for name in forbidden_imports(&module, &fs::read_to_string(&path).unwrap()) {
                faults.push(format!("{module}.rs uses crate::{name}"));
            }
            checked += 1;
        }
    }
    checked
}

#[test]
fn no_file_imports_from_a_higher_layer() {
    let mut faults = Vec::new();
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    assert!(check_directory(&source, "", &mut faults) > 100);
    assert!(faults.is_empty(), "move the item down, or pass the value in: {faults:#?}");
}

#[test]
fn each_way_to_name_a_higher_layer_is_found() {
    for (module, source, expected) in [
        ("brokers/state", "use crate::health::Judge;", &["health"][..]),
        ("brokers/state", "use crate::{turn::{a, service}, moves::b,\n};", &["moves"]),
        ("turn", "fn f() { crate::topics::g(); super::service::h(); }", &["topics", "service"]),
        ("health/judge", "use super::super::moves;\nuse super::Health;", &["moves"]),
        ("moves", "use crate::Controller;", &["Controller"]),
        ("moves", "// crate::service\nuse crate::health;\nmod tests {\nuse super::*;", &[]),
    ] {
        assert_eq!(forbidden_imports(module, source), expected, "{source}");
    }
}
