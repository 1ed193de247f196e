//! The listeners that replace the Prometheus JMX exporter and the Strimzi Metrics Reporter.

use std::path::Path;

use quorate_core::Endpoint;
use quorate_security::{JvmOptions, pattern};

use super::listeners::split_host_port;
use super::properties::{Properties, split};
use crate::http::export::{Exporter, Format, Naming, Reporter, RuleFile};
use crate::text::{HIDDEN, abbreviate};
use crate::{Config, Error};

const KEY: &str = "quorate.jmx.exporter";
const AGENT: &str = "-javaagent";
const LISTENER: &str = "prometheus.metrics.reporter.listener";
const ENABLE: &str = "prometheus.metrics.reporter.listener.enable";
const ALLOWLIST: &str = "prometheus.metrics.reporter.allowlist";
const MAX_ALLOWLIST_BYTES: usize = 4 << 20;

/// A key, and the present and the first name of Strimzi's class for it.
type Classes = (&'static str, [&'static str; 2]);
const KAFKA_REPORTER: Classes = (
    "metric.reporters",
    [
        "io.strimzi.kafka.metrics.prometheus.ServerKafkaMetricsReporter",
        "io.strimzi.kafka.metrics.KafkaPrometheusMetricsReporter",
    ],
);
const YAMMER_REPORTER: Classes = (
    "kafka.metrics.reporters",
    [
        "io.strimzi.kafka.metrics.prometheus.ServerYammerMetricsReporter",
        "io.strimzi.kafka.metrics.YammerPrometheusMetricsReporter",
    ],
);
/// Kafka's default, which only registers the MBeans.
const JMX_REPORTER: &str = "org.apache.kafka.common.metrics.JmxReporter";

/// Returns whether the jar of a `-javaagent` option is the Prometheus JMX exporter, whose metrics
/// a [`Server`](crate::Server) serves itself.
///
/// ```
/// use quorate_server::is_exporter_agent;
///
/// assert!(is_exporter_agent("/opt/jmx_prometheus_javaagent-1.6.0.jar"));
/// assert!(is_exporter_agent("jmx-exporter.jar"));
/// assert!(!is_exporter_agent("/opt/jmx-exporter/jolokia-agent.jar"));
/// ```
pub fn is_exporter_agent(jar: &str) -> bool {
    let name = jar.rsplit('/').next().unwrap_or(jar).to_ascii_lowercase();
    // Sites often rename the jar. The isolator is another agent, which takes other arguments.
    name.contains("jmx")
        && (name.contains("prometheus") || name.contains("exporter"))
        && !name.contains("isolator")
}

/// Chooses the naming by the first version in the file name of the exporter's jar.
fn naming(jar: &str) -> Naming {
    let name = jar.rsplit('/').next().unwrap_or(jar);
    let mut numbers = name.split(|c: char| !c.is_ascii_digit() && c != '.');
    match numbers.find_map(|number| number.trim_matches('.').split_once('.')) {
        Some(("0", _)) => Naming::Verbatim,
        _ => Naming::ByType,
    }
}

impl Config {
    /// Lists the listeners for Kafka's metrics. This reads the rule files.
    pub(crate) fn exporters(&self) -> Result<Vec<Exporter>, Error> {
        let mut exporters = self.jmx_exporters(&JvmOptions::current())?;
        exporters.extend(self.strimzi_reporter()?);
        Ok(exporters)
    }

    /// Whether a listener that cannot start stops the node. Outside the launcher, the agent and the
    /// reporter may be leftovers of a Java controller, which earlier releases ignored.
    pub(crate) fn requires_exporters(&self) -> bool {
        JvmOptions::are_from_command_line() || self.properties.get(KEY).is_some()
    }

    pub(super) fn jmx_exporters(&self, options: &JvmOptions) -> Result<Vec<Exporter>, Error> {
        const ADVICE: &str = "write [HOST:]PORT:RULE_FILE, such as 9404:/etc/kafka/metrics.yml";
        let load = |setting, jar: &str, (endpoint, path): (Endpoint, &str)| {
            let format = Format::Rules(RuleFile::load(Path::new(path), naming(jar))?.into());
            Ok(Exporter { setting, endpoint, format })
        };
        let properties = &self.properties;
        properties.check_resolved(KEY)?;
        let mut agents = options.agents().filter(|(jar, _)| is_exporter_agent(jar));
        if let Some(value) = properties.get(KEY).filter(|value| !value.is_empty()) {
            let invalid = || properties.bad(KEY, "has no port or no rule file").next(ADVICE);
            let jar = agents.next().map_or("", |(jar, _)| jar);
            return Ok(vec![load(KEY, jar, split_arguments(value).ok_or_else(invalid)?)?]);
        }
        let exporters = agents.map(|(jar, arguments)| {
            let option = format!("{AGENT}:{jar}={}", abbreviate(arguments));
            let invalid = || Error::config(format!("{option} has no port or no rule file"));
            load(AGENT, jar, split_arguments(arguments).ok_or_else(|| invalid().next(ADVICE))?)
        });
        exporters.collect()
    }

    pub(super) fn strimzi_reporter(&self) -> Result<Option<Exporter>, Error> {
        let properties = &self.properties;
        let is_enabled = properties.flag(ENABLE)?;
        if !is_enabled || !has_class(properties, KAFKA_REPORTER) {
            return Ok(None);
        }
        let address = properties.get(LISTENER).unwrap_or("http://:8080");
        let (host, port) =
            address.strip_prefix("http://").and_then(split_host_port).ok_or_else(|| {
                properties
                    .bad(LISTENER, "is not http://HOST:PORT")
                    .next("write http://:8080 for all addresses")
            })?;
        let patterns = split(properties.get(ALLOWLIST).unwrap_or(".*"));
        let patterns: Vec<_> = patterns.iter().map(|pattern| format!("(?:{pattern})")).collect();
        let allowlist = pattern::whole(&patterns.join("|"), MAX_ALLOWLIST_BYTES)
            .map_err(|cause| properties.bad(ALLOWLIST, cause).next("correct the pattern"))?;
        let has_yammer = has_class(properties, YAMMER_REPORTER);
        let format = Format::Strimzi(Reporter { allowlist, has_yammer });
        Ok(Some(Exporter { setting: LISTENER, endpoint: Endpoint::new(host, port), format }))
    }
}

/// Names the reporters that have no effect.
pub(super) fn warnings(properties: &Properties) -> Vec<String> {
    let mut warnings = Vec::new();
    for (key, known) in [KAFKA_REPORTER, YAMMER_REPORTER] {
        let mut others = properties.list(key);
        others.retain(|class| *class != JMX_REPORTER && !known.contains(class));
        if !others.is_empty() {
            let classes = if properties.is_secret(key) { HIDDEN.into() } else { others.join(", ") };
            warnings.push(format!(
                "{key} is ignored for {}: Quorate loads no Java classes; the reporter gets no \
                 metrics from this node",
                abbreviate(&classes)
            ));
        }
    }
    warnings
}

fn has_class(properties: &Properties, (key, classes): Classes) -> bool {
    properties.list(key).iter().any(|class| classes.contains(class))
}

/// Splits `[HOST:]PORT:RULE_FILE`. The host can be `[IPV6]`, and the path can contain colons.
fn split_arguments(text: &str) -> Option<(Endpoint, &str)> {
    text.match_indices(':').find_map(|(at, _)| {
        let (address, path) = (&text[..at], &text[at + 1..]);
        let (host, port) =
            address.parse().map(|port| ("", port)).ok().or(split_host_port(address))?;
        // As in Java, this wildcard accepts IPv6 too.
        let host = if host == "0.0.0.0" { "" } else { host };
        (!path.is_empty()).then(|| (Endpoint::new(host, port), path))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_major_version_in_the_file_name_decides_the_naming() {
        for end in ["-0.20.0", "-0.9", "_java6-0.18.0", ".0.17.2", "-v0.16.1.redhat-1.2"] {
            assert_eq!(naming(&format!("/1.0/jmx_exporter{end}.jar")), Naming::Verbatim, "{end}");
        }
        for end in ["", "-0", "-1.0.1", "-10.0.1", "-1.6.0-0.1"] {
            assert_eq!(naming(&format!("/0.9/jmx_exporter{end}.jar")), Naming::ByType, "{end}");
        }
    }

    #[test]
    fn the_host_is_optional_and_the_path_can_contain_colons() {
        for (text, host) in
            [("9404", ""), ("0.0.0.0:9404", ""), ("c-1.x:9404", "c-1.x"), ("[::1]:9404", "::1")]
        {
            let text = format!("{text}:/a:1:b.yml");
            assert_eq!(split_arguments(&text), Some((Endpoint::new(host, 9404), "/a:1:b.yml")));
        }
        for text in ["", "9404", "9404:", "rules.yml", "host:rules.yml", "70000:rules.yml"] {
            assert_eq!(split_arguments(text), None, "{text}");
        }
    }
}
