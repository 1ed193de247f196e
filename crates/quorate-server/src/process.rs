//! The differences from a JVM that scripts and monitoring tools notice, and the setting of the JMX
//! bridge. The launcher logs these differences at its start, and `migrate check` warns of them.

mod log4j;

use std::env;
use std::path::PathBuf;

use quorate_security::JvmOptions;

pub use self::log4j::server_log;
use crate::Config;
use crate::config::jvm::is_known_agent;

/// Turns on the JMX bridge: `true`, or the path of its jar.
pub const BRIDGE_VARIABLE: &str = "QUORATE_JMX_BRIDGE";
/// The bridge's jar, below the directory that has `bin/quorate`.
const BRIDGE_JAR: &str = "share/quorate/jmx-bridge.jar";

/// The system properties with which a JVM opens a JMX port.
pub(crate) const JMX_PORTS: [&str; 3] = [
    "com.sun.management.jmxremote.port",
    "com.sun.management.jmxremote.local.port",
    "com.sun.management.config.file",
];

/// A difference from a Java controller that needs no correction of the configuration.
#[derive(Debug)]
pub struct Change {
    /// A description of the difference.
    pub message: String,
    /// The next step for an operator who relies on Java's behaviour.
    pub remedy: &'static str,
}

impl Config {
    /// Lists the changes for a node with the JVM options of this process.
    pub fn process_changes(&self) -> Vec<Change> {
        changes(&JvmOptions::current())
    }
}

fn changes(options: &JvmOptions) -> Vec<Change> {
    let tools = Change {
        message: "jps and jcmd do not list Quorate, and jstack cannot attach to it".to_owned(),
        remedy: "under the launcher, find the process with `pgrep -f kafka.Kafka`; `kill -3` logs \
                 its state",
    };
    let mut changes = vec![log4j::change(options), tools];
    if matches!(bridge_jar(), Ok(Some(_))) {
        changes.push(if needs_bridge(options) {
            Change {
                message: "under the launcher, the JMX bridge serves the JMX port and the Java \
                          agents. It has the controller's MBeans, and its JVM metrics describe the \
                          bridge"
                    .to_owned(),
                remedy: "allow 100 MiB more memory, and compare your alerts with \"From JMX names\" \
                         in the list of metrics",
            }
        } else {
            Change {
                message: format!(
                    "{BRIDGE_VARIABLE} has no effect, because no JMX port or Java agent needs the bridge"
                ),
                remedy: "set JMX_PORT or the agent's option, as for a Java controller",
            }
        });
    }
    changes
}

/// Returns the jar of the JMX bridge, if the operator has turned the bridge on.
pub fn bridge_jar() -> Result<Option<PathBuf>, String> {
    let value = env::var_os(BRIDGE_VARIABLE).unwrap_or_default();
    let jar = match value.to_string_lossy().trim().to_ascii_lowercase().as_str() {
        "" | "false" | "0" => return Ok(None),
        "true" | "1" => {
            let program = env::current_exe().unwrap_or_default();
            program.ancestors().nth(2).unwrap_or(&program).join(BRIDGE_JAR)
        }
        path if path.ends_with(".jar") => PathBuf::from(&value),
        _ => {
            return Err(format!(
                "{BRIDGE_VARIABLE}={} is ignored: write true, false or the path of the bridge's jar",
                value.display()
            ));
        }
    };
    if !jar.is_file() {
        return Err(format!(
            "{BRIDGE_VARIABLE} is ignored, because there is no file {}. The packages include it, \
             and packaging/jmx-bridge/build.sh builds it",
            jar.display()
        ));
    }
    Ok(Some(jar))
}

/// Whether these options open a JMX port, or load an agent for which the bridge is the JVM.
pub fn needs_bridge(options: &JvmOptions) -> bool {
    JMX_PORTS.iter().any(|name| options.get(name).is_some())
        || options.agents().any(|(jar, _)| is_bridged_agent(jar))
}

/// Whether the bridge loads the Java agent with this jar.
pub fn is_bridged_agent(jar: &str) -> bool {
    !is_known_agent(jar)
}
