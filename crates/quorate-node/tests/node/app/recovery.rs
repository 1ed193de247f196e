//! Backups, restores, and recoveries from a lost majority.

use std::fs;
use std::sync::{Arc, Mutex};

use quorate_core::Offset;
use quorate_node::app::{
    self, Backup, BackupError, FormatError, Recovery, StartError, Stopped, WriteError,
};

use crate::app::disk::{Stored, formatted, start};
use crate::app::fleet::{Fleet, wait_for};
use crate::app::{List, list, write};

const LOG: &str = "__cluster_metadata-0";

#[tokio::test]
async fn a_restore_keeps_state_and_sessions_and_never_repeats_a_session_id() {
    let mut fleet = Fleet::started().await;
    let file = fleet.root.path().join("backup");
    let mut in_snapshot = fleet.node(1).session().await.unwrap();
    in_snapshot.write("a".to_owned()).await.unwrap();
    for id in 1..=3 {
        list(fleet.node(id)).await;
        fleet.node(id).snapshot().await.unwrap();
    }
    let mut in_log = fleet.node(2).session().await.unwrap();
    // Its batch takes several records of the backup.
    let last = in_log.write("b".repeat(1 << 20)).await.unwrap().offset;
    let backup = fleet.node(3).backup(&file).await.unwrap();
    assert!(backup.end > last && backup.voters[2] == (3, fleet.address(3)), "{backup:?}");
    assert_eq!(Backup::verify(&file).unwrap(), backup);
    let mut lost = fleet.node(1).session().await.unwrap().id();
    write(fleet.node(1), "lost").await;

    fleet.stop(&[1]).await;
    let error = fleet.recovery(1).restore(&file).await.unwrap_err();
    assert!(matches!(error, BackupError::Running { .. }), "{error}");
    let copy = Recovery::new(fleet.dir(4), 4, fleet.address(4)).cluster("copy");
    assert_eq!(copy.restore(&file).await.unwrap().cluster, "copy");

    // The second restore knows nothing of the first.
    for voters in [&[1][..], &[1, 2, 3]] {
        fleet.stop(&[1, 2, 3]).await;
        (1..=3).for_each(|id| drop(fs::remove_dir_all(fleet.dir(id))));
        assert_eq!(fleet.recovery(1).restore(&file).await.unwrap().end, backup.end);
        fleet.start(voters).await;
        fleet.wait_for_voters(voters).await;
        let node = fleet.node(voters[voters.len() - 1]);
        for (session, reply) in [(in_snapshot.id(), 1), (in_log.id(), 2)] {
            assert_eq!(node.write_once(session, 1, "again".to_owned()).await.unwrap().reply, reply);
        }
        let new = node.session().await.unwrap().id();
        assert!(new > lost);
        let expired = node.write_once(lost, 1, "c".to_owned()).await;
        assert_eq!(expired, Err(WriteError::SessionExpired(lost)));
        assert_eq!(list(node).await, ["a".to_owned(), "b".repeat(20)]);
        lost = new;
    }

    // This backup contains the earlier one.
    write(fleet.node(2), "c").await;
    let second = fleet.root.path().join("second");
    fleet.node(2).backup(&second).await.unwrap();
    fleet.stop(&[1, 2, 3]).await;
    let error = fleet.recovery(1).restore(&file).await.unwrap_err();
    assert!(matches!(error, BackupError::AlreadyRestored(_)), "{error}");
    let restored = fleet.recovery(2).restore(&second).await.unwrap();
    assert!(restored.old_log.unwrap().is_dir());
    fleet.start(&[2]).await;
    assert_eq!(fleet.node(2).write_once(lost, 1, "d".to_owned()).await.unwrap().reply, 4);
    fleet.stop(&[2]).await;
}

#[tokio::test]
async fn a_recovery_takes_the_best_log_and_rejects_a_stale_node() {
    let mut fleet = Fleet::started().await;
    write(fleet.node(1), "a").await;
    fleet.stop(&[1]).await;
    let mut session = fleet.node(2).session().await.unwrap();
    session.write("b".to_owned()).await.unwrap();
    let error = fleet.recovery(2).recover().await.unwrap_err();
    assert!(matches!(error, BackupError::Storage(_)), "{error}");
    fleet.stop(&[2, 3]).await;

    let recovery = || fleet.recovery(1).source(fleet.dir(2));
    let before = quorate_testkit::contents(fleet.root.path()).unwrap();
    assert_eq!(recovery().dry_run(true).recover().await.unwrap().source, fleet.dir(2));
    assert!(before == quorate_testkit::contents(fleet.root.path()).unwrap());
    let other = formatted("other");
    let error = recovery().source(other.path()).recover().await.unwrap_err();
    assert!(matches!(error, BackupError::Invalid(_)), "{error}");
    recovery().recover().await.unwrap();
    fleet.start(&[1, 3]).await;
    assert_eq!(fleet.node(1).write_once(session.id(), 1, "b".to_owned()).await.unwrap().reply, 2);
    let is_retired =
        |it: &app::Metrics| it.not_ready.as_ref().is_some_and(|it| it.code == "retired-voter");
    wait_for(fleet.node(3), is_retired).await;
    assert_eq!(write(fleet.node(1), "c").await, 3);

    fleet.wipe(&[3]).await;
    fleet.start(&[3]).await;
    fleet.wait_for_voters(&[1, 3]).await;
    assert_eq!(list(fleet.node(3)).await, ["a", "b", "c"]);
    fleet.stop(&[1, 3]).await;
}

#[tokio::test]
async fn a_state_on_disk_continues_if_it_is_within_the_restored_history() {
    let fleet = Fleet::new();
    let (dir, file) = (fleet.dir(1), fleet.root.path().join("backup"));
    app::format(&dir, "disk", 1).standalone(fleet.address(1)).unwrap();
    let stored = Arc::<Mutex<Stored>>::default();
    let node = app::Replicated::builder(&dir).timeout(crate::app::LONG);
    let node = node.start(crate::app::disk::Sum::on(&stored)).await.unwrap();
    let mut states = vec![Stored::default()];
    for amount in [1, 10, 100, 1000, 10_000] {
        node.write(amount).await.unwrap();
        states.push(stored.lock().unwrap().clone());
        match amount {
            10 => _ = node.snapshot().await.unwrap(),
            1000 => _ = node.backup(&file).await.unwrap(),
            _ => {}
        }
    }
    node.shutdown().await.unwrap();
    assert_eq!(fleet.recovery(1).restore(&file).await.unwrap().warnings.len(), 1);

    let ahead = Arc::new(Mutex::new(states.pop().unwrap()));
    let stopped = start(&dir, &ahead).await.unwrap().stopped().await;
    assert!(matches!(&stopped, Stopped::App(why) if why.contains("move the state")), "{stopped}");
    assert_eq!(ahead.lock().unwrap().sum, 11_111);
    for (state, work) in states.into_iter().zip([(1, 2), (1, 2), (0, 2), (0, 1), (0, 0)]) {
        let node = start(&dir, &Arc::new(Mutex::new(state))).await.unwrap();
        assert_eq!(node.read(|it| (it.sum, (it.loads, it.applies))).await, Ok((1111, work)));
        node.shutdown().await.unwrap();
    }
}

#[tokio::test]
async fn a_damaged_backup_changes_nothing_and_an_interrupted_recovery_is_repeated() {
    let mut fleet = Fleet::new();
    fleet.start_with(1, fleet.builder(1, &[1])).await;
    write(fleet.node(1), "a").await;
    let (dir, file) = (fleet.dir(1), fleet.root.path().join("backup"));
    fleet.node(1).backup(&file).await.unwrap();
    fleet.stop(&[1]).await;
    let (bytes, before) = (fs::read(&file).unwrap(), quorate_testkit::contents(&dir).unwrap());
    for at in (0..bytes.len()).step_by(7) {
        let mut changed = bytes.clone();
        changed[at] ^= 1;
        for content in [&changed, &bytes[..at]] {
            fs::write(&file, content).unwrap();
            fleet.recovery(1).restore(&file).await.unwrap_err();
        }
    }
    assert!(before == quorate_testkit::contents(&dir).unwrap());

    // A directory in the way of the marker fails the last step, after the old log has gone.
    let obstacle = dir.join("quorate-recovery.tmp");
    fs::create_dir(&obstacle).unwrap();
    fleet.recovery(1).recover().await.unwrap_err();
    assert!(dir.join(LOG).is_dir() && !dir.join("meta.properties").exists());
    for builder in [fleet.builder(1, &[1]), app::Replicated::builder(&dir)] {
        let error = builder.start(List::default()).await.unwrap_err();
        assert!(matches!(error, StartError::Format(FormatError::UnfinishedRecovery(_))), "{error}");
    }
    fs::remove_dir(obstacle).unwrap();
    fleet.recovery(1).recover().await.unwrap();
    fleet.start_with(1, fleet.builder(1, &[1])).await;
    assert_eq!(list(fleet.node(1)).await, ["a"]);
    fleet.stop(&[1]).await;
}

/// Runs node `id` as the only voter, and returns the offsets of the commands and the final state.
async fn run_alone(fleet: &mut Fleet, id: i32, commands: &[&str]) -> (Vec<Offset>, Vec<String>) {
    fleet.start_with(id, fleet.builder(id, &[id])).await;
    let mut offsets = Vec::new();
    for command in commands {
        offsets.push(fleet.node(id).write((*command).to_owned()).await.unwrap().offset);
    }
    let state = list(fleet.node(id)).await;
    fleet.stop(&[id]).await;
    (offsets, state)
}

#[tokio::test]
async fn an_end_offset_gets_past_a_panic_that_an_earlier_recovery_kept() {
    let mut fleet = Fleet::new();
    let node = fleet.builder(1, &[1]).start(List::default()).await.unwrap();
    write(&node, "a").await;
    node.write("panic".to_owned()).await.unwrap_err();
    let reason = node.stopped().await.to_string();
    drop(node);
    let (_, rest) = reason.split_once("cannot apply offset ").unwrap();
    let end = Offset(rest.split_once(':').unwrap().0.parse().unwrap());

    let first = fleet.recovery(1).recover().await.unwrap();
    let before = quorate_testkit::contents(fleet.root.path()).unwrap();
    let dry = fleet.recovery(1).end_offset(end).dry_run(true).recover().await.unwrap();
    for wrong in [-1, first.end.0 + 1, i64::MAX] {
        let error = fleet.recovery(1).end_offset(Offset(wrong)).recover().await.unwrap_err();
        assert!(matches!(error, BackupError::Invalid(_)), "{error}");
    }
    assert!(before == quorate_testkit::contents(fleet.root.path()).unwrap());
    let second = fleet.recovery(1).end_offset(end).recover().await.unwrap();
    for it in [dry, second] {
        assert_eq!((it.end, it.source_end, it.dropped_commands), (end, first.start, 1));
        assert!(it.start > first.start);
    }
    assert_eq!(run_alone(&mut fleet, 1, &["b"]).await.1, ["a", "b"]);
    let error = fleet.recovery(1).end_offset(end).recover().await.unwrap_err();
    assert!(matches!(error, BackupError::AlreadyRestored(_)), "{error}");
}

#[tokio::test]
async fn an_end_offset_below_a_snapshot_needs_the_log_which_then_keeps_the_dropped_commands() {
    let mut fleet = Fleet::new();
    let file = fleet.root.path().join("backup");
    let end = run_alone(&mut fleet, 1, &["a", "b"]).await.0[1];
    fleet.start_with(1, fleet.builder(1, &[1])).await;
    write(fleet.node(1), "c").await;
    fleet.node(1).snapshot().await.unwrap();
    fleet.node(1).backup(&file).await.unwrap();
    fleet.stop(&[1]).await;

    let error = fleet.recovery(1).end_offset(end).restore(&file).await.unwrap_err();
    assert!(error.to_string().contains("only as a snapshot"), "{error}");
    let recovered = fleet.recovery(1).end_offset(end).recover().await.unwrap();
    assert_eq!(recovered.dropped_commands, 2);
    assert_eq!(run_alone(&mut fleet, 1, &[]).await.1, ["a"]);
    fleet.recovery(2).source(recovered.old_log.unwrap()).recover().await.unwrap();
    assert_eq!(run_alone(&mut fleet, 2, &[]).await.1, ["a", "b", "c"]);
}

#[tokio::test]
async fn an_interrupted_recovery_is_repeated_with_a_later_end_offset() {
    let mut fleet = Fleet::new();
    let (offsets, _) = run_alone(&mut fleet, 1, &["a", "b", "c"]).await;
    let obstacle = fleet.dir(1).join("quorate-recovery.tmp");
    fs::create_dir(&obstacle).unwrap();
    fleet.recovery(1).end_offset(offsets[1]).recover().await.unwrap_err();
    assert!(!fleet.dir(1).join("meta.properties").exists());
    fs::remove_dir(obstacle).unwrap();
    fleet.recovery(1).end_offset(offsets[2]).recover().await.unwrap();
    assert_eq!(run_alone(&mut fleet, 1, &[]).await.1, ["a", "b"]);
}

#[tokio::test]
async fn a_restore_with_an_end_offset_refuses_a_state_that_has_a_dropped_command() {
    let fleet = Fleet::new();
    let (dir, file) = (fleet.dir(1), fleet.root.path().join("backup"));
    app::format(&dir, "disk", 1).standalone(fleet.address(1)).unwrap();
    let stored = Arc::<Mutex<Stored>>::default();
    let node = app::Replicated::builder(&dir).timeout(crate::app::LONG);
    let node = node.start(crate::app::disk::Sum::on(&stored)).await.unwrap();
    node.write(1).await.unwrap();
    let within = Arc::new(Mutex::new(stored.lock().unwrap().clone()));
    node.write(10).await.unwrap();
    let end = node.write(100).await.unwrap().offset;
    node.backup(&file).await.unwrap();
    node.shutdown().await.unwrap();

    fleet.recovery(1).restore(&file).await.unwrap();
    assert_eq!(fleet.recovery(1).end_offset(end).restore(&file).await.unwrap().dropped_commands, 1);
    for again in [fleet.recovery(1), fleet.recovery(1).end_offset(end)] {
        let error = again.restore(&file).await.unwrap_err();
        assert!(matches!(error, BackupError::AlreadyRestored(_)), "{error}");
    }
    let stopped = start(&dir, &stored).await.unwrap().stopped().await;
    assert!(matches!(&stopped, Stopped::App(why) if why.contains("move the state")), "{stopped}");
    assert_eq!(stored.lock().unwrap().sum, 111);
    let node = start(&dir, &within).await.unwrap();
    assert_eq!(node.read(|it| (it.sum, it.applies)).await, Ok((11, 1)));
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_recovery_refuses_two_histories() {
    let mut fleet = Fleet::new();
    run_alone(&mut fleet, 1, &["a"]).await;
    run_alone(&mut fleet, 2, &["b", "c"]).await;
    let error = fleet.recovery(1).source(fleet.dir(2)).recover().await.unwrap_err();
    assert!(error.to_string().contains("different histories"), "{error}");
}
