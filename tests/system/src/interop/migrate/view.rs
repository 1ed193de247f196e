//! The metadata of a cluster, as `quorate metadata` and Kafka's admin client show it.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use quorate_testkit::{ProcessCluster, TIMEOUT, stdout_of, wait_for};
use serde_json::{Map, Value};

use crate::brokers::clients::Clients;

/// One line per entity and source.
pub(super) struct View(BTreeSet<String>);

impl View {
    /// Reads the metadata once the admin client lists a line with each of the `expected` prefixes.
    /// `sections` are arguments of `quorate metadata`.
    pub(super) fn read(
        binary: &Path,
        sections: &[&str],
        cluster: &ProcessCluster,
        clients: &mut Clients,
        expected: &[String],
    ) -> Result<View> {
        let controllers = cluster.bootstrap();
        let mut missing = None;
        let listed = wait_for("the admin client to list all entities", TIMEOUT, || {
            clients.execute(&format!("list {controllers}"))?;
            let lines = std::mem::take(&mut clients.ledger.entities);
            missing = expected.iter().find(|it| !lines.iter().any(|line| line.starts_with(*it)));
            Ok(missing.is_none().then_some(lines))
        });
        let mut lines = listed.with_context(|| format!("missing entity: {missing:?}"))?;

        let mut command = Command::new(binary);
        command.args(["metadata", "--json", "--bootstrap-controller", &controllers]).args(sections);
        let metadata: Map<String, Value> = serde_json::from_str(&stdout_of(&mut command)?)?;
        for (section, rows) in metadata {
            let rows = rows.as_array().into_iter().flatten();
            lines.extend(rows.map(|row| format!("{section} {row}")));
        }
        Ok(View(lines))
    }

    /// Fails with the lines that only one of the views has.
    pub(super) fn compare(&self, after: &View) -> Result<String> {
        let lost: Vec<_> = self.0.difference(&after.0).collect();
        let new: Vec<_> = after.0.difference(&self.0).collect();
        ensure!(self.0 == after.0, "the metadata changed from {lost:#?} to {new:#?}");
        Ok(format!("{} entries are equal", self.0.len()))
    }
}
