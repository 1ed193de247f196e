//! `--hosts`: the whole recovery in one command.
//!
//! The plan file is the only commitment. Before it exists, every run reads all nodes again. After
//! that, every run asks the nodes what they have, and installs the same plan where it is missing.

use std::fs::File;
use std::io::{self, BufRead as _, IsTerminal as _, Read as _, Write};
use std::path::{Path, PathBuf};

use quorate_offline::clock;
use quorate_offline::recovery::file::PlanFile;
use quorate_offline::recovery::node::Node;
use quorate_offline::recovery::plan;
use quorate_offline::recovery::risks::{Kind, Risks};
use quorate_offline::recovery::rollout::{self, Rollout, State};
use quorate_storage::RealFs;
use serde_json::{Value, json};

use super::report::to_json;
use super::shell::{self, Fault, Host, Shell};
use super::{PlanArgs, Planner, parent, risk_parser, write_bytes};
use crate::failure::Failure;
use crate::terminal::{note, say, say_lines, table};
use crate::units::count;

const MAX_ROLLOUT_BYTES: u64 = 64 << 20;

// A doc comment would replace each command's description.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Remote hosts")]
pub(super) struct HostArgs {
    /// A file with the line `HOST PROPERTIES-FILE [--override KEY=VALUE]...` for each controller
    /// and broker.
    #[arg(long, value_name = "FILE", requires = "remote_shell")]
    pub(super) hosts: Option<PathBuf>,
    /// The command that reaches a host, such as `ssh` or `kubectl exec -i {host} --`.
    #[arg(long, value_name = "COMMAND", requires = "hosts")]
    remote_shell: Option<String>,
    /// The path of this program on the hosts.
    #[arg(long, value_name = "PATH", default_value = "quorate", requires = "hosts")]
    remote_quorate: String,
    /// Install the plan in --output on the hosts. If that file exists, continue with it. With
    /// --directory, change that directory.
    #[arg(long, requires = "hosts", requires = "output")]
    pub(super) execute: bool,
    /// The risks that you accept for brokers that the plan has not inspected.
    #[arg(long, value_name = "RISKS", value_delimiter = ',', requires = "execute")]
    #[arg(value_parser = risk_parser())]
    accept_late: Vec<String>,
    /// The number of hosts that work at a time.
    #[arg(long, value_name = "N", default_value_t = 8, requires = "hosts")]
    #[arg(value_parser = clap::value_parser!(u8).range(1..=64))]
    parallel: u8,
    /// Give up on a host that sends nothing for this long.
    #[arg(long, value_name = "SECONDS", default_value_t = 120, requires = "hosts")]
    #[arg(value_parser = crate::units::seconds::<u64>(1..=u64::MAX))]
    timeout: u64,
}

/// One host with its node and its installation state.
struct Row<'a> {
    host: &'a Host,
    node: Option<Node>,
    state: State,
    problem: Option<String>,
}

struct Run<'a> {
    args: &'a HostArgs,
    options: &'a PlanArgs,
    shell: Shell,
    rows: Vec<Row<'a>>,
    /// The JSON output so far.
    report: Value,
}

pub(super) fn run(
    args: &HostArgs,
    file: &Path,
    planner: Planner<'_>,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let command = args.remote_shell.as_deref().unwrap_or_default();
    let shell = Shell::new(command, &args.remote_quorate, args.timeout, args.parallel.into())?;
    let hosts = shell::read_hosts(file)?;
    let rows =
        hosts.iter().map(|host| Row { host, node: None, state: State::Pending, problem: None });
    let options = planner.args;
    let mut run = Run { args, options, shell, rows: rows.collect(), report: json!({}) };
    let result = run.all_steps(planner, out);
    if options.json {
        let rows = run.rows.iter().map(|Row { host, node, state, problem }| {
            json!({"host": host.name, "config": host.config, "node": node, "state": state, "problem": problem})
        });
        run.report["hosts"] = rows.collect();
        run.report["complete"] = json!(result.is_ok() && run.rows.iter().all(Row::is_done));
        say_lines(out, &to_json(&run.report)?)?;
    }
    result
}

impl Run<'_> {
    fn all_steps(&mut self, planner: Planner<'_>, out: &mut dyn Write) -> Result<(), Failure> {
        let choices = planner.choices();
        let path = self.options.output.as_deref();
        let is_resumed = path.is_some_and(Path::exists);
        if !is_resumed {
            self.make_plan(planner, out)?;
        }
        let Some(path) = path else { return Ok(()) };
        let (plan, mut rollout) = load(path, &choices)?;
        let (id, created) = (&plan.manifest.id, clock::utc(plan.manifest.created_ms));
        let verb = if is_resumed { "continuing with" } else { "wrote" };
        note(&format!("{verb} {}: plan {id} from {created}", path.display()));
        self.report["plan"] = json!(plan.manifest);
        self.report["output"] = json!(path.to_string_lossy());
        self.report["resumed"] = json!(is_resumed);

        let has_run = self.survey(&plan, &rollout);
        // Until the quorum has run, a refusal may call for another plan, so it stops everything.
        for are_voters in [false, true] {
            if self.args.execute
                && (has_run || self.rows.iter().all(|it| !self.blocks(it, &rollout)))
            {
                self.install(&plan, are_voters);
            }
        }
        let is_installed = |id| {
            let mut rows = self.rows.iter().filter(|row| row.state == State::Installed);
            rows.any(|row| row.node.as_ref().is_some_and(|node| node.node_id == id))
        };
        if !rollout.has_all_voters && plan.manifest.voters.iter().all(|it| is_installed(it.id)) {
            rollout.has_all_voters = true;
            write_bytes(&rollout_path(path), true, to_json(&rollout)?.as_bytes())?;
        }
        self.conclude(&rollout, has_run, out)?;
        if !plan.suspended().is_empty() {
            note("the plan suspends retention; resume it with `quorate recover cleanup`");
        }
        Ok(())
    }

    /// Reads all nodes, shows the risks, and writes the plan if there is an --output.
    fn make_plan(&mut self, mut planner: Planner<'_>, out: &mut dyn Write) -> Result<(), Failure> {
        note(&format!("reading {}", count(self.rows.len() as u64, "host")));
        let replies = self.shell.each(&self.rows, |Row { host, .. }| {
            let reply = self.shell.run(host, "inventory", &["--output=-"], &[]);
            progress(host, reply.as_ref().map(|_| "read"));
            reply
        });
        for (row, reply) in self.rows.iter_mut().zip(replies) {
            let name = Path::new(&row.host.label);
            row.update(reply.and_then(|it| {
                Ok(planner.inputs.add_bundle(name, it.file, it.start).map_err(Failure::from)?)
            }));
            let warnings = row.node.iter().flat_map(|node| &node.warnings);
            warnings.for_each(|it| note(&format!("warning: {}: {it}", row.host.label)));
        }
        self.refuse_duplicates();
        let absent: Vec<_> = self.rows.iter().filter(|it| it.state == State::Unreachable).collect();
        if absent.len() == self.rows.len() {
            return Err(failure(absent)
                .next("no host was reached; check --remote-shell and --remote-quorate"));
        }
        self.check_no_failure(
            "correct that; a line in --hosts can end in --override KEY=VALUE. Take a host out only \
             if its data is gone",
        )?;
        let nodes: Vec<Node> = self.rows.iter().filter_map(|row| row.node.clone()).collect();
        let mut voters = plan::parse_voters(&self.options.voters)?;
        voters.retain(|(id, _)| nodes.iter().all(|node| node.node_id != id.0));
        if let Some((id, _)) = voters.get(absent.len()) {
            return Err(Failure::new(format!("no host has node.id={id}, which is in --voters"))
                .next("add its host to --hosts; its disk may be empty"));
        }

        let (choices, mut draft) = (planner.choices(), planner.draft()?);
        let items = absent
            .iter()
            .map(|it| format!("{}: {}", it.host.label, it.reason().replace("\n  ", "; ")));
        if !absent.is_empty() {
            draft.plan.risks.0.insert(Kind::UnreachableHosts, items.collect());
        }
        let rollout = Rollout {
            plan_id: draft.plan.file.manifest.id.clone(),
            options: choices,
            nodes,
            unreachable: absent.iter().map(|row| row.host.label.clone()).collect(),
            has_all_voters: false,
        };
        self.report = draft.json(None);
        if !self.options.json {
            draft.lines(None).iter().try_for_each(|line| say(out, line))?;
        }
        let Some(path) = &self.options.output else {
            self.check_nodes(&draft.plan.file, &rollout)?;
            let line = draft.advice("Nothing was changed. To recover, add --output FILE --execute");
            return if self.options.json { Ok(()) } else { say(out, &line) };
        };
        self.confirm(&draft.plan.risks)?;

        let file = self.check_nodes(&draft.plan.file, &rollout)?;
        // Another run must not put its file beside this run's plan.
        let lock = File::open(parent(path));
        let _ = lock.as_ref().map(File::lock);
        if !path.exists() {
            write_bytes(&rollout_path(path), true, to_json(&rollout)?.as_bytes())?;
        }
        write_bytes(path, false, &file)
    }

    /// Fails if a node would refuse the plan, and returns the encoded plan. In a dry run the nodes
    /// may be running, so they check only their configuration.
    fn check_nodes(&mut self, plan: &PlanFile, rollout: &Rollout) -> Result<Vec<u8>, Failure> {
        note("checking that the nodes can install the plan");
        let (file, is_dry_run) = (plan.encode(), self.options.output.is_none());
        for row in &mut self.rows {
            row.assess(|node| {
                let node = Node { is_running: node.is_running && !is_dry_run, ..node.clone() };
                rollout.assess(&plan.manifest, &node, false)
            });
        }
        self.change(
            |row| row.state == State::Pending,
            |shell, row| {
                match is_dry_run {
                    true => shell.run(row.host, "check", &[], &file)?,
                    false => shell.run(row.host, "install", &["--plan=-"], &file)?,
                };
                Ok((None, State::Pending))
            },
        );
        self.check_no_failure("nothing was written or changed").map(|()| file)
    }

    /// Asks about the risks that --accept does not cover, if there is somebody to ask.
    fn confirm(&self, risks: &Risks) -> Result<(), Failure> {
        let Err(refusal) = risks.check_accepted(&self.options.accept) else { return Ok(()) };
        let names = risks.names();
        risks.check_accepted(&names.split(',').map(str::to_owned).collect::<Vec<_>>())?;
        if self.options.json || !io::stdin().is_terminal() {
            return Err(refusal.into());
        }
        note(&format!("Type yes to accept {names}:"));
        let mut answer = String::new();
        let _ = io::stdin().lock().take(1024).read_line(&mut answer);
        if answer.trim() == "yes" { Ok(()) } else { Err(refusal.into()) }
    }

    /// Finds out what each node lacks. Returns whether the plan's quorum has run.
    fn survey(&mut self, plan: &PlanFile, rollout: &Rollout) -> bool {
        note("asking the nodes whether they have the plan");
        self.change(
            |row| row.state != State::Unreachable,
            |shell, row| Ok((Some(status(shell, row.host)?), State::Pending)),
        );
        self.refuse_duplicates();
        let mut nodes = self.rows.iter().filter_map(|row| row.node.as_ref());
        let has_run = nodes.any(|node| rollout.shows_run(&plan.manifest, node));
        for row in &mut self.rows {
            row.assess(|node| rollout.assess(&plan.manifest, node, has_run));
        }
        has_run
    }

    /// Installs the plan on the voters or on the other nodes, and reads their directories again.
    fn install(&mut self, plan: &PlanFile, are_voters: bool) {
        let is_voter = |node: &Node| plan.manifest.voters.iter().any(|it| it.id == node.node_id);
        let is_due = |row: &Row<'_>| {
            row.state == State::Pending && row.node.as_ref().map(is_voter) == Some(are_voters)
        };
        let (file, late) = (plan.encode(), format!("--accept={}", self.args.accept_late.join(",")));
        self.change(is_due, |shell, Row { host, .. }| {
            // --accept was given for the risks in the plan's report, so it is never passed on.
            let installed = shell.run(host, "install", &["--plan=-", "--execute", &late], &file);
            let node = installed.and_then(|_| status(shell, host)).map_err(|fault| {
                let message = fault.message.replace("add --accept ", "add --accept-late ");
                Fault { is_reached: true, message }
            })?;
            let state = rollout::finished(&plan.manifest, &node)
                .ok_or_else(|| Failure::new("the node lacks the plan after its installation"))?;
            progress(host, Ok("installed and verified"));
            Ok((Some(node), state))
        });
    }

    /// Runs a step on the selected hosts. It returns their state, and their node if it has read it.
    fn change(
        &mut self,
        is_selected: impl Fn(&Row<'_>) -> bool + Sync,
        step: impl Fn(&Shell, &Row<'_>) -> Result<(Option<Node>, State), Fault> + Sync,
    ) {
        let results = self.shell.each(&self.rows, |row| {
            let result = is_selected(row).then(|| step(&self.shell, row))?;
            Some(result.inspect_err(|fault| progress(row.host, Err(fault))))
        });
        for (row, result) in self.rows.iter_mut().zip(results) {
            match result {
                Some(Ok((node, state))) => {
                    (row.node, row.state) = (node.or(row.node.take()), state)
                }
                Some(Err(fault)) => row.update(Err(fault)),
                None => {}
            }
        }
    }

    /// Two hosts with one node id would get the same directory id.
    fn refuse_duplicates(&mut self) {
        let ids: Vec<_> = self.rows.iter().map(|row| Some(row.node.as_ref()?.node_id)).collect();
        for (row, id) in self.rows.iter_mut().zip(&ids) {
            if let Some(id) = id.filter(|_| ids.iter().filter(|other| *other == id).count() > 1) {
                row.update(Err(Failure::new(format!("another host also has node.id={id}")).into()));
            }
        }
    }

    fn check_no_failure(&self, next_step: &str) -> Result<(), Failure> {
        let failed: Vec<_> = self.rows.iter().filter(|row| row.state == State::Failed).collect();
        if failed.is_empty() { Ok(()) } else { Err(failure(failed).next(next_step)) }
    }

    /// Whether a host has a problem that the operator has not accepted.
    fn blocks(&self, row: &Row<'_>, rollout: &Rollout) -> bool {
        let is_accepted = rollout.unreachable.contains(&row.host.label)
            || self.options.accept.iter().any(|it| it == Kind::UnreachableHosts.name());
        row.state == State::Failed || row.state == State::Unreachable && !is_accepted
    }

    fn conclude(
        &self,
        rollout: &Rollout,
        has_run: bool,
        out: &mut dyn Write,
    ) -> Result<(), Failure> {
        let out: &mut dyn Write = if self.options.json { &mut io::sink() } else { out };
        let mut rows = vec![["HOST", "NODE", "STATE"].map(String::from)];
        rows.extend(self.rows.iter().map(|Row { host, node, state, .. }| {
            let state = match state {
                State::Pending => "lacks the plan",
                State::Installed => "has the plan",
                State::Joined => "has joined without a plan",
                State::Unformatted => &format!(
                    "has nothing in {}; check its mounts and overrides before you format it",
                    node.as_ref()
                        .map(|it| it.unformatted_directories.join(", "))
                        .unwrap_or_default()
                ),
                State::Retired => "is not a new voter; keep it stopped",
                State::Unreachable => "unreachable",
                State::Failed => "failed",
            };
            let id = node.as_ref().map_or("?".to_owned(), |node| node.node_id.to_string());
            [host.label.clone(), id, state.to_owned()]
        }));
        table(&rows, out)?;
        let blocked: Vec<_> = self.rows.iter().filter(|row| self.blocks(row, rollout)).collect();
        if !blocked.is_empty() {
            let is_absent = blocked.iter().any(|row| row.state == State::Unreachable);
            let or = if is_absent { ", or go on with --accept unreachable-hosts" } else { "" };
            return Err(failure(blocked).next(format!(
                "repeat this command once that is corrected{or}; it keeps the plan"
            )));
        }
        let has = |state| self.rows.iter().any(|row| row.state == state);
        say(
            out,
            match (has(State::Pending), has_run) {
                (true, _) => "Add --execute to install the plan.",
                (false, false) => "Start the controllers that have the plan, and then the brokers.",
                (false, true) => {
                    "This plan's quorum has already run. A new recovery needs another --output."
                }
            },
        )?;
        match has(State::Unreachable) {
            true => say(out, "When a host returns, repeat this command before you start its node."),
            false => Ok(()),
        }
    }
}

impl Row<'_> {
    fn update(&mut self, result: Result<Node, Fault>) {
        match result {
            Ok(node) => self.node = Some(node),
            Err(Fault { is_reached, message }) => {
                self.state = if is_reached { State::Failed } else { State::Unreachable };
                self.problem = Some(message);
            }
        }
    }

    fn assess(&mut self, assess: impl Fn(&Node) -> quorate_offline::Result<State>) {
        match self.node.as_ref().filter(|_| self.state == State::Pending).map(assess) {
            Some(Ok(state)) => self.state = state,
            Some(Err(error)) => self.update(Err(Failure::from(error).into())),
            None => {}
        }
    }

    fn reason(&self) -> &str {
        self.problem.as_deref().unwrap_or_default()
    }

    fn is_done(&self) -> bool {
        !matches!(self.state, State::Pending | State::Unreachable | State::Failed)
    }
}

fn status(shell: &Shell, host: &Host) -> Result<Node, Fault> {
    let text = shell.run(host, "status", &["--json"], &[])?.text();
    let parsed: Option<Node> =
        serde_json::Deserializer::from_str(&text).into_iter().next().and_then(Result::ok);
    Ok(parsed.ok_or_else(|| Failure::new("the node's status is damaged or incomplete"))?)
}

fn progress(host: &Host, result: Result<&str, &Fault>) {
    let text =
        result.unwrap_or_else(|fault| if fault.is_reached { "failed" } else { "unreachable" });
    note(&format!("{}: {text}", host.label));
}

fn failure(rows: Vec<&Row<'_>>) -> Failure {
    let first = Failure::new(format!("cannot continue on {}", count(rows.len() as u64, "host")));
    rows.into_iter().fold(first, |failure, row| {
        failure.next(format!("{}: {}", row.host.label, row.reason().replace("\n  ", "\n    ")))
    })
}

fn rollout_path(plan: &Path) -> PathBuf {
    plan.with_added_extension("hosts")
}

/// Reads a plan that this command has written with the same options.
fn load(path: &Path, choices: &Value) -> Result<(PlanFile, Rollout), Failure> {
    let (plan, beside) = (PlanFile::read(&RealFs, path)?, rollout_path(path));
    let file = File::open(&beside).ok().map(|it| io::BufReader::new(it.take(MAX_ROLLOUT_BYTES)));
    let rollout = file.and_then(|file| serde_json::from_reader::<_, Rollout>(file).ok());
    let (path, beside) = (path.display(), beside.display());
    let Some(rollout) = rollout.filter(|it| it.plan_id == plan.manifest.id) else {
        return Err(Failure::new(format!(
            "{path} already exists, but {beside} does not describe it"
        ))
        .next("install it with `quorate recover install`, or choose another --output"));
    };
    if rollout.options != *choices {
        return Err(Failure::new(format!(
            "{path} was made with other options: {}",
            rollout.options
        ))
        .next("repeat those to continue with that plan, or choose another --output"));
    }
    Ok((plan, rollout))
}
