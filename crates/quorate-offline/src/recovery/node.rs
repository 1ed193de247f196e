//! The state of one node's directories. It can be read while the node runs.

use std::fmt::Display;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use quorate_server::Config;
use quorate_storage::{FileSystem, LOG_DIR, RealFs, reseed};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::inventory::{cannot_read, parse_name};
use super::overlay::Overlay;
use super::sources::Source;
use super::{Position, unusable};
use crate::ErrorKind::Directory;
use crate::directories::{self, State};
use crate::log_dir::LogDir;
use crate::{Error, OnProgress, Progress, Result};

/// The result of `quorate recover status`.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[allow(missing_docs)]
pub struct Node {
    pub node_id: i32,
    pub is_broker: bool,
    pub is_controller: bool,
    /// A process has locked one of the directories.
    pub is_running: bool,
    /// `None` if no directory is formatted.
    pub cluster_id: Option<String>,
    /// The id of the metadata log directory.
    pub directory_id: Option<String>,
    /// The last plan that was installed.
    pub plan_id: Option<String>,
    pub metadata_end: Option<Position>,
    /// Covers the names and sizes of the replicas' segments, and so changes when a broker writes.
    pub replicas_digest: String,
    /// The configured directories that are absent or have no meta.properties.
    #[serde(default)]
    pub unformatted_directories: Vec<String>,
    pub warnings: Vec<String>,
}

/// A node, and the means to read more of it.
pub(super) struct Inspection {
    pub(super) node: Node,
    pub(super) fs: Overlay,
    pub(super) formatted: Vec<PathBuf>,
}

impl Node {
    /// Reads the configured directories, without locking or changing them.
    pub fn read(config: &Config, progress: OnProgress<'_>) -> Result<Node> {
        Ok(inspect(config, progress)?.node)
    }

    /// No directory is formatted, and none has a partition.
    pub(super) fn is_empty(&self) -> bool {
        self.cluster_id.is_none() && self.replicas_digest == finish(Sha256::new())
    }
}

/// Fails if root would create files that the node's user cannot open.
pub fn check_user(config: &Config) -> Result<()> {
    let owner = |path: &Path| path.metadata().ok().map(|it| it.uid());
    let dir = Path::new(".").join(&config.metadata_dir);
    // The installation creates a directory that is gone.
    let existing = dir.ancestors().find_map(|path| Some((path, owner(path)?)));
    if let (Some(0), Some((path, 1..))) = (owner(Path::new("/proc/self")), existing) {
        let (path, dir) = (path.display(), dir.display());
        return Err(Directory
            .error(format!("{path} is not root's; install as the user that runs the node"))
            .next(format!("if root runs the node, {dir} must exist and belong to root")));
    }
    Ok(())
}

impl Display for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let role = match (self.is_broker, self.is_controller) {
            (true, true) => "broker and controller",
            (true, false) => "broker",
            _ => "controller",
        };
        write!(f, "{role} {}, ", self.node_id)?;
        match (self.metadata_end, &self.cluster_id) {
            (Some(end), _) => write!(f, "metadata up to {end}")?,
            (None, Some(_)) => write!(f, "no metadata log")?,
            (None, None) => write!(f, "not formatted")?,
        }
        f.write_str(if self.is_running { ", running" } else { "" })
    }
}

pub(super) fn inspect(config: &Config, progress: OnProgress<'_>) -> Result<Inspection> {
    let (found, dir) = (directories::survey(&RealFs, &config.directories), &config.metadata_dir);
    let (mut formatted, mut warnings) = (Vec::new(), Vec::new());
    let (mut cluster_id, mut directory_id) = (None, None);
    for (path, state) in &found {
        if let State::Formatted(meta) = state {
            cluster_id.get_or_insert_with(|| meta.cluster.clone());
            directory_id = directory_id.or(meta.directory.filter(|_| path == dir));
            formatted.push(path.clone());
        } else if RealFs.list(path).is_ok_and(|names| names.iter().any(|it| is_log(it))) {
            warnings.push(format!(
                "{} has logs but no meta.properties; it is left out",
                path.display()
            ));
        }
    }
    directories::check_identity(&found, cluster_id.as_deref().unwrap_or_default(), config.node)
        .map_err(|error| Error { kind: Directory, ..error })?;
    config.check_log_location(&RealFs)?;
    warnings.extend(check_user(config).err().map(|error| error.message));

    let (is_running, mut fs) = (is_any_locked(&config.directories)?, Overlay::default());
    if is_running {
        fs.freeze(dir).map_err(|error| cannot_read(dir, &error))?;
    }
    let has_log = formatted.contains(dir) && fs.stat(&dir.join(LOG_DIR)).is_ok();
    let unformatted = config.directories.iter().filter(|it| !formatted.contains(it));
    let node = Node {
        node_id: config.node.0,
        is_broker: config.broker,
        is_controller: config.controller,
        is_running,
        cluster_id,
        directory_id: directory_id.map(|id| id.to_string()),
        plan_id: reseed::marker(&fs, dir).map_err(unusable)?.map(|marker| marker.tag),
        metadata_end: has_log
            .then(|| Source::read(&fs, dir, progress))
            .transpose()?
            .map(|it| it.end),
        replicas_digest: replicas_digest(&config.directories, progress)?,
        unformatted_directories: unformatted.map(|it| it.display().to_string()).collect(),
        warnings,
    };
    Ok(Inspection { node, fs, formatted })
}

fn is_log(name: &str) -> bool {
    name == LOG_DIR || parse_name(name).is_some()
}

/// Whether a process has locked one of these data directories.
pub(super) fn is_any_locked(directories: &[PathBuf]) -> Result<bool> {
    directories.iter().try_fold(false, |is_found, dir| {
        let path = dir.join(".lock");
        Ok(is_found || RealFs.is_locked(&path).map_err(|error| cannot_read(&path, &error))?)
    })
}

fn replicas_digest(directories: &[PathBuf], progress: OnProgress<'_>) -> Result<String> {
    let mut hash = Sha256::new();
    for dir in directories {
        let mut names = unless_missing(dir, RealFs.list(dir))?.unwrap_or_default();
        names.retain(|name| parse_name(name).is_some() && dir.join(name).is_dir());
        names.sort_unstable();
        for (done, name) in names.iter().enumerate() {
            let log = unless_missing(&dir.join(name), LogDir::list(&RealFs, &dir.join(name)))?;
            for (base, path) in log.iter().flat_map(|log| &log.segments) {
                let len = unless_missing(path, RealFs.stat(path))?.map_or(0, |it| it.len);
                hash.update(format!("{name} {base} {len}\n"));
            }
            progress(Progress::Directory { path: dir, done, total: names.len(), bytes: 0 });
        }
    }
    Ok(finish(hash))
}

fn finish(hash: Sha256) -> String {
    hash.finalize().iter().take(16).map(|byte| format!("{byte:02x}")).collect()
}

/// A running broker deletes files at any time.
fn unless_missing<T>(path: &Path, result: io::Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some).map_err(|error| cannot_read(path, &error)),
    }
}
