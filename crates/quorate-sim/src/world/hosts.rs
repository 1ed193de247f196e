//! The probes of the leader's host (ADR 24), without TCP. A host is silent while its link is cut in
//! either direction. A paused or dead process leaves it responsive.

use quorate_core::Epoch;

use super::{Draw, Happening, World};
use crate::clock::{MS, Micros};
use crate::counters::Extra;
use crate::machine::node_id;
use crate::process::Inbound;
use crate::workload::Workload;

const INTERVAL: Micros = 50 * MS;
const SILENCE: Micros = 220 * MS;

/// The state of one node's probes.
pub(super) struct HostProbe {
    node: usize,
    false_per_mille: u64,
    /// The time for which the link to the leader has been cut.
    cut_for: Micros,
    false_until: Micros,
    /// The epoch of a hint that has not been withdrawn.
    hinted: Option<Epoch>,
}

impl<W: Workload> World<'_, W> {
    pub(super) fn start_host_probes(&mut self, false_per_mille: u64) {
        for node in 0..self.machines.len() {
            let probe =
                HostProbe { node, false_per_mille, cut_for: 0, false_until: 0, hinted: None };
            let phase = self.draw(Draw::Host, node, 0).below(INTERVAL);
            self.after(phase, Happening::ProbeHost(probe));
        }
    }

    pub(super) fn probe_host(&mut self, mut probe: HostProbe) {
        // The cluster must also recover if the last hint is never withdrawn.
        if self.quiet.is_some() {
            return;
        }
        let node = probe.node;
        let mut random = self.draw(Draw::Host, node, self.now);
        if random.per_mille(probe.false_per_mille) {
            probe.false_until = self.now + random.pick(&[MS, 200 * MS, 1000 * MS]);
        }
        let target = self.probed_leader(node);
        let is_cut = target.is_some_and(|(_, leader)| {
            self.links.is_cut(node, leader, self.now) || self.links.is_cut(leader, node, self.now)
        });
        probe.cut_for = if is_cut { probe.cut_for + INTERVAL } else { 0 };
        let is_silent = probe.cut_for > SILENCE || self.now < probe.false_until;
        if is_silent && let Some((epoch, _)) = target {
            self.counters.hit_extra(if is_cut {
                Extra::TrueHostHint
            } else {
                Extra::FalseHostHint
            });
            self.note(node, || "finds the leader's host silent".to_owned());
            probe.hinted = Some(epoch);
            self.receive(node, Inbound::LeaderHost { epoch, is_silent: true });
        } else if let Some(epoch) = probe.hinted.take() {
            self.counters.hit_extra(Extra::HostHintWithdrawn);
            self.note(node, || format!("withdraws its hint of epoch {epoch}"));
            self.receive(node, Inbound::LeaderHost { epoch, is_silent: false });
        }
        self.after(INTERVAL, Happening::ProbeHost(probe));
    }

    fn probed_leader(&self, node: usize) -> Option<(Epoch, usize)> {
        let process = self.machines[node].process.as_ref()?;
        let (epoch, leader) = process.driver.leader_to_probe(self.local(node, process))?;
        Some((epoch, (0..self.machines.len()).find(|index| node_id(*index) == leader)?))
    }
}
