//! A bundle has everything that a plan needs from one node: a version line, a line of JSON, the
//! files that the JSON lists, and a SHA-256 of all of these. It is read in place, never unpacked.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, BufRead as _, BufReader, Read as _, Seek as _, SeekFrom, Write};
use std::path::Path;
use std::sync::Arc;

use quorate_server::Config;
use quorate_storage::{File as _, FileSystem as _, LOG_DIR, OpenHow, meta_properties, reseed};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::inventory::{Inventory, cannot_read};
use super::node::{self, Inspection, Node};
use super::overlay::{Content, Overlay, SYNCED_FILE, is_needed};
use super::unusable;
use crate::ErrorKind::{Damaged, Internal, Invalid, Io, Locked};
use crate::{OnProgress, Progress, Result};

pub(super) const PREFIX: &str = "quorate-bundle ";
const MAGIC: &str = "quorate-bundle 1\n";
pub(super) const INVENTORY_FILE: &str = "inventory.json";
const MAX_HEADER_BYTES: u64 = 4 << 20;
const CHECKSUM_BYTES: usize = 32;
const CHUNK_BYTES: usize = 1 << 20;

#[derive(Serialize, Deserialize)]
struct Header {
    node: Node,
    /// The name and the length of each file, in the order of their contents.
    files: Vec<(String, u64)>,
}

/// Writes the bundle of a node, which may be running. It includes the cluster's credentials.
pub fn write(
    config: &Config,
    out: &mut dyn Write,
    progress: OnProgress<'_>,
) -> Result<(Node, Inventory)> {
    let Inspection { node, mut fs, formatted } = node::inspect(config, progress)?;
    let (dir, log_dirs) = (&config.metadata_dir, if node.is_broker { &formatted[..] } else { &[] });
    let inventory = Inventory::read_beside(
        &fs,
        log_dirs,
        if node.is_running { log_dirs } else { &[] },
        progress,
    )?;
    let json = serde_json::to_vec(&inventory).map_err(|error| Internal.error(error))?;
    // No real file can have this path.
    let in_memory = Path::new("/dev/null").join(INVENTORY_FILE);
    fs.add(in_memory.clone(), Content::Memory(json.into()));

    let mut paths = vec![(INVENTORY_FILE.to_owned(), in_memory)];
    let log = match (node.metadata_end, &node.plan_id) {
        (Some(_), _) => Some(dir.join(LOG_DIR)),
        // A broker that has not started since a plan was installed may still have the best log.
        (None, Some(plan)) if formatted.contains(dir) => {
            reseed::old_log_path(&fs, dir, plan).map_err(unusable)?
        }
        _ => None,
    };
    if let Some(log) = log {
        paths.extend([meta_properties::FILE_NAME, SYNCED_FILE].map(|it| (it.into(), dir.join(it))));
        let names = fs.list(&log).map_err(|error| cannot_read(&log, &error))?;
        let names = names.iter().filter(|name| is_needed(name));
        paths.extend(names.map(|name| (format!("{LOG_DIR}/{name}"), log.join(name))));
    }
    let mut files = Vec::new();
    for (name, path) in paths {
        match fs.stat(&path) {
            Ok(stat) if stat.is_file => files.push((name, stat.len, path)),
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(cannot_read(&path, &error));
            }
            _ => {}
        }
    }

    let listed = files.iter().map(|(name, len, _)| (name.clone(), *len));
    let header = Header { node, files: listed.collect() };
    let line = serde_json::to_string(&header).map_err(|error| Internal.error(error))?;
    let cannot_write = |error: io::Error| Io.error(format!("cannot write the bundle: {error}"));
    let mut hash = Sha256::new();
    let mut put = |bytes: &[u8]| {
        hash.update(bytes);
        out.write_all(bytes).map_err(cannot_write)
    };
    put(format!("{MAGIC}{line}\n").as_bytes())?;
    let (mut node, mut buffer) = (header.node, vec![0; CHUNK_BYTES]);
    for (_, len, path) in &files {
        let file = fs.open(path, OpenHow::Read).map_err(|error| cannot_read(path, &error))?;
        for at in (0..*len).step_by(CHUNK_BYTES) {
            let chunk =
                &mut buffer[..usize::try_from(len - at).unwrap_or(usize::MAX).min(CHUNK_BYTES)];
            // A bad sector becomes damage, which other sources can bridge. Zeros would look unused.
            chunk.fill(0xff);
            match file.read_at(chunk, at) {
                Ok(count) => chunk[count..].fill(0),
                Err(error) => node.warnings.push(cannot_read(path, &error).message),
            }
            put(chunk)?;
            progress(Progress::File { path, bytes: at });
        }
    }
    if !node.is_running && node::is_any_locked(&config.directories)? {
        return Err(Locked
            .error(format!("node {} was started while it was being read", node.node_id))
            .next("stop it, disable its automatic restarts, and try again"));
    }
    out.write_all(&hash.finalize()).and_then(|()| out.flush()).map_err(cannot_write)?;
    Ok((node, inventory))
}

/// Verifies the bundle that begins at `start`, and shows its files in the directory `name`.
pub(super) fn mount(fs: &mut Overlay, name: &Path, file: fs::File, start: u64) -> Result<Node> {
    let step = "take it again with `quorate recover inventory --config FILE`";
    let damaged =
        || Damaged.error(format!("{} is damaged or incomplete", name.display())).next(step);
    let failed = |error: io::Error| Io.error(format!("cannot read {}: {error}", name.display()));
    let size = file.metadata().map_err(failed)?.len();
    let mut reader = BufReader::with_capacity(CHUNK_BYTES, &file);
    reader.seek(SeekFrom::Start(start)).map_err(failed)?;
    let (mut magic, mut line) = (Vec::new(), Vec::new());
    for part in [&mut magic, &mut line] {
        (&mut reader).take(MAX_HEADER_BYTES).read_until(b'\n', part).map_err(failed)?;
    }
    if magic != MAGIC.as_bytes() && magic.ends_with(b"\n") {
        let reason = format!("{} is not a bundle of this release", name.display());
        return Err(Invalid.error(reason).next("use the same release of Quorate on every host"));
    }
    let Header { node, files } = serde_json::from_slice(&line).map_err(|_| damaged())?;
    let first = start + (magic.len() + line.len()) as u64;
    let end = files.iter().try_fold(first, |at, (_, len)| at.checked_add(*len));
    let names: BTreeSet<&str> = files.iter().map(|(name, _)| name.as_str()).collect();
    let has_valid_names = names.len() == files.len()
        && names.contains(INVENTORY_FILE)
        && names.iter().all(|name| is_valid_name(name));
    let Some(end) = end.filter(|end| size.checked_sub(*end) == Some(CHECKSUM_BYTES as u64)) else {
        return Err(damaged());
    };
    let mut hash = Sha256::new().chain_update(&magic).chain_update(&line);
    let mut contents = (&mut reader).take(end - first);
    while let chunk @ [_, ..] = contents.fill_buf().map_err(failed)? {
        hash.update(chunk);
        let len = chunk.len();
        contents.consume(len);
    }
    let mut checksum = [0; CHECKSUM_BYTES];
    reader.read_exact(&mut checksum).map_err(failed)?;
    if !has_valid_names || hash.finalize()[..] != checksum {
        return Err(damaged());
    }
    let (file, mut start) = (Arc::new(file), first);
    for (entry, len) in files {
        fs.add(name.join(entry), Content::Range { file: file.clone(), start, len });
        start += len;
    }
    Ok(node)
}

fn is_valid_name(name: &str) -> bool {
    match name.split_once('/') {
        Some((dir, file)) => {
            dir == LOG_DIR && !file.contains('/') && !["", ".", ".."].contains(&file)
        }
        None => [INVENTORY_FILE, meta_properties::FILE_NAME, SYNCED_FILE].contains(&name),
    }
}
