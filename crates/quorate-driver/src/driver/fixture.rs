//! A driver for unit tests.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::config::Config;
use quorate_core::io::{CorrelationId, WriteId};
use quorate_core::message::{ControlRecord, KRaftVersion};
use quorate_core::{Endpoint, Epoch, Instant, ListenerName, NodeId, Offset};
use quorate_storage::mem_fs::MemFs;
use quorate_storage::meta_properties::{self, MetaProperties};
use quorate_storage::{EncodedBatch, Options, RollLimits, StoreWrite};
use quorate_wire::batch::encode_data;

use super::{Driver, DriverConfig, Replies};
use crate::{Directory, random_directory_id};

pub(super) struct NoClients;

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

/// Returns an observer with one batch of two records in epoch 1, and the id of its first Fetch.
pub(super) fn observer() -> (Driver<NoClients>, CorrelationId) {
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
    config.fetch_timeout = Duration::from_secs(60);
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
    (driver, fetch)
}
