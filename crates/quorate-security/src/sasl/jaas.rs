//! Finds the JAAS entries of a listener or tool, in `sasl.jaas.config` or in a JAAS file.

mod syntax;

use std::collections::BTreeMap;
use std::path::Path;

use super::config::JAAS_CONFIG;
use super::read_text;
use crate::{JvmOptions, Secret, SecurityError, Settings};

const FILE_PROPERTY: &str = "java.security.auth.login.config";
const SYNTAX: &str = "write each entry as CLASS required name=\"value\" ...;";

/// The login modules that have a counterpart here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Module {
    Plain,
    Scram,
    OAuthBearer,
    Kerberos,
}

impl Module {
    const ALL: [Self; 4] = [Self::Plain, Self::Scram, Self::OAuthBearer, Self::Kerberos];

    pub(super) fn class(self) -> &'static str {
        match self {
            Self::Plain => "org.apache.kafka.common.security.plain.PlainLoginModule",
            Self::Scram => "org.apache.kafka.common.security.scram.ScramLoginModule",
            Self::OAuthBearer => {
                "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule"
            }
            Self::Kerberos => "com.sun.security.auth.module.Krb5LoginModule",
        }
    }

    /// The options, separated by spaces. `*` ends a prefix.
    fn options(self) -> &'static str {
        match self {
            Self::Plain => "username password user_*",
            Self::Scram => "username password tokenauth",
            Self::OAuthBearer => {
                "clientId clientSecret scope extension_* ssl.* unsecuredLoginStringClaim_* \
                 unsecuredLoginNumberClaim_* unsecuredLoginListClaim_* unsecuredLoginExtension_* \
                 unsecuredLoginPrincipalClaimName unsecuredLoginScopeClaimName \
                 unsecuredLoginLifetimeSeconds unsecuredValidatorPrincipalClaimName \
                 unsecuredValidatorScopeClaimName unsecuredValidatorRequiredScope \
                 unsecuredValidatorAllowableClockSkewMs"
            }
            // The last four ask for what the system library does anyway.
            Self::Kerberos => {
                "useKeyTab keyTab principal serviceName useTicketCache ticketCache \
                 storeKey doNotPrompt refreshKrb5Config isInitiator"
            }
        }
    }
}

/// A login module and its options.
#[derive(Debug, Clone)]
pub(super) struct Entry {
    module: Module,
    options: BTreeMap<String, Secret>,
}

impl Entry {
    pub(super) fn get(&self, option: &str) -> Option<&str> {
        self.options.get(option).map(Secret::expose)
    }

    pub(super) fn is_true(&self, option: &str) -> bool {
        self.get(option).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// The options that start with `prefix`, without it.
    pub(super) fn with_prefix(&self, prefix: &str) -> impl Iterator<Item = (&str, &str)> {
        let options = self.options.iter();
        options.filter_map(move |(name, value)| Some((name.strip_prefix(prefix)?, value.expose())))
    }

    pub(super) fn unknown_options(&self) -> impl Iterator<Item = &str> {
        self.options.keys().map(String::as_str).filter(|name| {
            !self.module.options().split(' ').any(|known| match known.strip_suffix('*') {
                Some(prefix) => name.starts_with(prefix),
                None => known == *name,
            })
        })
    }
}

/// The entries that apply to a listener's mechanism or to a tool. There may be none.
#[derive(Debug)]
pub(super) struct Jaas {
    /// The key, or the file and section, that has the entries.
    pub(super) origin: Option<String>,
    /// `KafkaServer` or `KafkaClient`.
    pub(super) section: &'static str,
    pub(super) entries: Vec<Entry>,
}

impl Jaas {
    /// `settings` is the view of a listener's mechanism, or a tool's plain view.
    pub(super) fn load(settings: &Settings, jvm: &JvmOptions) -> Result<Self, SecurityError> {
        let (section, inline) = match settings.listener() {
            Some(_) => ("KafkaServer", settings.get_with_mechanism_prefix(JAAS_CONFIG)),
            None => ("KafkaClient", settings.get(JAAS_CONFIG)),
        };
        let found = match inline {
            Some(text) => Some(from_setting(settings, text)?),
            None => from_file(settings.listener(), section, jvm)?,
        };
        let Some((origin, parsed)) = found else {
            return Ok(Self { origin: None, section, entries: Vec::new() });
        };
        let entries = parsed.into_iter().map(|entry| resolve(entry, &origin, jvm));
        let entries = entries.collect::<Result<_, _>>()?;
        Ok(Self { origin: Some(origin), section, entries })
    }

    pub(super) fn entries_of(&self, module: Module) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(move |entry| entry.module == module)
    }

    /// The first entry with a user name and a password, preferably of `module`.
    pub(super) fn user(&self, module: Module) -> Option<(&Entry, &str, Secret)> {
        self.entries_of(module).chain(&self.entries).find_map(|entry| {
            Some((entry, entry.get("username")?, Secret::new(entry.get("password")?)))
        })
    }
}

type Found = (String, Vec<syntax::Entry>);

fn from_setting(settings: &Settings, text: &str) -> Result<Found, SecurityError> {
    let entries =
        syntax::entries(text).map_err(|error| settings.error(JAAS_CONFIG, error, SYNTAX))?;
    if entries.len() != 1 {
        let cause = format!("it has {} login modules", entries.len());
        return Err(settings.error(JAAS_CONFIG, cause, "give exactly one"));
    }
    Ok((settings.full_key(JAAS_CONFIG).to_owned(), entries))
}

fn from_file(
    listener: Option<&str>,
    section: &str,
    jvm: &JvmOptions,
) -> Result<Option<Found>, SecurityError> {
    let Some(path) = jvm.get(FILE_PROPERTY) else { return Ok(None) };
    // A second `=` tells Java to use no other file.
    let path = path.strip_prefix('=').unwrap_or(path);
    let path = path.strip_prefix("file://").or_else(|| path.strip_prefix("file:")).unwrap_or(path);
    let text = read_text(Path::new(path)).map_err(|error| {
        let cause = format!("cannot read the JAAS file: {error}");
        SecurityError::new(path, cause, format!("check -D{FILE_PROPERTY} in KAFKA_OPTS"))
    })?;
    let mut sections = syntax::sections(text.expose()).map_err(|error| {
        SecurityError::new(path, error, format!("{SYNTAX} and each section as NAME {{ ... }};"))
    })?;
    let names = listener.map(|name| format!("{name}.{section}")).into_iter();
    let found = names.chain([section.to_owned()]).find_map(|name| sections.remove_entry(&name));
    let Some((name, mut entries)) = found else { return Ok(None) };
    let origin = format!("{path}, section {name}");
    for (option, value) in entries.iter_mut().flat_map(|entry| &mut entry.options) {
        *value = expand(value.expose(), jvm).ok_or_else(|| {
            let cause = format!("the option {option:?} refers to an unknown ${{property}}");
            SecurityError::new(&origin, cause, "define it with -D in KAFKA_OPTS")
        })?;
    }
    Ok(Some((origin, entries)))
}

/// Replaces `${name}` with a system property, as Java does in files.
fn expand(mut rest: &str, jvm: &JvmOptions) -> Option<Secret> {
    let mut expanded = String::new();
    while let Some((before, after)) = rest.split_once("${") {
        let Some((name, tail)) = after.split_once('}') else { break };
        expanded.push_str(before);
        match name {
            "/" => expanded.push('/'),
            _ if name.starts_with('{') => expanded.extend(["${", name, "}"]),
            _ => expanded.push_str(jvm.get(name)?),
        }
        rest = tail;
    }
    expanded.push_str(rest);
    Some(Secret::new(expanded))
}

fn resolve(entry: syntax::Entry, origin: &str, jvm: &JvmOptions) -> Result<Entry, SecurityError> {
    let Some(module) = Module::ALL.into_iter().find(|module| module.class() == entry.class) else {
        return Err(SecurityError::new(
            origin,
            format!("Quorate cannot load the Java login module {:?}", entry.class),
            format!("use one of {}", Module::ALL.map(Module::class).join(", ")),
        ));
    };
    jvm.check_allowed("org.apache.kafka.allowed.login.modules", module.class())?;
    Ok(Entry { module, options: entry.options })
}

pub(super) fn fuzz(text: &str) {
    let _ = (syntax::entries(text), syntax::sections(text));
    expand(text, &JvmOptions::parse("-Da=b"));
}
