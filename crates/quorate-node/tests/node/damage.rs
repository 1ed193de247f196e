//! Nodes on real files that are damaged, while they run or between two starts.

use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use quorate_node::raw::{Node, Outcome, StopReason, StorageHealth};
use quorate_storage::{LOG_DIR, RealFs, repair};
use quorate_testkit::local::{LocalCluster, Recorder, Snapshots, run, until};

struct Quorum {
    cluster: LocalCluster,
    machines: [Recorder; 4],
    has_snapshots: bool,
    scrub_rate: u64,
    committed: Vec<Bytes>,
}

impl Quorum {
    fn new(voters: i32, has_snapshots: bool, scrub_rate: u64) -> Quorum {
        let cluster = LocalCluster::new(voters).configure(|config| {
            config.tail_bytes = 0;
            config.core.shutdown_timeout = Duration::from_millis(100);
        });
        if voters == 3 {
            // Node 3 begins stopped and without records, as a voter that lags.
            cluster.end_empty_wait(&[1, 2, 3]);
        }
        let (machines, committed) = Default::default();
        Quorum { cluster, machines, has_snapshots, scrub_rate, committed }
    }

    fn start(&mut self, ids: &[i32]) {
        for id in ids {
            let snapshots =
                if self.has_snapshots { Snapshots::All } else { Snapshots::Unavailable };
            let machine = Recorder::with_snapshots(snapshots);
            self.machines[usize::try_from(*id).unwrap()] = machine.clone();
            self.cluster.start_with(*id, |directory, config| {
                let interval = Duration::from_millis(50);
                Node::builder(directory, config).scrub(self.scrub_rate, interval).start(machine)
            });
        }
    }

    /// Commits 20 batches, and returns the leader.
    async fn commit(&mut self) -> i32 {
        let end = self.committed.len() + 20;
        loop {
            let (leader, token) = self.cluster.settled().await;
            if self.committed.len() == end {
                return leader;
            }
            let value = Bytes::from(format!("value {:04}", self.committed.len()));
            match self.cluster.node(leader).handle().append(&token, vec![value.clone()]).await {
                Outcome::Committed { .. } => self.committed.push(value),
                Outcome::NotAppended(_) => {}
                unknown => panic!("{unknown:?}"),
            }
        }
    }

    /// Waits until these nodes have applied every committed value, once and in order.
    async fn applied(&self, ids: &[i32]) {
        for id in ids {
            let machine = &self.machines[usize::try_from(*id).unwrap()];
            let values = machine.wait_for_values(self.committed.len()).await;
            assert_eq!(values, self.committed, "node {id}");
        }
    }

    async fn health(&self, id: i32, holds: impl Fn(&StorageHealth) -> bool) -> StorageHealth {
        loop {
            let health = self.cluster.node(id).handle().storage_health().await.expect("it runs");
            if holds(&health) {
                return health;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    async fn healed(&self, id: i32) {
        let is_healed =
            |it: &StorageHealth| it.damage_found > 0 && it.damage.is_none() && it.repair.is_none();
        assert_eq!(self.health(id, is_healed).await.damage_found, 1);
        until(|| repair::status(&RealFs, self.cluster.path(id)).unwrap().is_none()).await;
    }

    fn file(&self, id: i32, extension: &str) -> Option<PathBuf> {
        let entries = std::fs::read_dir(self.cluster.path(id).join(LOG_DIR)).unwrap();
        let paths = entries.map(|entry| entry.unwrap().path());
        paths.filter(|path| path.extension().is_some_and(|it| it == extension)).max()
    }

    /// Flips a bit of a committed value in the newest file with this extension.
    fn flip(&self, id: i32, extension: &str) {
        let (path, value) = (self.file(id, extension).unwrap(), &self.committed[10]);
        let content = std::fs::read(&path).unwrap();
        let at = content.windows(value.len()).position(|bytes| bytes == value).unwrap();
        let writable = std::os::unix::fs::PermissionsExt::from_mode(0o600);
        std::fs::set_permissions(&path, writable).unwrap();
        let file = std::fs::File::options().write(true).open(path).unwrap();
        file.write_all_at(&[content[at] ^ 1], at as u64).unwrap();
    }
}

#[test]
#[ignore = "slow; the gate runs it"]
fn a_damaged_voter_does_not_elect_a_lagging_one() {
    let damages: [fn(&Quorum); 3] = [
        |quorum| quorum.flip(2, "log"),
        |quorum| std::fs::remove_file(quorum.file(2, "log").unwrap()).unwrap(),
        |quorum| {
            quorum.cluster.wipe(2);
            repair::begin(&RealFs, quorum.cluster.path(2)).unwrap();
        },
    ];
    for damage in damages {
        run(async {
            let mut quorum = Quorum::new(3, false, 0);
            quorum.start(&[1, 2]);
            quorum.commit().await;
            quorum.cluster.stop(1).await;
            quorum.cluster.stop(2).await;
            damage(&quorum);
            // The second start finds a consistent log, and must still know of the loss.
            quorum.start(&[2]);
            quorum.cluster.stop(2).await;
            quorum.start(&[2, 3]);
            let leader = tokio::time::timeout(Duration::from_secs(1), quorum.cluster.settled());
            assert!(leader.await.is_err(), "a leader was elected without the sound copy");
            let status = |health: &StorageHealth| health.repair.as_ref().unwrap().to_string();
            quorum.health(2, |health| status(health).contains("2 of the voters 1, 3")).await;

            quorum.start(&[1]);
            quorum.health(2, |health| health.repair.is_none()).await;
            quorum.cluster.stop(1).await;
            quorum.commit().await;
            quorum.applied(&[2, 3]).await;
        });
    }
}

async fn a_voter_catches_up_from_a_damaged_leader(extension: &str, has_snapshots: bool) {
    let mut quorum = Quorum::new(3, has_snapshots, 0);
    quorum.start(&[1, 2]);
    let leader = quorum.commit().await;
    quorum.applied(&[1, 2]).await;
    if extension == "checkpoint" {
        quorum.cluster.node(leader).handle().snapshot().await.unwrap();
    }
    quorum.flip(leader, extension);
    quorum.start(&[3]);
    quorum.applied(&[3]).await;
    quorum.healed(leader).await;
    assert!(has_snapshots || quorum.file(leader, "damaged").is_some(), "nothing is quarantined");
    quorum.commit().await;
    quorum.applied(&[1, 2, 3]).await;
}

#[test]
fn a_leader_replaces_its_damaged_log_with_a_snapshot() {
    run(a_voter_catches_up_from_a_damaged_leader("log", true));
}

#[test]
fn an_idle_leader_replaces_its_damaged_snapshot() {
    run(a_voter_catches_up_from_a_damaged_leader("checkpoint", true));
}

#[test]
fn a_leader_without_snapshots_hands_over_and_repairs_itself() {
    run(a_voter_catches_up_from_a_damaged_leader("log", false));
}

#[test]
fn a_state_machine_that_reads_damage_continues_after_the_repair() {
    run(async {
        let mut quorum = Quorum::new(3, true, 0);
        quorum.start(&[1, 2]);
        quorum.commit().await;
        quorum.cluster.stop(1).await;
        quorum.cluster.stop(2).await;
        // Without a leader, it has checked its log and applied none of it.
        quorum.start(&[2]);
        quorum.flip(2, "log");
        quorum.start(&[1, 3]);
        quorum.healed(2).await;
        quorum.applied(&[1, 2, 3]).await;
    });
}

#[test]
fn the_scrub_saves_a_sole_voter() {
    for extension in ["log", "checkpoint"] {
        run(async {
            let mut quorum = Quorum::new(1, true, 1 << 20);
            quorum.start(&[1]);
            quorum.commit().await;
            quorum.applied(&[1]).await;
            if extension == "checkpoint" {
                quorum.cluster.node(1).handle().snapshot().await.unwrap();
            }
            let health = quorum.health(1, |it| it.scrub_passes > 1 && it.scrubbed_bytes > 0).await;
            assert_eq!(health.damage_found, 0);
            quorum.flip(1, extension);
            quorum.healed(1).await;
            quorum.commit().await;
            quorum.cluster.stop(1).await;
            quorum.start(&[1]);
            quorum.applied(&[1]).await;
        });
    }
}

#[test]
fn the_scrub_keeps_to_its_rate() {
    run(async {
        const RATE: u64 = 2000;
        let began = std::time::Instant::now();
        let mut quorum = Quorum::new(1, false, RATE);
        quorum.start(&[1]);
        quorum.commit().await;
        let bytes = quorum.health(1, |it| it.scrubbed_bytes > 2 * RATE).await.scrubbed_bytes;
        // The pause follows its step, which reads up to a second's worth.
        assert!(u128::from(bytes - RATE) * 1000 <= began.elapsed().as_millis() * u128::from(RATE));
    });
}

#[test]
fn a_deleted_or_replaced_directory_is_a_failed_disk() {
    run(async {
        let mut quorum = Quorum::new(3, false, 0);
        quorum.start(&[1, 2]);
        quorum.commit().await;
        for id in [1, 2] {
            let moved = quorum.cluster.path(id).with_extension("moved");
            std::fs::rename(quorum.cluster.path(id), &moved).unwrap();
            if id == 1 {
                std::fs::remove_dir_all(moved).unwrap();
            } else {
                let mut copy = std::process::Command::new("cp");
                copy.arg("-a").arg(moved).arg(quorum.cluster.path(id));
                assert!(copy.status().unwrap().success());
            }
        }
        for id in [1, 2] {
            let reason = quorum.cluster.node(id).stopped().await;
            assert!(matches!(reason, StopReason::StorageFailed(_)), "node {id}: {reason:?}");
        }
    });
}
