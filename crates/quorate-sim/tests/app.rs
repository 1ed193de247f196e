//! The scenario of the typed API passes, and finds the faults of an application.

use quorate_driver::app::{App, Context, Result, Snapshot, SnapshotReader};
use quorate_sim::app::{Chain, SCENARIO, check};

#[test]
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
