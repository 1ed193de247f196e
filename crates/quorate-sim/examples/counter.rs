//! An `App` under crashes, partitions and disk faults.
//!
//! Run it with `cargo run -p quorate-sim --example counter --profile sim`. A program
//! calls `check` from a test.

use quorate_node::app::{App, Context, Result, Snapshot, SnapshotReader};

struct Counter(u64);

impl App for Counter {
    type Command = u64;
    type Reply = u64;

    fn apply(&mut self, _: &Context, amount: u64) -> Result<u64> {
        self.0 += amount;
        Ok(self.0)
    }

    fn snapshot(&self) -> Result<Snapshot> {
        Ok(Snapshot::new([self.0]))
    }

    fn load(&mut self, from: &mut SnapshotReader<'_>) -> Result<()> {
        self.0 = from.read()?;
        Ok(())
    }
}

fn main() -> anyhow::Result<()> {
    let statistics = quorate_sim::app::check(0..50, || Counter(0), |random| random % 10)?;
    println!("PASS counter: {} seeds, {} records", statistics.runs, statistics.committed);
    Ok(())
}
