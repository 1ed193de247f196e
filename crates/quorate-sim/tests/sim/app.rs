//! The scenario of the typed API passes, and finds the faults of an application.

use quorate_app::{App, Context, Result, Snapshot, SnapshotReader};
use quorate_sim::app::{Chain, SCENARIO, check};

#[test]
fn one_seed_passes() {
    check(0..1, Chain::default, |number| number).unwrap();
}

#[test]
#[ignore = "slow; the gate runs it"]
fn a_few_seeds_pass_with_retries_and_evictions() {
    let statistics = check(0..6, Chain::default, |number| number).unwrap();
    assert_eq!(statistics.rare(SCENARIO.name), [""; 0], "{}", statistics.table());
}

/// Loses its count when it loads a snapshot.
struct Forgetful(u64);

impl App for Forgetful {
    type Command = ();
    type Reply = u64;

    fn apply(&mut self, _: &Context, (): ()) -> Result<u64> {
        self.0 += 1;
        Ok(self.0)
    }

    fn snapshot(&self) -> Result<Snapshot> {
        Ok(Snapshot::new([self.0]))
    }

    fn load(&mut self, from: &mut SnapshotReader<'_>) -> Result<()> {
        from.read::<u64>().map(drop)
    }
}

#[test]
fn an_application_that_does_not_restore_its_state_fails() {
    let error = check(0..6, || Forgetful(0), |_| ()).unwrap_err();
    assert!(error.to_string().contains("snapshots"), "{error}");
}

/// Has a field that no snapshot or reply shows. A command is the version that it requires.
struct Hidden(u64);

impl App for Hidden {
    type Command = u32;
    type Reply = ();

    fn apply(&mut self, at: &Context, _: u32) -> Result<()> {
        self.0 += u64::from(at.version);
        Ok(())
    }

    fn snapshot(&self) -> Result<Snapshot> {
        Ok(Snapshot::new([()]))
    }

    fn load(&mut self, from: &mut SnapshotReader<'_>) -> Result<()> {
        from.read()
    }

    fn version(&self) -> u32 {
        1
    }

    fn required_version(command: &u32) -> u32 {
        *command
    }

    fn digest(&self) -> Result<Option<u64>> {
        Ok(Some(self.0))
    }
}

#[test]
#[ignore = "slow; the gate runs it"]
fn the_digest_shows_a_lost_field_that_only_a_new_version_uses() {
    check(0..2, || Hidden(0), |_| 0).unwrap();
    let error = check(0..6, || Hidden(0), |_| 1).unwrap_err();
    assert!(error.to_string().contains("snapshot"), "{error}");
}
