//! The options that Kafka's scripts give to the JVM.

mod words;

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::sync::OnceLock;

use crate::tls::ClientTls;
use crate::{SecurityError, Settings};

const TRUST_STORE: &str = "javax.net.ssl.trustStore";

/// Properties with which a start can fail. Other variables than `KAFKA_OPTS` are often shared with
/// other programs, and Quorate 0.1.1 started whatever they held.
const ONLY_FROM_KAFKA_OPTS: [&str; 7] = [
    "java.security.auth.login.config",
    "java.security.krb5.conf",
    "java.security.krb5.kdc",
    "java.security.krb5.realm",
    "org.apache.kafka.allowed.login.modules",
    "org.apache.kafka.sasl.oauthbearer.allowed.files",
    "org.apache.kafka.sasl.oauthbearer.allowed.urls",
];

static COMMAND_LINE: OnceLock<JvmOptions> = OnceLock::new();

/// The system properties (`-Dname=value`) and agents (`-javaagent:JAR=ARGUMENTS`) among JVM options.
#[derive(Clone, Default)]
pub struct JvmOptions {
    properties: BTreeMap<String, String>,
    agents: Vec<(String, String)>,
    /// Options that load native code or further options, without their arguments.
    opaque: Vec<String>,
    /// Those of [`ONLY_FROM_KAFKA_OPTS`] for which Java would take another variable's value.
    misplaced: Vec<&'static str>,
    /// Whether the trust store comes from another variable than `KAFKA_OPTS`.
    is_trust_store_shared: bool,
}

impl JvmOptions {
    /// The variables from which Kafka's scripts and the JVM take options. Later ones take precedence.
    pub const VARIABLES: [&str; 10] = [
        "JAVA_TOOL_OPTIONS",
        "JDK_JAVA_OPTIONS",
        "KAFKA_HEAP_OPTS",
        "KAFKA_JVM_PERFORMANCE_OPTS",
        "KAFKA_GC_LOG_OPTS",
        "KAFKA_JMX_OPTS",
        "KAFKA_LOG4J_OPTS",
        "KAFKA_OPTS",
        "EXTRA_ARGS",
        "_JAVA_OPTIONS",
    ];

    /// Returns the options of this process: those given to [`JvmOptions::set_current`], or else
    /// those of `KAFKA_OPTS` and the other variables that Kafka's scripts and the JVM read.
    pub fn current() -> Self {
        let mut options = COMMAND_LINE.get().cloned().unwrap_or_else(|| {
            Self::from_variables(|name| {
                std::env::var_os(name).unwrap_or_default().to_string_lossy().into_owned()
            })
        });
        for (name, variable) in [("user.home", "HOME"), ("user.name", "USER")] {
            if let Ok(value) = std::env::var(variable) {
                options.properties.entry(name.to_owned()).or_insert(value);
            }
        }
        options
    }

    fn from_variables(variable: impl Fn(&str) -> String) -> Self {
        let mut words =
            Self::VARIABLES.map(|name| words::of_variable(name, &variable(name))).concat();
        // Kafka's scripts turn these two variables into options.
        let jmx_port = variable("JMX_PORT");
        if !jmx_port.trim().is_empty() {
            words.push(format!("-Dcom.sun.management.jmxremote.port={jmx_port}"));
        }
        if !variable("KAFKA_DEBUG").is_empty() {
            words.push("-agentlib:jdwp".to_owned());
        }
        let mut options = Self::from_words(words.iter().map(String::as_str));
        let own = Self::parse(&variable("KAFKA_OPTS"));
        options.is_trust_store_shared = options.get(TRUST_STORE) != own.get(TRUST_STORE);
        for name in ONLY_FROM_KAFKA_OPTS {
            if options.get(name) != own.get(name) {
                options.misplaced.push(name);
                options.properties.remove(name);
                options.properties.extend(own.get(name).map(|it| (name.to_owned(), it.to_owned())));
            }
        }
        options
    }

    /// Uses these options instead of the variables in this process. Only the first call has an
    /// effect.
    pub fn set_current(self) {
        COMMAND_LINE.get_or_init(|| self);
    }

    /// Tells whether [`JvmOptions::set_current`] was called, so that this process replaces a JVM.
    pub fn are_from_command_line() -> bool {
        COMMAND_LINE.get().is_some()
    }

    /// Reads one option from each word, and skips options of other kinds.
    pub fn from_words<'a>(words: impl IntoIterator<Item = &'a str>) -> Self {
        let split = |text: &str| {
            let (name, value) = text.split_once('=').unwrap_or((text, ""));
            (name.to_owned(), value.to_owned())
        };
        let mut options = Self::default();
        for word in words {
            options.properties.extend(word.strip_prefix("-D").map(split));
            options.agents.extend(word.strip_prefix("-javaagent:").map(split));
            if ["-agentlib:", "-agentpath:", "-XX:VMOptionsFile=", "@"]
                .iter()
                .any(|start| word.starts_with(start))
            {
                options.opaque.push(split(word).0);
            }
        }
        options
    }

    /// Splits one of the JVM's own variables into words.
    pub fn split_variable(text: &str) -> Vec<String> {
        words::split_variable(text)
    }

    /// Splits an argument file into words.
    pub fn split(text: &str) -> Vec<String> {
        words::split(text)
    }

    /// Splits at white space, as the shell does for Kafka's scripts.
    pub(crate) fn parse(words: &str) -> Self {
        Self::from_words(words.split_whitespace())
    }

    /// Returns the value of a system property.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.properties.get(name).map(String::as_str)
    }

    /// Returns the path of each agent's jar, and the agent's arguments.
    pub fn agents(&self) -> impl Iterator<Item = (&str, &str)> {
        self.agents.iter().map(|(jar, arguments)| (jar.as_str(), arguments.as_str()))
    }

    /// Returns the name and the value of each system property.
    pub fn properties(&self) -> impl Iterator<Item = (&str, &str)> {
        self.properties.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Returns the native agents, and the files of options that were not read.
    pub fn opaque(&self) -> &[String] {
        &self.opaque
    }

    /// Returns the properties that were skipped because they are not in `KAFKA_OPTS`.
    pub fn misplaced(&self) -> &[&'static str] {
        &self.misplaced
    }

    /// Returns the reason why the JVM's default trust store cannot be used. Reads the store.
    pub fn trust_store_error(&self) -> Option<SecurityError> {
        self.named_trust_store().next()?;
        ClientTls::new(&Settings::new(self.named_trust_store())).err()
    }

    /// Whether the default trust store names a file that does not exist. Only then do the system's
    /// CAs replace it. `NONE` names a store without a file, such as a hardware token.
    ///
    /// Differs from Kafka: Java also falls back to its own CAs if it may not read the file.
    pub fn is_trust_store_missing(&self) -> bool {
        let path = self.get(TRUST_STORE).map(str::trim).filter(|path| *path != "NONE");
        path.is_some_and(|path| matches!(Path::new(path).try_exists(), Ok(false)))
    }

    /// Returns the JVM's default trust store as `ssl.truststore.*` settings. There are none if the
    /// system's CAs apply.
    pub(crate) fn trust_store(&self) -> Result<Vec<(String, &str)>, SecurityError> {
        if self.is_trust_store_missing() {
            return Ok(Vec::new());
        }
        match self.trust_store_error() {
            None => Ok(self.named_trust_store().collect()),
            Some(error) => Err(SecurityError::new(
                format!("cannot load the default trust store, -D{TRUST_STORE}"),
                error.parts().1,
                format!("check the file, -D{TRUST_STORE}Password and -D{TRUST_STORE}Type"),
            )),
        }
    }

    /// Like [`Self::trust_store`], but keeps a missing store that was meant for this program, so
    /// that loading it fails.
    #[cfg(feature = "http")]
    pub(crate) fn required_trust_store(&self) -> Result<Vec<(String, &str)>, SecurityError> {
        match !self.is_trust_store_shared && self.is_trust_store_missing() {
            true => Ok(self.named_trust_store().collect()),
            false => self.trust_store(),
        }
    }

    fn named_trust_store(&self) -> impl Iterator<Item = (String, &str)> {
        let is_named = self.get(TRUST_STORE).is_some_and(|path| !path.trim().is_empty());
        let names = [("", "location"), ("Password", "password"), ("Type", "type")].into_iter();
        names.filter(move |_| is_named).filter_map(|(suffix, key)| {
            let value = self.get(&format!("{TRUST_STORE}{suffix}"))?;
            Some((format!("ssl.truststore.{key}"), value))
        })
    }

    /// Enforces the list in the property `name`, if it is set.
    ///
    /// Differs from Kafka: an unset list allows everything. Kafka's lists guard against settings
    /// that arrive over the network, and these settings come only from the operator's files.
    pub(crate) fn check_allowed(&self, name: &str, value: &str) -> Result<(), SecurityError> {
        match self.get(name) {
            Some(list) if !list.split(',').any(|item| item.trim() == value) => {
                let cause = format!("{value} is not in the list");
                Err(SecurityError::new(format!("-D{name} in KAFKA_OPTS"), cause, "add it"))
            }
            _ => Ok(()),
        }
    }
}

/// Shows no values, because they can hold passwords.
impl fmt::Debug for JvmOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JvmOptions").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from(variables: &[(&str, &str)]) -> JvmOptions {
        JvmOptions::from_variables(|name| {
            variables.iter().find(|(it, _)| *it == name).map_or("", |(_, value)| value).to_owned()
        })
    }

    #[test]
    fn variables_and_argument_files_count_in_javas_order() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "# -Da=comment\n-Dc='from a file'").unwrap();
        let options = from(&[
            ("JAVA_TOOL_OPTIONS", "-Da='x y' -Db=first -agentlib:jdwp=secret"),
            ("KAFKA_OPTS", &format!("-Db='second' -Dd=1 @{} @/absent", file.path().display())),
            ("_JAVA_OPTIONS", "-Dd=last"),
        ]);
        let expected = [("a", "x y"), ("b", "'second'"), ("c", "from a file"), ("d", "last")];
        assert!(options.properties().eq(expected));
        assert_eq!(options.opaque(), ["-agentlib:jdwp", "@/absent"]);
    }

    #[test]
    fn a_trust_store_that_cannot_be_loaded_is_never_replaced() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "damaged").unwrap();
        for variable in ["KAFKA_OPTS", "JAVA_TOOL_OPTIONS"] {
            for path in [file.path(), file.path().parent().unwrap(), Path::new("NONE")] {
                let options = from(&[(variable, &format!("-D{TRUST_STORE}={}", path.display()))]);
                assert!(options.trust_store().is_err(), "{variable} {path:?}");
                #[cfg(feature = "http")]
                assert!(options.required_trust_store().is_err(), "{variable} {path:?}");
            }
        }
    }

    #[test]
    fn missing_files_in_other_variables_cannot_prevent_a_start() {
        let name = "java.security.auth.login.config";
        let shared = format!("-D{name}=/absent -D{TRUST_STORE}=/absent");
        let options = from(&[("KAFKA_JMX_OPTS", &shared)]);
        assert_eq!((options.get(name), options.misplaced()), (None, &[name][..]));
        assert!(options.trust_store_error().is_some() && options.trust_store().unwrap().is_empty());
        let options = from(&[("KAFKA_JMX_OPTS", &shared), ("KAFKA_OPTS", &format!("-D{name}=a"))]);
        assert_eq!((options.get(name), options.misplaced()), (Some("a"), &[][..]));
        let only_password = JvmOptions::parse(&format!("-D{TRUST_STORE}Password=changeit"));
        assert!(only_password.trust_store().unwrap().is_empty());
    }
}
