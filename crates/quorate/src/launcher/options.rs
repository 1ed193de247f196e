//! Decides which JVM options a controller can do without. Messages name no value, because options
//! can hold passwords.

use std::path::Path;

use quorate_security::JvmOptions;
use quorate_storage::properties;

use crate::failure::Failure;

/// Lists parts of the names of unsupported options to drop, separated by commas.
pub(super) const IGNORE_VARIABLE: &str = "QUORATE_IGNORE_JVM_OPTIONS";

/// System properties that decide whom a controller admits or contacts, and that Quorate cannot apply.
const UNSUPPORTED_PROPERTIES: [&str; 15] = [
    "com.sun.net.ssl.checkRevocation",
    "http.proxyHost",
    "https.protocols",
    "https.proxyHost",
    "java.security.manager",
    "java.security.properties",
    "jdk.net.hosts.file",
    "jdk.tls.client.SignatureSchemes",
    "jdk.tls.client.cipherSuites",
    "jdk.tls.client.protocols",
    "jdk.tls.namedGroups",
    "jdk.tls.server.SignatureSchemes",
    "jdk.tls.server.cipherSuites",
    "jdk.tls.server.protocols",
    "socksProxyHost",
];

/// Returns the warnings, or an error for an unsupported option that is not `ignored`.
pub(super) fn check(words: &[String], ignored: &str) -> Result<Vec<String>, Failure> {
    let options = JvmOptions::from_words(words.iter().map(String::as_str));
    let jars = options.agents().map(|(jar, _)| jar).filter(|jar| !is_known_agent(jar));
    let mut unsupported: Vec<String> = jars.map(|jar| format!("-javaagent:{jar}")).collect();
    let names = words.iter().filter_map(|word| word.split('=').next());
    let is_native = |name: &&str| name.starts_with("-agentlib:") || name.starts_with("-agentpath:");
    unsupported.extend(names.filter(is_native).map(str::to_owned));
    let is_set = |name: &&str| options.get(name).is_some_and(|value| has_effect(name, value));
    unsupported
        .extend(UNSUPPORTED_PROPERTIES.into_iter().filter(is_set).map(|it| format!("-D{it}")));

    let parts = || ignored.split(',').map(str::trim).filter(|part| !part.is_empty());
    let (dropped, refused): (Vec<_>, Vec<_>) =
        unsupported.into_iter().partition(|name| parts().any(|part| name.contains(part)));
    if !refused.is_empty() {
        let names = refused.join(", ");
        return Err(Failure::new(format!("Quorate cannot apply these JVM options: {names}")).next(
            format!(
                "remove them. To run the controller without them, list a part of each name in \
                 {IGNORE_VARIABLE}, separated by commas"
            ),
        ));
    }
    let dropped =
        dropped.iter().map(|name| format!("{name} is ignored, as {IGNORE_VARIABLE} says"));
    let jmx = options.get("com.sun.management.jmxremote.port").map(|_| {
        "the JMX port stays closed, because only a JVM can serve it; scrape the JMX exporter's port \
         or quorate.http.listener instead"
            .to_owned()
    });
    Ok(dropped.chain(jmx).collect())
}

/// Quorate takes over the exporter's work. Strimzi's agent reports only on brokers.
fn is_known_agent(jar: &str) -> bool {
    let name = jar.rsplit('/').next().unwrap_or(jar);
    quorate_server::is_exporter_agent(jar) || name.starts_with("kafka-agent")
}

fn has_effect(name: &str, value: &str) -> bool {
    match name {
        "com.sun.net.ssl.checkRevocation" => !value.eq_ignore_ascii_case("false"),
        "java.security.manager" => !matches!(value, "allow" | "disallow"),
        // Deployment tools use this file to shorten the DNS cache, which Quorate does not have.
        "java.security.properties" => {
            let bytes = super::read(Path::new(value)).ok();
            let parsed = bytes.and_then(|bytes| properties::parse_latin1(&bytes).ok());
            parsed.is_none_or(|all| all.iter().any(|it| !it.key.starts_with("networkaddress.")))
        }
        _ => !value.is_empty(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(line: &str, ignored: &str) -> Result<Vec<String>, Failure> {
        super::check(&line.split(' ').map(str::to_owned).collect::<Vec<_>>(), ignored)
    }

    #[test]
    fn tuning_and_known_agents_pass_without_a_warning() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "networkaddress.cache.ttl=30\n").unwrap();
        let line = format!(
            "-Xmx1G -XX:+UseG1GC -Djdk.tls.ephemeralDHKeySize=2048 -Dhttp.proxyHost= \
             -Dcom.sun.net.ssl.checkRevocation=false -Djava.security.properties={} \
             -javaagent:/opt/kafka/libs/kafka-agent-1.2.0.jar=/tmp/agent.properties \
             -javaagent:/opt/jmx_prometheus_javaagent-1.0.1.jar=9404:rules.yml",
            file.path().display()
        );
        assert_eq!(check(&line, ""), Ok(Vec::new()));
        std::fs::write(&file, "jdk.tls.disabledAlgorithms=TLSv1.2\n").unwrap();
        assert!(check(&line, "").unwrap_err().message.contains("-Djava.security.properties\n"));
    }

    #[test]
    fn other_options_are_refused_by_name_unless_they_are_ignored() {
        let line = "-javaagent:/x/jolokia.jar=password=secret -agentlib:jdwp=secret \
                    -Dcom.sun.net.ssl.checkRevocation=true";
        let message = check(line, "jdwp,").unwrap_err().message;
        let names = ": -javaagent:/x/jolokia.jar, -Dcom.sun.net.ssl.checkRevocation\n";
        assert!(message.contains(names), "{message}");
        let warnings = check(line, "jolokia, jdwp,checkRevocation").unwrap();
        assert!(warnings.len() == 3 && !warnings.concat().contains("secret"), "{warnings:?}");
    }
}
