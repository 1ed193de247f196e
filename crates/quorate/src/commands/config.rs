//! `quorate config check`, and the arguments with which all commands load a configuration.

use std::io::Write;
use std::path::{Path, PathBuf};

use quorate_offline::Problem;
use quorate_server::Config;
use quorate_server::keys::Support;

use crate::failure::{Failure, fail_silently_if};
use crate::terminal::{note, say};

// A configuration file and its overrides. A doc comment would replace each command's description.
#[derive(Debug, clap::Args)]
pub(crate) struct Source {
    /// The node's configuration, in the format of Kafka's controller.properties.
    #[arg(short, long, value_name = "FILE", required_unless_present = "file")]
    config: Option<PathBuf>,
    /// The same as --config.
    #[arg(value_name = "FILE", conflicts_with = "config")]
    file: Option<PathBuf>,
    /// Set a key, replacing its value in the file. Can be repeated.
    #[arg(long = "override", value_name = "KEY=VALUE")]
    overrides: Vec<String>,
}

impl Source {
    pub(crate) fn new(file: &Path, overrides: &[String]) -> Source {
        Source { config: Some(file.to_owned()), file: None, overrides: overrides.to_vec() }
    }

    pub(crate) fn load(&self) -> Result<Config, Failure> {
        let config = Config::load_with_overrides(self.path(), &self.overrides()?)?;
        crate::kerberos::restart_with(config.kerberos_environment());
        Ok(config)
    }

    /// See [`Config::load_for_recovery`].
    pub(crate) fn load_for_recovery(&self) -> Result<Config, Failure> {
        let config = Config::load_for_recovery(self.path(), &self.overrides()?)?;
        crate::kerberos::restart_with(config.kerberos_environment());
        Ok(config)
    }

    /// Loads the configuration and prints its warnings on stderr.
    pub(crate) fn load_and_warn(&self) -> Result<Config, Failure> {
        let config = self.load()?;
        config.warnings.iter().for_each(|warning| note(&format!("warning: {warning}")));
        Ok(config)
    }

    /// Lists all problems instead of failing at the first. See [`Config::check`].
    pub(crate) fn check(&self) -> Result<(Option<Config>, Vec<Problem>), Failure> {
        let (config, errors) = Config::check(self.path(), &self.overrides()?);
        if let Some(config) = &config {
            crate::kerberos::restart_with(config.kerberos_environment());
        }
        Ok((config, errors.into_iter().map(Problem::from).collect()))
    }

    pub(crate) fn path(&self) -> &Path {
        self.config.as_deref().or(self.file.as_deref()).expect("clap requires one of them")
    }

    fn overrides(&self) -> Result<Vec<(&str, &str)>, Failure> {
        let pairs = self.overrides.iter().zip(1..).map(|(pair, number)| {
            // The argument may be a secret, so the message does not quote it.
            pair.split_once('=').ok_or_else(|| {
                Failure::new(format!("--override number {number} is not KEY=VALUE"))
                    .next("for example --override node.id=1")
            })
        });
        pairs.collect()
    }
}

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Validates a configuration, and prints each effective value with its origin.
    #[command(after_help = "\
Secrets, URLs with a login or a query, and the values of unknown keys are shown as
[hidden]. The directories do not have to exist; `quorate info` checks them.

Example:
  quorate config check controller.properties --override node.id=2

Exit codes: 0 the configuration is valid and supported; 1 it has errors.")]
    Check(Args),
}

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    source: Source,
    /// Also list the keys that have their default value.
    #[arg(long)]
    all: bool,
    /// Print one JSON object with `valid`, `settings`, `warnings` and `problems`.
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(Command::Check(args): &Command, out: &mut dyn Write) -> Result<(), Failure> {
    let (config, problems) = args.source.check()?;
    let (mut settings, warnings) = config.map(|c| (c.settings(), c.warnings)).unwrap_or_default();
    settings.retain(|setting| args.all || setting.origin != "default");
    if args.json {
        let report = serde_json::json!({
            "valid": problems.is_empty(),
            "settings": settings,
            "warnings": warnings,
            "problems": problems,
        });
        say(out, &report.to_string())?;
    } else {
        for setting in &settings {
            let effect = match setting.support {
                Support::Honoured => String::new(),
                other => format!("; {other}"),
            };
            let pair = format!("{}={}", setting.key, setting.value);
            say(out, &format!("{pair:<60} ({}{effect})", setting.origin))?;
        }
        warnings.iter().for_each(|warning| note(&format!("warning: {warning}")));
        for problem in &problems {
            note(&format!("error: {}", problem.message));
            note(&format!("  {}", problem.next_step));
        }
        if problems.is_empty() {
            say(out, "The configuration is valid.")?;
        }
    }
    fail_silently_if(!problems.is_empty())
}
