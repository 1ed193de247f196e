//! Resolves re-exports between Quorate's crates in rustdoc JSON.
//!
//! cargo-semver-checks reads one crate at a time, so it reports an item that moved to another
//! crate as missing, even if a re-export remains. With the other crate's items copied in, it
//! compares the moved item like any other.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use serde_json::Value;

/// The fields of rustdoc JSON whose numbers are item ids.
const ID_FIELDS: [&str; 7] =
    ["id", "items", "impls", "implementations", "fields", "variants", "tuple"];

/// The distance between the id ranges of two crates.
const STRIDE: u64 = 10_000_000;

/// Makes the items that `doc` re-exports from other Quorate crates its own.
pub(super) fn inline(mut doc: Value, load: impl Fn(&str) -> Result<Value>) -> Result<Value> {
    let mut imports = Vec::new();
    for (id, item) in doc["index"].as_object().context("no index")? {
        let summary = &doc["paths"][item["inner"]["use"]["id"].to_string()];
        let origin = summary["path"][0].as_str().filter(|name| name.starts_with("quorate_"));
        if let Some(origin) = origin.filter(|_| summary["crate_id"] != 0) {
            imports.push((id.clone(), origin.to_owned(), identity(summary)));
        }
    }
    let origins: BTreeSet<&String> = imports.iter().map(|(_, origin, _)| origin).collect();
    let mut copied = BTreeMap::new();
    for (number, origin) in (1..).zip(origins) {
        let mut other = load(origin)?;
        for table in ["index", "paths"] {
            for (id, entry) in other[table].as_object_mut().context(table)? {
                let id = id.parse::<u64>()? + number * STRIDE;
                if table == "paths" && entry["crate_id"] == 0 {
                    copied.insert(identity(entry), id);
                }
                shift(entry, number * STRIDE, false);
                doc[table][id.to_string()] = entry.take();
            }
        }
    }
    for (import, _, item) in &imports {
        let id =
            copied.get(item).with_context(|| format!("cannot resolve the re-export {item}"))?;
        doc["index"][import]["inner"]["use"]["id"] = Value::from(*id);
    }
    Ok(doc)
}

fn identity(summary: &Value) -> String {
    format!("{} {}", summary["kind"], summary["path"])
}

fn shift(value: &mut Value, by: u64, is_id: bool) {
    match value {
        Value::Number(id) if is_id => *value = Value::from(id.as_u64().map(|id| id + by)),
        Value::Array(items) => items.iter_mut().for_each(|item| shift(item, by, is_id)),
        Value::Object(map) => {
            map.iter_mut()
                .for_each(|(key, item)| shift(item, by, ID_FIELDS.contains(&key.as_str())));
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_reexport_leads_to_the_moved_item_and_its_members() {
        let path = |krate| json!({"crate_id": krate, "kind": "trait", "path": ["quorate_b", "T"]});
        let a = json!({"index": {"1": {"inner": {"use": {"id": 2}}}}, "paths": {"2": path(5)}});
        let index = json!({"7": {"inner": {"trait": {"items": [1]}}}, "1": {"name": "apply"}});
        let merged = inline(a, |_| Ok(json!({"index": index, "paths": {"7": path(0)}}))).unwrap();
        let item = |id: &Value| &merged["index"][id.to_string()];
        let moved = item(&merged["index"]["1"]["inner"]["use"]["id"]);
        assert_eq!(item(&moved["inner"]["trait"]["items"][0])["name"], "apply");
    }
}
