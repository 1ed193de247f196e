//! Typed access to the values of a configuration file, after overrides and config providers.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::fs::File;
use std::io::Read;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use quorate_controller::{secrets, units};
use quorate_storage::properties;

use super::providers::Providers;
use super::{directories, keys};
use crate::Error;
use crate::text::{HIDDEN, abbreviate};

/// The size limit of a configuration file and of each file that a config provider reads.
pub(super) const MAX_FILE_BYTES: usize = 1 << 20;

/// UTF-8's byte order mark as ISO-8859-1. Java treats it as part of the first key.
pub(super) const BOM: &str = "\u{ef}\u{bb}\u{bf}";
pub(super) const BOM_ADVICE: &str = "the file starts with a byte order mark, which hides the key \
    on line 1; save the file without the mark";

/// The keys and values of a configuration.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Properties {
    pub(super) file: PathBuf,
    pub(super) values: BTreeMap<String, Value>,
    /// The directory keys as Quorate 0.1.0 read them.
    pub(super) legacy: Option<BTreeMap<String, String>>,
    pub(super) providers: Providers,
}

/// A value and its origin.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Value {
    pub(super) text: String,
    /// The line in the file, or `None` for an override.
    pub(super) line: Option<usize>,
    /// The text before config providers changed it.
    pub(super) template: Option<String>,
    /// The reason that a variable is still in the text.
    pub(super) unresolved: Option<String>,
    /// Whether a part of the text comes from a Kubernetes Secret.
    pub(super) is_from_secret: bool,
}

impl Value {
    /// Returns the text with its variables.
    pub(super) fn original(&self) -> &str {
        self.template.as_ref().unwrap_or(&self.text)
    }
}

/// Omits the values, which may be secret.
impl fmt::Debug for Properties {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Properties").field("file", &self.file).finish_non_exhaustive()
    }
}

/// Reads a file or pipe up to the size limit.
pub(crate) fn read_limited(path: &Path) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(MAX_FILE_BYTES as u64 + 1).read_to_end(&mut bytes))
        .map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    if bytes.len() > MAX_FILE_BYTES {
        return Err(format!("{} is larger than the limit of 1 MiB", path.display()));
    }
    Ok(bytes)
}

/// Trims like Java's `String.trim`.
pub(super) fn trim(text: &str) -> &str {
    text.trim_matches(|c| c <= ' ')
}

/// Splits a comma-separated list.
pub(super) fn split(list: &str) -> Vec<&str> {
    list.split(',').map(trim).filter(|entry| !entry.is_empty()).collect()
}

impl Properties {
    pub(crate) fn read(file: &Path, overrides: &[(&str, &str)]) -> Result<Properties, Error> {
        Properties::read_as(
            file,
            overrides,
            "pass the path of a controller.properties with --config",
        )
    }

    /// `next_step` is the advice if the file cannot be read.
    pub(super) fn read_as(
        file: &Path,
        overrides: &[(&str, &str)],
        next_step: &str,
    ) -> Result<Properties, Error> {
        let mut properties = Properties::read_unresolved(file, overrides, next_step)?;
        properties.providers.resolve(properties.values.iter_mut());
        Ok(properties)
    }

    /// Like [`Properties::read_as`], but leaves the variables in the values.
    pub(super) fn read_unresolved(
        file: &Path,
        overrides: &[(&str, &str)],
        next_step: &str,
    ) -> Result<Properties, Error> {
        let name = file.display();
        let bytes = read_limited(file).map_err(|reason| Error::config(reason).next(next_step))?;
        if let [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [_, 0, _, 0, ..] | [0, _, 0, _, ..] = bytes[..]
        {
            return Err(Error::config(format!("{name} is a UTF-16 or binary file"))
                .next("save the configuration as ASCII or ISO-8859-1 text"));
        }
        let parsed = properties::parse_latin1(&bytes)
            .map_err(|error| Error::config(format!("{name}, line {}: {error}", error.line)))?;
        let value = |text, line| Value { text, line, ..Value::default() };
        let mut values = BTreeMap::new();
        values.extend(parsed.into_iter().map(|p| (p.key, value(p.value, Some(p.line)))));
        values.extend(overrides.iter().map(|&(key, text)| (key.into(), value(text.into(), None))));
        let providers = Providers::new(&values);
        let legacy = directories::read_legacy(&bytes, overrides);
        Ok(Properties { file: file.to_owned(), values, legacy, providers })
    }

    /// Returns the value of a key that is set. It may be empty.
    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.values.get(key).map(|value| trim(&value.text))
    }

    /// Returns the value of a key that may be absent, but not empty.
    pub(crate) fn text(&self, key: &str) -> Result<Option<&str>, Error> {
        debug_assert!(keys::is_known(key), "{key} is not in keys.txt");
        self.check_resolved(key)?;
        match self.get(key) {
            Some("") => Err(self
                .bad(key, "has an empty value")
                .next("set a value or remove the line; an empty value does not mean the default")),
            value => Ok(value),
        }
    }

    /// Rejects a value with a variable that no config provider has replaced.
    ///
    /// Differs from Kafka: it uses such a value literally, even as a directory name.
    pub(super) fn check_resolved(&self, key: &str) -> Result<(), Error> {
        const PROBLEM: &str = "has a variable that cannot be resolved";
        match self.values.get(key).and_then(|value| value.unresolved.as_ref()) {
            Some(reason) if self.is_secret(key) => {
                Err(self.about(key, format!("{key} {PROBLEM}")).next(reason))
            }
            Some(reason) => Err(self.bad(key, PROBLEM).next(reason)),
            None => Ok(()),
        }
    }

    /// Returns the value of a mandatory key.
    pub(crate) fn required(&self, key: &str, next: &str) -> Result<&str, Error> {
        self.text(key)?.ok_or_else(|| {
            let hidden = self.values.contains_key(&format!("{BOM}{key}"));
            self.failure(format!("{key} is missing")).next(if hidden { BOM_ADVICE } else { next })
        })
    }

    /// Returns the entries of a comma-separated list. An absent key is an empty list.
    pub(crate) fn list(&self, key: &str) -> Vec<&str> {
        split(self.get(key).unwrap_or(""))
    }

    /// Returns an integer in a range, if the key is set.
    pub(crate) fn optional<N>(
        &self,
        key: &str,
        range: RangeInclusive<N>,
    ) -> Result<Option<N>, Error>
    where
        N: FromStr + PartialOrd + Display,
    {
        let Some(value) = self.text(key)? else { return Ok(None) };
        let value = units::bare(key, value);
        let problem = match value.parse::<N>() {
            Ok(number) if range.contains(&number) => return Ok(Some(number)),
            _ if value.parse::<i128>().is_ok() => "is out of range",
            _ => "is not an integer",
        };
        let next = format!("use an integer from {} to {}", range.start(), range.end());
        Err(self.bad(key, problem).next(next + units::hint(key)))
    }

    /// Returns an integer in a range, or the default in `keys.txt`.
    pub(crate) fn number<N>(&self, key: &str, range: RangeInclusive<N>) -> Result<N, Error>
    where
        N: FromStr + PartialOrd + Display,
    {
        let number = self.optional(key, range)?.or_else(|| keys::find(key)?.default.parse().ok());
        number.ok_or_else(|| self.failure(format!("{key} is missing")))
    }

    /// Returns a Boolean, or its default in `keys.txt`. Without one, that is false.
    pub(crate) fn flag(&self, key: &str) -> Result<bool, Error> {
        match self.text(key)?.map(str::to_lowercase).as_deref() {
            Some("true") => Ok(true),
            Some("false") => Ok(false),
            None => Ok(keys::find(key).is_some_and(|row| row.default == "true")),
            Some(_) => Err(self.bad(key, "is not a Boolean").next("use true or false")),
        }
    }

    /// Returns whether a value must not be printed.
    pub(super) fn is_secret(&self, key: &str) -> bool {
        self.looks_secret(key) || self.values.get(key).is_some_and(|value| value.is_from_secret)
    }

    /// Returns whether a value is secret wherever it comes from.
    pub(super) fn looks_secret(&self, key: &str) -> bool {
        secrets::is_secret(key, self.get(key).unwrap_or(""))
    }

    /// Rejects a name or a path that holds a secret, because many messages must print it.
    pub(super) fn check_printable(&self, key: &str) -> Result<(), Error> {
        if !self.looks_secret(key) {
            return Ok(());
        }
        Err(self.bad(key, "holds a secret").next(
            "its value includes a secret setting; if its line ends in a backslash, remove that",
        ))
    }

    /// Creates an error about the file.
    pub(crate) fn failure(&self, what: impl Display) -> Error {
        Error::config(format!("{}: {what}", self.file.display()))
    }

    /// Creates an error about the value of a key.
    pub(crate) fn bad(&self, key: &str, what: impl Display) -> Error {
        let text = if self.is_secret(key) {
            // The reason may quote the value.
            format!("{key}={HIDDEN} is invalid")
        } else {
            let value = abbreviate(self.get(key).unwrap_or(""));
            let is_literal = value.starts_with(['"', '\'']) || value.contains(" #");
            let hint = if is_literal { " (quotes and comments are part of the value)" } else { "" };
            format!("{key}={value} {}{hint}", abbreviate(&what.to_string()))
        };
        self.about(key, text)
    }

    fn about(&self, key: &str, text: String) -> Error {
        match self.values.get(key) {
            Some(Value { line: None, .. }) => Error::config(format!("--override {text}")),
            _ => self.failure(text),
        }
        .about(key)
    }
}
