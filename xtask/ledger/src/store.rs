//! A state that shows every bit of every float that it has decoded.

use quorate_node::app::{App, Context, Json, Result, Snapshot, SnapshotReader};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
pub(crate) struct Command {
    pub(crate) amount: f64,
    /// The bits of `amount` before it was encoded.
    pub(crate) bits: u64,
}

impl Json for Command {}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Store {
    amounts: Vec<f64>,
    inexact: u64,
}

impl Json for Store {}

impl Store {
    /// The number of commands, the number of those with an altered float, and a hash of the floats.
    pub(crate) fn summary(&self) -> String {
        let mix = |hash: u64, amount: &f64| (hash ^ amount.to_bits()).wrapping_mul(0x100_0000_01b3);
        format!("{} {} {}", self.amounts.len(), self.inexact, self.amounts.iter().fold(0, mix))
    }
}

impl App for Store {
    type Command = Command;
    type Reply = String;

    fn apply(&mut self, _: &Context, command: Command) -> Result<String> {
        self.inexact += u64::from(command.amount.to_bits() != command.bits);
        self.amounts.push(command.amount);
        Ok(self.summary())
    }

    fn snapshot(&self) -> Result<Snapshot> {
        Ok(Snapshot::new([self.clone()]))
    }

    fn load(&mut self, from: &mut SnapshotReader<'_>) -> Result<()> {
        *self = from.read()?;
        Ok(())
    }
}
