//! The thread that stores a node's committed offset, on virtual time.

use quorate_storage::StorageError;

use super::{Draw, Happening, World};
use crate::clock::{MS, Micros};
use crate::process::{Inbound, Process};
use crate::trace::What;
use crate::workload::Workload;

const RETRY_INTERVAL: Micros = 100 * MS;

impl<W: Workload> World<'_, W> {
    /// Takes the driver's latest offset, and begins to store it if the thread is idle.
    pub(super) fn dispatch_offset(&mut self, node: usize, process: &mut Process<W::Machine>) {
        let thread = &mut process.offsets;
        thread.latest = process.driver.actions().committed.take().unwrap_or(thread.latest);
        if process.store_failed {
            return self.facts.nodes[node].known.interrupt(self.now);
        }
        if thread.writing.is_some() || thread.latest.offset <= thread.stored {
            return;
        }
        thread.writing = Some(thread.latest.offset);
        let wait = self.sync_time(Draw::Offset, node);
        if wait > 250 * MS {
            self.note_stall(node, self.now + wait);
        }
        self.after(wait, Happening::StoreOffset { node, boot: self.machines[node].boot });
    }

    /// Carries out the write at the time at which its sync ends.
    pub(super) fn store_offset(&mut self, node: usize) {
        // Most scheduled crashes are left for the log's writes.
        let may_crash = self.draw(Draw::Fault, node, self.events).percent(25);
        let machine = &mut self.machines[node];
        let retry = Happening::StoreOffset { node, boot: machine.boot };
        if machine.stuck_until > self.now {
            return self.after(RETRY_INTERVAL, retry);
        }
        if let Some(doom) = machine.doom.take_if(|_| may_crash) {
            return self.crash(node, doom.power, Some(doom.operations), doom.down);
        }
        let Some(mut process) = machine.process.take_if(|it| !it.store_failed) else { return };
        match process.offsets.write() {
            Ok(true) => {
                let offset = process.offsets.stored;
                self.trace.tell(self.now, node, || What::Disk(format!("committed {offset}")));
            }
            Ok(false) => self.after(RETRY_INTERVAL, retry),
            Err(error) => {
                if !matches!(error, StorageError::Io { .. }) {
                    self.fail("recovery", format!("n{} closes its store: {error}", node + 1));
                }
                self.trace.tell(self.now, node, || What::Disk(error.to_string()));
                process.store_failed = true;
                process.is_committing = false;
                self.send_to_driver(node, Inbound::StoreFailed(error));
            }
        }
        self.dispatch_offset(node, &mut process);
        self.machines[node].process = Some(process);
        self.count_disk_failures(node);
    }
}
