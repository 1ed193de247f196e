//! One voter more or less, from any node's address to a leader's word that it is so.
//!
//! AddRaftVoter and RemoveRaftVoter are Kafka's own, so that a Java leader does as well. Whoever asks twice does no harm: both name
//! the directory too, and what is weighed is weighed anew each time.

use std::io::Write;
use std::time::Duration;

use quorate_core::message::ErrorCode;
use quorate_network::{Client, ClientError};
use quorate_rpc::server::FORCED_CLIENT_ID;
use quorate_wire::Uuid;
use quorate_wire::message::{AddRaftVoterRequest, Listener, RemoveRaftVoterRequest, Request};
use serde_json::{Value, json};

use super::balance::{Voters, list, table};
use super::look::{Quorum, Settling, Watch, glance};
use super::{add, remove};
use crate::failure::Failure;
use crate::say;

/// How long a leader may take for one change, which is two of its request timeouts.
const PATIENCE: Duration = Duration::from_secs(10);
const CLIENT_ID: &str = "quorate-quorum";
/// So often somebody is looked for whose endpoint nobody knows.
const LOOKS: usize = 10;

/// What `add` and `remove` share.
#[derive(Debug, clap::Args)]
pub(crate) struct Flags {
    /// Controllers to begin with, any of the quorum: HOST:PORT,...
    #[arg(long, value_name = "HOST:PORT,...", required = true, value_delimiter = ',')]
    pub(super) bootstrap_controller: Vec<String>,
    /// Only tell what would be done, and what the quorum would tolerate then.
    #[arg(long)]
    pub(super) dry_run: bool,
    /// One JSON object instead of text.
    #[arg(long)]
    pub(super) json: bool,
    /// How long to wait for what passes by itself, in seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 30, value_parser = clap::value_parser!(u64).range(0..=3600))]
    pub(super) timeout: u64,
}

/// What somebody wants.
#[derive(Clone, Debug)]
pub(super) enum Wish {
    Add(add::Wish),
    Remove(remove::Wish),
}

/// What stands against a wish, or how it is done.
pub(super) enum Verdict {
    /// The node is a voter already.
    IsVoter,
    /// This may pass by itself.
    NotYet(Failure),
    Go(Proposal),
}

/// A change that is ready to be sent.
#[derive(Clone, Debug)]
pub(super) struct Proposal {
    pub(super) is_addition: bool,
    pub(super) id: i32,
    pub(super) directory: Uuid,
    /// Where a new voter listens.
    pub(super) endpoints: Vec<Listener>,
    pub(super) before: Voters,
    pub(super) after: Voters,
    /// What the user has to know.
    pub(super) notes: Vec<String>,
    /// What was overruled.
    pub(super) warnings: Vec<String>,
}

impl Wish {
    fn weigh(&self, quorum: &Quorum) -> Result<Verdict, Failure> {
        match self {
            Wish::Add(wish) => wish.weigh(quorum),
            Wish::Remove(wish) => wish.weigh(quorum),
        }
    }
}

/// Waits until a wish can be sent; none if the node is a voter already.
pub(super) async fn prepare(wish: &Wish, watch: &mut Watch) -> Result<Option<Proposal>, Failure> {
    let mut looks = 0;
    let mut settling = Settling::default();
    loop {
        let quorum = watch.look().await?;
        match wish.weigh(&quorum)? {
            Verdict::Go(proposal) if proposal.is_in_doubt(&quorum) => glance().await,
            Verdict::Go(mut proposal) => {
                looks += 1;
                let Wish::Add(wish) = wish else { return Ok(Some(proposal)) };
                match wish.complete(&mut proposal, &quorum).await {
                    Ok(()) => return Ok(Some(proposal)),
                    // It may have come a moment ago, and will be registered in another.
                    Err(reason) if looks < LOOKS => watch.wait(reason).await?,
                    Err(reason) => return Err(reason),
                }
            }
            Verdict::NotYet(reason) => watch.wait(reason).await?,
            Verdict::IsVoter if settling.is_committed(&quorum) => return Ok(None),
            Verdict::IsVoter => watch.wait_for_commit("the node is a voter").await?,
        }
    }
}

/// Does it, or says why not.
pub(super) async fn run(
    wish: Wish,
    flags: &Flags,
    watch: &mut Watch,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let Some(proposal) = prepare(&wish, watch).await? else {
        return already(&wish, &watch.look().await?, flags, out);
    };
    if !flags.json {
        say(out, &proposal.title())?;
        let rows = [
            ("now".to_owned(), proposal.before.clone()),
            ("then".to_owned(), proposal.after.clone()),
        ];
        table(&rows, out)?;
        proposal.notes.iter().try_for_each(|note| say(out, note))?;
    }
    for warning in &proposal.warnings {
        let _ = writeln!(std::io::stderr(), "--force: {warning}");
    }
    if !flags.dry_run {
        send(&wish, &proposal, watch).await?;
    }
    if flags.json {
        return say(out, &proposal.json(!flags.dry_run, flags).to_string());
    }
    let (id, directory) = (proposal.id, proposal.directory);
    match (flags.dry_run, proposal.is_addition) {
        (true, _) => say(out, "dry run: nothing was changed"),
        (false, true) => say(out, &format!("added node {id} with directory {directory}")),
        (false, false) => say(out, &format!("removed node {id} with directory {directory}")),
    }
}

fn already(
    wish: &Wish,
    quorum: &Quorum,
    flags: &Flags,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let (Wish::Add(add::Wish { id, .. }) | Wish::Remove(remove::Wish { id, .. })) = wish;
    let voters = quorum.voters();
    if flags.json {
        let nodes = quorum.account.nodes.iter().filter(|node| node.node_id == *id);
        let proposal = Proposal {
            is_addition: true,
            id: *id,
            directory: quorum
                .voter(*id)
                .map(|voter| voter.replica_directory_id)
                .unwrap_or_default(),
            endpoints: nodes.flat_map(|node| node.listeners.clone()).collect(),
            before: voters.clone(),
            after: voters,
            notes: Vec::new(),
            warnings: Vec::new(),
        };
        return say(out, &proposal.json(false, flags).to_string());
    }
    let voters = voters.list();
    say(out, &format!("node {id} is a voter already: nothing was changed, the voters are {voters}"))
}

/// Sends a change until the leader has committed it.
///
/// # Errors
/// The leader refuses it, or the time is over: then the message says whether it may still come about.
pub(super) async fn send(
    wish: &Wish,
    proposal: &Proposal,
    watch: &mut Watch,
) -> Result<(), Failure> {
    let mut quorum = watch.look().await?;
    let mut settling = Settling::default();
    let mut is_begun = false;
    loop {
        let reason = match is_begun {
            true => String::new(),
            false => match ask(proposal, &quorum).await? {
                Said::Done => return Ok(()),
                Said::Perhaps(reason) => reason,
            },
        };
        quorum = watch.look().await.map_err(|why| proposal.unknown(&why.message))?;
        is_begun = proposal.is_in(&quorum);
        if is_begun && settling.is_committed(&quorum) {
            return Ok(());
        }
        let why = match is_begun {
            true => proposal.unknown("it is in the leader's log, and not committed yet"),
            // Another voter may have died meanwhile.
            false => match wish.weigh(&quorum)? {
                Verdict::NotYet(why) => why,
                _ => proposal.not_yet(&reason),
            },
        };
        watch.wait(why).await?;
    }
}

/// What the leader says.
enum Said {
    Done,
    /// Not yet, or nobody knows: look again.
    Perhaps(String),
}

async fn ask(proposal: &Proposal, quorum: &Quorum) -> Result<Said, Failure> {
    let leader = &quorum.account.endpoint;
    let client_id = if proposal.warnings.is_empty() { CLIENT_ID } else { FORCED_CLIENT_ID };
    let client = Client::connect(leader, client_id, PATIENCE).await;
    let mut client = match client {
        Ok(client) => client,
        Err(error) => return Ok(Said::Perhaps(error.to_string())),
    };
    let timeout_ms = i32::try_from(PATIENCE.as_millis() / 2).unwrap_or(i32::MAX);
    let (voter_id, voter_directory_id) = (proposal.id, proposal.directory);
    let answer = if proposal.is_addition {
        let request = AddRaftVoterRequest {
            cluster_id: None,
            timeout_ms,
            voter_id,
            voter_directory_id,
            listeners: proposal.endpoints.clone(),
            ..Default::default()
        };
        call(&mut client, &request).await.map(|answer| (answer.error_code, answer.error_message))
    } else {
        let request = RemoveRaftVoterRequest {
            cluster_id: None,
            voter_id,
            voter_directory_id,
            ..Default::default()
        };
        call(&mut client, &request).await.map(|answer| (answer.error_code, answer.error_message))
    };
    let (code, message) = match answer {
        Ok(answer) => answer,
        Err(error @ ClientError::Unsupported { .. }) => {
            return Err(Failure::new(error.to_string())
                .next("the voters can be changed from Kafka 3.9 on: upgrade the controllers"));
        }
        Err(error) => return Ok(Said::Perhaps(error.to_string())),
    };
    let message = message.unwrap_or_default();
    let failure = |step: &str| {
        Err(Failure::new(format!("the leader, {leader}, refuses: {message}")).next(step))
    };
    match ErrorCode(code) {
        ErrorCode::NONE => Ok(Said::Done),
        ErrorCode::REQUEST_TIMED_OUT
        | ErrorCode::NOT_LEADER_OR_FOLLOWER
        | ErrorCode::BROKER_NOT_AVAILABLE
        | NOT_CONTROLLER
        // Looked at again, it is there or it is another's.
        | ErrorCode::DUPLICATE_VOTER
        | ErrorCode::VOTER_NOT_FOUND => Ok(Said::Perhaps(message)),
        ErrorCode::UNSUPPORTED_VERSION => failure("raise kraft.version first: `quorate quorum upgrade`"),
        ErrorCode::INVALID_REQUEST if proposal.is_addition => {
            failure("give the endpoint with its listener's name: --endpoint NAME://HOST:PORT")
        }
        ErrorCode(code) => failure(&format!("that is Kafka's error {code}; the leader's log may have more")),
    }
}

pub(super) const NOT_CONTROLLER: ErrorCode = ErrorCode(41);

async fn call<Q: Request>(client: &mut Client, request: &Q) -> Result<Q::Response, ClientError> {
    client.call(request).await.map(|(answer, _)| answer)
}

impl Proposal {
    /// Whether the new voters have a live majority only with some that may have just died.
    fn is_in_doubt(&self, quorum: &Quorum) -> bool {
        let in_doubt = self.after.ids().filter(|id| quorum.is_in_doubt(*id)).count();
        self.after.tolerated().is_some_and(|tolerated| tolerated < in_doubt)
    }

    /// Whether the leader's voters are as wanted, committed or not.
    fn is_in(&self, quorum: &Quorum) -> bool {
        let voter = quorum.voter(self.id);
        voter.is_some_and(|voter| voter.replica_directory_id == self.directory) == self.is_addition
    }

    fn title(&self) -> String {
        let (id, directory) = (self.id, self.directory);
        if !self.is_addition {
            return format!("remove node {id} with directory {directory}");
        }
        let endpoints: Vec<String> = self.endpoints.iter().map(address).collect();
        format!("add node {id} with directory {directory} at {}", endpoints.join(", "))
    }

    fn verb(&self) -> &'static str {
        if self.is_addition { "added" } else { "removed" }
    }

    fn not_yet(&self, reason: &str) -> Failure {
        let reason = if reason.is_empty() { "the leader gives no reason" } else { reason };
        Failure::new(format!("node {} is not {}: {reason}", self.id, self.verb())).next(
            "nothing was changed: ask again, with a longer --timeout if it is still catching up",
        )
    }

    fn unknown(&self, why: &str) -> Failure {
        let (id, verb) = (self.id, self.verb());
        let why = why.lines().next().unwrap_or_default();
        Failure::new(format!("whether node {id} will be {verb} is not known: {why}"))
            .next("see that a majority of the new voters runs; `quorate quorum describe` tells what has become of it")
    }

    fn json(&self, changed: bool, flags: &Flags) -> Value {
        let endpoints: Vec<String> = self.endpoints.iter().map(address).collect();
        json!({
            "nodeId": self.id,
            "directoryId": self.directory.to_string(),
            "endpoints": endpoints,
            "changed": changed,
            "dryRun": flags.dry_run,
            "forced": !self.warnings.is_empty(),
            "warnings": self.warnings,
            "notes": self.notes,
            "before": self.before.json(),
            "after": self.after.json(),
        })
    }
}

fn address(listener: &Listener) -> String {
    let (name, port) = (&listener.name, listener.port);
    match listener.host.contains(':') {
        true => format!("{name}://[{}]:{port}", listener.host),
        false => format!("{name}://{}:{port}", listener.host),
    }
}

/// What would stop the quorum is refused, or noted where it is forced.
pub(super) fn check_majority(
    after: &Voters,
    force: bool,
    warnings: &mut Vec<String>,
) -> Result<(), Failure> {
    if after.tolerated().is_some() {
        return Ok(());
    }
    let (live, size, majority) = (after.live(), after.size(), after.majority());
    let what = format!(
        "the quorum would stop: of the {size} voters {} only {live} would live, and {majority} have to",
        after.list()
    );
    if !force {
        return Err(Failure::new(what).next(
            "start the voters that are down, or remove those first that will not come back; --force does it all the same",
        ));
    }
    warnings.push(what);
    Ok(())
}

/// A change by hand that the leader would take back on its way to other voters.
pub(super) fn check_target(
    quorum: &Quorum,
    after: &Voters,
    force: bool,
    warnings: &mut Vec<String>,
) -> Result<(), Failure> {
    let target = quorum.changes().and_then(|changes| changes.target_voters.as_ref());
    let Some(target) = target else { return Ok(()) };
    let before = quorum.voters();
    let is_against =
        after.ids().any(|id| before.ids().all(|other| other != id) && !target.contains(&id))
            || before.ids().any(|id| after.ids().all(|other| other != id) && target.contains(&id));
    if !is_against {
        return Ok(());
    }
    let what = format!(
        "the leader is on its way to the voters {}, and would take this back",
        list(target.iter().copied())
    );
    if !force {
        return Err(Failure::new(what).next(
            "stop that first: `quorate quorum reassign --cancel`; or give it another --target",
        ));
    }
    warnings.push(what);
    Ok(())
}

/// Why configured voters cannot be changed.
pub(super) fn check_reconfigurable(quorum: &Quorum) -> Result<(), Failure> {
    if quorum.is_reconfigurable() {
        return Ok(());
    }
    Err(Failure::new(
        "the voters of this cluster are configured, not recorded: its kraft.version is 0",
    )
    .next("raise it first, while the quorum runs: `quorate quorum upgrade`"))
}
