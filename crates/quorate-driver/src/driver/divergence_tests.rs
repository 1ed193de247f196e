//! Fetch responses that would truncate the log inside a batch.

use std::path::Path;

use bytes::Bytes;
use quorate_core::config::Config;
use quorate_core::io::{CorrelationId, Input, WriteId};
use quorate_core::message::{
    ControlRecord, CurrentLeader, ErrorCode, FetchOutcome, FetchResponse, KRaftVersion, Response,
};
use quorate_core::{Endpoint, Epoch, Instant, ListenerName, NodeId, Offset, OffsetAndEpoch};
use quorate_storage::mem_fs::MemFs;
use quorate_storage::meta_properties::{self, MetaProperties};
use quorate_storage::{EncodedBatch, Options, RollLimits, StoreWrite};
use quorate_wire::batch::encode_data;

use super::{Driver, DriverConfig, Replies};
use crate::{Directory, random_directory_id};

struct NoClients;

impl Replies for NoClients {
    type Request = ();
    type Append = ();
    type Snapshot = ();
    type CreateSnapshot = ();

    fn is_request_closed((): &()) -> bool {
        false
    }

    fn is_snapshot_closed((): &()) -> bool {
        false
    }

    fn is_create_snapshot_closed((): &()) -> bool {
        false
    }
}

#[test]
fn only_an_awaited_response_is_checked_against_the_log() {
    let (fs, node, id) = (MemFs::new(["/disk"]), NodeId(1), random_directory_id().unwrap());
    let meta = MetaProperties { cluster: "test".to_owned(), node, directory: Some(id) };
    meta_properties::write(&fs, Path::new("/disk"), &meta, 0).unwrap();
    let open = || {
        let options = Options { dir: "/disk".into(), node, limits: RollLimits::default() };
        Directory::open(fs.clone(), options).unwrap().into_parts()
    };
    let (epoch, bytes) = (Epoch(1), encode_data(0, 1, 0, &[Bytes::from("a"), Bytes::from("b")]));
    let batch = EncodedBatch { base: Offset(0), end: Offset(2), epoch, max_timestamp: 0, bytes };
    open().1.committer().run(&mut [(WriteId(1), StoreWrite::Append(batch))].into()).unwrap();

    let mut config = Config::new(node, id, ListenerName::new("CONTROLLER"));
    config.bootstrap_servers = vec![Endpoint::new("leader", 9093)];
    let mut config = DriverConfig::new(config);
    config.records_steps = true;
    let ((mut recovered, store), now) = (open(), Instant::default());
    recovered.bootstrap.push(ControlRecord::KRaftVersion(KRaftVersion(1)));
    let (mut driver, _) = Driver::<NoClients>::start(config, recovered, store.reader(), 0).unwrap();
    driver.flush(now);
    while let Some((through, _)) = std::mem::take(&mut driver.actions().writes).pop() {
        driver.on_durable(now, through);
        driver.flush(now);
    }
    let (_, fetch, _) = driver.actions().requests.pop().expect("a Fetch to the bootstrap server");

    let mut is_rejected = |id: CorrelationId| {
        let response = Response::Fetch(FetchResponse {
            error: ErrorCode::NONE,
            current: CurrentLeader { epoch, leader: Some(NodeId(2)), endpoint: None },
            high_watermark: None,
            log_start: Some(Offset(0)),
            outcome: FetchOutcome::Diverging(OffsetAndEpoch::new(Offset(1), epoch)),
        });
        driver.on_response(now, NodeId(2), id, Ok(response));
        let step = driver.actions().steps.pop().unwrap();
        matches!(step.input, Some(Input::Response { response: Err(_), .. }))
    };
    assert!(is_rejected(fetch));
    assert!(!is_rejected(fetch), "the request has ended, so the replica ignores this copy");
}
