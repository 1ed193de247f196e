//! Settings that differ between the voters, and the number of failures that a quorum tolerates.

use anyhow::{Result, ensure};
use quorate_testkit::{End, NodeSpec, closed_port};

use super::quorum::{followers, restart, start};
use crate::case::Stage;
use crate::monitoring::quorum::Listeners;

const SECRET: &str = "8675309";

pub(super) fn differ(stage: &Stage) -> Result<()> {
    let listeners = Listeners::reserve()?;
    // The long timeout keeps a busy machine from causing elections.
    let builder = stage.with_pages().properties("controller.quorum.fetch.timeout.ms=20000");
    let specs = listeners.specs(&NodeSpec::quorate());
    let mut cluster = start(builder.controllers(specs).static_voters(true))?;
    let mut doctor = stage.doctor(&cluster);
    let leader = cluster.wait_for_leader(0)?.leader;
    let [first, second] = followers(leader);
    let with = |lines: &str| NodeSpec::quorate().properties(lines);

    doctor.finds_nothing()?;
    cluster.end(first, End::Terminate)?;
    let report = doctor.describe()?;
    ensure!(report["membership"]["toleratedFailures"] == 0, "a stopped voter counts: {report}");
    doctor.names(&[("voter-down", first)], &[&format!("settings of voter {first} were not")])?;
    cluster.replace(first, with("num.partitions=1\nlog.retention.minutes=10080"))?;
    cluster.start(first)?;
    doctor.finds_nothing()?;

    let lines = format!("num.partitions=3\ndelegation.token.secret.key={SECRET}");
    restart(&mut cluster, second, with(&lines))?;
    let texts = ["delegation.token.secret.key (", &format!("; 3 on voter {second})")];
    let report = doctor.names(&[("settings-differ", second)], &texts)?;
    ensure!(!report.to_string().contains(SECRET), "the secret is in {report}");
    doctor.describe_shows(0, &texts)?;
    listeners.wait_for(leader, "/status", 200, |it| it.contains("num.partitions (one value"))?;

    let (list, port) = (cluster.quorum_property(), closed_port());
    let longer = format!("{},4@127.0.0.1:{port},5@localhost:{port}\n", list.trim_end());
    restart(&mut cluster, first, with(&longer))?;
    restart(&mut cluster, second, with(&(longer + &lines)))?;
    let text = format!("ids 1, 2, 3, 4, 5 on voters {first}, {second}");
    doctor.names(&[("voter-lists-differ", leader), ("settings-differ", second)], &[&text])?;
    doctor.describe_shows(0, &["FailuresTolerated:      0: controller.quorum.voters differs"])
}
