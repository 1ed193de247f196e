//! Applies a plan to the metadata log directory of one controller or broker.

use std::collections::BTreeSet;

use quorate_core::message::KRaftVersion;
use quorate_core::{DirectoryId, Endpoint};
use quorate_server::{Config, split_host_port};
use quorate_storage::meta_properties::{self, MetaProperties};
use quorate_storage::reseed::{self, Seed};
use quorate_storage::{FileSystem, LOG_DIR, format};
use serde::Serialize;

use super::file::{Manifest, NewVoter, PlanFile};
use super::plan::UNCLEAN_ELECTION;
use super::sources::Source;
use super::{Position, probe, unusable};
use crate::ErrorKind::{Damaged, Directory, Mismatch, Unsafe};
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

/// Checks everything, and changes the directory only if `execute` is set.
pub fn run(
    fs: &impl FileSystem,
    plan: &PlanFile,
    config: &Config,
    execute: bool,
    progress: OnProgress<'_>,
) -> Result<Action> {
    let (manifest, dir) = (&plan.manifest, &config.metadata_dir);
    let found = directories::survey(fs, &config.directories);
    directories::check_identity(&found, &manifest.cluster_id, config.node)
        .map_err(|error| Error { kind: Directory, ..error })?;
    config.check_log_location(fs)?;
    let current = meta_properties::read(fs, dir).map_err(unusable)?;
    let voter = manifest.voters.iter().find(|voter| voter.id == config.node.0);
    let wanted = voter.map(|voter| identity(manifest, voter, config)).transpose()?;
    if wanted.is_some() && wanted == current {
        return Ok(Action::Nothing);
    }
    for (dir, _) in &found {
        reseed::check_unlocked(fs, dir).map_err(unusable)?;
    }
    let is_marked = check_marker(fs, manifest, config)?;
    let has_log = fs.stat(&dir.join(LOG_DIR)).is_ok();
    if current.is_some() && has_log {
        let end = Source::read(fs, dir, progress)?.end;
        let follows_plan =
            end.offset >= manifest.start.offset && end.generation() == manifest.start.generation();
        if wanted.is_none() && is_marked && follows_plan {
            return Ok(Action::Nothing);
        }
        check_not_newer(manifest, config, end)?;
    }
    let Some(wanted) = wanted else {
        if config.controller {
            return Err(Mismatch
                .error(format!("controller {} is not a voter of this plan", config.node))
                .next("it is retired: wipe it, and add it later with `quorate quorum add`"));
        }
        if current.is_none() {
            return Err(Directory
                .error(format!("{} has no meta.properties", dir.display()))
                .next("check --config; a newly formatted broker needs no plan"));
        }
        if execute {
            let start = manifest.start.into();
            reseed::move_log_aside(fs, dir, &manifest.id, start).map_err(unusable)?;
        }
        return Ok(if is_marked && !has_log { Action::Nothing } else { Action::MoveLogAside });
    };
    // Every partition starts without a leader, so the first broker to start would lead them all.
    if config.enables_unclean_elections() {
        return Err(Unsafe
            .error(format!("{} sets {UNCLEAN_ELECTION}=true", config.file.display()))
            .next("remove that on every controller until all brokers are back"));
    }
    // This directory id may have voted since, on a disk that was lost again.
    let addresses = manifest.voters.iter().filter_map(|voter| split_host_port(&voter.address));
    let mut endpoints = config.quorum_endpoints();
    endpoints.extend(addresses.map(|(host, port)| Endpoint::new(host, port)));
    let step = "stop the old quorum; if the new one is running, add this node as a replaced disk";
    probe::check_no_leader(endpoints, config.connector()?, step)?;
    if execute {
        format::create_dirs(fs, dir)?;
        let version = KRaftVersion(manifest.kraft_version);
        let seed = Seed::new(wanted, manifest.start.into(), plan.snapshot.clone(), version);
        reseed::install(fs, dir, &manifest.id, &seed, clock::now_ms())
            .map_err(|error| unusable(error).next("correct the cause, and repeat this command"))?;
    }
    Ok(Action::InstallSnapshot)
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
        true => "wipe this controller and add it with `quorate quorum add`".to_owned(),
        false => format!(
            "isolate the retired voters, back up this broker's partitions, move {LOG_DIR} out of \
             its data directories, and repeat this command; the newer changes are then lost"
        ),
    };
    Err(Unsafe
        .error(format!("{dir} has metadata up to {end}, which is newer than the plan's sources"))
        .next(format!(
            "if the new quorum has never run, make a new plan with this directory as a --source \
             and with new inventories. If it has, {if_running}"
        )))
}
