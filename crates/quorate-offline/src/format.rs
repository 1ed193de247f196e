//! Formats the directories of a node as Kafka's storage tool does, in the layout of Kafka 4.4 or
//! of the releases before.

mod bootstrap;
mod scram;
pub mod voters;

use std::fmt::Display;
use std::path::Path;

use quorate_core::message::{ControlRecord, KRaftVersion};
use quorate_core::voters::VoterSet;
use quorate_core::{DirectoryId, Endpoint};
use quorate_rpc::records::control_out;
use quorate_server::{Config, uuid};
use quorate_storage::format::{self, Contents, WriteError};
use quorate_storage::meta_properties::{self, MetaProperties};
use quorate_storage::{FileSystem, reseed};

pub use self::bootstrap::{Bootstrap, Layout};
use crate::ErrorKind::{Invalid, Mismatch, Unsafe};
use crate::directories::{self, State};
use crate::{Error, Result, clock};

/// The options of `quorate format`, whose help describes them.
#[derive(Default)]
#[allow(missing_docs)]
pub struct Options {
    pub cluster: String,
    pub standalone: bool,
    pub initial_controllers: Option<String>,
    pub no_initial_controllers: bool,
    pub repair: bool,
    pub ignore_formatted: bool,
    pub release: Option<String>,
    pub features: Vec<String>,
    pub layout: Layout,
    pub scram: Vec<String>,
}

/// A step that is about to be taken.
#[allow(missing_docs)]
pub enum Step<'a> {
    /// There is nothing to do.
    AlreadyFormatted,
    /// The deleted `meta.properties` of a metadata log directory is written again.
    RestoreIdentity(&'a Path),
    /// The following directories get these records.
    Bootstrap(&'a Bootstrap),
    /// A directory is formatted. `kind` is Kafka's name for its role.
    Write { dir: &'a Path, kind: &'static str, release: &'static str },
}

/// Formats every configured directory that is not formatted yet. An error of `on_step` ends this.
pub fn run<E: From<Error>>(
    fs: &impl FileSystem,
    config: &Config,
    options: &Options,
    on_step: &mut dyn FnMut(Step<'_>) -> Result<(), E>,
) -> Result<(), E> {
    let bootstrap = Bootstrap::new(options, config.unstable_features)?;
    let voters = initial_voters(options, config)?;
    check_kraft_version(config, bootstrap.kraft_version)?;
    // A new identity, or the restored old one, would let a node start on half an installation.
    reseed::check_finished(fs, &config.metadata_dir).map_err(Error::from)?;
    let (mut todo, mut used) = unformatted(fs, config, options)?;
    if todo.is_empty() {
        return on_step(Step::AlreadyFormatted);
    }
    let dir = config.metadata_dir.as_path();
    if todo[0] == dir {
        // If this node has run on the log, its directory id stays, so that it remains a voter.
        let last = quorate_storage::last_identity(fs, dir).map_err(Error::from)?;
        match last.filter(|meta| meta.cluster == options.cluster && meta.node == config.node) {
            Some(meta) => {
                on_step(Step::RestoreIdentity(todo.remove(0)))?;
                meta_properties::write(fs, dir, &meta, clock::now_ms()).map_err(Error::from)?;
            }
            None => check_unused(fs, config)?,
        }
    }
    if !todo.is_empty() {
        on_step(Step::Bootstrap(&bootstrap))?;
    }
    let plan = Plan { config, options, voters, bootstrap };
    for dir in todo {
        let (kind, id) = plan.kind(dir);
        let id = id.map_or_else(|| unused(&used), Ok)?;
        used.push(id);
        on_step(Step::Write { dir, kind, release: plan.bootstrap.metadata_version.name() })?;
        plan.write(fs, dir, id).map_err(|error| {
            error.next(
                "free space or correct the permissions, then format again with --ignore-formatted",
            )
        })?;
    }
    Ok(())
}

fn initial_voters(options: &Options, config: &Config) -> Result<Option<VoterSet>> {
    if options.repair && !config.controller {
        return Err(Invalid
            .error("You can only use --repair on a controller.")
            .next("omit the flag: this node does not have the controller role"));
    }
    let is_static = !config.static_voters.is_empty();
    if is_static && (options.standalone || options.initial_controllers.is_some()) {
        return Err(Invalid.error(
            "You cannot specify controller.quorum.voters and format the node with --initial-controllers or --standalone.",
        )
        .next("omit the flag for a static quorum, or remove controller.quorum.voters for a new dynamic one"));
    }
    if options.standalone {
        if !config.controller {
            return Err(Invalid
                .error("You can only use --standalone on a controller.")
                .next("omit the flag: this node does not have the controller role"));
        }
        return standalone(config).map(Some);
    }
    if let Some(list) = &options.initial_controllers {
        return voters::parse(list, config.default_listener()).map(Some);
    }
    if config.controller && !is_static && !options.no_initial_controllers {
        return Err(Invalid.error(
            "Because controller.quorum.voters is not set on this controller, you must specify one of the following: \
             --standalone, --initial-controllers, or --no-initial-controllers.",
        )
        .next("if the cluster already exists, use --no-initial-controllers"));
    }
    Ok(None)
}

/// This node alone, under its first advertised listener and a fresh directory id.
fn standalone(config: &Config) -> Result<VoterSet> {
    let (host, port) = config.advertised_address().ok_or_else(|| {
        Invalid
            .error(format!("{}: there is no controller listener", config.file.display()))
            .next("add CONTROLLER://HOST:PORT to listeners")
    })?;
    let host = if host.is_empty() { "localhost" } else { host };
    let endpoint = Endpoint::new(host, port);
    let voter = voters::voter(uuid::random()?, config.default_listener(), endpoint);
    Ok(VoterSet::new([(config.node, voter)]).unwrap_or_default())
}

fn check_kraft_version(config: &Config, asked: Option<i16>) -> Result<()> {
    let is_static = !config.static_voters.is_empty();
    match asked {
        Some(0) if !is_static => Err(Invalid.error(
            "Cannot set kraft.version to 0 if controller.quorum.voters is empty and one of the flags --standalone, \
             --initial-controllers, or --no-initial-controllers is used.",
        )
        .next("omit --feature kraft.version")),
        Some(1) if is_static => Err(Invalid.error(
            "Cannot set kraft.version to 1 unless controller.quorum.voters is empty and one of the flags --standalone, \
             --initial-controllers, or --no-initial-controllers is used.",
        )
        .next("remove controller.quorum.voters from the configuration, and use one of the flags")),
        _ => Ok(()),
    }
}

/// Returns the directories to format, and the ids of the others. The metadata log directory comes
/// first, because it can still be refused.
fn unformatted<'a>(
    fs: &impl FileSystem,
    config: &'a Config,
    options: &Options,
) -> Result<(Vec<&'a Path>, Vec<DirectoryId>)> {
    let found = directories::survey(fs, &config.directories);
    directories::check_identity(&found, &options.cluster, config.node)?;
    config.check_log_location(fs).map_err(|error| Error { kind: Mismatch, ..error.into() })?;
    let (mut todo, mut used) = (Vec::new(), Vec::new());
    for (dir, (_, state)) in config.directories.iter().zip(found) {
        match state {
            State::Formatted(meta) if options.ignore_formatted => used.extend(meta.directory),
            State::Formatted(_) => {
                return Err(Invalid.error(format!(
                    "Log directory {} is already formatted. Use --ignore-formatted to ignore this \
                     directory and format the others.",
                    dir.display()
                )));
            }
            _ => todo.push(dir.as_path()),
        }
    }
    todo.sort_by_key(|dir| *dir != config.metadata_dir);
    Ok((todo, used))
}

/// Refuses to give a new identity to a log or an election state.
///
/// Differs from Kafka, which formats over whatever it finds.
fn check_unused(fs: &impl FileSystem, config: &Config) -> Result<()> {
    let dir = &config.metadata_dir;
    let Some(file) = format::leftovers(fs, dir)?.into_iter().find(|it| it.has_state) else {
        return Ok(());
    };
    let (dir, name) = (dir.display(), file.name);
    Err(Unsafe
        .error(format!("{dir} has no meta.properties but holds {name}: a node has used it before"))
        .next(match config.controller {
            true => {
                "check --cluster-id and node.id; otherwise keep the directory, and see \
                     docs/operating/disks.md#replace-a-disk"
            }
            false => {
                "keep the directory, which may hold partitions; `kafka-storage.sh format` gives \
                      it a new id without deleting them"
            }
        }))
}

fn unused(used: &[DirectoryId]) -> Result<DirectoryId> {
    loop {
        let id = uuid::random()?;
        if !used.contains(&id) {
            return Ok(id);
        }
    }
}

/// The options after validation.
struct Plan<'a> {
    config: &'a Config,
    options: &'a Options,
    /// The voters of a new quorum; none for static voters, or for a node that joins.
    voters: Option<VoterSet>,
    bootstrap: Bootstrap,
}

impl Plan<'_> {
    /// Returns the name of a directory's role, and its id if the voter set has it.
    fn kind(&self, dir: &Path) -> (&'static str, Option<DirectoryId>) {
        match self.voters.as_ref().map(|voters| voters.find(self.config.node)) {
            _ if dir != self.config.metadata_dir => ("data directory", None),
            None => ("metadata directory", None),
            Some(None) => ("dynamic metadata directory", None),
            Some(Some(voter)) => ("dynamic metadata voter directory", voter.directory),
        }
    }

    fn write(&self, fs: &impl FileSystem, dir: &Path, id: DirectoryId) -> Result<()> {
        let too_long = |error: &dyn Display| {
            Invalid
                .error(format!("the checkpoint cannot be written: {error}"))
                .next("use shorter host, listener or user names")
        };
        let (config, records) = (self.config, self.bootstrap.values().map_err(|it| too_long(&it))?);
        let version = ControlRecord::KRaftVersion(KRaftVersion(1));
        let mut control = Vec::from_iter(config.static_voters.is_empty().then_some(version));
        control.extend(self.voters.clone().map(ControlRecord::Voters));
        let control = control.iter().map(control_out).collect();
        let (bootstrap_file, checkpoint) = match self.options.layout {
            Layout::V4_0 => (Some(records), self.voters.is_some().then_some((control, Vec::new()))),
            Layout::V4_4 => (None, config.controller.then_some((control, records))),
        };
        let (cluster, has_log) = (self.options.cluster.clone(), dir == config.metadata_dir);
        let contents = Contents {
            meta: MetaProperties { cluster, node: config.node, directory: Some(id) },
            bootstrap_file,
            checkpoint: checkpoint.filter(|_| has_log),
            is_under_repair: self.options.repair && has_log,
        };
        format::write(fs, dir, contents, clock::now_ms()).map_err(|error| match error {
            WriteError::Content(error) => too_long(&error),
            WriteError::Storage(error) => error.into(),
        })
    }
}
