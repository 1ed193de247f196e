//! Kafka's built-in config providers, which replace `${PROVIDER:[PATH:]KEY}` in values (KIP-421).

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use quorate_storage::properties;
use regex::Regex;

use super::keys;
use super::properties::{Properties, Value, read_limited, split, trim};
use crate::text::abbreviate;

const PACKAGE: &str = "org.apache.kafka.common.config.provider.";
/// The limit on the bytes that all variables read together.
const MAX_TOTAL_BYTES: usize = 16 << 20;
/// The limit on the number of providers. Each may compile a regular expression.
const MAX_PROVIDERS: usize = 32;

enum Provider {
    Env { allowlist: Option<Regex> },
    File { allowed: Vec<PathBuf> },
    Directory { allowed: Vec<PathBuf> },
}

/// The providers by name, or the reason that each cannot be used.
type Providers = BTreeMap<String, Result<Provider, String>>;

/// Replaces the variables in all values. Replacements are not scanned for further variables.
pub(super) fn resolve(values: &mut BTreeMap<String, Value>) {
    let providers = configured(values);
    let mut total = 0;
    for (key, value) in values {
        let mut resolved = String::new();
        for part in value.text.split_inclusive('}') {
            let variable = part.strip_suffix('}').and_then(|part| part.split_once("${"));
            let Some((before, (name, rest))) =
                variable.and_then(|(before, inner)| Some((before, inner.split_once(':')?)))
            else {
                resolved.push_str(part);
                continue;
            };
            let (path, variable) = rest.split_once(':').unwrap_or(("", rest));
            let replacement = match providers.get(name) {
                Some(Ok(provider)) => provider.get(path, variable, &mut total),
                Some(Err(reason)) => Err(abbreviate(reason).into_owned()),
                // This may be a literal password, so the message does not quote it.
                None if keys::is_secret(key) => {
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
        if resolved != value.text {
            value.template = Some(std::mem::replace(&mut value.text, resolved));
        }
    }
}

/// Lists the providers that cannot be used. That is an error only if an honoured key needs one.
pub(super) fn warnings(properties: &Properties) -> impl Iterator<Item = String> {
    let reasons = configured(&properties.values).into_values().filter_map(Result::err);
    reasons.map(|reason| format!("a config provider is ignored: {}", abbreviate(&reason)))
}

fn configured(values: &BTreeMap<String, Value>) -> Providers {
    let raw = |key: &str| values.get(key).map(|v| trim(v.template.as_ref().unwrap_or(&v.text)));
    let mut providers = Providers::new();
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
            _ => Err(format!(
                "{prefix}.class={class} is not supported: Quorate cannot load Java classes"
            )),
        };
        providers.insert(name.to_owned(), provider);
    }
    providers
}

impl Provider {
    /// Looks up one variable, and adds the bytes that it reads to `total`.
    fn get(&self, path: &str, key: &str, total: &mut usize) -> Result<String, String> {
        if *total > MAX_TOTAL_BYTES {
            return Err("the config providers have read more than the limit of 16 MiB".to_owned());
        }
        match self {
            Provider::Env { .. } if !path.is_empty() => {
                Err("an environment variable takes no path and no default value".to_owned())
            }
            Provider::Env { allowlist: Some(pattern) } if !pattern.is_match(key) => {
                Err(format!("{key} does not match the provider's allowlist.pattern"))
            }
            Provider::Env { .. } => std::env::var(key)
                .inspect(|value| *total += value.len())
                .map_err(|_| format!("the environment variable {key} is not set, or is not UTF-8")),
            Provider::File { allowed } => {
                let parsed = properties::parse(&read(&permitted(path, allowed)?, total)?)
                    .map_err(|error| format!("{path}, line {}: {error}", error.line))?;
                let found = parsed.into_iter().rfind(|property| property.key == key);
                found.map(|found| found.value).ok_or_else(|| format!("{path} has no key {key}"))
            }
            Provider::Directory { allowed } => {
                let file = permitted(path, allowed)?.join(key);
                if key.contains('/') || !file.is_file() {
                    return Err(format!("the directory {path} has no file {key}"));
                }
                read(&file, total)
            }
        }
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

fn read(file: &Path, total: &mut usize) -> Result<String, String> {
    let bytes = read_limited(file);
    *total += match &bytes {
        Ok(bytes) => bytes.len(),
        Err(_) if file.exists() => super::properties::MAX_FILE_BYTES,
        Err(_) => 0,
    };
    String::from_utf8(bytes?).map_err(|_| format!("{} is not UTF-8", file.display()))
}
