//! The directory id of a node that `create_or_join` has formatted while no other node had records.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_core::io::ElectionState;
use quorate_core::message::KRaftVersion;
use quorate_core::{DirectoryId, Epoch, NodeId, ReplicaKey};
use quorate_node::app::{Builder, Stopped, VoterPool};
use quorate_storage::{LOG_DIR, RealFs, meta_properties, quorum_state};

use crate::app::fleet::{Fleet, wait_for};
use crate::app::{LONG, List, eventually, list, write};

pub(crate) fn directory_id(dir: &Path) -> DirectoryId {
    meta_properties::read(&RealFs, dir).unwrap().unwrap().directory.unwrap()
}

/// Whether every node can compute this directory's id from its node id.
pub(crate) fn has_initial_id(dir: &Path) -> bool {
    directory_id(dir).as_bytes().starts_with(b"Quorate init")
}

/// Stops a cluster with the command `a`, and starts node 2 alone on an empty directory. Returns the
/// place of its real volume.
async fn start_without_volume() -> (Fleet, PathBuf) {
    let mut fleet = Fleet::started().await;
    write(fleet.node(1), "a").await;
    list(fleet.node(2)).await;
    fleet.stop(&[1, 2, 3]).await;
    let volume = fleet.root.path().join("volume");
    fs::rename(fleet.dir(2), &volume).unwrap();
    fleet.start(&[2]).await;
    assert!(has_initial_id(&fleet.dir(2)));
    (fleet, volume)
}

/// Checks that the leader has these voters, each with the id of its present directory.
async fn assert_voters_match_directories(fleet: &Fleet, ids: &[i32]) {
    let voters = fleet.node(1).admin().leader().await.unwrap().partition.current_voters;
    let voters = voters.iter().map(|voter| (voter.replica_id, voter.replica_directory_id.0));
    let mut voters = Vec::from_iter(voters);
    voters.sort_unstable();
    let directories = ids.iter().map(|id| (*id, *directory_id(&fleet.dir(*id)).as_bytes()));
    assert_eq!(voters, Vec::from_iter(directories));
}

/// Voter 3 confirms that it is empty, but cannot end its own wait: its list has unused addresses
/// for the others.
fn slow_voter(fleet: &Fleet) -> Builder<List> {
    let ports = quorate_testkit::free_ports(2).unwrap();
    let unused = (1..).zip(ports).map(|(id, port)| (id, format!("127.0.0.1:{port}")));
    let voters = unused.chain([(3, fleet.address(3))]);
    let peers = [1, 2].map(|id| fleet.address(id));
    fleet.builder(3, &[3]).create_or_join("fleet", 3, voters).peers(peers)
}

#[tokio::test]
#[ignore = "slow; the gate runs it"]
async fn a_volume_that_failed_to_mount_does_not_vote_when_it_returns() {
    let (mut fleet, volume) = start_without_volume().await;
    fleet.start(&[1, 3]).await;
    fleet.wait_for_voters(&[1, 2, 3]).await;
    list(fleet.node(3)).await;
    fleet.stop(&[3]).await;
    write(fleet.node(2), "acknowledged").await;
    fleet.stop(&[1]).await;
    fleet.wipe(&[2]).await;
    fs::rename(&volume, fleet.dir(2)).unwrap();
    fleet.start(&[2, 3]).await;
    // A fetch timeout, and several election timeouts.
    tokio::time::sleep(Duration::from_secs(3)).await;
    fleet.start(&[1]).await;
    write(fleet.node(3), "b").await;
    assert_eq!(list(fleet.node(3)).await, ["a", "acknowledged", "b"]);
    fleet.stop(&[1, 2, 3]).await;
}

#[tokio::test]
async fn a_slow_first_voter_joins_with_a_new_id_and_the_electors_keep_theirs() {
    let mut fleet = Fleet::new();
    fleet.start(&[1, 2]).await;
    fleet.start_with(3, slow_voter(&fleet)).await;
    fleet.wait_for_voters(&[1, 2, 3]).await;
    let ids = [1, 2, 3].map(|id| directory_id(&fleet.dir(id)));
    assert_eq!([1, 2, 3].map(|id| has_initial_id(&fleet.dir(id))), [true, true, false]);
    assert_voters_match_directories(&fleet, &[1, 2, 3]).await;

    // The electors may have crashed before they noted that they had been voters.
    fleet.stop(&[1, 2, 3]).await;
    for id in [1, 2] {
        fs::write(fleet.dir(id).join("quorate-joining"), "").unwrap();
    }
    fleet.start(&[2, 3]).await;
    assert_eq!(write(fleet.node(3), "a").await, 1);
    fleet.start(&[1]).await;
    fleet.wait_for_voters(&[1, 2, 3]).await;
    assert_eq!([1, 2, 3].map(|id| directory_id(&fleet.dir(id))), ids);
    fleet.stop(&[1, 2, 3]).await;
}

#[tokio::test]
async fn a_voter_that_has_voted_keeps_its_id_although_it_crashed_without_records() {
    let mut fleet = Fleet::new();
    let without_campaign = |fleet: &Fleet, id| {
        fleet.builder(id, &[1, 2, 3]).configure(|config| config.core.election_timeout = LONG)
    };
    for id in 1..=3 {
        fleet.start_with(id, without_campaign(&fleet, id)).await;
    }
    for id in 1..=3 {
        wait_for(fleet.node(id), |metrics| metrics.storage.repair.is_none()).await;
    }
    fleet.stop(&[3]).await;
    // The vote that node 3 stores before it responds to candidate 1.
    let candidate = ReplicaKey::new(NodeId(1), Some(directory_id(&fleet.dir(1))));
    let election = ElectionState {
        epoch: Epoch(1),
        leader: None,
        voted: Some(candidate),
        kraft_version: KRaftVersion(1),
        voters: Vec::new(),
    };
    quorum_state::write(&RealFs, &fleet.dir(3).join(LOG_DIR), &election).unwrap();
    fleet.start_with(3, without_campaign(&fleet, 3)).await;
    fleet.stop(&[1]).await;
    fleet.start(&[1]).await;
    fleet.wait_for_voters(&[1, 2, 3]).await;
    assert!(has_initial_id(&fleet.dir(3)));
    fleet.stop(&[1, 2, 3]).await;
}

#[tokio::test]
#[ignore = "slow; the gate runs it"]
async fn the_change_of_the_id_continues_after_a_crash_at_each_step() {
    #[derive(Clone, Copy, Debug)]
    enum Crash {
        BeforeTheWrite,
        AfterTheWrite,
        AfterTheReopening,
    }
    let (mut fleet, volume) = start_without_volume().await;
    let dir = fleet.dir(2);
    for crash in [Crash::BeforeTheWrite, Crash::AfterTheWrite, Crash::AfterTheReopening] {
        // Each round begins with a restart during the wait.
        fleet.stop(&[1, 2, 3]).await;
        let node = fleet.builder(2, &[1, 2, 3]).start(List::default()).await.unwrap();
        // A directory in the way of the new file stops the node once it has stored the leader.
        let obstacle = dir.join("meta.properties.tmp");
        fs::create_dir(&obstacle).unwrap();
        fleet.start(&[1, 3]).await;
        let stopped = tokio::time::timeout(LONG, node.stopped()).await.unwrap();
        assert!(matches!(stopped, Stopped::Storage(_)), "{crash:?}: {stopped}");
        assert!(has_initial_id(&dir));
        assert!(quorate_storage::repair::status(&RealFs, &dir).unwrap().is_some());
        fs::remove_dir(obstacle).unwrap();
        match crash {
            Crash::BeforeTheWrite => {}
            Crash::AfterTheWrite => {
                let mut meta = meta_properties::read(&RealFs, &dir).unwrap().unwrap();
                meta.directory = Some(quorate_driver::random_directory_id().unwrap());
                meta_properties::write(&RealFs, &dir, &meta, 0).unwrap();
            }
            Crash::AfterTheReopening => {
                // Without the others, the node gets no further.
                fleet.stop(&[1, 3]).await;
                fleet.start(&[2]).await;
                eventually(|| !has_initial_id(&dir)).await;
                fleet.stop(&[2]).await;
                fleet.start(&[1, 3]).await;
            }
        }
        let changed = (!has_initial_id(&dir)).then(|| directory_id(&dir));
        fleet.start(&[2]).await;
        fleet.wait_for_voters(&[1, 2, 3]).await;
        assert_ne!(directory_id(&dir), directory_id(&volume), "{crash:?}");
        assert!(!has_initial_id(&dir), "{crash:?}");
        assert!(changed.is_none_or(|id| id == directory_id(&dir)), "{crash:?}: a second change");
        assert_voters_match_directories(&fleet, &[1, 2, 3]).await;
        assert_eq!(list(fleet.node(2)).await, ["a"]);

        fleet.stop(&[1, 3]).await;
        fleet.wipe(&[2]).await;
        fleet.start(&[2]).await;
    }
    fleet.stop(&[2]).await;
}

#[tokio::test]
#[ignore = "slow; the gate runs it"]
async fn the_leader_of_a_pool_replaces_the_entry_of_a_slow_first_voter() {
    for members in [3, 4] {
        let mut fleet = Fleet::new();
        let pool = VoterPool::new(3, (1..=members).map(|id| (id, fleet.address(id))));
        // Only a new directory id can cause a change.
        let pool = pool.replace_after(Duration::MAX);
        for id in (1..=members).rev().filter(|id| *id != 3) {
            fleet.start_with(id, fleet.builder(id, &[1, 2, 3]).voter_pool(pool.clone())).await;
        }
        fleet.start_with(3, slow_voter(&fleet).voter_pool(pool)).await;
        write(fleet.node(3), "a").await;
        assert!(!has_initial_id(&fleet.dir(3)));
        let leader = fleet.node(1).status().leader.unwrap();
        let metrics = wait_for(fleet.node(leader), |metrics| {
            metrics.voters.len() == 3 && metrics.failures_tolerated == Some(1)
        });
        // A spare that is fit first gets the place.
        let voters = Vec::from_iter(metrics.await.voters.iter().map(|voter| voter.id));
        assert!(matches!(voters[..], [1, 2, 3 | 4]), "{voters:?}");
        assert_voters_match_directories(&fleet, &voters).await;
        fleet.stop(&[1]).await;
        assert_eq!(write(fleet.node(3), "b").await, 2);
        fleet.stop(&[2, 3, 4]).await;
    }
}
