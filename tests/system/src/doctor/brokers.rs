//! Demotions, missing probes, early fencings and false alarms.

use anyhow::{Result, ensure};
use quorate_testkit::{TIMEOUT, stdout_of, wait_for};

use super::quorum::start;
use crate::case::Stage;
use crate::mortal_broker::MortalBroker;

pub(super) fn early_fencings(stage: &Stage) -> Result<()> {
    // The early fencings are known only to one leader, and false only within the session.
    let cluster = start(stage.voters(1).properties("broker.session.timeout.ms=600000"))?;
    let mut doctor = stage.doctor(&cluster);
    let broker = |id| MortalBroker::start(&cluster, id);
    let [mut flaky, mut second, mut third] = [broker(11)?, broker(12)?, broker(13)?];
    second.listen()?;
    third.listen()?;
    stdout_of(&mut cluster.broker_command(&["demote", "12"]))?;
    let facts = ["Info: broker 12 is demoted", "cannot probe these brokers: 11.", "No problems"];
    doctor.names(&[], &facts)?;

    flaky.vanish()?;
    doctor.names(&[], &["Info: broker 11 was fenced early", "(evidence: disconnected)\n"])?;
    flaky.listen()?;
    flaky.resume()?;
    wait_for("a probe of broker 11", TIMEOUT, || {
        let report = doctor.names(&[], &["(evidence: disconnected), but was alive"])?;
        Ok((report["brokers"][0]["probed"] == true).then_some(()))
    })?;

    // The backoff after weak evidence does not hold back a proof.
    flaky.vanish()?;
    doctor.names(&[], &["(evidence: refused)\n"])?;
    flaky.resume()?;
    let texts = ["has had 2 such false alarms", "Check the proxies and firewalls"];
    let report = doctor.names(&[("false-fencing", 11)], &texts)?;
    let fencing = &report["brokers"][0]["earlyFencing"];
    ensure!(fencing["falseAlarm"] == true && fencing["backoffMs"] != 0, "{report}");
    let list = stdout_of(&mut cluster.broker_command(&["list"]))?;
    ensure!(list.contains("  refused, ") && list.contains(" ago, false alarm\n"), "{list}");
    print!("{list}");
    Ok(())
}
