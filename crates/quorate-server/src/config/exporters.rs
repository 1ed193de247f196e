//! The listeners that replace the Prometheus JMX exporter and the Strimzi Metrics Reporter.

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
