//! The launcher: under the name `java`, the binary replaces the JVM of a controller, and passes
//! every other command line to the real Java. See `docs/operating/hosts.md`.

mod command_line;
mod real_java;

use std::env;
use std::ffi::OsString;
use std::fs;
use std::path::Path;

use clap::Parser;
use quorate_security::JvmOptions;
use quorate_server::Config;

use self::command_line::ServerCommand;
use crate::commands::run;
use crate::failure::Failure;

/// The size limit of a file that the launcher reads.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// Tells whether the program was started under the name `java`.
pub(crate) fn is_active() -> bool {
    env::args_os().next().is_some_and(|name| Path::new(&name).ends_with("java"))
}

/// Runs the controller, or replaces this process with Java.
pub(crate) fn run() -> Result<(), Failure> {
    let arguments: Vec<OsString> = env::args_os().skip(1).collect();
    let command = ServerCommand::parse(&arguments, |name| env::var(name).ok())?;
    let Some(command) = command else { return Err(real_java::exec(&arguments)) };
    // A broker keeps its stderr, unless Java cannot be started.
    let checked = match is_controller(&command) {
        Ok(false) => Err(real_java::exec(&arguments)),
        result => result,
    };
    let options = JvmOptions::from_words(command.jvm_options.iter().map(String::as_str));
    if let Some(directory) = options.get("kafka.logs.dir").filter(|it| !it.is_empty()) {
        crate::log_file::replace_discarded_stderr(Path::new(directory));
    }
    checked?;
    run_controller(&command, options)
}

fn run_controller(command: &ServerCommand, options: JvmOptions) -> Result<(), Failure> {
    #[derive(Parser)]
    struct Run {
        #[command(flatten)]
        args: run::Args,
    }
    let jmx = options.get("com.sun.management.jmxremote.port").map(|_| {
        "the JMX port stays closed, because only a JVM can serve it; scrape the JMX exporter's port \
         or quorate.http.listener instead"
            .to_owned()
    });
    options.set_current();
    let overrides =
        command.overrides.iter().map(|(key, value)| format!("--override={key}={value}"));
    let words = ["java".to_owned(), format!("--config={}", command.file)];
    let Run { args } = Run::try_parse_from(words.into_iter().chain(overrides))
        .map_err(|error| Failure::new(format!("invalid arguments: {}", error.kind())))?;
    run::run_for_launcher(&args, jmx)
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
