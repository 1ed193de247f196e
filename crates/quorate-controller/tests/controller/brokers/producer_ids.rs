use quorate_core::message::code::*;
use quorate_wire::message::AllocateProducerIdsRequest;
use quorate_wire::metadata::{MetadataRecord, ProducerIdsRecord};

use super::cluster::*;

fn request(broker_epoch: i64) -> AllocateProducerIdsRequest {
    AllocateProducerIdsRequest { broker_id: 1, broker_epoch, ..Default::default() }
}

#[test]
fn acknowledged_blocks_never_overlap_across_failovers() {
    let mut cluster = Cluster::new();
    let request = request(cluster.epoch(1));
    for start in [0, 2000] {
        let sent = [cluster.send(&request), cluster.send(&request)];
        cluster.settle();
        let blocks = sent.map(|sent| cluster.response(&sent).unwrap());
        let blocks = blocks.map(|block| (block.producer_id_start, block.producer_id_len));
        assert_eq!(blocks, [(start, 1000), (start + 1000, 1000)]);

        let lost = cluster.send(&request);
        cluster.run();
        cluster.failover();
        assert_eq!(cluster.response(&lost).unwrap().error_code, NOT_CONTROLLER);
    }
}

#[test]
fn a_stale_epoch_or_exhausted_ids_allocate_nothing() {
    let mut cluster = Cluster::new();
    let last = ProducerIdsRecord { next_producer_id: i64::MAX - 999, ..Default::default() };
    cluster.inherit(&[MetadataRecord::ProducerIds(last)]);
    cluster.take_records();
    let epoch = cluster.epoch(1);
    assert_eq!(cluster.call(&request(epoch + 1)).error_code, STALE_BROKER_EPOCH);
    assert_eq!(cluster.call(&request(epoch)).error_code, UNKNOWN_SERVER_ERROR);
    assert_eq!(cluster.take_records(), []);
}
