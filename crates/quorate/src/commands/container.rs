//! `quorate container`: the image's entry point, which configures, formats and runs a controller.

mod environment;
mod unanimous;

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read as _, Write};
use std::path::{Path, PathBuf};

use quorate_admin::existence::{Action, Mode};
use quorate_offline::directories::{self, State};
use quorate_server::Config;
use quorate_storage::RealFs;

use super::{existence, format, run};
use crate::failure::Failure;
use crate::terminal::note;

/// Above the size limit of a configuration file, so that `Config::load` reports an oversized one.
const MAX_MOUNTED_BYTES: u64 = 2 << 20;

#[derive(Debug, clap::Args)]
#[command(after_help = "\
KAFKA_* variables override the mounted file, as in the apache/kafka image:
KAFKA_NODE_ID sets node.id. In a name, _ is a dot, __ an underscore and ___ a dash.
Set KAFKA_LOG_DIRS to a volume's path. A directory that no setting names is not formatted.

An empty volume joins the existing cluster CLUSTER_ID: as an observer, or under
repair if controller.quorum.voters is set. Only QUORATE_NEW_CLUSTER creates a
cluster. Remove that variable once every controller has started, unless it is
`unanimous`.

The exit codes are those of `quorate run`.")]
pub(crate) struct Args {
    /// The cluster id. Required for an empty volume.
    #[arg(long, value_name = "ID", env = "CLUSTER_ID", allow_hyphen_values = true)]
    cluster_id: Option<String>,
    /// Create a cluster with these voters: `standalone`, `static` (controller.quorum.voters),
    /// `unanimous` (the first bootstrap server, once the others are empty), or
    /// ID@HOST:PORT:DIRECTORY-ID,...
    #[arg(long, value_name = "VOTERS", env = "QUORATE_NEW_CLUSTER")]
    new_cluster: Option<String>,
    /// A properties file to start from, if it exists.
    #[arg(long, value_name = "FILE", default_value = "/mnt/shared/config/server.properties")]
    mounted_config: PathBuf,
    /// The file to which the resulting configuration is written.
    #[arg(long, value_name = "FILE", default_value = "/opt/kafka/config/server.properties")]
    final_config: PathBuf,
    /// The --release-version of `quorate format`: the Kafka release of your oldest node.
    #[arg(long, value_name = "RELEASE", env = "QUORATE_RELEASE_VERSION")]
    release_version: Option<String>,
    /// The --layout of `quorate format`.
    #[arg(long, value_name = "4.0|4.4", env = "QUORATE_LAYOUT")]
    layout: Option<String>,
    /// Only write the configuration, and wait for a signal. This keeps a pod up for a recovery.
    #[arg(long)]
    idle: bool,
    /// More options for `quorate run`.
    #[arg(last = true, value_name = "RUN-OPTIONS")]
    run_options: Vec<String>,
}

pub(crate) fn run(args: &Args) -> Result<(), Failure> {
    run::signals::survive_as_a_jvm();
    if args.run_options.iter().any(|option| option.starts_with("--override")) {
        return Err(Failure::new("--override would not apply to formatting")
            .next("use a KAFKA_* variable instead"));
    }
    let run_args = parse("quorate run", &args.final_config, &args.run_options)?;
    write_config(args)?;
    let config = Config::load(&args.final_config)?;
    if args.idle {
        return run::idle();
    }
    crate::kerberos::restart_with(config.kerberos_environment());
    config.check_can_run()?;
    let found = directories::survey(&RealFs, &config.directories);
    if let Some(cluster) = non_empty(&args.cluster_id) {
        directories::check_identity(&found, cluster, config.node)?;
    }
    let is_empty = |state: &State| matches!(state, State::Absent | State::Unformatted);
    if found.iter().any(|(dir, state)| *dir == config.metadata_dir && is_empty(state)) {
        let format_args =
            parse("quorate format", &args.final_config, &format_flags(args, &config)?)?;
        format::run(&format_args, &mut io::stderr())?;
    } else if non_empty(&args.new_cluster).is_some_and(|voters| voters != unanimous::NAME) {
        note(
            "warning: this node is formatted, but QUORATE_NEW_CLUSTER is still set. Remove it, or \
             an empty volume could create a second cluster while the other controllers are down.",
        );
    }
    if config.metadata_dir == Path::new("/tmp/kafka-logs") {
        note(
            "warning: the metadata log is in /tmp/kafka-logs. Unless a volume is mounted there, it \
             is lost with the container; see KAFKA_LOG_DIRS.",
        );
    }
    run::run(&run_args)
}

/// Chooses how to format an empty volume.
fn format_flags(args: &Args, config: &Config) -> Result<Vec<String>, Failure> {
    if !config.names_metadata_directory() {
        let dir = config.metadata_dir.display();
        return Err(Failure::new(format!(
            "KAFKA_LOG_DIRS is not set, and a log in the default directory {dir} would be lost \
             with the container"
        ))
        .next("mount a volume at /var/lib/kafka/data, and set KAFKA_LOG_DIRS to that path"));
    }
    let cluster = non_empty(&args.cluster_id).ok_or_else(|| {
        let dir = config.metadata_dir.display();
        Failure::new(format!("{dir} is not formatted, and CLUSTER_ID is not set"))
            .next("check that the volume is mounted there; for a new volume, set CLUSTER_ID")
    })?;
    let is_static = !config.static_voters.is_empty();
    let voters = match non_empty(&args.new_cluster) {
        Some(unanimous::NAME) if !is_static => {
            unanimous::creates(config, cluster)?.then_some("standalone")
        }
        voters => voters,
    };
    if let Some(voters) = voters.filter(|voters| (*voters == "static") != is_static) {
        return Err(Failure::new(format!(
            "QUORATE_NEW_CLUSTER={voters} does not match the configuration"
        ))
        .next(
            "use `static` if controller.quorum.voters is set, else `standalone` or a voter list",
        ));
    }
    let creates = match voters {
        Some(voters) => may_create(config, cluster, voters)?,
        None => false,
    };
    let (mode, outcome) = match (voters, creates) {
        (Some("static"), true) => (vec![], "creating a static quorum"),
        (Some("standalone"), true) => (vec!["--standalone"], "creating a quorum of one"),
        (Some(list), true) => (vec!["--initial-controllers", list], "creating a quorum"),
        _ if is_static => (vec!["--repair"], "joining under repair"),
        (None | Some("standalone"), _) => {
            (vec!["--no-initial-controllers"], "joining as an observer")
        }
        // An initial voter that starts late cannot be told from one that lost its disk.
        (Some(list), _) => {
            (vec!["--initial-controllers", list, "--repair"], "joining under repair")
        }
    };
    note(&format!("The volume is empty: {outcome}."));
    let mut flags = vec![format!("--cluster-id={cluster}"), "--ignore-formatted".to_owned()];
    flags.extend(mode.into_iter().map(str::to_owned));
    flags.extend(non_empty(&args.release_version).map(|it| format!("--release-version={it}")));
    flags.extend(non_empty(&args.layout).map(|it| format!("--layout={it}")));
    Ok(flags)
}

/// Tells whether no reachable controller knows the cluster.
fn may_create(config: &Config, cluster: &str, voters: &str) -> Result<bool, Failure> {
    let mut endpoints = config.quorum_endpoints();
    if !matches!(voters, "static" | "standalone") {
        // The bootstrap servers may name only this node.
        let voters = quorate_offline::format::voters::parse(voters, config.default_listener())?;
        if existence::exists_in_pool(config, cluster, &Vec::from_iter(voters.ids()), note)? {
            return Ok(false);
        }
        endpoints.extend(voters.iter().flat_map(|(_, voter)| voter.endpoints.values().cloned()));
    }
    endpoints.sort();
    endpoints.dedup();
    Ok(existence::decide(Mode::Requested, config, cluster, &endpoints)?.action == Action::Create)
}

/// Writes the mounted file and the variables to a file that only this user can read.
fn write_config(args: &Args) -> Result<(), Failure> {
    let mut text = Vec::new();
    let read = File::open(&args.mounted_config)
        .and_then(|file| file.take(MAX_MOUNTED_BYTES).read_to_end(&mut text));
    if let Some(error) = read.err().filter(|error| error.kind() != io::ErrorKind::NotFound) {
        return Err(Failure::new(format!(
            "cannot read {}: {error}",
            args.mounted_config.display()
        )));
    }
    let path = &args.final_config;
    if path.exists() && path.canonicalize().ok() == args.mounted_config.canonicalize().ok() {
        return Err(Failure::new("--final-config would overwrite --mounted-config")
            .next("choose another file for --final-config"));
    }
    text.extend(environment::properties(std::env::vars_os())?);
    let write = || -> io::Result<()> {
        let mut file = tempfile::NamedTempFile::new_in(path.parent().unwrap_or(path))?;
        file.write_all(&text)?;
        file.persist(path)?;
        Ok(())
    };
    write().map_err(|error| {
        Failure::new(format!("cannot write {}: {error}", path.display()))
            .next("make its directory writable, or choose another file with --final-config")
    })
}

/// Parses the arguments of another subcommand.
fn parse<A: clap::Args>(name: &'static str, config: &Path, flags: &[String]) -> Result<A, Failure> {
    let words = [name.into(), "--config".into(), OsString::from(config)];
    A::augment_args(clap::Command::new(name))
        .try_get_matches_from(words.into_iter().chain(flags.iter().map(OsString::from)))
        .and_then(|matches| A::from_arg_matches(&matches))
        .map_err(|error| {
            let text = error.to_string();
            let reason = text.lines().next().unwrap_or_default().trim_start_matches("error: ");
            Failure::new(reason).next(format!("see `{name} --help`"))
        })
}

/// Treats an empty variable as unset, which is how Compose passes on an unset one.
fn non_empty(value: &Option<String>) -> Option<&str> {
    value.as_deref().filter(|value| !value.is_empty())
}
