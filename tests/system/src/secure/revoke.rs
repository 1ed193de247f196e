//! Revokes clients and the nodes' previous certificates, while the leader appends and another
//! client keeps connecting.

use std::sync::{Arc, Mutex, mpsc};
use std::thread;

use anyhow::{Context, Result, anyhow, ensure};
use quorate_admin::{Connector, Endpoint, ErrorKind};
use quorate_testkit::pki::{Identity, Leaf, replace_file};
use quorate_testkit::{HttpStub, TIMEOUT, matching_lines, wait_for};

use super::pki::{self, Stores, connector};
use super::rotate::{keep_connecting, request};
use super::{audit, failed_appends, loaded_voter, wait_for_log, wait_for_progress};
use crate::case::{LONG_FETCH_TIMEOUT, Stage};

const JVM_OPTIONS: &str =
    "-Dcom.sun.net.ssl.checkRevocation=true -Dcom.sun.security.enableCRLDP=true";

pub(super) fn run(stage: &Stage) -> Result<String> {
    let file = stage.dir.join("lists.pem");
    let voter = loaded_voter().kafka_opts(JVM_OPTIONS).properties(&format!(
        "listener.name.controller.quorate.ssl.crl.location={}",
        file.display()
    ));
    let builder = super::builder(stage).properties(LONG_FETCH_TIMEOUT);
    let (mut cluster, ca) = pki::format(builder, &stage.dir, vec![voter; 3])?;
    let list = |revoked: &[&Identity]| ca.revocation_list(revoked, -1..24);
    let published = Arc::new(Mutex::new(list(&[])?));
    let (release, released) = mpsc::channel::<()>();
    let (stall, stalled) = mpsc::channel();
    let stub = HttpStub::start(None, {
        let (published, released) = (published.clone(), Mutex::new(released));
        move |path, _, _| {
            if path == "/slow" && stall.send(()).is_ok() {
                let _ = released.lock().map(|released| released.recv());
            }
            (200, published.lock().map(|list| list.clone()).unwrap_or_default())
        }
    })?;
    let issue =
        |name| ca.sign(&Leaf::new(name).listed_at(&format!("http://{}/{name}", stub.address())));
    let [good, by_point, slow] = [issue("good")?, issue("point")?, issue("slow")?];
    let by_file = ca.issue("file")?;
    let client = |identity| connector(identity, ca.pem());
    let endpoints: Vec<_> =
        cluster.nodes().map(|node| Endpoint::new("127.0.0.1", node.port())).collect();
    let is_refused = |connector: &Connector, endpoint| {
        request(connector, endpoint).is_err_and(|error| error.kind() == ErrorKind::Denied)
    };

    replace_file(&file, &list(&[])?)?;
    let (stores, mut previous) = ([1, 2, 3].map(|id| Stores::of(&stage.dir, id)), Vec::new());
    for node in &stores {
        let identity = ca.sign(&node.leaf())?;
        replace_file(&node.keys, &identity.pem())?;
        previous.push(identity);
    }
    cluster.start_controllers()?;
    let before = wait_for_progress(&mut cluster)?;
    let failed_before = failed_appends(&cluster)?;
    for identity in [&by_file, &by_point] {
        let connector = client(identity)?;
        endpoints.iter().try_for_each(|endpoint| request(&connector, endpoint))?;
    }
    let (stop, stopped) = mpsc::sync_channel(0);
    let connecting = thread::spawn({
        let (connector, endpoints) = (client(&good)?, endpoints.clone());
        move || keep_connecting(connector, &endpoints, &stopped)
    });

    // The file stands in for a distribution point that does not respond.
    request(&client(&slow)?, &endpoints[0])?;
    stalled.recv_timeout(TIMEOUT).context("no node has asked for the slow list")?;
    drop((stalled, release));

    stores.iter().try_for_each(|node| node.issue(&ca))?;
    replace_file(&file, &list(&[&by_file])?)?;
    *published.lock().map_err(|_| anyhow!("the stub panicked"))? = list(&[&by_point])?;
    for identity in [&by_file, &by_point] {
        let connector = client(identity)?;
        wait_for("all nodes to refuse a revoked client", TIMEOUT, || {
            Ok(endpoints.iter().all(|endpoint| is_refused(&connector, endpoint)).then_some(()))
        })?;
    }
    wait_for_log(&cluster, "WARN", "certificate is revoked")?;

    // The connections between the nodes still have the previous certificates.
    wait_for_log(&cluster, "INFO", "keystore.pem: reloaded")?;
    replace_file(&file, &list(&Vec::from_iter(&previous))?)?;
    wait_for("the nodes to close connections to each other", TIMEOUT, || {
        let is_closure =
            |line: &str| line.contains("closing the connection with") && line.contains("CN=node-");
        let counts = cluster.nodes().map(|node| Ok(matching_lines(&node.log(), is_closure)?.len()));
        Ok((counts.sum::<Result<usize>>()? >= 2).then_some(()))
    })?;

    let now = wait_for_progress(&mut cluster)?;
    ensure!(now.epoch == before.epoch, "there was an election between {before:?} and {now:?}");
    drop(stop);
    let requests = connecting.join().map_err(|_| anyhow!("the client panicked"))??;
    let failed = failed_appends(&cluster)? - failed_before;
    ensure!(failed == 0, "{failed} appends failed");
    Ok(format!(
        "clients revoked by a file and by a distribution point are refused; the nodes reconnect \
         with new certificates; no election, \
         {requests} requests of another client, none failed, {}",
        audit(cluster)?
    ))
}
