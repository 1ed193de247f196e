//! The options that Kafka's scripts give to the JVM.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::OnceLock;

use crate::SecurityError;

static COMMAND_LINE: OnceLock<JvmOptions> = OnceLock::new();

/// The system properties (`-Dname=value`) and agents (`-javaagent:JAR=ARGUMENTS`) among JVM options.
#[derive(Clone, Default)]
pub struct JvmOptions {
    properties: BTreeMap<String, String>,
    agents: Vec<(String, String)>,
}

impl JvmOptions {
    /// Returns the options of this process: those given to [`JvmOptions::set_current`], or else
    /// the words of `KAFKA_OPTS`.
    pub fn current() -> Self {
        let mut options = COMMAND_LINE.get().cloned().unwrap_or_else(|| {
            Self::parse(&std::env::var_os("KAFKA_OPTS").unwrap_or_default().to_string_lossy())
        });
        for (name, variable) in [("user.home", "HOME"), ("user.name", "USER")] {
            if let Ok(value) = std::env::var(variable) {
                options.properties.entry(name.to_owned()).or_insert(value);
            }
        }
        options
    }

    /// Uses these options instead of `KAFKA_OPTS` in this process. Only the first call has an
    /// effect.
    pub fn set_current(self) {
        COMMAND_LINE.get_or_init(|| self);
    }

    /// Tells whether [`JvmOptions::set_current`] was called, so that this process replaces a JVM.
    #[doc(hidden)]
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
        }
        options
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

    /// Returns the JVM's default trust store as `ssl.truststore.*` settings.
    pub(crate) fn trust_store(&self) -> impl Iterator<Item = (String, &str)> {
        let names = [("", "location"), ("Password", "password"), ("Type", "type")].into_iter();
        names.filter_map(|(suffix, key)| {
            let value = self.get(&format!("javax.net.ssl.trustStore{suffix}"))?;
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
