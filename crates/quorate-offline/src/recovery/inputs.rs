//! The directories, inventories and bundles from which a plan is made. They may be those of running
//! nodes, which is good enough for a rehearsal.

use std::fs;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use quorate_storage::{FileSystem as _, LOG_DIR, StorageError};

use super::inventory::{self, Inventory, cannot_read};
use super::node::{Node, is_any_locked};
use super::overlay::Overlay;
use super::risks::Kind;
use super::sources::{self, Comparison};
use super::{Base, Position, bundle, unusable};
use crate::ErrorKind::{self, Directory, Invalid, Locked};
use crate::replay::backup::Backup;
use crate::{OnProgress, Result};

const USE_CONFIG: &str =
    "write a bundle with `quorate recover inventory --config FILE`, and use that";

/// Nothing here locks or changes a file.
#[derive(Default)]
pub struct Inputs {
    fs: Overlay,
    sources: Vec<PathBuf>,
    broker_data: Vec<PathBuf>,
    directories: Vec<PathBuf>,
    /// Those of the `directories` that were locked at first.
    running: Vec<PathBuf>,
    bundles: Vec<(PathBuf, Node)>,
}

impl Inputs {
    /// Opens the values of `--source` and `--broker-data`. A bundle counts as both.
    pub fn open(sources: &[PathBuf], broker_data: &[PathBuf]) -> Result<Inputs> {
        let mut inputs = Inputs::default();
        let all = sources.iter().map(|path| (path, true));
        for (path, is_source) in all.chain(broker_data.iter().map(|path| (path, false))) {
            if beginning(path)?.starts_with(bundle::PREFIX) {
                if inputs.bundles.iter().all(|(name, _)| name != path) {
                    let file = fs::File::open(path).map_err(|error| cannot_read(path, &error))?;
                    inputs.add_bundle(path, file, 0)?;
                }
                continue;
            }
            check_path(path, if is_source { Directory } else { Invalid })?;
            if is_source && path.is_file() {
                let reason = format!("{} is neither a directory nor a bundle", path.display());
                return Err(Directory.error(reason).next("an inventory belongs to --broker-data"));
            }
            if is_source || path.join(LOG_DIR).is_dir() && !sources.contains(path) {
                inputs.sources.push(path.clone());
            }
            inputs.broker_data.extend((!is_source).then(|| path.clone()));
            inputs.directories.push(path.clone());
            if is_any_locked(std::slice::from_ref(path))? {
                inputs.fs.freeze(path).map_err(|error| cannot_read(path, &error))?;
                inputs.running.push(path.clone());
            }
        }
        Ok(inputs)
    }

    /// Adds the bundle that begins at `start` in `file`. Messages call it `name`.
    pub fn add_bundle(&mut self, name: &Path, file: fs::File, start: u64) -> Result<Node> {
        let node = bundle::mount(&mut self.fs, name, file, start)?;
        self.sources.extend(self.fs.stat(&name.join(LOG_DIR)).is_ok().then(|| name.to_owned()));
        self.broker_data.push(name.join(bundle::INVENTORY_FILE));
        self.bundles.push((name.to_owned(), node.clone()));
        Ok(node)
    }

    /// Chooses the best of the metadata logs.
    pub fn compare(&self, progress: OnProgress<'_>) -> Result<(Base, Comparison)> {
        if self.sources.is_empty() {
            return Err(Invalid
                .error("none of these nodes has a metadata log")
                .next("add the other nodes, or use `quorate restore` with a backup"));
        }
        sources::compare(&self.fs, &self.sources, progress)
    }

    /// Starts from a backup, and notes the controllers that have more. Brokers' inventories speak
    /// for themselves.
    pub fn restore(&self, backup: Backup) -> Base {
        let mut base = Base::from(backup);
        for (name, node) in &self.bundles {
            let is_ours = node.cluster_id.as_ref() == Some(&base.cluster_id);
            let Some(end) = node.metadata_end.filter(|_| is_ours && !node.is_broker) else {
                continue;
            };
            base.highest.cover(end);
            if end > Position::from(base.replay.end) {
                let item = format!("{} of controller {} has {end}", name.display(), node.node_id);
                base.risks.add(Kind::NewerMetadata, item);
            }
        }
        base
    }

    /// Lists the brokers' replicas.
    pub fn inventory(&self, progress: OnProgress<'_>) -> Result<Inventory> {
        let mut all = Inventory::read_beside(&self.fs, &self.broker_data, &self.running, progress)?;
        // A plan must not wait for a broker that is known to have nothing.
        let empty = self.bundles.iter().filter(|(_, node)| node.is_broker && node.is_empty());
        all.directories
            .extend(empty.map(|(name, it)| inventory::Directory::empty(name, it.node_id)));
        for (_, node) in &self.bundles {
            if let Some(dir) = all.directories.iter_mut().find(|it| it.node_id == node.node_id) {
                dir.unformatted.clone_from(&node.unformatted_directories);
            }
        }
        Ok(all)
    }

    /// Fails if anything comes from a running node. Call it again after reading.
    pub fn check_stopped(&self) -> Result<()> {
        for dir in &self.directories {
            if self.running.contains(dir) || is_any_locked(std::slice::from_ref(dir))? {
                return Err(unusable(StorageError::Locked { path: dir.join(".lock") }));
            }
        }
        let running = self.bundles.iter().filter(|(_, node)| node.is_running);
        let names: Vec<_> = running.map(|(name, _)| name.to_string_lossy()).collect();
        if names.is_empty() {
            return Ok(());
        }
        Err(Locked
            .error(format!("these nodes were running when they were read: {}", names.join(", ")))
            .next("stop all brokers, then all controllers, and read them again"))
    }
}

/// Explains two mistakes: the value of `log.dirs` as one path, and a node's properties file. The
/// error for the latter has this `kind`.
pub fn check_path(path: &Path, kind: ErrorKind) -> Result<()> {
    let name = path.display();
    if !path.exists() && path.to_string_lossy().contains(',') {
        return Err(Directory
            .error(format!("{name} does not exist, and looks like a list of directories"))
            .next(format!("separate them with spaces, or {USE_CONFIG}")));
    }
    let keys = ["process.roles", "node.id", "log.dir", "metadata.log.dir"];
    if beginning(path)?.lines().any(|line| keys.iter().any(|key| line.trim().starts_with(key))) {
        return Err(kind
            .error(format!("{name} is a properties file, not a data directory or an inventory"))
            .next(USE_CONFIG));
    }
    Ok(())
}

/// The first part of a regular file. It is empty for anything else.
fn beginning(path: &Path) -> Result<String> {
    let mut bytes = Vec::new();
    if path.is_file() {
        let read =
            fs::File::open(path).and_then(|file| file.take(64 << 10).read_to_end(&mut bytes));
        read.map_err(|error| cannot_read(path, &error))?;
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
