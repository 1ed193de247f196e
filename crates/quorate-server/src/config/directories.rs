//! Selects and checks the log directories. A node must never start an empty log beside its real
//! one, because it would forget its votes and the records that it has acknowledged.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use quorate_storage::{FileSystem, LOG_DIR, meta_properties};

use super::properties::{Properties, split};
use crate::{Config, Error, ErrorKind};

pub(super) const KEYS: [&str; 3] = ["metadata.log.dir", "log.dirs", "log.dir"];
/// Kafka's default. It is a poor place for data, but existing configurations may rely on it.
const DEFAULT: &str = "/tmp/kafka-logs";

/// The directories that a configuration names.
pub(super) struct Directories {
    pub(super) metadata: PathBuf,
    /// Sorted, and including the metadata log directory.
    pub(super) all: Vec<PathBuf>,
}

impl Directories {
    fn new(metadata: Option<&str>, logs: Vec<&str>) -> Option<Directories> {
        let metadata = PathBuf::from(metadata.unwrap_or(logs.first()?));
        let mut all: Vec<PathBuf> = logs.into_iter().map(PathBuf::from).collect();
        all.retain(|dir| !is_same(dir, &metadata));
        all.push(metadata.clone());
        all.sort();
        all.dedup();
        Some(Directories { metadata, all })
    }

    /// Returns whether the metadata log directory is in use as such. If `other` lists it too, a
    /// `meta.properties` alone does not show that.
    fn holds_data(&self, other: Option<&Directories>) -> bool {
        let shared = other.is_some_and(|o| o.all.iter().any(|dir| is_same(dir, &self.metadata)));
        self.metadata.join(LOG_DIR).exists()
            || (!shared && self.metadata.join(meta_properties::FILE_NAME).exists())
    }
}

fn is_same(a: &Path, b: &Path) -> bool {
    let real = |path: &Path| path.canonicalize().or_else(|_| std::path::absolute(path));
    a == b || matches!((real(a), real(b)), (Ok(a), Ok(b)) if a == b)
}

/// Reads the directory keys with the parser of Quorate 0.1.0, which decodes Windows-1252, drops
/// a last line that ends in a backslash, and has no config providers.
pub(super) fn read_legacy(
    bytes: &[u8],
    overrides: &[(&str, &str)],
) -> Option<BTreeMap<String, String>> {
    let mut values = BTreeMap::new();
    let mut set = |key: &str, value: &str| {
        if KEYS.contains(&key) {
            values.insert(key.to_owned(), value.trim().to_owned());
        }
    };
    // The leading blank keeps that parser from looking for a byte order mark, where it can panic.
    let mut parser = java_properties::PropertiesIter::new(b" ".chain(bytes));
    parser.read_into(|key, value| set(&key, &value)).ok()?;
    overrides.iter().for_each(|(key, value)| set(key, value));
    Some(values)
}

fn legacy(properties: &Properties) -> Option<Directories> {
    let values = properties.legacy.as_ref()?;
    let [metadata, dirs, dir] =
        KEYS.map(|key| values.get(key).map(String::as_str).filter(|value| !value.is_empty()));
    let logs = dirs.or(dir).unwrap_or(DEFAULT).split(',').map(str::trim);
    Directories::new(metadata, logs.filter(|dir| !dir.is_empty()).collect())
}

fn configured(properties: &Properties) -> Result<Directories, Error> {
    let key = if properties.get("log.dirs").is_some() { "log.dirs" } else { "log.dir" };
    let logs = split(properties.text(key)?.unwrap_or(DEFAULT));
    Directories::new(properties.text("metadata.log.dir")?, logs)
        .ok_or_else(|| properties.bad(key, "names no directory").next("use an absolute path"))
}

/// Returns the configured directories, unless Quorate 0.1.0 has put the data elsewhere.
pub(super) fn select(
    properties: &Properties,
    warnings: &mut Vec<String>,
) -> Result<Directories, Error> {
    KEYS.iter().try_for_each(|key| properties.check_printable(key))?;
    let new = configured(properties);
    let Some(old) = legacy(properties).filter(|old| old.holds_data(new.as_ref().ok())) else {
        return new;
    };
    let old_path = &old.metadata;
    let unresolved = KEYS.iter().any(|key| properties.check_resolved(key).is_err());
    let meaning = match new {
        Ok(new) if is_same(&new.metadata, old_path) => return Ok(new),
        Ok(new) if new.holds_data(Some(&old)) => {
            let message = format!(
                "both {:?} and {old_path:?} hold metadata; {} names the first, but Quorate \
                 0.1.0 used the second",
                new.metadata,
                properties.file.display(),
            );
            return Err(Error::new(ErrorKind::Directory, message).next(
                "compare them with `quorate log verify`, and rename the one that this node did \
                 not use last; do not delete either",
            ));
        }
        Ok(new) => format!("names {:?}", new.metadata),
        Err(_) if unresolved && old_path.to_string_lossy().contains("${") => {
            "has a variable that cannot be resolved".to_owned()
        }
        Err(error) => return Err(error),
    };
    warnings.push(format!(
        "using the metadata log directory {old_path:?}, where Quorate 0.1.0 put \
         the data, although the configuration {meaning}; stop the node and move the directory to \
         the intended path"
    ));
    Ok(old)
}

impl Config {
    /// Returns whether a setting names the metadata log directory, which otherwise is the default.
    pub fn names_metadata_directory(&self) -> bool {
        KEYS.iter().any(|key| self.properties.get(key).is_some())
    }

    /// Rejects a metadata log in a configured directory other than the metadata log directory.
    pub fn check_log_location(&self, disk: &impl FileSystem) -> Result<(), Error> {
        let has_log = |dir: &&PathBuf| disk.list(&dir.join(LOG_DIR)).is_ok();
        let Some(dir) = self.other_directories().find(has_log) else { return Ok(()) };
        let (dir, metadata) = (dir.display(), self.metadata_dir.display());
        let message =
            format!("{dir} holds {LOG_DIR}, but the metadata log directory is {metadata}");
        Err(Error::new(ErrorKind::Directory, message).next(format!(
            "if that is this node's log, set metadata.log.dir={dir} or restore the order of \
             log.dirs"
        )))
    }

    /// Lists the problems of the directories other than the metadata log directory. Each must be
    /// formatted for this node and cluster, and hold no metadata log. Nothing is locked or changed.
    pub fn directory_problems(&self, disk: &impl FileSystem) -> Vec<Error> {
        let mut problems = Vec::from_iter(self.check_log_location(disk).err());
        // Opening the metadata log directory reports its own problems.
        let Ok(Some(own)) = meta_properties::read(disk, &self.metadata_dir) else {
            return problems;
        };
        // Differs from Kafka: it also requires the unused default, which a reboot may erase.
        if KEYS[1..].iter().all(|key| self.properties.get(key).is_none()) {
            return problems;
        }
        let mut ids = vec![own.directory];
        for dir in self.other_directories() {
            let problem = match meta_properties::read(disk, dir) {
                Err(error) => format!("cannot be read: {error}"),
                Ok(None) => "is not formatted: it has no meta.properties".to_owned(),
                Ok(Some(meta)) if meta.node != self.node => {
                    format!("belongs to node {}, but node.id is {}", meta.node, self.node)
                }
                Ok(Some(meta)) if meta.cluster != own.cluster => {
                    format!("belongs to cluster {}, not to {}", meta.cluster, own.cluster)
                }
                Ok(Some(meta)) if meta.directory.is_some() && ids.contains(&meta.directory) => {
                    "has the same directory.id as another configured directory".to_owned()
                }
                Ok(Some(meta)) => {
                    ids.push(meta.directory);
                    continue;
                }
            };
            let message = format!("log directory {} {problem}", dir.display());
            problems.push(Error::new(ErrorKind::Directory, message).next(format!(
                "check that the right disk is mounted. If this node has never been a broker, it \
                 needs only log.dirs={}",
                self.metadata_dir.display()
            )));
        }
        problems
    }

    fn other_directories(&self) -> impl Iterator<Item = &PathBuf> {
        self.directories.iter().filter(|dir| **dir != self.metadata_dir)
    }
}
