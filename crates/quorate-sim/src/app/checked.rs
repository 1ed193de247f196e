//! The wrapper that reports what an application applies.

use std::fmt;
use std::sync::mpsc::Sender;
use std::time::Duration;

use quorate_app::{App, Codec, Context, Result, Snapshot, SnapshotReader};
use quorate_core::Offset;

use super::rules::Rules;
use crate::random::Digest;

/// One application of a command on some node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Application {
    pub(super) command: u64,
    pub(super) offset: Offset,
    pub(super) reply: u64,
    /// Its kind, and whether it has succeeded.
    pub(super) outcome: Option<(&'static str, bool)>,
}

/// A call of `apply`, or else of `on_deadline`.
pub(super) type Call = (Context, Option<Application>);

/// An application whose commands carry an id, so that a checker can follow them.
pub struct Checked<A: App> {
    pub(super) app: A,
    rules: Rules<A>,
    report: Option<Sender<Call>>,
}

impl<A: App> Checked<A> {
    pub(super) fn new(app: A, rules: Rules<A>, report: Option<Sender<Call>>) -> Checked<A> {
        Checked { app, rules, report }
    }
}

impl<A: App> fmt::Debug for Checked<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Checked").finish_non_exhaustive()
    }
}

pub(super) fn digest(reply: &impl Codec) -> u64 {
    let (mut bytes, mut digest) = (Vec::new(), Digest::default());
    reply.encode(&mut bytes).expect("a reply can be encoded");
    digest.add_bytes(&bytes);
    digest.value()
}

// A method that is not forwarded would go untested.
#[deny(clippy::missing_trait_methods)]
impl<A: App> App for Checked<A> {
    type Command = (u64, A::Command);
    type Reply = A::Reply;

    fn apply(&mut self, at: &Context, (id, command): Self::Command) -> Result<A::Reply> {
        let kinds = self.rules.kinds.as_ref();
        let kind = kinds.map(|kinds| (kinds.kind_of)(&command));
        let reply = self.app.apply(at, command)?;
        self.rules.check(&self.app)?;
        if let Some(report) = &self.report {
            let outcome = kind.zip(kinds.map(|kinds| (kinds.is_success)(&reply)));
            let applied =
                Application { command: id, offset: at.offset, reply: digest(&reply), outcome };
            report.send((*at, Some(applied)))?;
        }
        Ok(reply)
    }

    fn snapshot(&self) -> Result<Snapshot> {
        self.app.snapshot()
    }

    fn load(&mut self, from: &mut SnapshotReader<'_>) -> Result<()> {
        self.app.load(from)?;
        self.rules.check(&self.app)
    }

    fn open(&mut self) -> Result<Option<Vec<(u64, Vec<u8>)>>> {
        self.app.open()
    }

    fn commit(&mut self, progress: &[(u64, Option<Vec<u8>>)]) -> Result<()> {
        self.app.commit(progress)
    }

    fn version(&self) -> u32 {
        self.app.version()
    }

    fn required_version((_, command): &Self::Command) -> u32 {
        A::required_version(command)
    }

    fn digest(&self) -> Result<Option<u64>> {
        self.app.digest()
    }

    fn next_deadline(&self) -> Option<Duration> {
        self.app.next_deadline()
    }

    fn on_deadline(&mut self, at: &Context) -> Result<()> {
        self.report.iter().try_for_each(|report| report.send((*at, None)))?;
        self.app.on_deadline(at)?;
        self.rules.check(&self.app)
    }
}
