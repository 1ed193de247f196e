//! Applies a plan to the metadata log directory of one controller or broker.

use std::collections::BTreeSet;
use std::path::PathBuf;

use quorate_core::message::KRaftVersion;
use quorate_core::{DirectoryId, Endpoint};
use quorate_server::{Config, split_host_port};
use quorate_storage::meta_properties::{self, MetaProperties};
use quorate_storage::reseed::{self, Seed};
use quorate_storage::{FileSystem, LOG_DIR, format};
use serde::Serialize;

use super::file::{Manifest, NewVoter, PlanFile};
use super::inventory::{self, Inventory};
use super::plan::UNCLEAN_ELECTION;
use super::risks::Risks;
use super::sources::Source;
use super::{Position, probe, unusable};
use crate::ErrorKind::{Damaged, Directory, Mismatch, Unsafe};
use crate::directories::State;
use crate::{Error, OnProgress, Result, clock, directories};

/// The change to one directory.
#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Action {
    /// A new voter gets the snapshot and its directory id.
    InstallSnapshot,
    /// Any other node fetches the snapshot when it starts.
    MoveLogAside,
    /// The directory already has the plan.
    Nothing,
}

/// The result of an installation, or of its dry run.
#[allow(missing_docs)]
pub struct Installation {
    pub action: Action,
    /// The replicas at risk on a broker that the plan has not inspected.
    pub risks: Risks,
}

/// Checks everything. It changes the directory only if `execute` is set and `accepted` has every
/// risk.
pub fn run(
    fs: &impl FileSystem,
    plan: &PlanFile,
    config: &Config,
    accepted: &[String],
    execute: bool,
    progress: OnProgress<'_>,
) -> Result<Installation> {
    let nothing = || Ok(Installation { action: Action::Nothing, risks: Risks::default() });
    let (manifest, dir) = (&plan.manifest, &config.metadata_dir);
    let found = directories::survey(fs, &config.directories);
    directories::check_identity(&found, &manifest.cluster_id, config.node)
        .map_err(|error| Error { kind: Directory, ..error })?;
    config.check_log_location(fs)?;
    let current = meta_properties::read(fs, dir).map_err(unusable)?;
    let voter = manifest.voters.iter().find(|voter| voter.id == config.node.0);
    let wanted = voter.map(|voter| identity(manifest, voter, config)).transpose()?;
    if wanted.is_some() && wanted == current {
        return nothing();
    }
    for (dir, _) in &found {
        reseed::check_unlocked(fs, dir).map_err(unusable)?;
    }
    let is_marked = check_marker(fs, manifest, config)?;
    let has_log = fs.stat(&dir.join(LOG_DIR)).is_ok();
    let source = (current.is_some() && has_log).then(|| Source::read(fs, dir, progress));
    let end = source.transpose()?.map(|source| source.end);
    if let Some(end) = end {
        let follows_plan =
            end.offset >= manifest.start.offset && end.generation() == manifest.start.generation();
        if wanted.is_none() && is_marked && follows_plan {
            return nothing();
        }
        check_not_newer(manifest, config, end)?;
    }
    let risks = match config.broker && (has_log || !is_marked) {
        true => compare_disk(fs, plan, config, &found, end, progress)?,
        false => Risks::default(),
    };
    let execute = execute && risks.check_accepted(accepted).is_ok();
    let write_history = || match &plan.basis {
        Some(basis) if config.broker => basis.history.write(fs, dir),
        _ => Ok(()),
    };
    check_config(fs, plan, config)?;
    let Some(wanted) = wanted else {
        if execute {
            write_history()?;
            let start = manifest.start.into();
            reseed::move_log_aside(fs, dir, &manifest.id, start).map_err(unusable)?;
        }
        let action = if is_marked && !has_log { Action::Nothing } else { Action::MoveLogAside };
        return Ok(Installation { action, risks });
    };
    // This directory id may have voted since, on a disk that was lost again.
    let addresses = manifest.voters.iter().filter_map(|voter| split_host_port(&voter.address));
    let mut endpoints = config.quorum_endpoints();
    endpoints.extend(addresses.map(|(host, port)| Endpoint::new(host, port)));
    let step = match config.broker {
        true => {
            "stop the old quorum; if the new one has run, keep this broker's directories, and \
             make a new plan that includes them"
        }
        false => "stop the old quorum; if the new one is running, add this node as a replaced disk",
    };
    probe::check_no_leader(endpoints, config.connector()?, step)?;
    if execute {
        format::create_dirs(fs, dir)?;
        write_history()?;
        let version = KRaftVersion(manifest.kraft_version);
        let seed = Seed::new(wanted, manifest.start.into(), plan.snapshot.clone(), version);
        reseed::install(fs, dir, &manifest.id, &seed, clock::now_ms())
            .map_err(|error| unusable(error).next("correct the cause, and repeat this command"))?;
    }
    Ok(Installation { action: Action::InstallSnapshot, risks })
}

/// Makes those checks of an installation that also work while the node runs. It takes no lock.
pub fn check_config(fs: &impl FileSystem, plan: &PlanFile, config: &Config) -> Result<()> {
    let (manifest, dir) = (&plan.manifest, &config.metadata_dir);
    if let Some(voter) = manifest.voters.iter().find(|voter| voter.id == config.node.0) {
        identity(manifest, voter, config)?;
        config.connector()?;
        // Every partition starts without a leader, so the first broker to start would lead them all.
        let is_overridden = plan.basis.as_ref().is_some_and(|it| it.disables_unclean_elections);
        if config.enables_unclean_elections() && !is_overridden {
            return Err(Unsafe
                .error(format!("{} sets {UNCLEAN_ELECTION}=true", config.file.display()))
                .next("remove that on every controller until all brokers are back"));
        }
    } else if config.controller {
        return Err(Mismatch
            .error(format!("controller {} is not a voter of this plan", config.node))
            .next(advice_for_retired(fs, config)));
    } else if meta_properties::read(fs, dir).map_err(unusable)?.is_none() {
        let has_replicas = config.directories.iter().any(|dir| inventory::has_replicas(fs, dir));
        let step = match has_replicas {
            true => format!(
                "this broker has partitions, so check its mounts and overrides. If that disk is \
                 new, run `kafka-storage.sh format --ignore-formatted --cluster-id={} --config \
                 FILE`, and repeat this command",
                manifest.cluster_id
            ),
            false => String::from(
                "check --config, the broker's overrides and its mounts; a broker whose disks are \
                 all new needs no plan",
            ),
        };
        return Err(Directory
            .error(format!("{} has no meta.properties", dir.display()))
            .next(step));
    }
    Ok(())
}

/// Reads a broker's partitions, unless the plan has a current inventory of each directory. `end` is
/// that of its metadata log.
fn compare_disk(
    fs: &impl FileSystem,
    plan: &PlanFile,
    config: &Config,
    found: &[(PathBuf, State)],
    end: Option<Position>,
    progress: OnProgress<'_>,
) -> Result<Risks> {
    let Some(basis) = &plan.basis else { return Ok(Risks::default()) };
    let (mut paths, mut is_inspected) = (Vec::new(), true);
    for (dir, state) in found {
        let State::Formatted(meta) = state else { continue };
        let end = end.filter(|_| *dir == config.metadata_dir);
        is_inspected &= meta.directory.is_some_and(|id| basis.has_inspected(&id.to_string(), end));
        paths.push(dir.clone());
    }
    if is_inspected && !paths.is_empty() {
        return Ok(Risks::default());
    }
    Ok(basis.compare(config.node.0, &Inventory::read(fs, &paths, progress)?.directories))
}

/// The next step for a controller that has no place in the new quorum.
fn advice_for_retired(fs: &impl FileSystem, config: &Config) -> String {
    if config.broker || config.directories.iter().any(|dir| inventory::has_replicas(fs, dir)) {
        let file = config.file.display();
        return format!(
            "keep its directories, which are a broker's; to make it only a broker, set \
             process.roles=broker in {file}, take the controller listener out of listeners, and \
             repeat this command"
        );
    }
    "check --plan and --config; if they are right, this controller is retired: keep it stopped, \
     and once the new quorum runs, move its directory aside and add it with `quorate quorum add`"
        .to_owned()
}

/// The new meta.properties of a voter whose configuration fits the plan.
fn identity(manifest: &Manifest, voter: &NewVoter, config: &Config) -> Result<MetaProperties> {
    let (file, node) = (config.file.display(), config.node);
    if !config.controller {
        return Err(Mismatch
            .error(format!("node {node} is a voter of this plan, but not a controller"))
            .next(format!("check process.roles in {file}, or make a plan with other --voters")));
    }
    let (ours, planned) = (config.default_listener(), &manifest.listener);
    if manifest.kraft_version > 0 && ours.as_str() != planned {
        return Err(Mismatch
            .error(format!("{file} uses the listener {ours}, but the plan {planned}"))
            .next(format!("make a plan with --listener {ours}")));
    }
    let configured: BTreeSet<i32> = config.static_voters.iter().map(|(id, _)| id.0).collect();
    if manifest.kraft_version == 0 && configured != manifest.voters.iter().map(|it| it.id).collect()
    {
        let list = manifest.voters.iter().map(|it| format!("{}@{}", it.id, it.address));
        let list = list.collect::<Vec<_>>().join(",");
        return Err(Mismatch
            .error(format!("the quorum is static, and {file} lacks the planned voters"))
            .next(format!("set controller.quorum.voters={list} on all controllers and brokers")));
    }
    let directory = meta_properties::parse_uuid(&voter.directory_id);
    let directory = directory.and_then(DirectoryId::from_bytes);
    let directory =
        directory.ok_or_else(|| Damaged.error("the plan has an invalid directory id"))?;
    Ok(MetaProperties { cluster: manifest.cluster_id.clone(), node, directory: Some(directory) })
}

/// Returns whether the directory has this plan's marker. Refuses if it has that of a plan which
/// this one does not succeed.
fn check_marker(fs: &impl FileSystem, manifest: &Manifest, config: &Config) -> Result<bool> {
    let dir = &config.metadata_dir;
    let Some(marker) = reseed::marker(fs, dir).map_err(unusable)? else { return Ok(false) };
    let is_ours = marker.tag == manifest.id;
    if is_ours || Position::from(marker.start).generation() < manifest.start.generation() {
        return Ok(is_ours);
    }
    let (id, created) = (&manifest.id, clock::utc(manifest.created_ms));
    let (dir, other) = (dir.display(), marker.tag);
    Err(Mismatch
        .error(format!("{dir} has plan {other}, which plan {id} from {created} does not succeed"))
        .next("check --plan; to replace the installed plan, make a new one with new inventories"))
}

/// Refuses to move aside metadata that the plan has not considered.
fn check_not_newer(manifest: &Manifest, config: &Config, end: Position) -> Result<()> {
    let dir = config.metadata_dir.display();
    // Even a restore, which goes back on purpose, must not reuse the offsets of another recovery.
    if end.generation() >= manifest.start.generation() {
        let (id, created) = (&manifest.id, clock::utc(manifest.created_ms));
        return Err(Mismatch.error(format!(
            "{dir} has metadata up to {end}, from a recovery that plan {id} from {created} does \
             not succeed"
        ))
        .next(
            "a node that has joined the running quorum needs no plan; otherwise check --plan, or \
             make a new one with new inventories",
        ));
    }
    if manifest.newest_log.is_none_or(|newest| end <= newest) {
        return Ok(());
    }
    let if_running = match config.controller {
        true => String::from(
            "keep this node stopped and its directories as they are, as the only copy of the newer \
             changes; a controller without partitions can rejoin with a new, empty directory",
        ),
        false => format!(
            "keep this broker stopped, and recover again (docs/operating/recover.md#late-hosts). \
             To give up the newer changes instead, isolate the retired voters, move {LOG_DIR} out \
             of its data directories, and repeat this command, which then lists the messages at risk"
        ),
    };
    Err(Unsafe
        .error(format!("{dir} has metadata up to {end}, which is newer than the plan's sources"))
        .next(format!(
            "if the new quorum has never run, make a new plan with this directory as a --source, \
             new inventories and another --output. If it has, {if_running}"
        )))
}
