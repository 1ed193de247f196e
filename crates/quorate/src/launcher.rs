//! The launcher: under the name `java`, the binary replaces the JVM of a controller, and passes
//! every other command line to the real Java. See `docs/operating/hosts.md`.
//!
//! **A start under the name `java`, from end to end.** This module reads the role, and executes the
//! real Java for anything but a controller. However a node starts, `core/repair/empty.rs` keeps an
//! empty voter from voting until it knows that the cluster is new. Under the launcher, a sole voter
//! asks the bootstrap servers through `admin/existence.rs`, which also decides for containers and
//! applications whether their cluster exists. `server/process.rs` lists what changes without a JVM,
//! for the start and for `migrate check`. `quorate/launcher/bridge.rs` runs the JMX bridge,
//! `packaging/jmx-bridge`, and feeds it the samples of `server/http`.

mod bridge;
mod command_line;
mod real_java;

use std::ffi::OsString;
use std::io::{self, Write};
use std::path::Path;
use std::{env, fs, thread};

use clap::Parser;
use quorate_offline::Problem;
use quorate_security::JvmOptions;
use quorate_server::Config;
use rustix::fs::fstat;
use tracing::info;

use self::bridge::Bridge;
use self::command_line::ServerCommand;
use crate::commands::run;
use crate::failure::Failure;
use crate::log_file::{self, LogFile};

/// The size limit of a file that the launcher reads.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// Tells whether the program was started under the name `java`.
pub(crate) fn is_active() -> bool {
    env::args_os().next().is_some_and(|name| Path::new(&name).ends_with("java"))
}

/// Returns the reason why the JMX bridge, if it is turned on, would find no Java.
pub(crate) fn check_java_for_bridge() -> Option<Problem> {
    quorate_server::process::bridge_jar().ok()??;
    let reason = match real_java::find() {
        Ok(java) if java.is_file() => return None,
        Ok(java) => format!("there is no file {}", java.display()),
        Err(reason) => reason,
    };
    Some(Problem {
        message: format!("the JMX bridge would not start: {reason}"),
        next_step: format!("set {} to the directory of a JRE", real_java::HOME_VARIABLE),
    })
}

/// Runs the controller, or replaces this process with Java.
pub(crate) fn run() -> Result<(), Failure> {
    run::signals::survive_as_a_jvm();
    let arguments: Vec<OsString> = env::args_os().skip(1).collect();
    let command = ServerCommand::parse(&arguments, |name| env::var(name).ok())?;
    let Some(command) = command else { return Err(real_java::exec(&arguments)) };
    // A broker keeps its stderr, unless Java cannot be started.
    let checked = match is_controller(&command) {
        Ok(false) => Err(real_java::exec(&arguments)),
        result => result,
    };
    let options = JvmOptions::from_words(command.jvm_options.iter().map(String::as_str));
    let args = run_arguments(&command)?;
    let file = LogFile::select(&options);
    let bridge = Bridge::new(&command, &options);
    options.set_current();
    run::with_log(&args, file, |context| {
        checked?;
        run_controller(&args, bridge, context)
    })
}

fn run_arguments(command: &ServerCommand) -> Result<run::Args, Failure> {
    #[derive(Parser)]
    struct Run {
        #[command(flatten)]
        args: run::Args,
    }
    let overrides =
        command.overrides.iter().map(|(key, value)| format!("--override={key}={value}"));
    let words = ["java".to_owned(), format!("--config={}", command.file)];
    let Run { args } = Run::try_parse_from(words.into_iter().chain(overrides))
        .map_err(|error| Failure::new(format!("invalid arguments: {}", error.kind())))?;
    Ok(args)
}

/// Like `quorate run`, for a directory that a start script has formatted if it was empty.
fn run_controller(
    args: &run::Args,
    bridge: Option<Bridge>,
    context: run::Context,
) -> Result<(), Failure> {
    let mut config = args.load()?;
    for change in config.process_changes() {
        info!("{}; {}", change.message, change.remedy);
    }
    // As in a JVM, the ports open before the node has started.
    if let Some(bridge) = bridge {
        config.sample_mbeans();
        bridge.start(context.started.clone());
    }
    run::empty_voter::join_existing_cluster(&mut config)?;
    run::run_node(args, &config, context, || announce_start(&config))
}

/// Prints the words that scripts wait for. Like Java, the node does not wait for a quorum first,
/// because scripts start one node at a time.
fn announce_start(config: &Config) {
    let line = format!("[KafkaRaftServer nodeId={}] Kafka Server started", config.node);
    info!(target: run::ALWAYS, "{line}");
    // Java prints it on stdout, which can block.
    if !fstat(io::stderr()).is_ok_and(|stderr| log_file::is_same(io::stdout(), &stderr)) {
        drop(thread::Builder::new().spawn(move || writeln!(io::stdout(), "{line}")));
    }
}

/// Without `process.roles`, the file is a ZooKeeper broker's, or one that Kafka refuses.
fn is_controller(command: &ServerCommand) -> Result<bool, Failure> {
    let (file, path) = (&command.file, Path::new(&command.file));
    // Reading a pipe would leave nothing for the server.
    if path.metadata().is_ok_and(|metadata| !metadata.is_file()) {
        return Err(Failure::new(format!("{file} is not a regular file"))
            .next("write the configuration to a file, so that the launcher can read its roles"));
    }
    let overrides = command.overrides.iter().map(|(key, value)| (&**key, &**value));
    let roles = Config::read_roles(path, &overrides.collect::<Vec<_>>())?;
    let has = |role| roles.iter().any(|it| it == role);
    if has("controller") && has("broker") {
        return Err(Failure::new(format!(
            "{file}: process.roles has both broker and controller, and Quorate is only a controller"
        ))
        .next(
            "to keep this node on Java, restore its JAVA_HOME or image. To use Quorate, first move \
             the quorum to separate nodes: see \"Leave combined mode\" in the migration guide",
        ));
    }
    Ok(has("controller"))
}

/// Reads a file that a JVM option names. Reading a pipe would leave nothing for Java.
fn read(path: &Path) -> Result<Vec<u8>, String> {
    let metadata = fs::metadata(path).map_err(|error| error.to_string())?;
    if !metadata.is_file() || metadata.len() > MAX_FILE_BYTES {
        return Err("it is not a regular file of at most 1 MiB".to_owned());
    }
    fs::read(path).map_err(|error| error.to_string())
}
