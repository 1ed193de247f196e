//! `quorate log dump`: the batches and records of segments and checkpoints, in the words of kafka-dump-log.

use std::io::{BufWriter, IsTerminal as _, Write};
use std::path::{Path, PathBuf};

use quorate_storage::{
    BatchFile, LogBatch, RealFs, SnapshotFile, StorageError, Unsound, checkpoint,
};
use serde::Serialize;

use super::batches::ShownBatch;
use crate::commands::snapshot::file_name;
use crate::failure::{Failure, fail_silently_if};
use crate::progress::Meter;
use crate::say;

/// Prints the batches and records of segments and checkpoints, as kafka-dump-log does.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Decodes control and metadata records in the format of kafka-dump-log --cluster-metadata-decoder.
A batch with a bad CRC is printed with `isvalid: false`, and a record of an unknown type as
`unknown type N`. Neither changes the exit code: use `quorate log verify` or `quorate snapshot
verify` to check for damage. Their contents need --show-secrets, as do the records of a program
that embeds the library, which are printed as bytes.

The directory is not locked, so the last batch of a running node may appear truncated.

With --json, each batch is an object with kafka-dump-log's fields, `file` and `records`. A
record has `type`, `version` and `data`; or `control` and `value`; or `bytes`; or `error`.
Unreadable data is reported as an object with `file`, `position` and `damage`.

Examples:
  quorate log dump DIR/__cluster_metadata-0/00000000000000000000.log
  quorate log dump --json FILE | jq -c '.records[] | select(.type == \"TOPIC_RECORD\")'

Exit codes:
  0  all files were read, apart from a truncated last batch or preallocated space
  1  a file could not be read to its end")]
pub(crate) struct Args {
    /// Segments (*.log) and checkpoints (*.checkpoint), including those renamed to *.deleted.
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Print one JSON object per batch.
    #[arg(long)]
    json: bool,
    /// Print passwords, SCRAM keys, undecoded bytes and the records of damaged batches.
    #[arg(long)]
    show_secrets: bool,
}

/// A batch and where it is.
#[derive(Serialize)]
struct InFile<'a> {
    file: &'a str,
    #[serde(flatten)]
    batch: ShownBatch,
}

/// The unreadable rest of a file.
#[derive(Serialize)]
struct Damaged<'a> {
    file: &'a str,
    position: u64,
    damage: &'a str,
}

pub(crate) fn run(args: &Args, out: &mut dyn Write) -> Result<(), Failure> {
    let meter = Meter::new(!std::io::stdout().is_terminal());
    let mut out = BufWriter::new(out);
    let mut broken = 0;
    for file in &args.files {
        let mut dump = Dump {
            path: file,
            json: args.json,
            show_secrets: args.show_secrets,
            out: &mut out,
            meter: &meter,
        };
        if !dump.file()? {
            broken += 1;
        }
    }
    out.flush().map_err(|error| Failure::new(format!("cannot write to stdout: {error}")))?;
    fail_silently_if(broken > 0)
}

/// A file that is being printed.
pub(crate) struct Dump<'a, W: Write> {
    pub(crate) path: &'a Path,
    pub(crate) json: bool,
    pub(crate) show_secrets: bool,
    pub(crate) out: &'a mut W,
    pub(crate) meter: &'a Meter,
}

/// Where nothing can be read any more, and why.
struct End {
    position: u64,
    reason: String,
    is_torn: bool,
}

impl<W: Write> Dump<'_, W> {
    /// Prints a file; false if it could not be read to its end.
    fn file(&mut self) -> Result<bool, Failure> {
        let name = file_name(self.path);
        if [".index", ".timeindex", ".snapshot"].iter().any(|suffix| name.contains(suffix)) {
            let path = self.path.display();
            return Err(Failure::new(format!("{path} is not a log segment or checkpoint"))
                .next("specify files that end in .log or .checkpoint"));
        }
        let mut batches = BatchFile::open(&RealFs, self.path, 0).map_err(|error| {
            disk(error).next(
                "specify *.log or *.checkpoint files from __cluster_metadata-0 in metadata.log.dir",
            )
        })?;
        if !self.json {
            self.head(&name)?;
        }
        match self.batches(&mut batches)? {
            Some(End { position, reason, is_torn }) => {
                let left = batches.size().map_err(disk)?.saturating_sub(position);
                self.rest(&name, position, left, &reason, is_torn)?;
                Ok(is_torn)
            }
            None => {
                let zeros = batches.size().map_err(disk)?.saturating_sub(batches.position());
                if zeros > 0 && !self.json {
                    self.say(&format!(
                        "{zeros} zero bytes at the end of {name} are preallocated space"
                    ))?;
                }
                Ok(true)
            }
        }
    }

    /// Prints what can be read of a checkpoint, and gives the position of the first thing because of which it is no whole one,
    /// as a start judges it.
    pub(crate) fn snapshot(&mut self) -> Result<Option<(u64, String)>, Failure> {
        let mut batches = BatchFile::open(&RealFs, self.path, 0).map_err(|error| {
            disk(error).next("run `quorate snapshot list DIR` to see the available snapshots")
        })?;
        if !self.json {
            self.head(&file_name(self.path))?;
        }
        self.batches(&mut batches)?;
        let (position, damage) = match SnapshotFile::open(&RealFs, self.path).map_err(disk)? {
            None => (0, "the file was deleted while it was being read".to_owned()),
            Some(file) => match file.check(&mut |_| ()) {
                Ok(_) => return Ok(None),
                Err(StorageError::Corrupt { position, reason, .. }) => (position, reason),
                Err(error) => return Err(disk(error)),
            },
        };
        if self.json {
            let path = self.path.display().to_string();
            self.object(&Damaged { file: &path, position, damage: &damage })?;
        }
        Ok(Some((position, damage)))
    }

    /// Prints batches for as long as there is one, sound or not; then why there is none, unless it is the end.
    fn batches(&mut self, batches: &mut BatchFile<RealFs>) -> Result<Option<End>, Failure> {
        loop {
            let position = batches.position();
            match batches.next_batch() {
                Ok(Some(batch)) => {
                    self.batch(&batch, true)?;
                }
                Ok(None) => return Ok(None),
                Err(StorageError::Corrupt { reason, .. }) => {
                    let is_torn = match batches.step_over().map_err(disk)? {
                        Unsound::Batch(batch) => {
                            self.batch(&batch, false)?;
                            continue;
                        }
                        Unsound::CutShort => true,
                        Unsound::NoBatch => false,
                    };
                    return Ok(Some(End { position, reason, is_torn }));
                }
                Err(error) => return Err(disk(error)),
            }
        }
    }

    fn say(&mut self, line: &str) -> Result<(), Failure> {
        say(self.out, line)
    }

    fn head(&mut self, name: &str) -> Result<(), Failure> {
        self.say(&format!("Dumping {}", self.path.display()))?;
        let snapshot = name.find(".checkpoint").and_then(|at| name.get(..at + ".checkpoint".len()));
        if name == checkpoint::BOOTSTRAP_FILE {
            self.say("KRaft bootstrap snapshot")
        } else if let Some(id) = snapshot.and_then(checkpoint::parse_file_name) {
            self.say(&format!("Snapshot end offset: {}, epoch: {}", id.offset, id.epoch))
        } else if let Some(base) = name.get(..20).and_then(|digits| digits.parse::<u64>().ok()) {
            self.say(&format!("Log starting offset: {base}"))
        } else {
            Ok(())
        }
    }

    fn batch(&mut self, batch: &LogBatch, isvalid: bool) -> Result<(), Failure> {
        self.meter.at(self.path, batch.position());
        let shown = ShownBatch::new(batch.batch(), batch.position(), isvalid, self.show_secrets);
        if !self.json {
            return shown.lines().iter().try_for_each(|line| self.say(line));
        }
        let path = self.path.display().to_string();
        self.object(&InFile { file: &path, batch: shown })
    }

    fn object(&mut self, object: &impl Serialize) -> Result<(), Failure> {
        let line = serde_json::to_string(object)
            .map_err(|error| Failure::new(format!("cannot encode the output as JSON: {error}")))?;
        self.say(&line)
    }

    /// What is behind the last batch that can be read.
    fn rest(
        &mut self,
        name: &str,
        position: u64,
        left: u64,
        reason: &str,
        is_torn: bool,
    ) -> Result<(), Failure> {
        let path = self.path.display().to_string();
        if self.json {
            self.object(&Damaged { file: &path, position, damage: reason })?;
        } else if is_torn {
            self.say(&format!("Found {left} invalid bytes at the end of {name}"))?;
        }
        if !is_torn {
            let line = format!("{path}, position {position}: {reason}; {left} bytes were not read");
            crate::terminal::note(&format!("error: {line}"));
        }
        Ok(())
    }
}

fn disk(error: StorageError) -> Failure {
    Failure::new(error.to_string())
}
