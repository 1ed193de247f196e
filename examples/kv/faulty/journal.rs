//! A state on disk: the commands since the last load, with the node's progress entries.
//!
//! Each entry is a tag, a length and a value. The entries before a `COMMIT` count, and a kill can
//! leave others after it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use quorate_node::app::{Codec, Result};

use crate::store::Command;

const COMMAND: u8 = b'C';
const CLEAR: u8 = b'L';
const PROGRESS: u8 = b'P';
const COMMIT: u8 = b'E';

type Progress = (u64, Option<Vec<u8>>);

pub(crate) struct Journal {
    path: PathBuf,
    uncommitted: Vec<u8>,
}

/// The committed contents of a journal.
#[derive(Default)]
pub(crate) struct Contents {
    pub(crate) commands: Vec<Command>,
    pub(crate) progress: BTreeMap<u64, Vec<u8>>,
}

impl Journal {
    pub(crate) fn open(path: &Path) -> Result<(Journal, Contents)> {
        let bytes = fs::read(path)?;
        let (mut contents, mut entries) = (Contents::default(), Vec::new());
        let (mut rest, mut committed) = (&bytes[..], 0);
        while let Some((tag, value)) = take(&mut rest) {
            if tag == COMMIT {
                entries.drain(..).try_for_each(|(tag, value)| contents.add(tag, value))?;
                committed = bytes.len() - rest.len();
            } else {
                entries.push((tag, value));
            }
        }
        File::options().write(true).open(path)?.set_len(committed as u64)?;
        Ok((Journal { path: path.to_owned(), uncommitted: Vec::new() }, contents))
    }

    pub(crate) fn add(&mut self, command: &Command) -> Result<()> {
        self.put(COMMAND, command)
    }

    pub(crate) fn clear(&mut self) -> Result<()> {
        self.put(CLEAR, &())
    }

    pub(crate) fn commit(&mut self, progress: &[Progress]) -> Result<()> {
        progress.iter().try_for_each(|entry| self.put(PROGRESS, entry))?;
        self.put(COMMIT, &())?;
        let mut file = File::options().append(true).open(&self.path)?;
        Ok(file.write_all(&std::mem::take(&mut self.uncommitted))?)
    }

    fn put(&mut self, tag: u8, value: &impl Codec) -> Result<()> {
        let mut bytes = Vec::new();
        value.encode(&mut bytes)?;
        self.uncommitted.push(tag);
        self.uncommitted.extend(u32::try_from(bytes.len())?.to_be_bytes());
        self.uncommitted.extend(bytes);
        Ok(())
    }
}

impl Contents {
    fn add(&mut self, tag: u8, value: &[u8]) -> Result<()> {
        match tag {
            COMMAND => self.commands.push(Command::decode(value)?),
            CLEAR => self.commands.clear(),
            PROGRESS => match Progress::decode(value)? {
                (key, Some(entry)) => drop(self.progress.insert(key, entry)),
                (key, None) => drop(self.progress.remove(&key)),
            },
            _ => return Err(format!("unknown tag {tag} in the journal").into()),
        }
        Ok(())
    }
}

fn take<'a>(bytes: &mut &'a [u8]) -> Option<(u8, &'a [u8])> {
    let ([tag, length @ ..], rest) = bytes.split_first_chunk::<5>()?;
    let value;
    (value, *bytes) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
    Some((*tag, value))
}
