//! Voters whose addresses change while the quorum is down.

use quorate_admin::{Admin, Endpoint, block_on};
use quorate_testkit::{NodeSpec, ProcessCluster, matching_lines};

use crate::support::{BINARY, wait_until};

#[test]
fn a_majority_moves_and_the_last_voter_follows_later() {
    let dir = tempfile::tempdir().unwrap();
    // The nodes 4 to 6 never run. They reserve the new ports.
    let builder = ProcessCluster::builder(BINARY.as_ref(), dir.path());
    let builder = builder.controllers(vec![NodeSpec::quorate(); 6]).initial_voters(3);
    let mut cluster =
        builder.properties("controller.quorum.election.timeout.ms=200").format().unwrap();
    (1..=3).for_each(|id| cluster.start(id).unwrap());
    cluster.wait_for_leader(0).unwrap();
    cluster.kill_all();

    let ports = [4, 5, 6].map(|id| cluster.port(id).unwrap());
    let servers = ports.map(|port| format!("127.0.0.1:{port}")).join(",");
    let mut start = |id: i32, port: u16| {
        let properties = format!(
            "listeners=CONTROLLER://127.0.0.1:{port}\ncontroller.quorum.bootstrap.servers={servers}"
        );
        cluster.replace(id, NodeSpec::quorate().properties(&properties)).unwrap();
        cluster.start(id).unwrap();
    };
    let admin = Admin::new(ports.map(|port| Endpoint::new("127.0.0.1", port)));
    let wait_for_ports = |ports: &[u16]| {
        wait_until("the new addresses in the voter set", || {
            let Ok(leader) = block_on(admin.leader()) else { return false };
            let listeners = || leader.nodes.iter().flat_map(|node| &node.listeners);
            ports.iter().all(|port| listeners().any(|listener| listener.port == *port))
        });
    };
    start(1, ports[0]);
    start(2, ports[1]);
    wait_for_ports(&ports[..2]);
    start(3, ports[2]);
    wait_for_ports(&ports);

    let count = |text: &str| -> usize {
        let logs = (1..=3).map(|id| cluster.node(id).unwrap().log());
        logs.map(|log| matching_lines(&log, |line| line.contains(text)).unwrap().len()).sum()
    };
    assert!(count(", found at 127.0.0.1:") > 0);
    assert_eq!(count("wrong-address"), 0, "a probe is not a misdirected request");
}
