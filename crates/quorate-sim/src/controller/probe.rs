//! A wrapper that reports the state of a controller and does not change its behaviour.

use std::sync::mpsc::Sender;

use bytes::Bytes;
use quorate_controller::Controller;
use quorate_core::{Instant, Offset};
use quorate_driver::service::{ApiSpec, Context, Features, ReplyId, Service, ServiceEvent};
use quorate_driver::{CommittedBatch, Leadership, SnapshotReader, SnapshotRecords, StateMachine};
use quorate_metadata::{Metadata, PartitionSet, Snapshot};

use crate::counters::Extra;
use crate::random::Digest;

/// The controller of a simulated node.
pub struct Probe {
    controller: Controller,
    node: usize,
    reports: Option<Sender<(usize, Report)>>,
    end: Offset,
    is_leader: bool,
    /// Whether it reports its images and the steps of long operations, which is most of a run's cost.
    is_detailed: bool,
}

pub(super) enum Report {
    Sample(Box<Sample>),
    /// The end of the applied log, in place of a sample.
    Applied(Offset),
    /// The controller appended records for this request.
    Appended(ReplyId),
    Count(Extra),
}

/// An image after a batch, a snapshot or a leader change.
pub(super) struct Sample {
    pub(super) end: Offset,
    pub(super) committed: Metadata,
    pub(super) snapshot: Option<Snapshot>,
    /// An inconsistency within the image.
    pub(super) error: Option<String>,
}

impl Probe {
    pub(super) fn new(
        controller: Controller,
        node: usize,
        reports: Option<Sender<(usize, Report)>>,
    ) -> Probe {
        Probe { controller, node, reports, end: Offset::ZERO, is_leader: false, is_detailed: true }
    }

    pub(super) fn without_details(self) -> Probe {
        Probe { is_detailed: false, ..self }
    }

    /// A digest of the committed state.
    pub(super) fn digest(&self) -> u64 {
        let mut digest = Digest::default();
        for record in self.controller.image().snapshot().into_iter().flatten() {
            digest.add_bytes(&record);
        }
        digest.value()
    }

    fn report(&self, report: impl FnOnce() -> Report) {
        if let Some(reports) = &self.reports {
            reports.send((self.node, report())).expect("the clients outlive the nodes");
        }
    }

    fn count_if(&self, occurred: bool, counter: Extra) {
        if occurred {
            self.report(|| Report::Count(counter));
        }
    }

    fn sample(&self, checks_indexes: bool) {
        if !self.is_detailed {
            return self.report(|| Report::Applied(self.end));
        }
        self.report(|| {
            let image = self.controller.image();
            let committed = image.committed();
            let uncommitted = || {
                let difference = image.latest().difference(&committed)?;
                Some(format!("a standby has uncommitted state: {difference}"))
            };
            let error = (image.failure().map(ToString::to_string))
                .or_else(|| if self.is_leader { None } else { uncommitted() })
                .or_else(|| checks_indexes.then(|| image.latest().check_indexes().err())?);
            let (end, snapshot) = (self.end, image.snapshot());
            Report::Sample(Box::new(Sample { end, committed, snapshot, error }))
        });
    }

    /// The number of ISRs of each unfenced broker, and the number of partitions without a leader.
    fn progress(&self) -> (Vec<(i32, usize)>, usize) {
        let latest = self.controller.image().latest();
        let isrs = |id| (id, latest.partitions_in(PartitionSet::Isr(id), None).count());
        let unfenced = latest.brokers().filter(|broker| !broker.is_fenced());
        (unfenced.map(|broker| isrs(broker.id())).collect(), latest.offline_partition_count())
    }
}

impl StateMachine for Probe {
    fn apply(&mut self, batch: &CommittedBatch) {
        self.controller.apply(batch);
        self.end = batch.end_offset();
        self.sample(false);
    }

    fn load(&mut self, snapshot: &mut SnapshotReader<'_>) {
        self.end = snapshot.id().offset;
        self.controller.load(snapshot);
        self.sample(true);
    }

    fn snapshot(&mut self) -> Option<SnapshotRecords> {
        self.count_if(self.controller.image().staged_count() > 0, Extra::SnapshotWhileStaged);
        self.controller.snapshot()
    }

    fn bootstrap(&mut self, records: &[Bytes]) {
        self.controller.bootstrap(records);
    }

    fn leader_changed(&mut self, leadership: &Leadership) {
        self.count_if(self.controller.image().staged_count() > 0, Extra::Rollback);
        self.controller.leader_changed(leadership);
        // A new leader has appended nothing yet, so it is checked like a standby.
        self.is_leader = false;
        self.sample(true);
        self.is_leader = leadership.token.is_some();
    }
}

impl Service for Probe {
    fn apis(&self) -> Vec<ApiSpec> {
        self.controller.apis()
    }

    fn round_budget(&self) -> usize {
        self.controller.round_budget()
    }

    fn features(&self) -> Features {
        self.controller.features()
    }

    fn handle(&mut self, event: ServiceEvent, cx: &mut Context<'_>) {
        let had_capacity = cx.append_capacity() > 0;
        let is_watched = self.is_detailed && matches!(event, ServiceEvent::Tick);
        let before = is_watched.then(|| self.progress());
        let request = if let ServiceEvent::Request { id, .. } = event { Some(id) } else { None };
        let next_offset = cx.next_offset();
        self.controller.handle(event, cx);
        if let Some(id) = request.filter(|_| cx.next_offset() > next_offset) {
            self.report(|| Report::Appended(id));
        }
        self.count_if(had_capacity && cx.append_capacity() == 0, Extra::BackPressure);
        let Some((old_isrs, old_offline)) = before else { return };
        let (isrs, offline) = self.progress();
        for (old, new) in old_isrs.iter().zip(&isrs).filter(|(old, new)| old.0 == new.0) {
            let is_active =
                || self.controller.image().latest().broker(new.0).is_some_and(|it| it.is_active());
            let counter = if is_active() { Extra::FencingStep } else { Extra::ShutdownStep };
            self.count_if((1..old.1).contains(&new.1), counter);
        }
        self.count_if((1..old_offline).contains(&offline), Extra::ElectionStep);
    }

    fn deadline(&self) -> Option<Instant> {
        self.controller.deadline()
    }
}
