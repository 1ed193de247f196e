//! Replaces the CA and every certificate, while the leader appends and a client keeps connecting.

use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use quorate_admin::{BlockingConnection, Connector, Endpoint, ErrorKind};
use quorate_testkit::pki::{Authority, replace_file};
use quorate_testkit::{TIMEOUT, wait_for};

use super::pki::{self, Stores, connector};
use super::{audit, failed_appends, loaded_voter, wait_for_log, wait_for_progress};
use crate::case::{LONG_FETCH_TIMEOUT, Stage};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn run(stage: &Stage) -> Result<String> {
    let builder = super::builder(stage).properties(LONG_FETCH_TIMEOUT);
    let (mut cluster, old) = pki::format(builder, &stage.dir, vec![loaded_voter(); 3])?;
    let new = Authority::new("new-ca")?;
    let both = format!("{}{}", old.pem(), new.pem());
    let old_client = connector(&old.issue("admin")?, &both)?;
    let new_client = connector(&new.issue("admin")?, &both)?;
    let strict_client = connector(&new.issue("admin")?, new.pem())?;
    let stores = [1, 2, 3].map(|id| Stores::of(&stage.dir, id));
    let endpoints: Vec<_> =
        cluster.nodes().map(|node| Endpoint::new("127.0.0.1", node.port())).collect();
    let wait_until = |what, connector: &Connector, accepted: bool| {
        let is_done = |endpoint| match request(connector, endpoint) {
            Ok(()) => accepted,
            Err(error) => !accepted && error.kind() == ErrorKind::Denied,
        };
        wait_for(what, TIMEOUT, || Ok(endpoints.iter().all(is_done).then_some(())))
    };

    cluster.start_controllers()?;
    let before = wait_for_progress(&mut cluster)?;
    let failed_before = failed_appends(&cluster)?;
    let (switch, switched) = mpsc::sync_channel(0);
    let client = thread::spawn({
        let (connector, endpoints) = (old_client.clone(), endpoints.clone());
        move || keep_connecting(connector, &endpoints, &switched)
    });

    stores.iter().try_for_each(|node| replace_file(&node.keys, "half of a file"))?;
    wait_for_log(&cluster, "ERROR", "not reloaded")?;

    stores.iter().try_for_each(|node| replace_file(&node.trust, &both))?;
    wait_until("all nodes to trust the new CA", &new_client, true)?;

    stores.iter().try_for_each(|node| node.issue(&new))?;
    wait_until("all nodes to present new certificates", &strict_client, true)?;
    // If the client has failed, joining it gives the reason.
    let _ = switch.send(strict_client.clone());
    cluster.set_connector(strict_client);

    stores.iter().try_for_each(|node| replace_file(&node.trust, new.pem()))?;
    wait_until("all nodes to reject the old CA", &old_client, false)?;

    let now = wait_for_progress(&mut cluster)?;
    ensure!(now.epoch == before.epoch, "there was an election between {before:?} and {now:?}");
    drop(switch);
    let requests = client.join().map_err(|_| anyhow!("the client panicked"))??;
    let failed = failed_appends(&cluster)? - failed_before;
    ensure!(failed == 0, "{failed} appends failed");

    // Open connections outlive a rotation. These elections make the nodes reconnect, and end
    // with one that was never restarted fetching from one that has only seen the new CA.
    cluster.fail_over(&before, None, || Ok(()))?;
    cluster.elect(before.leader)?;
    wait_for_progress(&mut cluster)?;
    Ok(format!(
        "no election, {requests} requests on new connections, none failed, {}",
        audit(cluster)?
    ))
}

pub(super) fn request(connector: &Connector, endpoint: &Endpoint) -> quorate_admin::Result<()> {
    BlockingConnection::open(connector, endpoint, REQUEST_TIMEOUT)?.describe_quorum().map(drop)
}

/// Sends requests, each on a new connection, until the channel closes. Returns their number.
pub(super) fn keep_connecting(
    mut connector: Connector,
    endpoints: &[Endpoint],
    switched: &Receiver<Connector>,
) -> Result<usize> {
    let mut count = 0;
    loop {
        for endpoint in endpoints {
            request(&connector, endpoint).with_context(|| format!("request {count} failed"))?;
            count += 1;
        }
        match switched.recv_timeout(Duration::from_millis(20)) {
            Ok(next) => connector = next,
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return Ok(count),
        }
    }
}
