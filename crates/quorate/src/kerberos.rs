//! Gives the system's Kerberos library its keytab, which it reads from the environment.

use std::env;
use std::os::unix::process::CommandExt;
use std::process::Command;

/// Prevents a loop if the settings change in between.
const RESTARTED: &str = "QUORATE_KERBEROS_RESTARTED";

/// Executes this program again with `variables`, unless there are none. A running process cannot
/// change its own environment safely.
///
/// If that fails, configuring GSSAPI gives an error that names the variables to set.
pub(crate) fn restart_with(variables: Vec<(&str, String)>) {
    if variables.is_empty() || env::var_os(RESTARTED).is_some() {
        return;
    }
    crate::memory::restore_huge_pages();
    let error = env::current_exe().map_or_else(std::convert::identity, |program| {
        // The launcher depends on the name, and so does Kafka's stop script.
        Command::new(&program)
            .arg0(env::args_os().next().unwrap_or_else(|| program.clone().into()))
            .args(env::args_os().skip(1))
            .envs(variables)
            .env(RESTARTED, "1")
            .exec()
    });
    crate::terminal::note(&format!("warning: cannot restart with the Kerberos settings: {error}"));
}
