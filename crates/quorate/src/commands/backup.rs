//! `quorate backup`: saves the committed metadata of a running quorum to a file, or verifies one.

use std::fs::File;
use std::io::{self, IsTerminal as _, Seek as _, Write};
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_admin::Admin;
use quorate_admin::download::Source;
use quorate_node::app;
use quorate_offline::clock;
use quorate_offline::replay::backup::{self, Backup, FORMAT_VERSION};
use quorate_storage::RealFs;
use rustix::fs::{MemfdFlags, memfd_create};
use serde_json::json;

use crate::failure::Failure;
use crate::progress::printer;
use crate::terminal::{note, say};
use crate::{client, units};

#[derive(Debug, clap::Args)]
#[command(
    override_usage = "\
quorate backup [OPTIONS] --output <FILE>
       quorate backup [--json] --verify <FILE>",
    after_help = "\
Examples:
  quorate backup --bootstrap-controller localhost:9093 --output metadata.backup
  (umask 077; quorate backup --command-config controller.properties -o - >metadata.backup)
  quorate backup --verify metadata.backup

The leader can be Quorate or Apache Kafka. The file has the cluster metadata, and no
messages. It includes passwords and SCRAM credentials, so only its owner can read it. It
gets its name once it is complete, synced and verified. `quorate restore` reads it.

With `--output -`, the backup goes to stdout once it is verified, and the report to stderr.

For a program that embeds the library, the file has its latest snapshot and the log after it.

Exit codes: 0 success; 1 no backup was written, or the file is not a valid backup."
)]
pub(crate) struct Args {
    #[command(flatten)]
    controllers: client::Controllers,
    /// The file to create, or - for stdout.
    #[arg(short, long, value_name = "FILE", required_unless_present = "verify")]
    output: Option<PathBuf>,
    /// Replace the file if it exists.
    #[arg(long)]
    force: bool,
    /// Save the history of this controller, which has the alarm two-histories, instead of the
    /// leader's.
    #[arg(long, value_name = "HOST:PORT", conflicts_with_all = ["bootstrap_controller", "bootstrap_server"])]
    from_node: Option<String>,
    /// Check the checksum and every record of a backup, and describe it. Needs no quorum.
    #[arg(long, value_name = "FILE")]
    #[arg(conflicts_with_all = ["bootstrap_controller", "bootstrap_server", "output", "force", "from_node"])]
    verify: Option<PathBuf>,
    /// Print one JSON object.
    #[arg(long)]
    json: bool,
    /// How long to wait for a leader, and to retry after a failover, such as 30 or 5m.
    #[arg(long, value_name = "SECONDS", default_value_t = 30)]
    #[arg(value_parser = crate::units::seconds(0..=u16::MAX))]
    timeout: u16,
}

impl Args {
    fn source(&self) -> Source {
        if self.from_node.is_some() { Source::FirstNode } else { Source::Leader }
    }
}

/// A verified backup.
enum Verified {
    Metadata(Box<Backup>),
    Application(app::Backup),
}

pub(crate) fn run(args: &Args, out: &mut dyn Write) -> Result<(), Failure> {
    let stderr = &mut io::stderr();
    let (verb, path, backup, out): (_, _, _, &mut dyn Write) = match (&args.verify, &args.output) {
        (Some(path), _) => ("Verified", path, verify(path)?, out),
        (None, Some(path)) if path.as_os_str() == "-" => {
            ("Verified and wrote", path, stream(args, out)?, stderr)
        }
        (None, Some(path)) => ("Wrote and verified", path, take(args, path)?, out),
        (None, None) => return Err(Failure::new("--output or --verify is required")),
    };
    match backup {
        Verified::Metadata(backup) => report(args, verb, path, &backup, out),
        Verified::Application(backup) => report_application(args, verb, path, &backup, out),
    }
}

fn verify(path: &Path) -> Result<Verified, Failure> {
    Ok(match app::Backup::is_of_application(path) {
        true => Verified::Application(app::Backup::verify(path)?),
        false => Verified::Metadata(backup::read(&RealFs, path, &printer())?.into()),
    })
}

fn report_application(
    args: &Args,
    verb: &str,
    path: &Path,
    backup: &app::Backup,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    if args.json {
        let report = json!({
            "file": path.to_string_lossy(),
            "formatVersion": FORMAT_VERSION,
            "application": true,
            "bytes": backup.bytes,
            "sha256": backup.sha256,
            "clusterId": backup.cluster,
            "endOffset": backup.end.0,
            "epoch": backup.epoch.0,
            "createdMs": backup.created_ms,
            "voters": Vec::from_iter(backup.voters.iter().map(|(id, _)| id)),
        });
        return say(out, &report.to_string());
    }
    let voters: Vec<_> = backup.voters.iter().map(|(id, at)| format!("{id}@{at}")).collect();
    let lines = [
        format!("{verb} {} ({})", path.display(), units::bytes(backup.bytes)),
        format!("  Cluster id:  {} (an application)", backup.cluster),
        format!("  Taken:       {}", clock::utc(backup.created_ms)),
        format!("  Position:    offset {}, epoch {}", backup.end, backup.epoch),
        format!("  Voters:      {}", voters.join(", ")),
    ];
    lines.iter().try_for_each(|line| say(out, line))
}

fn report(
    args: &Args,
    verb: &str,
    path: &Path,
    Backup { header, replay, bytes, sha256 }: &Backup,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let metadata = replay.metadata();
    let version = metadata.metadata_version().map(|version| version.name());
    let (topics, partitions) = (metadata.topic_count(), metadata.partition_count());
    let brokers = metadata.brokers().count();
    if args.json {
        let report = json!({
            "file": path.to_string_lossy(),
            "formatVersion": FORMAT_VERSION,
            "bytes": bytes,
            "sha256": sha256,
            "clusterId": header.cluster_id,
            "endOffset": header.end_offset,
            "epoch": header.epoch,
            "leaderEpoch": header.leader_epoch,
            "createdMs": header.created_ms,
            "kraftVersion": header.kraft_version,
            "metadataVersion": version,
            "voters": header.voters,
            "brokers": brokers,
            "topics": topics,
            "partitions": partitions,
        });
        return say(out, &report.to_string());
    }
    let voters: Vec<_> = header.voters.iter().map(i32::to_string).collect();
    let contents = [(brokers, "broker"), (topics, "topic"), (partitions, "partition")];
    let contents = contents.map(|(count, noun)| units::count(count as u64, noun));
    let lines = [
        format!("{verb} {} ({})", path.display(), units::bytes(*bytes)),
        format!("  Cluster id:  {}", header.cluster_id),
        format!("  Taken:       {}", clock::utc(header.created_ms)),
        format!("  Position:    offset {}, epoch {}", header.end_offset, header.epoch),
        format!("  Voters:      {} (kraft.version {})", voters.join(", "), header.kraft_version),
        format!("  Metadata:    {} ({})", contents.join(", "), version.unwrap_or("no version")),
    ];
    lines.iter().try_for_each(|line| say(out, line))
}

fn connect(args: &Args) -> Result<(Admin, Duration), Failure> {
    let mut bootstrap = args.controllers.bootstrap();
    if let Some(node) = &args.from_node {
        client::parse_endpoint("--from-node", node)?;
        bootstrap.controllers = args.from_node.as_slice();
    }
    let admin = client::admin(bootstrap, args.timeout.into())?;
    Ok((admin, Duration::from_secs(args.timeout.into())))
}

/// Writes the backup to `out`, but only after it has been verified.
fn stream(args: &Args, out: &mut dyn Write) -> Result<Verified, Failure> {
    if io::stdout().is_terminal() {
        return Err(Failure::new("--output - would write binary data and secrets to a terminal")
            .next("redirect stdout, and run ssh or kubectl exec without -t"));
    }
    let (admin, timeout) = connect(args)?;
    let (mut file, backup) = match backup::download(&admin, args.source(), timeout, &printer())? {
        // In memory, because a pod can have little or no temporary space.
        Some((header, replay)) => {
            let buffer = move || -> io::Result<File> {
                let mut file = File::from(memfd_create("quorate-backup", MemfdFlags::CLOEXEC)?);
                backup::write(&mut file, &header, &replay)?;
                drop(replay);
                file.rewind().map(|()| file)
            };
            let file = buffer().map_err(|error| {
                Failure::new(format!("cannot hold the backup in memory: {error}"))
                    .next("write it to a file with --output FILE")
            })?;
            let backup = verify(format!("/proc/self/fd/{}", file.as_raw_fd()).as_ref())?;
            (file, backup)
        }
        // An application's state does not have to fit in memory.
        None => {
            let unwritable = |error| {
                Failure::new(format!("cannot use a temporary file: {error}"))
                    .next("set TMPDIR to a directory with free space for the backup")
            };
            let file = tempfile::NamedTempFile::new().map_err(unwritable)?;
            let backup = app::Backup::download(&admin, args.source(), timeout, file.path())?;
            (File::open(file.path()).map_err(unwritable)?, Verified::Application(backup))
        }
    };
    io::copy(&mut file, out).and_then(|_| out.flush()).map_err(|error| {
        Failure::new(format!("cannot write to stdout: {error}"))
            .next("discard the incomplete output, and check its destination")
    })?;
    Ok(backup)
}

fn take(args: &Args, path: &Path) -> Result<Verified, Failure> {
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let unwritable = |error: io::Error| match error.kind() {
        io::ErrorKind::AlreadyExists => Failure::new(format!("{} already exists", path.display()))
            .next("choose another name, or replace the file with --force"),
        _ => Failure::new(format!("cannot write {}: {error}", path.display()))
            .next(format!("check that {} exists, is writable and has free space", dir.display())),
    };
    // These checks only save a download. The rename decides whether a file is replaced.
    let existing = path.symlink_metadata().ok();
    if existing.as_ref().is_some_and(|file| !file.is_file()) {
        return Err(Failure::new(format!("--output {} is not a regular file", path.display()))
            .next("give the name of the file to create, or - for stdout"));
    }
    if existing.is_some() && !args.force {
        return Err(unwritable(io::ErrorKind::AlreadyExists.into()));
    }
    tempfile::tempfile_in(dir).map_err(unwritable)?;

    let (admin, timeout) = connect(args)?;
    // A temporary file has mode 0600, and is deleted on any error.
    let create = || tempfile::Builder::new().prefix(".quorate-backup-").tempfile_in(dir);
    let (file, backup) = match backup::download(&admin, args.source(), timeout, &printer())? {
        Some((header, replay)) => {
            note(&format!("writing the metadata up to offset {}", header.end_offset));
            let file = create().map_err(unwritable)?;
            backup::write(&mut file.as_file(), &header, &replay).map_err(unwritable)?;
            file.as_file().sync_all().map_err(unwritable)?;
            drop(replay);
            let backup = verify(file.path())?;
            (file, backup)
        }
        None => {
            let file = create().map_err(unwritable)?;
            let backup = app::Backup::download(&admin, args.source(), timeout, file.path())?;
            (file, Verified::Application(backup))
        }
    };
    let renamed = if args.force { file.persist(path) } else { file.persist_noclobber(path) };
    renamed.map_err(|error| unwritable(error.error))?;
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(unwritable)?;
    Ok(backup)
}
