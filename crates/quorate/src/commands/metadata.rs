//! `quorate metadata`: shows the cluster metadata as tables or JSON.

mod sections;

use std::io::{self, BufWriter, Write};
use std::path::PathBuf;
use std::time::Duration;

use clap::ValueEnum as _;
use quorate_offline::replay;
use quorate_server::text::escape;
use quorate_storage::RealFs;
use serde_json::Value;

use self::sections::{PartitionFilter, Section, View};
use crate::client;
use crate::failure::Failure;
use crate::progress::printer;

/// A longer cell does not widen its column.
const MAX_COLUMN_WIDTH: usize = 60;

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  quorate metadata --bootstrap-controller localhost:9093
  quorate metadata partitions configs --topic orders --directory /var/lib/quorate
  quorate metadata --offline --under-replicated --command-config controller.properties
  quorate metadata acls --json --snapshot 00000000000000000208-0000000001.checkpoint

The source can be Quorate or Apache Kafka, and is never changed. A quorum or a snapshot
gives committed metadata. A directory may be behind the leader, or end in records that
are not committed. Passwords are shown as [hidden], and SCRAM keys are omitted.

Exit codes: 0 success; 1 the metadata cannot be read, or the topic does not exist.")]
pub(crate) struct Args {
    /// The sections to show [default: all except partitions]
    #[arg(value_enum, value_name = "SECTION")]
    sections: Vec<Section>,
    #[command(flatten)]
    source: Source,
    #[command(flatten)]
    controllers: client::Controllers,
    /// Show all sections, including partitions.
    #[arg(long, conflicts_with = "sections")]
    all: bool,
    /// Limit topics, partitions and configs to this topic, and show those sections by default.
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    #[command(flatten)]
    filter: PartitionFilter,
    #[command(flatten)]
    flags: Flags,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Flags {
    /// Print one JSON object with `endOffset`, `epoch` and an array for each section.
    #[arg(long)]
    json: bool,
    /// How long to wait for a leader, such as 30 or 5m.
    #[arg(long, value_name = "SECONDS", default_value_t = 10)]
    #[arg(value_parser = crate::units::seconds(0..=u16::MAX))]
    timeout: u16,
}

#[derive(Debug, clap::Args)]
#[group(multiple = false, conflicts_with_all = ["bootstrap_controller", "bootstrap_server"])]
struct Source {
    /// Read the metadata log directory of a controller or broker, which may be running.
    #[arg(short, long, value_name = "DIR")]
    directory: Option<PathBuf>,
    /// Read a snapshot file.
    #[arg(short, long, value_name = "FILE")]
    snapshot: Option<PathBuf>,
}

pub(crate) fn run(args: &Args, out: &mut dyn Write) -> Result<(), Failure> {
    let replay = match &args.source {
        Source { directory: Some(dir), .. } => replay::files::directory(&RealFs, dir, &printer())?,
        Source { snapshot: Some(file), .. } => replay::files::snapshot(&RealFs, file, &printer())?,
        _ if args.controllers.bootstrap().is_unset() => {
            return Err(Failure::new("a source of metadata is required")
                .next("pass --bootstrap-controller, --directory or --snapshot"));
        }
        _ => args.flags.read(&args.controllers)?,
    };
    let mut sections = Section::value_variants().to_vec();
    sections.retain(|section| match section {
        _ if args.all => true,
        _ if !args.sections.is_empty() => args.sections.contains(section),
        _ if args.filter.is_set() => *section == Section::Partitions,
        Section::Topics | Section::Configs => true,
        Section::Partitions => args.topic.is_some(),
        _ => args.topic.is_none(),
    });
    let view = View::new(&replay, &sections, args.topic.as_deref(), args.filter)?;
    args.flags.print(&view, &sections, out)
}

impl Flags {
    /// Lists all topics, or describes one.
    pub(super) fn topics(
        &self,
        controllers: &client::Controllers,
        topic: Option<&str>,
        out: &mut dyn Write,
    ) -> Result<(), Failure> {
        let sections: &[_] = match topic {
            Some(_) => &[Section::Topics, Section::Partitions, Section::Configs],
            None => &[Section::Topics],
        };
        self.print(
            &View::new(&self.read(controllers)?, sections, topic, PartitionFilter::default())?,
            sections,
            out,
        )
    }

    fn read(&self, controllers: &client::Controllers) -> Result<replay::Replay, Failure> {
        let admin = client::admin(controllers.bootstrap(), self.timeout.into())?;
        Ok(replay::quorum::read(&admin, Duration::from_secs(self.timeout.into()), &printer())?)
    }

    fn print(
        &self,
        view: &View<'_>,
        sections: &[Section],
        out: &mut dyn Write,
    ) -> Result<(), Failure> {
        let mut out = BufWriter::new(out);
        let print = if self.json { print_json } else { print_tables };
        print(view, sections, &mut out)
            .and_then(|()| out.flush())
            .map_err(|error| Failure::new(format!("cannot write to stdout: {error}")))
    }
}

/// Writes row by row, because there may be millions of partitions.
fn print_json(view: &View<'_>, sections: &[Section], out: &mut dyn Write) -> io::Result<()> {
    write!(out, r#"{{"endOffset":{},"epoch":{}"#, view.replay.end.offset, view.replay.end.epoch)?;
    for section in sections {
        write!(out, r#","{}":["#, section.name())?;
        for (index, row) in view.rows(*section).enumerate() {
            write!(out, "{}{}", if index > 0 { "," } else { "" }, escape(&row.to_string()))?;
        }
        write!(out, "]")?;
    }
    writeln!(out, "}}")
}

fn print_tables(view: &View<'_>, sections: &[Section], out: &mut dyn Write) -> io::Result<()> {
    let end = view.replay.end;
    writeln!(out, "Metadata up to offset {}, epoch {}", end.offset, end.epoch)?;
    for &section in sections {
        let Some(Value::Object(first)) = view.rows(section).next() else {
            writeln!(out, "\n{}: none", section.name())?;
            continue;
        };
        let header: Vec<String> =
            first.keys().map(|key| key[..1].to_uppercase() + &key[1..]).collect();
        let cells =
            |row: Value| row.as_object().into_iter().flatten().map(|(_, v)| cell(v)).collect();
        let lines = || std::iter::once(header.clone()).chain(view.rows(section).map(cells));
        let mut widths = vec![0; header.len()];
        for line in lines() {
            for (width, cell) in widths.iter_mut().zip(line) {
                *width = cell.chars().count().clamp(*width, MAX_COLUMN_WIDTH);
            }
        }
        writeln!(out, "\n{}:", section.name())?;
        for line in lines() {
            let padded = line.iter().zip(&widths).map(|(cell, width)| format!("  {cell:width$}"));
            writeln!(out, "{}", padded.collect::<String>().trim_end())?;
        }
    }
    Ok(())
}

fn cell(value: &Value) -> String {
    let text = match value {
        Value::Null => String::new(),
        Value::String(text) => escape(text).into_owned(),
        Value::Array(values) => values.iter().map(cell).collect::<Vec<_>>().join(","),
        // A quota's entity, in which null is the default for that entity type.
        Value::Object(entity) => {
            let pair = |(key, name): (_, &Value)| {
                format!("{key}={}", name.as_str().unwrap_or("<default>"))
            };
            escape(&entity.iter().map(pair).collect::<Vec<_>>().join(",")).into_owned()
        }
        other => other.to_string(),
    };
    if text.is_empty() { "-".to_owned() } else { text }
}
