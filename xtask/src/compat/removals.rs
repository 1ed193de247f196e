//! The changes that the next release makes to the API of `quorate-node` on purpose: re-exports that
//! it removes, enums that it leaves open for new variants, and fields that it adds to variants.

use serde_json::Value;

/// Returns the paths in the first column of the changelog's tables since the `baseline` release.
pub(super) fn listed<'a>(changelog: &'a str, baseline: &str) -> Vec<&'a str> {
    let rows = lines_since(changelog, baseline);
    let first_cells =
        rows.filter_map(|row| row.trim_start().strip_prefix("| `")?.split('`').next());
    first_cells.filter(|cell| cell.starts_with("quorate_node::")).collect()
}

/// Returns each `NAME` of which the changelog says "`NAME` is no longer exhaustive".
pub(super) fn opened_enums<'a>(changelog: &'a str, baseline: &str) -> Vec<&'a str> {
    let name = |line: &'a str| line.split_once("` is no longer exhaustive")?.0.rsplit('`').next();
    lines_since(changelog, baseline).filter_map(name).collect()
}

/// Returns each `FIELD` of which the changelog says "has the new field `FIELD`", with the variant
/// that precedes those words.
pub(super) fn added_fields<'a>(changelog: &'a str, baseline: &str) -> Vec<(&'a str, &'a str)> {
    let names = |line: &'a str| {
        let (before, after) = line.split_once("` has the new field `")?;
        Some((before.rsplit("::").next()?, after.split('`').next()?))
    };
    lines_since(changelog, baseline).filter_map(names).collect()
}

/// Deletes a field of a variant from rustdoc JSON, and returns whether it existed.
pub(super) fn remove_field(api: &mut Value, variant: &str, field: &str) -> bool {
    let fields = "/inner/variant/kind/struct/fields";
    let items = api["index"].as_object().into_iter().flatten();
    let mut variants = items.filter(|(_, item)| item["name"] == variant);
    let found = variants.find_map(|(id, item)| {
        let mut ids = item.pointer(fields)?.as_array()?.iter();
        let position = ids.position(|id| api["index"][id.to_string()]["name"] == field)?;
        Some((id.clone(), position))
    });
    let Some((id, position)) = found else { return false };
    let list = api["index"][id].pointer_mut(fields).and_then(Value::as_array_mut);
    list.expect("the field was found in this list").remove(position);
    true
}

fn lines_since<'a>(changelog: &'a str, baseline: &str) -> impl Iterator<Item = &'a str> {
    let sections = changelog.split("\n## ").take_while(move |text| !text.starts_with(baseline));
    sections.flat_map(str::lines)
}

/// Marks an enum in rustdoc JSON as non-exhaustive, and returns whether it was exhaustive.
pub(super) fn open_enum(api: &mut Value, name: &str) -> bool {
    let mut items = api["index"].as_object_mut().into_iter().flat_map(|index| index.values_mut());
    let found = items.find(|item| item["name"] == name && item["inner"]["enum"].is_object());
    let Some(attributes) = found.and_then(|item| item["attrs"].as_array_mut()) else {
        return false;
    };
    let mark = Value::from("non_exhaustive");
    let was_exhaustive = !attributes.contains(&mark);
    attributes.push(mark);
    was_exhaustive
}

/// Deletes a re-export from rustdoc JSON, and returns whether it existed. `*` names a glob.
pub(super) fn remove(api: &mut Value, path: &str) -> bool {
    let mut parent = Value::Null;
    let mut id = api["root"].clone();
    for name in path.split("::").skip(1) {
        let Some(child) = find_child(api, &id, name) else { return false };
        parent = std::mem::replace(&mut id, child);
    }
    let siblings = api["index"][parent.to_string()]["inner"]["module"]["items"].as_array_mut();
    siblings.expect("the item was found in this list").retain(|sibling| *sibling != id);
    api["index"].as_object_mut().is_some_and(|index| index.remove(&id.to_string()).is_some())
}

fn find_child(api: &Value, module: &Value, name: &str) -> Option<Value> {
    let children = api["index"][module.to_string()]["inner"]["module"]["items"].as_array()?;
    let has_name = |id: &&Value| {
        let item = &api["index"][id.to_string()];
        let import = &item["inner"]["use"];
        if import["is_glob"] == true {
            return name == "*";
        }
        item["name"] == name || import["name"] == name
    };
    children.iter().find(has_name).cloned()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_sections_since_the_baseline_list_removals() {
        let row = |name| format!("   | `quorate_node::{name}` | `other` |\n");
        let changelog = format!("#\n## Unreleased\n{}\n## 0.1.5\n{}", row("new"), row("old"));
        assert_eq!(listed(&changelog, "0.1.5"), ["quorate_node::new"]);
    }

    #[test]
    fn a_listed_enum_is_opened_once() {
        let changelog = "#\n## Unreleased\n1. **`Key` is no longer exhaustive**\n## 0.1.5\n";
        assert_eq!(opened_enums(changelog, "0.1.5"), ["Key"]);
        let mut api = json!({"index": {"1": {"name": "Key", "attrs": [], "inner": {"enum": {}}}}});
        assert!(open_enum(&mut api, "Key"));
        assert!(!open_enum(&mut api, "Key"));
        assert!(!open_enum(&mut api, "Other"));
    }

    #[test]
    fn a_listed_field_is_removed_once() {
        let changelog =
            "#\n## Unreleased\n1. **`Error::Low` has the new field `cause`.**\n## 0.1.5\n";
        assert_eq!(added_fields(changelog, "0.1.5"), [("Low", "cause")]);
        let mut api = json!({"index": {
            "1": {"name": "Low", "inner": {"variant": {"kind": {"struct": {"fields": [2, 3]}}}}},
            "2": {"name": "lowest"},
            "3": {"name": "cause"},
        }});
        assert!(remove_field(&mut api, "Low", "cause"));
        assert!(!remove_field(&mut api, "Low", "cause"));
        assert_eq!(api["index"]["1"]["inner"]["variant"]["kind"]["struct"]["fields"], json!([2]));
    }

    #[test]
    fn a_name_or_a_glob_is_removed_once() {
        let mut api = json!({"root": 0, "index": {
            "0": {"inner": {"module": {"items": [1, 2]}}},
            "1": {"name": "raw", "inner": {"module": {"items": [3, 4]}}},
            "2": {"inner": {"use": {"name": "raw", "is_glob": true}}},
            "3": {"inner": {"use": {"name": "admin"}}},
            "4": {"inner": {"use": {"name": "Node"}}},
        }});
        for path in ["quorate_node::*", "quorate_node::raw::admin"] {
            assert!(remove(&mut api, path));
            assert!(!remove(&mut api, path));
        }
        assert_eq!(api["index"]["1"]["inner"]["module"]["items"], json!([4]));
    }
}
