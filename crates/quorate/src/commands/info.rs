//! `quorate info`: what stands in the configured directories, in the words of Kafka's storage tool.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::PathBuf;

use quorate_offline::directories::{self, State};
use quorate_storage::meta_properties::MetaProperties;
use quorate_storage::{RealFs, repair};

use super::config::Source;
use crate::failure::{Failure, fail_silently_if};
use crate::say;

/// Shows the configured directories and their meta.properties.
#[derive(Debug, clap::Args)]
#[command(after_help = "Exit codes: 0 no problems; 1 problems were found.")]
pub(crate) struct Args {
    #[command(flatten)]
    source: Source,
    /// Print one JSON object instead of text.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Default, serde::Serialize)]
struct Found {
    directories: Vec<String>,
    metadata: Option<BTreeMap<&'static str, String>>,
    problems: Vec<String>,
}

pub(crate) fn run(args: &Args, out: &mut dyn Write) -> Result<(), Failure> {
    let config = args.source.load_and_warn()?;
    let mut found = look(&directories::survey(&RealFs, &config.directories));
    if let Err(error) = config.check_log_location(&RealFs) {
        let step = error.next_step().map(|step| format!("; {step}")).unwrap_or_default();
        found.problems.push(format!("{}{step}", error.message()));
    }
    // An unreadable directory is among the problems already.
    if let Ok(Some(repair)) = repair::status(&RealFs, &config.metadata_dir) {
        found.problems.push(super::log::repair::summary(&config.metadata_dir, &repair));
    }
    if args.json {
        say(out, &serde_json::to_string(&found).unwrap_or_default())?;
    } else {
        print(&found, out)?;
    }
    fail_silently_if(!found.problems.is_empty())
}

fn look(survey: &[(PathBuf, State)]) -> Found {
    let mut found = Found::default();
    let mut first: Option<(&PathBuf, &MetaProperties)> = None;
    for (dir, state) in survey {
        let name = dir.display();
        let problem = match state {
            State::Absent => Some(format!("{name} does not exist")),
            State::NotADirectory => Some(format!("{name} is not a directory")),
            State::Unformatted => Some(format!("{name} is not formatted.")),
            State::Unreadable(reason) => Some(reason.clone()),
            State::Formatted(meta) => {
                let (first_dir, first) = *first.get_or_insert((dir, meta));
                let differs = |key: &str, one: String, other: String| {
                    let first_dir = first_dir.display();
                    (one != other)
                        .then(|| format!("{name} has {key} {one}, but {first_dir} has {other}"))
                };
                differs("cluster.id", meta.cluster.clone(), first.cluster.clone())
                    .or_else(|| differs("node.id", meta.node.to_string(), first.node.to_string()))
            }
        };
        if !matches!(state, State::Absent | State::NotADirectory) {
            found.directories.push(name.to_string());
        }
        found.problems.extend(problem);
    }
    found.metadata = first.map(|(_, meta)| {
        let mut keys = BTreeMap::from([
            ("cluster.id", meta.cluster.clone()),
            ("node.id", meta.node.to_string()),
            ("version", "1".to_owned()),
        ]);
        keys.extend(meta.directory.map(|id| ("directory.id", id.to_string())));
        keys
    });
    found
}

fn print(found: &Found, out: &mut dyn Write) -> Result<(), Failure> {
    let list = |out: &mut dyn Write, one: &str, many: &str, lines: &[String]| {
        let [first, rest @ ..] = lines else { return Ok(()) };
        say(out, if rest.is_empty() { one } else { many })?;
        say(out, &format!("  {first}"))?;
        rest.iter().try_for_each(|line| say(out, &format!("  {line}")))?;
        say(out, "")
    };
    list(out, "Found log directory:", "Found log directories:", &found.directories)?;
    if let Some(metadata) = &found.metadata {
        let pairs: Vec<String> = metadata.iter().map(|(k, v)| format!("{k}={v}")).collect();
        say(out, &format!("Found metadata: {{{}}}", pairs.join(", ")))?;
        say(out, "")?;
    }
    list(out, "Found problem:", "Found problems:", &found.problems)
}
