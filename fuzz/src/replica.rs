//! The core under any sequence of inputs: what peers say is arbitrary, what the driver says is what a correct one could.
//!
//! The input is read from its front: configuration and log, then one input after another until it ends.

use std::collections::{BTreeSet, HashSet};
use std::ops::Range;
use std::time::Duration;

use quorate_core::Replica;
use quorate_core::config::Config;
use quorate_core::guard::Guard;
use quorate_core::ids::Instant;
use quorate_core::io::{
    Input, Output, ProposalId, Reply, RequestId, Snapshot, StorageTrouble, Timeout, WriteId,
};
use quorate_core::message::{
    ErrorCode, FetchOutcome, FetchResponse, Received, Request, Response, Unreachable,
};

use crate::source::Source;

mod commands;
mod guards;
mod life;
mod making;

use commands::Read;
use guards::GuardRules;
use life::{Facts, Life, Sent};

/// More inputs than this tell nothing new.
const MAX_INPUTS: usize = 400;

/// The longest time that a configuration or a request can name.
const LONGEST: Duration = Duration::from_millis(i32::MAX as u64);

/// A first byte in this range selects the extended format, which adds losses, edited voter lists,
/// streams and the inputs of `commands.rs`. The stored inputs in the basic format keep their
/// meaning.
const EXTENDED: Range<u8> = 0x44..0x70;

/// The most inputs that [`check_reach`] tries.
const REACH_INPUTS: usize = 5000;

/// The guards under which a replica took a step, and the commands that it accepted.
#[derive(Default)]
struct Reach {
    guards: HashSet<Guard>,
    commands: BTreeSet<&'static str>,
}

/// The target.
pub fn run(data: &[u8]) {
    execute(data, &mut Reach::default());
}

/// Runs a fixed sequence of pseudo-random inputs until they have reached every guard and command.
///
/// # Panics
/// They do not, so that fuzzing would miss a part of the core.
pub fn check_reach() {
    let (mut reach, mut state, mut missing) = (Reach::default(), 1u64, Vec::new());
    for _ in 0..REACH_INPUTS {
        let mut data = [EXTENDED.start; 512];
        data[1..].fill_with(|| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            state.to_be_bytes()[0]
        });
        execute(&data, &mut reach);
        let guards = Guard::ALL.iter().filter(|guard| !reach.guards.contains(guard));
        let commands = commands::NAMES.into_iter().filter(|name| !reach.commands.contains(name));
        missing =
            guards.map(|guard| format!("{guard:?}")).chain(commands.map(String::from)).collect();
        if missing.is_empty() {
            return;
        }
    }
    panic!("{REACH_INPUTS} inputs do not reach {}", missing.join(", "));
}

fn execute(data: &[u8], reach: &mut Reach) {
    let is_extended = data.first().is_some_and(|first| EXTENDED.contains(first));
    let mut source = Source::new(&data[is_extended.into()..]);
    let mut config = making::config(&mut source);
    let (mut recovered, mut bounds) = making::recovered(&mut source);
    if is_extended {
        making::damage(&mut source, &mut recovered, &mut bounds);
        if source.flag() {
            config
                .bootstrap_servers
                .retain(|server| config.endpoints.values().all(|own| own != server));
        }
    }
    let now = Instant::from_start(Duration::from_secs(1));
    let mut output = Output::default();
    let facts = Facts::new(&config, &recovered, bounds);
    let Ok(replica) = Replica::start(config.clone(), recovered, now, &mut output) else {
        return;
    };
    let life = Life::new(facts, output.deadline);
    let guards = GuardRules::start(&replica, &output);
    let mut driver =
        Driver { config, replica, now, life, guards, reads: Vec::new(), is_extended, reach };
    driver.life.check(&driver.replica, now, &mut output, 0);
    driver.load_last_batch(&mut source);
    for _ in 0..MAX_INPUTS {
        if source.is_empty() {
            break;
        }
        driver.input(&mut source);
    }
    driver.settle();
}

/// What stands between the replica and the world.
struct Driver<'a> {
    config: Config,
    replica: Replica,
    now: Instant,
    life: Life,
    guards: GuardRules,
    reads: Vec<Read>,
    is_extended: bool,
    reach: &'a mut Reach,
}

impl Driver<'_> {
    fn step(&mut self, input: Input) {
        self.run(input);
    }

    fn run(&mut self, input: Input) -> Reply {
        let batches = match &input {
            Input::Response { response: Ok(Response::Fetch(response)), .. }
            | Input::Push { response, .. } => match &response.outcome {
                FetchOutcome::Records(received) => received.batches.len(),
                _ => 0,
            },
            _ => 0,
        };
        self.note_confirmation(&input);
        self.reach.guards.extend(self.replica.guards());
        self.guards.before(&self.replica, &input);
        let is_passive = input.is_passive();
        let mut output = Output::default();
        let reply = self.replica.step(self.now, input, &mut output);
        if is_passive {
            assert_eq!(output, Output::default(), "a passive input has no output");
            return reply;
        }
        self.guards.after(&self.replica, &output);
        self.life.check(&self.replica, self.now, &mut output, batches);
        self.check_reads();
        reply
    }

    fn input(&mut self, source: &mut Source<'_>) {
        match source.below(if self.is_extended { 22 } else { 16 }) {
            0..=3 => self.answer(source, false),
            4 | 5 => self.answer(source, true),
            6..=8 => {
                let request = making::request(source, &self.config, &self.life.facts);
                self.request(source, request);
            }
            9 => self.request(source, Request::DescribeReplica),
            10 => self.durable(self.life.facts.last_write.0),
            11 => {
                let open = self.life.facts.last_write.0 - self.life.facts.durable.0;
                self.durable(self.life.facts.durable.0 + u64::from(source.byte()).min(open));
            }
            12 => self.tick_at_deadline(),
            13 => {
                let micros = making::waiting(source);
                self.now = self.now + micros;
                self.step(Input::Tick);
            }
            14 => {
                let (epoch, records) = making::proposal(source, &self.life.facts);
                let id = ProposalId(self.life.facts.last_proposal + 1);
                self.life.facts.last_proposal = id.0;
                self.life.proposed.insert(id);
                self.step(Input::Propose { id, epoch, records });
            }
            16..=18 => self.command(source),
            // A repair or an election needs several correct responses.
            19.. => {
                self.durable(self.life.facts.last_write.0);
                self.answer(source, true);
            }
            _ => match source.below(8) {
                0 => self.step(Input::Shutdown),
                1 => self.step(Input::Resign { epoch: self.life.facts.epoch }),
                // A driver says it once.
                2 if !self.life.facts.failed => {
                    self.life.facts.failed = true;
                    self.step(Input::Storage(StorageTrouble::Failed));
                }
                3 => self.request(source, Request::DescribeQuorum),
                4 => self.frozen(source),
                5 => self.move_start(source),
                6 => self.lane(source),
                _ => self.step(Input::Tick),
            },
        }
    }

    fn request(&mut self, source: &mut Source<'_>, request: Request) {
        let id = RequestId(self.life.facts.last_request + 1);
        self.life.facts.last_request = id.0;
        self.life.unanswered.insert(id, quorate_rpc::api_of(&request));
        let via = making::via(source);
        match request {
            Request::Fetch(request) if self.is_extended && source.flag() => {
                if source.flag() {
                    self.life.offers.insert(id);
                    self.accepts("OfferStream", Input::OfferStream { id, via, request });
                } else {
                    self.life.unanswered.remove(&id);
                    self.accepts("Acknowledgement", Input::Acknowledgement(request));
                }
            }
            request => self.step(Input::Request { id, via, request }),
        }
    }

    /// The state machine has a snapshot of what is committed, up to the end of a batch.
    fn frozen(&mut self, source: &mut Source<'_>) {
        let facts = &mut self.life.facts;
        let mut ends = making::ends(&facts.bounds, facts.log_end);
        ends.retain(|id| id.offset <= facts.high_watermark);
        if ends.is_empty() {
            return;
        }
        let snapshot = Snapshot { id: ends[source.below(ends.len())], size: 1000 };
        facts.add_snapshot(snapshot);
        self.step(Input::SnapshotFrozen { snapshot });
    }

    fn move_start(&mut self, source: &mut Source<'_>) {
        let snapshots = &self.life.facts.snapshots;
        if let Some(snapshot) = snapshots.get(source.below(snapshots.len().max(1))) {
            let to = snapshot.id;
            self.step(Input::MoveLogStart { to });
        }
    }

    /// What storage says of a snapshot that it receives.
    fn lane(&mut self, source: &mut Source<'_>) {
        let facts = &mut self.life.facts;
        let finished = source.below(facts.finishing.len().max(1));
        if finished < facts.finishing.len() && source.below(4) > 0 {
            let id = facts.finishing.remove(finished);
            let result = making::received(source);
            self.step(Input::SnapshotReceived { id, result });
        } else if let Some(receiving) = &facts.receiving {
            let (id, through) = (receiving.id, receiving.position);
            self.step(Input::SnapshotStored { id, through });
        }
    }

    /// What a failed store reports no more.
    fn durable(&mut self, through: u64) {
        if !self.life.facts.failed && through > self.life.facts.durable.0 {
            self.life.facts.durable = WriteId(through);
            self.step(Input::Durable { through: WriteId(through) });
        }
    }

    /// Answers a request that was sent, the only one or any, as asked or any other thing.
    fn answer(&mut self, source: &mut Source<'_>, is_honest: bool) {
        if self.life.sent.is_empty() {
            return;
        }
        // The latest ones most of all.
        let back = source.below(4).min(self.life.sent.len() - 1);
        let at = self.life.sent.len() - 1 - back;
        let Some(sent) = self.life.sent.remove(at) else { return };
        let mut response = match is_honest {
            true => Ok(making::honest_answer(source, &self.config, &self.life.facts, &sent)),
            false => making::answer(source, &self.config, &self.life.facts, &sent),
        };
        match &mut response {
            _ if !self.is_extended => {}
            Ok(Response::Fetch(FetchResponse {
                outcome: FetchOutcome::Records(received), ..
            })) => making::add_leader_change(source, &self.config, received),
            // This is how a recovered quorum rejects a retired voter.
            Err(error) if source.below(4) == 0 => {
                *error = Unreachable::TopLevel(ErrorCode::INVALID_VOTER_KEY)
            }
            _ => {}
        }
        let response = response.and_then(|response| self.check_divergence(response));
        match &response {
            Ok(Response::Fetch(_)) => self.load_last_batch(source),
            Ok(Response::FetchSnapshot(_)) => self.load_snapshot_voters(source),
            _ => {}
        }
        let id = sent.id;
        let is_comparison = self.compares_history(&sent);
        let is_fetch = matches!(sent.request, Request::Fetch(_));
        let is_push = self.is_extended && is_fetch && source.below(4) == 1;
        match response {
            Ok(Response::Fetch(response)) if is_push => {
                self.life.sent.insert(at, sent);
                self.accepts("Push", Input::Push { id, response });
            }
            response => self.step(Input::Response { id, response }),
        }
        if is_comparison && self.replica.knows_other_history() {
            self.reach.commands.insert("a comparison that finds another history");
        } else if is_comparison && self.replica.may_read() {
            self.reach.commands.insert("a comparison that accepts the leader");
        }
    }

    /// Whether the replica awaits the leader's copy of a committed batch, and has met no other
    /// history so far.
    fn compares_history(&self, sent: &Sent) -> bool {
        let Request::Fetch(fetch) = &sent.request else { return false };
        let has_edited_list = self.replica.guards().any(|guard| guard == Guard::ChangedVoterList);
        fetch.header_only
            && !has_edited_list
            && self.replica.awaits(sent.id)
            && !self.replica.knows_other_history()
    }

    /// As the driver does: a log is cut between batches.
    fn check_divergence(
        &self,
        answer: Response<Received>,
    ) -> Result<Response<Received>, Unreachable> {
        if let Response::Fetch(fetch) = &answer
            && let FetchOutcome::Diverging(diverging) = fetch.outcome
        {
            let target = self.replica.truncation_target(diverging);
            let cuts = self.life.facts.log_start < target && target < self.replica.log_end();
            if cuts && !self.life.facts.bounds.iter().any(|(base, _)| *base == target) {
                return Err(Unreachable::Malformed);
            }
        }
        Ok(answer)
    }

    /// Sleeps until the replica wants to be woken. A timer that is acted on is over.
    fn tick_at_deadline(&mut self) {
        let Some((at, _)) = self.life.deadline else { return };
        self.now = self.now.max(at);
        self.step(Input::Tick);
        if let Some((at, why)) = self.life.deadline {
            assert!(at > self.now, "{why:?} is due again at once");
        }
    }

    /// Everything is durable and a long time passes: nobody is left waiting, and the replica does not spin.
    fn settle(&mut self) {
        for _ in 0..3 {
            self.durable(self.life.facts.last_write.0);
            self.now = self.now + LONGEST + LONGEST;
            self.tick_at_deadline();
        }
        self.durable(self.life.facts.last_write.0);
        if !self.life.facts.failed && self.life.facts.durable == self.life.facts.last_write {
            let waiting: BTreeSet<_> = self.life.unanswered.keys().collect();
            assert!(waiting.is_empty(), "never answered: {waiting:?}");
            assert_eq!(self.replica.durable_end(), self.replica.log_end(), "all is durable");
        }
        if let Some((_, Timeout::Linger)) = self.life.deadline {
            self.tick_at_deadline();
        }
        assert!(self.life.proposed.is_empty(), "no outcome: {:?}", self.life.proposed);
        // What an explorer needs: a value, and one that can be shown.
        assert_eq!(self.replica.clone(), self.replica);
        let _ = self.replica.describe(self.now);
    }
}
