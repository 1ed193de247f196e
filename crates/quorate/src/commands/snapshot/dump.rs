//! `quorate snapshot dump`: the records of a snapshot.

use std::io::{BufWriter, IsTerminal as _, Write};
use std::path::PathBuf;

use crate::commands::log::dump::Dump;
use crate::failure::Failure;
use crate::progress::Meter;

/// Prints the decoded records of a snapshot.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Prints one line per batch and per record, including control records, in the format of `quorate
log dump` and kafka-dump-log --cluster-metadata-decoder. The file is streamed, so it can have
any size. If it is damaged, everything readable is printed, and a batch with a bad CRC has
`isvalid: false`. A record of an unknown type is not an error: it is printed as `unknown type N`.
The contents of both need --show-secrets, as do the records of a program that embeds the library,
which are printed as bytes.

With --json, each batch is an object with `records`. A record has `type`, `version` and `data`;
or `control` and `value`; or `unknownType` and `bytes`; or only `bytes`. For a damaged file, the
last object has `position` and `damage`.

Examples:
  quorate snapshot dump 00000000000000000208-0000000001.checkpoint
  quorate snapshot dump --json FILE | jq '.records[] | select(.type == \"TOPIC_RECORD\") | .data'

Exit codes:
  0  the snapshot is valid
  1  the snapshot is damaged or could not be read; stderr has the position and reason")]
pub(crate) struct Args {
    /// A *.checkpoint file, or one that is marked as deleted, damaged or partial.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Print one JSON object per batch.
    #[arg(long)]
    json: bool,
    /// Print passwords, SCRAM keys, undecoded bytes and the records of damaged batches.
    #[arg(long)]
    show_secrets: bool,
}

pub(crate) fn run(args: &Args, out: &mut dyn Write) -> Result<(), Failure> {
    super::check_file(&args.file)?;
    let meter = Meter::new(!std::io::stdout().is_terminal());
    let mut out = BufWriter::new(out);
    let mut dump = Dump {
        path: &args.file,
        json: args.json,
        show_secrets: args.show_secrets,
        out: &mut out,
        meter: &meter,
    };
    let damage = dump.snapshot()?;
    out.flush().map_err(|error| Failure::new(format!("cannot write to stdout: {error}")))?;
    match damage {
        None => Ok(()),
        Some((position, reason)) => {
            let file = args.file.display();
            Err(Failure::new(format!("{file}, position {position}: {reason}")).next(
                "run `quorate snapshot verify` on its directory to see whether the node \
                     needs this file",
            ))
        }
    }
}
