//! Config providers, which replace `${PROVIDER:[PATH:]KEY}` in values (KIP-421): Kafka's built-in
//! ones, and Strimzi's for Kubernetes.

mod kubernetes;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use quorate_controller::secrets::is_secret;
use quorate_security::Secret;
use quorate_storage::properties;
use regex::Regex;

use self::kubernetes::{Kind, Objects};
use super::properties::{Properties, Value, read_limited, split, trim};
use super::{INT_MAX, keys};
use crate::Error;
use crate::text::{HIDDEN, abbreviate};

/// The ends of a provider's keys whose values are printed, whatever the provider's name is.
pub(super) const QUOTED_SETTINGS: [&str; 3] =
    [".class", ".param.allowed.paths", ".param.allowlist.pattern"];
const PACKAGE: &str = "org.apache.kafka.common.config.provider.";
/// The limit on the bytes that all variables read together.
const MAX_TOTAL_BYTES: usize = 16 << 20;
/// The limit on the number of providers. Each may compile a regular expression.
const MAX_PROVIDERS: usize = 32;
/// The keys that hold a key store or trust store.
const INLINE_STORES: [&str; 3] =
    ["ssl.keystore.key", "ssl.keystore.certificate.chain", "ssl.truststore.certificates"];

enum Provider {
    Env { allowlist: Option<Regex> },
    File { allowed: Vec<PathBuf> },
    Directory { allowed: Vec<PathBuf> },
    Kubernetes { kind: Kind, separator: String },
}

/// The providers of one configuration. Clones share the objects that Kubernetes has returned.
#[derive(Clone)]
pub(super) struct Providers {
    /// Each provider, or the reason that it cannot be used.
    by_name: Arc<BTreeMap<String, Result<Provider, String>>>,
    objects: Arc<Mutex<Objects>>,
}

/// The providers follow from the values, which are compared.
impl PartialEq for Providers {
    fn eq(&self, _: &Providers) -> bool {
        true
    }
}

impl Eq for Providers {}

/// One resolution of some values. It sees one version of each Kubernetes object.
struct Pass {
    started: Instant,
    /// The age at which a Kubernetes object is requested again.
    max_age: Duration,
    /// The bytes read so far.
    total: usize,
    /// The files have been read before.
    is_repeated: bool,
}

impl Providers {
    /// Reads the `config.providers` keys. Contacts nothing.
    pub(super) fn new(values: &BTreeMap<String, Value>) -> Providers {
        Providers { by_name: Arc::new(configured(values)), objects: Arc::default() }
    }

    /// Replaces the variables in these values. Replacements are not scanned for further variables.
    pub(super) fn resolve<'a>(&self, values: impl Iterator<Item = (&'a String, &'a mut Value)>) {
        self.run(values, None);
    }

    /// `max_age` is given if the values have been resolved before.
    fn run<'a>(
        &self,
        values: impl Iterator<Item = (&'a String, &'a mut Value)>,
        max_age: Option<Duration>,
    ) {
        let mut objects = self.objects.lock().unwrap_or_else(PoisonError::into_inner);
        let (is_repeated, max_age) = (max_age.is_some(), max_age.unwrap_or(Duration::MAX));
        let mut pass = Pass { started: Instant::now(), max_age, total: 0, is_repeated };
        for (key, value) in values {
            self.replace(key, value, &mut objects, &mut pass);
        }
    }

    fn replace(&self, key: &str, value: &mut Value, objects: &mut Objects, pass: &mut Pass) {
        let (mut resolved, mut last_object) = (String::new(), None);
        for part in value.text.split_inclusive('}') {
            let variable = part.strip_suffix('}').and_then(|part| part.split_once("${"));
            let Some((before, (name, rest))) =
                variable.and_then(|(before, inner)| Some((before, inner.split_once(':')?)))
            else {
                resolved.push_str(part);
                continue;
            };
            let (path, variable) = rest.split_once(':').unwrap_or(("", rest));
            let replacement = match self.by_name.get(name) {
                Some(Ok(provider)) => {
                    if let Provider::Kubernetes { kind, .. } = provider {
                        value.is_from_secret |= *kind == Kind::Secret;
                        last_object = Some((*kind, path, variable));
                    }
                    provider.get(path, variable, objects, pass)
                }
                Some(Err(reason)) => Err(abbreviate(reason).into_owned()),
                // This may be a literal password, so the message does not quote it.
                None if is_secret(key, &value.text) => {
                    Err("the value names a provider that is not in config.providers".to_owned())
                }
                None => Err(format!(
                    "add {name} to config.providers, and set config.providers.{name}.class"
                )),
            };
            match replacement {
                Ok(replacement) => resolved.extend([before, &replacement]),
                Err(reason) => {
                    resolved.push_str(part);
                    value.unresolved.get_or_insert(reason);
                }
            }
        }
        // An empty trust store would count as unset, and every public CA would be trusted.
        if let Some((kind, path, pattern)) = last_object
            && trim(&resolved).is_empty()
            && keys::base_name(key).is_some_and(|name| INLINE_STORES.contains(&name))
        {
            let reason = format!("the {kind} {path} has no data for {pattern}; check its keys");
            value.unresolved = Some(abbreviate(&reason).into_owned());
        }
        if resolved != value.text {
            value.template = Some(std::mem::replace(&mut value.text, resolved));
        }
    }

    /// Lists the providers that cannot be used. That is an error only if an honoured key needs one.
    pub(super) fn warnings(&self) -> impl Iterator<Item = String> {
        let reasons = self.by_name.values().filter_map(|provider| provider.as_ref().err());
        reasons.map(|reason| format!("a config provider is ignored: {}", abbreviate(reason)))
    }
}

impl Properties {
    pub(super) fn kubernetes_refresh(&self) -> Result<Duration, Error> {
        let millis = self.number("quorate.kubernetes.refresh.ms", 100..=INT_MAX)?;
        Ok(Duration::from_millis(millis.into()))
    }

    /// Resolves the variables of some keys again, and returns the present values.
    pub(super) fn resolve_again(&self, keys: &[&str]) -> Result<Vec<Secret>, String> {
        let unresolved = |key: &&str| {
            let original = self.values.get(*key).map(Value::original).unwrap_or_default();
            ((*key).to_owned(), Value { text: original.to_owned(), ..Value::default() })
        };
        let mut values: Vec<_> = keys.iter().map(unresolved).collect();
        let max_age = self.kubernetes_refresh().map_err(|error| error.message().to_owned())?;
        self.providers.run(values.iter_mut().map(|(key, value)| (&*key, value)), Some(max_age));
        let values = values.into_iter().map(|(_, value)| value);
        values.map(|value| value.unresolved.map_or(Ok(Secret::new(value.text)), Err)).collect()
    }
}

fn configured(values: &BTreeMap<String, Value>) -> BTreeMap<String, Result<Provider, String>> {
    let raw = |key: &str| values.get(key).map(|value| trim(value.original()));
    let mut providers = BTreeMap::new();
    for (index, name) in split(raw("config.providers").unwrap_or("")).into_iter().enumerate() {
        if index == MAX_PROVIDERS {
            let reason = format!("config.providers has more than {MAX_PROVIDERS} entries");
            providers.insert(name.to_owned(), Err(reason));
            break;
        }
        let prefix = format!("config.providers.{name}");
        let Some(class) = raw(&format!("{prefix}.class")) else { continue };
        let allowed = || {
            let key = format!("{prefix}.param.allowed.paths");
            let list = raw(&key).filter(|list| !list.is_empty());
            let real = |path: &str| match Path::new(path).canonicalize() {
                Ok(real) if Path::new(path).is_absolute() => Ok(real),
                _ => Err(format!("{key} has {path:?}, which is not an existing absolute path")),
            };
            let paths = list.into_iter().flat_map(|list| list.split_terminator(','));
            paths.map(trim).map(real).collect::<Result<Vec<_>, _>>()
        };
        let provider = match class.strip_prefix(PACKAGE) {
            Some("EnvVarConfigProvider") => {
                let key = format!("{prefix}.param.allowlist.pattern");
                let pattern = raw(&key).map(|pattern| Regex::new(&format!("^(?:{pattern})$")));
                pattern.transpose().map(|allowlist| Provider::Env { allowlist }).map_err(|_| {
                    format!("{key} is invalid, or uses look-around or back-references")
                })
            }
            Some("FileConfigProvider") => allowed().map(|allowed| Provider::File { allowed }),
            Some("DirectoryConfigProvider") => {
                allowed().map(|allowed| Provider::Directory { allowed })
            }
            _ => match Kind::of_class(class) {
                Some(kind) => {
                    let separator = values.get(&format!("{prefix}.param.separator"));
                    let separator = separator.map_or("\n", Value::original).to_owned();
                    Ok(Provider::Kubernetes { kind, separator })
                }
                None => Err(format!(
                    "{prefix}.class={class} is not supported: Quorate cannot load Java classes"
                )),
            },
        };
        // A reason quotes the provider's settings.
        let has_secret = QUOTED_SETTINGS.iter().any(|setting| {
            raw(&format!("{prefix}{setting}")).is_some_and(|value| is_secret(setting, value))
        });
        let provider = match provider {
            Err(_) if has_secret => Err(format!("a setting of {prefix} is invalid: {HIDDEN}")),
            provider => provider,
        };
        providers.insert(name.to_owned(), provider);
    }
    providers
}

impl Provider {
    /// Looks up one variable.
    fn get(
        &self,
        path: &str,
        key: &str,
        objects: &mut Objects,
        pass: &mut Pass,
    ) -> Result<String, String> {
        pass.count(0)?;
        match self {
            Provider::Env { .. } if !path.is_empty() => {
                Err("an environment variable takes no path and no default value".to_owned())
            }
            Provider::Env { allowlist: Some(pattern) } if !pattern.is_match(key) => {
                Err(format!("{key} does not match the provider's allowlist.pattern"))
            }
            Provider::Env { .. } => std::env::var(key)
                .inspect(|value| pass.total += value.len())
                .map_err(|_| format!("the environment variable {key} is not set, or is not UTF-8")),
            Provider::File { allowed } => {
                let parsed = properties::parse(&read(&permitted(path, allowed)?, pass)?)
                    .map_err(|error| format!("{path}, line {}: {error}", error.line))?;
                let found = parsed.into_iter().rfind(|property| property.key == key);
                found.map(|found| found.value).ok_or_else(|| format!("{path} has no key {key}"))
            }
            Provider::Directory { allowed } => {
                let file = permitted(path, allowed)?.join(key);
                if key.contains('/') || !file.is_file() {
                    return Err(format!("the directory {path} has no file {key}"));
                }
                read(&file, pass)
            }
            Provider::Kubernetes { kind, separator } => {
                objects.get(*kind, path, key, separator, pass)
            }
        }
    }
}

impl Pass {
    fn count(&mut self, bytes: usize) -> Result<(), String> {
        self.total += bytes;
        if self.total > MAX_TOTAL_BYTES {
            return Err("the config providers have read more than the limit of 16 MiB".to_owned());
        }
        Ok(())
    }
}

fn permitted(path: &str, allowed: &[PathBuf]) -> Result<PathBuf, String> {
    if path.is_empty() {
        return Err("the variable needs a path: ${PROVIDER:PATH:KEY}".to_owned());
    }
    if allowed.is_empty() {
        return Ok(path.into());
    }
    let real = Path::new(path).canonicalize().ok();
    real.filter(|real| allowed.iter().any(|allowed| real.starts_with(allowed)))
        .ok_or_else(|| format!("{path} does not exist within the provider's allowed.paths"))
}

fn read(file: &Path, pass: &mut Pass) -> Result<String, String> {
    // Opening a pipe again could block forever.
    if pass.is_repeated && !file.is_file() {
        return Err(format!("{} is missing, or is not a regular file", file.display()));
    }
    let bytes = read_limited(file);
    pass.total += match &bytes {
        Ok(bytes) => bytes.len(),
        Err(_) if file.exists() => super::properties::MAX_FILE_BYTES,
        Err(_) => 0,
    };
    String::from_utf8(bytes?).map_err(|_| format!("{} is not UTF-8", file.display()))
}
