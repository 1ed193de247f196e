//! The JVM options that Quorate does not apply, for the checks, the start and its log.
//!
//! Options are classified by prefix, so an unknown member of a security family is named too. No
//! text has a value, because options can hold passwords.

use std::collections::BTreeMap;
use std::path::Path;

use quorate_security::Impact::{Failure, Warning, Weakness};
use quorate_security::{Finding, Impact, JvmOptions};
use quorate_storage::properties::parse_latin1;

use super::exporters::is_exporter_agent;
use super::properties::read_limited;
use crate::process::{BRIDGE_VARIABLE, JMX_PORTS, bridge_jar};
use crate::{Config, Error};

/// Lists parts of the names of options to do without, separated by commas.
const IGNORE_VARIABLE: &str = "QUORATE_IGNORE_JVM_OPTIONS";
const SECURITY_FILE: &str = "java.security.properties";
const TRUST_STORE: &str = "javax.net.ssl.trustStore";

/// The system properties that have the same effect as in Java, besides [`TRUST_STORE`]'s.
const APPLIED: &str = "com.sun.net.ssl.checkRevocation com.sun.security.crl.readtimeout \
    com.sun.security.crl.timeout com.sun.security.enableCRLDP http.nonProxyHosts http.proxyHost \
    http.proxyPort https.proxyHost https.proxyPort proxyHost proxyPort \
    java.security.auth.login.config java.security.krb5.conf org.apache.kafka.allowed.login.modules \
    org.apache.kafka.sasl.oauthbearer.allowed.files org.apache.kafka.sasl.oauthbearer.allowed.urls";

/// Java reads these only from a file of security properties.
const ONLY_IN_FILES: &str = "jdk.certpath.disabledAlgorithms jdk.sasl.disabledMechanisms \
    jdk.tls.disabledAlgorithms ocsp. security.provider.";

/// Entries of `jdk.tls.disabledAlgorithms` that Quorate never negotiates.
const NEVER_OFFERED: &str = "3DES_EDE_CBC anon DES DH DiffieHellman DSA DTLSv1.0 ECDH MD5withRSA \
    NULL RC4 SSLv2 SSLv2Hello SSLv3 TLSv1 TLSv1.1";

/// Parts of the names of agents that only observe. Any other agent may enforce something.
const MONITORING_AGENTS: &str = "applicationinsights-agent dd-java-agent elastic-apm-agent \
    jmxtrans-agent jolokia newrelic opentelemetry otel-auto-instrumentation otel-javaagent pyroscope";

const HARMLESS: &str = "no other client is admitted without it";

/// Prefixes of properties, the impact of ignoring them, and the consequence. The first match counts.
const FAMILIES: [(&str, Impact, &str); 11] = [
    (
        "com.sun.security.ocsp. crypto.policy java.security.auth.debug java.security.debug \
         java.security.egd java.security.policy javax.net.debug javax.net.ssl.sessionCacheSize \
         javax.security.auth.useSubjectCredsOnly jdk.security.legacyAlgorithms \
         jdk.tls.acknowledgeCloseNotify jdk.tls.alpnCharset jdk.tls.client.enableSessionTicket \
         jdk.tls.ephemeralDHKeySize jdk.tls.keyLimits jdk.tls.legacyAlgorithms \
         jdk.tls.rejectClientInitiatedRenegotiation jdk.tls.server.enableSessionTicket \
         org.apache.kafka.automatic.config.providers org.apache.kafka.disallowed.login.modules \
         securerandom. sun.security.jgss.debug sun.security.jgss.native sun.security.krb5.debug \
         sun.security.spnego.debug",
        Warning,
        HARMLESS,
    ),
    (
        "com.sun.security.enableAIAcaIssuers com.sun.security.onlyCheckRevocationOfEECert \
         jdk.security.allowNonCaAnchor jdk.tls.allow jdk.tls.trustNameService \
         sun.security.ssl.allow",
        Warning,
        "peers that depend on this leniency are refused",
    ),
    (
        "javax.net.ssl.keyStore",
        Warning,
        "an identity provider gets a client certificate only from the JAAS options ssl.keystore.*",
    ),
    (
        "java.security.krb5.kdc java.security.krb5.realm krb5. sun.security.krb5.disableReferrals \
         sun.security.krb5.maxReferrals",
        Warning,
        "the Kerberos library takes its settings from krb5.conf",
    ),
    (
        "java.net.useSystemProxies socksProxyHost",
        Failure,
        "identity providers and revocation lists are reached without that proxy, unless \
         -Dhttp.proxyHost or -Dhttps.proxyHost names an HTTP proxy",
    ),
    (
        "ftp.proxy ftp.nonProxy http.auth. http.proxy https.nonProxy https.proxy java.net.socks. \
         jdk.http.auth. proxySet socksNonProxy socksProxy",
        Warning,
        "only an HTTP proxy's host and port, and -Dhttp.nonProxyHosts, apply",
    ),
    (
        "com.sun.net.ssl. https. javax.net.ssl. jdk.tls. jsse. ssl.KeyManager ssl.ServerSocket \
         ssl.SocketFactory ssl.TrustManager sun.security.ssl.",
        Weakness,
        "TLS can accept peers that Java refuses; restrict it with ssl.enabled.protocols and \
         ssl.cipher.suites",
    ),
    ("ocsp.", Weakness, "no OCSP responder is asked, so only revocation lists revoke certificates"),
    (
        "com.ibm.jsse com.ibm.security. com.redhat.fips fips. org.bouncycastle. security.provider. \
         security.useSystemPropertiesFile semeru.fips",
        Weakness,
        "the built-in cryptography replaces Java's providers and their restrictions",
    ),
    (
        "javax.security. jdk.krb5. jdk.sasl. jdk.security.krb5. login.config \
         org.apache.kafka.sasl. sun.security.jgss. sun.security.krb5. sun.security.spnego.",
        Weakness,
        "SASL can accept logins that Java refuses",
    ),
    (
        "com.sun.security. java.security. jdk.certpath. jdk.crypto. jdk.disabled. jdk.security. \
         sun.security.",
        Weakness,
        "certificates or logins that Java refuses can be accepted",
    ),
];

/// What a node's listeners need. Options about anything else are only warnings.
#[derive(Clone, Copy)]
pub(super) struct Needs {
    /// A listener has TLS or SASL.
    pub(super) security: bool,
    /// Some connection has no trust store of its own.
    pub(super) default_trust_store: bool,
    /// An identity provider is reached over HTTPS.
    pub(super) https: bool,
}

/// An option that is not applied.
struct Dropped {
    name: String,
    impact: Impact,
    consequence: String,
}

impl Dropped {
    fn new(name: String, impact: Impact, consequence: impl Into<String>) -> Dropped {
        Dropped { name, impact, consequence: consequence.into() }
    }

    /// The launcher refuses exactly what `migrate check` calls a problem.
    fn stops_launcher(&self) -> bool {
        self.impact != Warning
    }

    /// No way of starting admits more peers than Java would. The other options stop only the
    /// launcher, because a shell's variables can be meant for other programs.
    fn stops_node(&self) -> bool {
        self.impact == Weakness || (self.stops_launcher() && JvmOptions::are_from_command_line())
    }

    fn cause(&self) -> String {
        format!("{} is not applied: {}", self.name, self.consequence)
    }

    fn finding(&self) -> Finding {
        let mut text = self.cause();
        if self.stops_launcher() {
            text += &format!(". Remove it, or accept this by naming it in {IGNORE_VARIABLE}");
        }
        Finding::new(self.impact, text)
    }

    fn error(&self) -> Error {
        Error::config(self.cause())
            .next(format!("remove it, or accept this by naming it in {IGNORE_VARIABLE}"))
    }
}

impl Config {
    /// Fails if a JVM option of this process prevents the start. The error names all of them.
    pub(super) fn check_jvm_options(&self) -> Result<(), Error> {
        let mut refused = self.dropped_options().into_iter().filter(Dropped::stops_node);
        let Some(first) = refused.next() else { return Ok(()) };
        Err(refused.fold(first.error(), |error, option| error.next(option.finding().text)))
    }

    /// Returns one error for each JVM option that prevents the start.
    pub(super) fn jvm_problems(&self) -> Vec<Error> {
        let refused = self.dropped_options().into_iter().filter(Dropped::stops_node);
        refused.map(|option| option.error()).collect()
    }

    /// Lists the other options that are not applied.
    pub(super) fn jvm_findings(&self) -> Vec<Finding> {
        let bridge = bridge_jar().err().map(|reason| Finding::new(Warning, reason));
        let tolerated = self.dropped_options().into_iter().filter(|option| !option.stops_node());
        tolerated.map(|option| option.finding()).chain(bridge).collect()
    }

    fn dropped_options(&self) -> Vec<Dropped> {
        let ignored = std::env::var(IGNORE_VARIABLE).unwrap_or_default();
        let has_bridge = matches!(bridge_jar(), Ok(Some(_)));
        dropped(&JvmOptions::current(), self.security_needs(), &ignored, has_bridge)
    }
}

fn dropped(options: &JvmOptions, needs: Needs, ignored: &str, has_bridge: bool) -> Vec<Dropped> {
    let mut all = Vec::from_iter(trust_store(options, needs));
    let mut security = Vec::new();
    for (name, value) in options.properties() {
        let option = format!("-D{}", printable(name));
        let is_trust_store =
            matches!(name.strip_prefix(TRUST_STORE), Some("" | "Password" | "Type"));
        match name {
            _ if is_trust_store || APPLIED.split(' ').any(|applied| applied == name) => {}
            SECURITY_FILE => security.extend(security_file(value)),
            "java.security.manager" if matches!(value, "allow" | "disallow") => {}
            "java.security.manager" => {
                all.push(Dropped::new(option, Weakness, "no policy limits who can connect"));
            }
            "jdk.net.hosts.file" if !value.is_empty() => {
                all.push(Dropped::new(option, Failure, "the system resolves host names"));
            }
            "https.protocols" | "https.cipherSuites" if !needs.https => {
                all.push(Dropped::new(option, Warning, "no identity provider has an https: URL"));
            }
            _ if has_prefix(name, ONLY_IN_FILES) => {
                all.push(Dropped::new(option, Warning, "Java reads it only from a file too"));
            }
            _ => security.extend(classify(option, name, value)),
        }
    }
    for name in options.misplaced() {
        let impact = if name.starts_with("java.") { Failure } else { Warning };
        let consequence = "without the launcher, it is read only from KAFKA_OPTS";
        security.push(Dropped::new(format!("-D{name}"), impact, consequence));
    }
    all.extend(security.into_iter().map(|option| match needs.security {
        true => option,
        false => Dropped::new(option.name, Warning, "no controller listener has TLS or SASL"),
    }));
    if !has_bridge {
        all.extend(jmx_port(options));
    }
    let jars = options.agents().map(|(jar, _)| jar).filter(|jar| !is_known_agent(jar));
    for name in jars.map(|jar| format!("-javaagent:{jar}")).chain(options.opaque().to_vec()) {
        all.extend(agent(name, has_bridge));
    }
    let parts = || ignored.split(',').map(str::trim).filter(|part| !part.is_empty());
    for option in &mut all {
        if option.stops_launcher() && parts().any(|part| option.name.contains(part)) {
            let mut consequence = format!("{IGNORE_VARIABLE} names it");
            if has_bridge && option.name.starts_with("-javaagent") {
                consequence += ", so it runs only in the JMX bridge";
            }
            *option = Dropped::new(option.name.clone(), Warning, consequence);
        }
    }
    all
}

/// This is only a warning, because many services open a port that nothing reads.
fn jmx_port(options: &JvmOptions) -> Option<Dropped> {
    let name = JMX_PORTS.iter().find(|name| options.get(name).is_some())?;
    let consequence = format!(
        "the JMX port is closed. Only controllers have OfflinePartitionsCount and \
         ActiveControllerCount, so alerts on them go silent in tools that read this port, such as \
         Datadog, Zabbix and OpenTelemetry. To keep the port under the launcher, set \
         {BRIDGE_VARIABLE}=true; see \"JMX and Jolokia\" in the manual"
    );
    Some(Dropped::new(format!("-D{name}"), Warning, consequence))
}

/// Judges an agent, or a file of options. Returns `None` if the JMX bridge does the agent's work.
fn agent(name: String, has_bridge: bool) -> Option<Dropped> {
    let is_java = name.starts_with("-javaagent");
    if !is_java && !name.starts_with("-agent") {
        return Some(Dropped::new(name, Failure, "the options in its file are not read"));
    }
    // In the bridge, an agent that enforces something would not protect the node.
    if !is_monitoring_agent(&name) {
        return Some(Dropped::new(name, Failure, "only a JVM runs agents"));
    }
    if is_java && has_bridge {
        return None;
    }
    let mut consequence = "only a JVM runs agents, so its metrics and its port are missing; point \
                           monitoring and health checks at quorate.http.listener"
        .to_owned();
    if is_java {
        consequence += &format!(
            ", or set {BRIDGE_VARIABLE}=true to keep the agent under the launcher; see \"JMX and \
             Jolokia\" in the manual"
        );
    }
    Some(Dropped::new(name, Warning, consequence))
}

fn classify(option: String, name: &str, value: &str) -> Option<Dropped> {
    let family = FAMILIES.iter().find(|(all, ..)| has_prefix(name, all))?;
    let (_, impact, consequence) = match name == "jdk.tls.allowLegacyMasterSecret"
        && value.trim().eq_ignore_ascii_case("false")
    {
        true => &("", Weakness, "TLS 1.2 peers without the extended master secret are admitted"),
        false => family,
    };
    let items = || value.split(',').map(|item| item.trim().trim_matches('"'));
    let is_harmless = match name {
        "com.redhat.fips" | "java.net.useSystemProxies" | "ocsp.enable" => {
            !value.trim().eq_ignore_ascii_case("true")
        }
        "https.protocols" | "jdk.tls.client.protocols" | "jdk.tls.server.protocols" => {
            ["TLSv1.2", "TLSv1.3"].iter().all(|version| items().any(|item| item == *version))
        }
        // A constraint after the name, such as `keySize < 1024`, only narrows the entry.
        "jdk.tls.disabledAlgorithms" => items().all(|item| {
            let algorithm = item.split(' ').next().unwrap_or(item);
            item == "EC keySize < 224" || NEVER_OFFERED.split(' ').any(|it| it == algorithm)
        }),
        _ => false,
    };
    Some(match is_harmless || value.trim().is_empty() {
        true => Dropped::new(option, Warning, HARMLESS),
        false => Dropped::new(option, *impact, *consequence),
    })
}

/// Classifies the keys of the file that overrides the JDK's `java.security`.
fn security_file(value: &str) -> Vec<Dropped> {
    // A second `=` tells Java to use no other file.
    let path = value.strip_prefix('=').unwrap_or(value);
    let path = path.strip_prefix("file://").or_else(|| path.strip_prefix("file:")).unwrap_or(path);
    // Opening a named pipe could block forever.
    let bytes = Path::new(path).is_file().then(|| read_limited(Path::new(path)).ok()).flatten();
    let Some(properties) = bytes.and_then(|bytes| parse_latin1(&bytes).ok()) else {
        let consequence = "it names no readable properties file, so its restrictions are unknown";
        let impact = if path.is_empty() { Warning } else { Weakness };
        return vec![Dropped::new(format!("-D{SECURITY_FILE}"), impact, consequence)];
    };
    let last: BTreeMap<_, _> = properties.iter().map(|it| (&*it.key, &*it.value)).collect();
    let named = last.into_iter().filter_map(|(key, value)| {
        let name = format!("{} in the file of -D{SECURITY_FILE}", printable(key));
        match key {
            "include" => Some(Dropped::new(name, Weakness, "its restrictions are unknown")),
            _ => classify(name, key, value),
        }
    });
    named.collect()
}

/// Reports a default trust store that Quorate cannot use.
fn trust_store(options: &JvmOptions, needs: Needs) -> Option<Dropped> {
    let get = |suffix| options.get(&format!("{TRUST_STORE}{suffix}")).filter(|it| !it.is_empty());
    let (name, cause, changes_trust) = if get("").is_some() {
        ("", options.trust_store_error()?.parts().1.to_owned(), true)
    } else {
        let is_file = |kind: &str| ["JKS", "PKCS12"].iter().any(|it| it.eq_ignore_ascii_case(kind));
        let name = ["Type", "Password"].into_iter().find(|suffix| get(suffix).is_some())?;
        (name, format!("-D{TRUST_STORE} is not set"), !get("Type").is_none_or(is_file))
    };
    let name = format!("-D{TRUST_STORE}{name}");
    Some(match needs.default_trust_store {
        // The code that loads the store reports the error, which no variable can turn off.
        true if get("").is_some() && !options.is_trust_store_missing() => {
            Dropped::new(name, Warning, format!("{cause}, so a node that needs it does not start"))
        }
        true => {
            let impact = if changes_trust { Weakness } else { Warning };
            Dropped::new(name, impact, format!("{cause}, so the system's CAs are trusted"))
        }
        false => Dropped::new(name, Warning, format!("{cause}, but no connection needs it")),
    })
}

fn has_prefix(name: &str, prefixes: &str) -> bool {
    prefixes.split(' ').any(|prefix| name.starts_with(prefix))
}

/// Stops where a mistyped option, such as `-Dname:value`, would reveal its value.
fn printable(name: &str) -> &str {
    name.split(|c: char| !c.is_ascii_alphanumeric() && !"._-".contains(c)).next().unwrap_or("")
}

/// Quorate takes over the exporter's work. Strimzi's agent reports only on brokers.
pub(crate) fn is_known_agent(jar: &str) -> bool {
    let name = jar.rsplit('/').next().unwrap_or(jar);
    is_exporter_agent(jar) || name.starts_with("kafka-agent")
}

/// Decides by the file's name. The OpenTelemetry operator names only the directory after its agent.
fn is_monitoring_agent(option: &str) -> bool {
    let path = option.strip_suffix("/javaagent.jar").unwrap_or(option);
    let name = path.rsplit('/').next().unwrap_or(path);
    MONITORING_AGENTS.split(' ').any(|part| name.contains(part))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: Needs = Needs { security: true, default_trust_store: true, https: true };

    /// Returns each dropped option's name and impact, and whether the launcher refuses it.
    fn named(line: &str, needs: Needs, ignored: &str) -> Vec<(String, Impact, bool)> {
        let all = dropped(&JvmOptions::from_words(line.split_whitespace()), needs, ignored, false);
        assert!(all.iter().all(|option| !option.finding().text.contains("hunter2")), "{line}");
        all.iter().map(|it| (it.name.clone(), it.impact, it.stops_launcher())).collect()
    }

    #[test]
    fn applied_and_unrelated_options_are_not_named() {
        let applied = APPLIED.split(' ').map(|name| format!(" -D{name}=1")).collect::<String>();
        let line = "-Xmx1G -XX:+UseG1GC -Dcom.sun.management.jmxremote.ssl=false \
            -Djava.awt.headless=true -Djava.security.manager=allow \
            -javaagent:/opt/kafka/libs/kafka-agent-1.2.0.jar=/tmp/agent.properties \
            -javaagent:/opt/jmx_prometheus_javaagent-1.0.1.jar=9404:rules.yml";
        assert_eq!(named(&format!("{line}{applied}"), ALL, ""), []);
    }

    #[test]
    fn each_other_security_option_is_named_without_its_value() {
        for (option, impact) in [
            ("-Djdk.tls.namedGroups=hunter2", Weakness),
            ("-Djdk.tls.notInventedYet=hunter2", Weakness),
            ("-Djdk.tls.server.protocols=TLSv1.3", Weakness),
            ("-Djdk.tls.server.protocols=TLSv1.3,TLSv1.2", Warning),
            ("-Djdk.tls.allowLegacyMasterSecret=false", Weakness),
            ("-Djdk.tls.allowLegacyMasterSecret=true", Warning),
            ("-Dhttps.protocols=TLSv1.2", Weakness),
            ("-Djdk.tls.ephemeralDHKeySize=2048", Warning),
            ("-Djdk.tls.disabledAlgorithms=TLSv1.2", Warning),
            ("-Djavax.net.ssl.keyStorePassword=hunter2", Warning),
            ("-Djavax.net.ssl.trustStore=/hunter2", Weakness),
            ("-Djavax.net.ssl.trustStorePassword=hunter2", Warning),
            ("-Djavax.net.ssl.keyStorePassword:hunter2", Warning),
            ("-Djavax.net.ssl.trustStoreType=PKCS11", Weakness),
            ("-Djava.security.manager", Weakness),
            ("-Djava.security.properties=/hunter2", Weakness),
            ("-Dcom.redhat.fips=false", Warning),
            ("-Dorg.bouncycastle.fips.approved_only=true", Weakness),
            ("-Dsun.security.krb5.rcache=hunter2", Weakness),
            ("-DsocksProxyHost=hunter2", Failure),
            ("-Dhttp.proxyPassword=hunter2", Warning),
            ("-XX:VMOptionsFile=hunter2", Failure),
        ] {
            let name = option.split('=').next().unwrap().trim_end_matches(":hunter2").to_owned();
            assert_eq!(named(option, ALL, ""), [(name.clone(), impact, impact != Warning)]);
            assert_eq!(named(option, ALL, &format!("other, {name}")), [(name, Warning, false)]);
        }
        let agents = named("-javaagent:a.jar=hunter2 -agentlib:jdwp=hunter2", ALL, "jdwp,");
        let expected = [("-javaagent:a.jar", Failure, true), ("-agentlib:jdwp", Warning, false)];
        assert_eq!(agents, expected.map(|(name, impact, stops)| (name.to_owned(), impact, stops)));
    }

    #[test]
    fn the_bridge_replaces_the_jmx_port_and_only_the_monitoring_agents() {
        let line = "-Dcom.sun.management.jmxremote.port=9999 -javaagent:jolokia.jar \
            -javaagent:policy.jar -agentpath:pyroscope.so";
        let impacts = Vec::from_iter(named(line, ALL, "").into_iter().map(|option| option.1));
        assert_eq!(impacts, [Warning, Warning, Failure, Warning]);
        let left = dropped(&JvmOptions::from_words(line.split_whitespace()), ALL, "", true);
        let left = Vec::from_iter(left.iter().map(|option| option.name.as_str()));
        assert_eq!(left, ["-javaagent:policy.jar", "-agentpath:pyroscope.so"]);
    }

    #[test]
    fn an_option_that_no_listener_needs_is_a_warning() {
        let none = Needs { security: false, default_trust_store: false, https: false };
        let found = named("-Dhttps.protocols=TLSv1.2", Needs { security: true, ..none }, "");
        assert!(matches!(found[..], [(_, Warning, false)]), "{found:?}");
        let found = named("-Djdk.tls.namedGroups=x -Djavax.net.ssl.trustStore=NONE", none, "");
        assert!(matches!(found[..], [(_, Warning, false), (_, Warning, false)]), "{found:?}");
    }

    #[test]
    fn the_keys_of_a_security_file_are_named() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let line = format!("-Djava.security.properties==file:{}", file.path().display());
        for (text, impact) in [
            ("jdk.tls.disabledAlgorithms=SSLv3, \\\n TLSv1.2", Weakness),
            ("jdk.tls.disabledAlgorithms=SSLv3, TLSv1.1, DH keySize < 1024", Warning),
            ("jdk.certpath.disabledAlgorithms=RSA keySize < 4096", Weakness),
            ("ocsp.enable=true", Weakness),
            ("ocsp.enable=false", Warning),
            ("security.provider.1=hunter2", Weakness),
            ("include=hunter2", Weakness),
        ] {
            std::fs::write(&file, format!("networkaddress.cache.ttl=30\n{text}")).unwrap();
            let key = text.split('=').next().unwrap();
            let name = format!("{key} in the file of -Djava.security.properties");
            assert_eq!(named(&line, ALL, ""), [(name, impact, impact != Warning)]);
        }
    }
}
