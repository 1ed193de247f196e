//! What `quorate log dump --json` prints, against what kafka-dump-log did.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::{json_lines, quorate_in};

/// Compares every file that the tree has a dump of. Returns the number of batches.
pub(super) fn check(quorate: &Path, tree: &Path, expected: &Value) -> Result<usize> {
    let mut count = 0;
    for (path, dump) in expected["dumps"].as_object().into_iter().flatten() {
        let output =
            quorate_in(quorate, &["log", "dump", "--json", "--show-secrets"], &tree.join(path))?;
        let mut ours = json_lines(&output)?;
        if dump["invalidBytes"].is_null() {
            ensure!(output.status.success() && output.stderr.is_empty(), "{path}: {output:?}");
        } else {
            // The unreadable end, which Kafka's tool tells in other words.
            ours.retain(|object| object.get("damage").is_none());
        }
        let theirs = dump["batches"].as_array().context("a dump has no batches")?;
        ensure!(
            ours.len() == theirs.len(),
            "{path}: {} batches, Kafka has {}",
            ours.len(),
            theirs.len()
        );
        for (ours, theirs) in ours.iter().zip(theirs) {
            let theirs = in_full(theirs, &expected["batchDefaults"], ours)?;
            ensure!(*ours == theirs, "{path}: ours {ours}, Kafka's {theirs}");
        }
        count += ours.len();
    }
    Ok(count)
}

/// Completes Kafka's batch with the defaults, and with the fields that only its text has.
fn in_full(batch: &Value, defaults: &Value, ours: &Value) -> Result<Value> {
    let mut full = defaults.as_object().context("no batchDefaults")?.clone();
    full.extend(batch.as_object().context("no batch")?.clone());
    full.insert("file".into(), ours["file"].clone());
    let time = full["CreateTime"].clone();
    for (index, record) in
        full["records"].as_array_mut().context("no records")?.iter_mut().enumerate()
    {
        let fields = record.as_object_mut().context("no record")?;
        fields.entry("CreateTime").or_insert(time.clone());
        if fields.remove("text").is_some() {
            // 4.0.0 does not decode this one.
            record["control"] = json!("LeaderChange");
            record["value"] = ours["records"][index]["value"].clone();
        }
        record["keySize"] = json!(if record.get("control").is_some() { 4 } else { -1 });
        record["sequence"] = json!(-1);
        record["headerKeys"] = json!([]);
    }
    Ok(full.into())
}
