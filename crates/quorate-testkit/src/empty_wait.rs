//! A setup for tests whose first voters cannot all run, such as a node among fake peers.

use std::collections::VecDeque;
use std::path::Path;

use anyhow::{Result, ensure};
use quorate_core::io::{ElectionState, WriteId};
use quorate_core::message::KRaftVersion;
use quorate_core::{Epoch, NodeId, Offset};
use quorate_storage::{FileSystem, Options, RollLimits, Store, StoreWrite};

/// Leaves a formatted directory as if its voter had heard that all others are empty, and had
/// stopped before the first election. The node then votes at once, as an empty Java voter does.
pub fn end_empty_wait(fs: &impl FileSystem, dir: &Path, id: i32) -> Result<()> {
    let options = Options { dir: dir.to_owned(), node: NodeId(id), limits: RollLimits::default() };
    let mut opened = Store::open(fs.clone(), options)?;
    ensure!(opened.election.is_none() && opened.log_end == Offset::ZERO, "node {id} has run");
    let state = ElectionState {
        epoch: Epoch(0),
        leader: None,
        voted: None,
        kraft_version: KRaftVersion(0),
        voters: Vec::new(),
    };
    let mut writes = VecDeque::from([(WriteId(1), StoreWrite::ElectionState(state))]);
    opened.store.committer().run(&mut writes)?;
    Ok(opened.store.close()?)
}
