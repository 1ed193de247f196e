use quorate_core::message::code::*;
use quorate_wire::message::UnregisterBrokerRequest;
use quorate_wire::metadata::MetadataRecord;

use super::cluster::*;

#[test]
fn a_broker_leaves_its_isrs_and_is_then_unregistered_once() {
    let mut cluster = Cluster::with(33, true, single_steps);
    cluster.create(2, vec![partition(&[1, 2], &[1, 2]); 3]);
    let request = UnregisterBrokerRequest { broker_id: 1, ..Default::default() };
    let heartbeat = cluster.heartbeat(1, |_| {});
    let resent = cluster.send(&request);
    assert_eq!(cluster.call(&request).error_code, 0);
    assert_eq!(cluster.response(&resent).unwrap().error_code, 0);
    assert!(matches!(
        cluster.take_records()[3..],
        [MetadataRecord::BrokerRegistrationChange(_), MetadataRecord::UnregisterBroker(_)]
    ));
    assert_eq!(cluster.show(2), "leader 2 isr [2]");
    assert_eq!(
        (cluster.call(&request).error_code, cluster.call(&heartbeat).error_code),
        (BROKER_ID_NOT_REGISTERED, STALE_BROKER_EPOCH)
    );
}
