//! Reads the JMX exporter's rule file, and reads it again after a change.
//!
//! A key that would expose the metrics more widely or change them, and that is not supported, is an
//! error. Any other unsupported key is a warning. The file can hold passwords, so messages quote
//! only keys and patterns.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use quorate_security::pattern::{self, Replacement};
use serde_json::{Map, Value};
use tracing::{info, warn};

use super::object_name::ObjectName;
use super::page::{Kind, Labels, Naming, Page};
use super::rules::{Rule, Rules};
use super::yaml;
use crate::Error;
use crate::config::properties::read_limited;
use crate::http::metrics::mbean;
use crate::http::sample::Sample;
use crate::text::{abbreviate, escape};

const MAX_RULES: usize = 1000;
const MAX_LABELS: usize = 32;
const MAX_TEMPLATE_BYTES: usize = 1024;
const MAX_COMPILED_BYTES: usize = 128 << 10;
const MAX_WARNINGS: usize = 20;
/// Shorter than the life of a connection, so that the client gets the reason.
const MAX_SCRAPE_SECONDS: f64 = 5.0;

pub(crate) struct RuleFile {
    path: PathBuf,
    /// The modification time and the length of the file at the last attempt to read it.
    version: Option<(SystemTime, u64)>,
    rules: Rules,
    naming: Naming,
    warnings: Vec<String>,
    reloads: u64,
    failed_reloads: u64,
}

impl RuleFile {
    pub(crate) fn load(path: &Path, naming: Naming) -> Result<RuleFile, Error> {
        let version = version(path);
        let bytes = read_limited(path).map_err(|reason| {
            Error::config(format!("the JMX exporter's rule file: {reason}"))
                .next("correct the path after the port, in -javaagent or quorate.jmx.exporter")
        })?;
        let about = |text: &str| format!("the JMX exporter's rule file {}: {text}", path.display());
        let mut notes = Vec::new();
        let rules = parse(&bytes, &mut notes).map_err(|reason| {
            Error::config(about(&reason))
                .next("correct the file, or name another in quorate.jmx.exporter=PORT:RULE_FILE")
        })?;
        let warnings =
            notes.iter().take(MAX_WARNINGS).map(|note| escape(&about(note)).into_owned());
        let (path, warnings) = (path.to_owned(), warnings.collect());
        Ok(RuleFile { path, version, rules, naming, warnings, reloads: 0, failed_reloads: 0 })
    }

    pub(super) fn warnings(&self) -> &[String] {
        &self.warnings
    }

    pub(super) fn render(&mut self, sample: &Sample) -> Result<String, String> {
        self.reload();
        let (began, mut page) = (Instant::now(), Page::default());
        self.rules.apply(mbean::read(sample), self.naming, &mut page)?;
        // The alert QuorateDamagedData needs the start time.
        let has_all = !self.rules.excludes_process;
        page.add_process(sample, |name| has_all || name == "process_start_time_seconds");
        let (seconds, is_partial) = (began.elapsed().as_secs_f64(), sample.node.is_none());
        let mut add = |name, kind, help, value| page.add(name, kind, help, Labels::new(), value);
        add("jmx_scrape_duration_seconds", Kind::Gauge, "The time for the rules.", seconds);
        add("jmx_scrape_error", Kind::Gauge, "1 if Raft's metrics are missing.", is_partial.into());
        let (reloads, failures) = (self.reloads as f64, self.failed_reloads as f64);
        add("jmx_config_reload_success", Kind::Counter, "The accepted rule changes.", reloads);
        add("jmx_config_reload_failure", Kind::Counter, "The rejected rule changes.", failures);
        Ok(page.render())
    }

    fn reload(&mut self) {
        let Some(current) = version(&self.path).filter(|it| self.version != Some(*it)) else {
            return;
        };
        self.version = Some(current);
        match RuleFile::load(&self.path, self.naming) {
            Ok(new) => {
                info!(path = %self.path.display(), "reloaded the JMX exporter's rule file");
                new.warnings.iter().for_each(|warning| warn!("{warning}"));
                (self.rules, self.reloads) = (new.rules, self.reloads + 1);
            }
            Err(error) => {
                warn!(error = error.message(), "keeping the previous rules of the JMX exporter");
                self.failed_reloads += 1;
            }
        }
    }
}

/// A pipe cannot be read twice, so it has no version.
fn version(path: &Path) -> Option<(SystemTime, u64)> {
    let metadata = fs::metadata(path).ok().filter(fs::Metadata::is_file)?;
    Some((metadata.modified().ok()?, metadata.len()))
}

pub(super) fn parse(bytes: &[u8], warnings: &mut Vec<String>) -> Result<Rules, String> {
    if bytes.contains(&0) {
        return Err("it is a UTF-16 or binary file, and must be UTF-8".to_owned());
    }
    let text = String::from_utf8_lossy(bytes);
    let mut file = Section::new(String::new(), yaml::parse(text.trim_start_matches('\u{feff}'))?)?;
    check_unsupported(&mut file, warnings)?;
    let timeout = file.number("scrapeTimeoutSeconds")?.unwrap_or(MAX_SCRAPE_SECONDS);
    if timeout.is_nan() || timeout < 1.0 {
        return Err("scrapeTimeoutSeconds must be at least 1".to_owned());
    }
    // There is no JVM to warm up, and none of these has an effect on the result.
    file.number("startDelaySeconds")?;
    file.flag("autoExcludeObjectNameAttributes")?;
    let list = file.list("rules")?.unwrap_or_else(|| vec![Value::Null]);
    if list.len() > MAX_RULES {
        return Err(format!("it has {} rules, and the limit is {MAX_RULES}", list.len()));
    }
    let rules = list.into_iter().zip(1..).map(|(rule, number)| parse_rule(rule, number, warnings));
    let rules = Rules {
        rules: rules.collect::<Result<_, _>>()?,
        lowercase_names: file.flag("lowercaseOutputName")?,
        lowercase_labels: file.flag("lowercaseOutputLabelNames")?,
        infers_counters: file.flag("inferCounterTypeFromName")?,
        excludes_process: file.flag("excludeJvmMetrics")?,
        timeout: Duration::from_secs_f64(timeout.min(MAX_SCRAPE_SECONDS)),
        included: file.names("includeObjectNames")?.or(file.names("whitelistObjectNames")?),
        excluded: file
            .names("excludeObjectNames")?
            .or(file.names("blacklistObjectNames")?)
            .unwrap_or_default(),
        included_attributes: file.attributes("includeObjectNameAttributes")?,
        excluded_attributes: file.attributes("excludeObjectNameAttributes")?,
    };
    file.finish(warnings);
    Ok(rules)
}

fn check_unsupported(file: &mut Section, warnings: &mut Vec<String>) -> Result<(), String> {
    let mut server = file.section("httpServer")?;
    for key in ["authentication", "ssl"] {
        if server.entries.contains_key(key) {
            return Err(format!(
                "httpServer.{key} is not supported; listen on 127.0.0.1 behind a reverse proxy"
            ));
        }
    }
    // Every path has the metrics.
    server.take("metrics");
    server.finish(warnings);
    if file.take("openTelemetry").is_some() {
        return Err("openTelemetry is not supported; let a collector scrape the port".to_owned());
    }
    for key in ["hostPort", "jmxUrl"] {
        if file.text(key)?.is_some_and(|value| !value.is_empty()) {
            return Err(format!("{key} is only for the standalone exporter"));
        }
    }
    for customizer in file.list("metricCustomizers")?.unwrap_or_default() {
        if let Some(domain @ ("kafka.controller" | "kafka.server")) =
            customizer["mbeanFilter"]["domain"].as_str()
        {
            return Err(format!("metricCustomizers is not supported for the domain {domain}"));
        }
    }
    Ok(())
}

fn parse_rule(value: Value, number: usize, warnings: &mut Vec<String>) -> Result<Rule, String> {
    let mut rule = Section::new(format!("rule {number}: "), value)?;
    let (source, name, help) = (rule.text("pattern")?, rule.text("name")?, rule.text("help")?);
    let mut labels = rule.section("labels")?;
    if name.is_none() && (help.is_some() || !labels.entries.is_empty()) {
        return Err(format!("rule {number} has help or labels, but no name"));
    } else if name.is_some() && source.is_none() {
        return Err(format!("rule {number} has a name, but no pattern"));
    } else if labels.entries.len() > MAX_LABELS {
        return Err(format!("rule {number} has more than {MAX_LABELS} labels"));
    }
    let source = source.unwrap_or_default();
    let pattern = pattern::whole(&format!(".*(?:{source}).*"), MAX_COMPILED_BYTES)
        .map_err(|cause| format!("rule {number} {cause}: {}", abbreviate(&source)))?;
    let mut template = |text: String| {
        if text.len() > MAX_TEMPLATE_BYTES {
            return Err(format!(
                "rule {number} has a text of more than {MAX_TEMPLATE_BYTES} bytes"
            ));
        }
        let parsed = Replacement::new(&text, &pattern)
            .map_err(|cause| format!("rule {number} {cause}: {text}"))?;
        // The exporter accepts such a rule until it matches, and it may be meant for brokers.
        if parsed.has_missing_group() {
            warnings
                .push(format!("rule {number} refers to a group that its pattern lacks: {text}"));
        }
        Ok(parsed)
    };
    let mut pairs = Vec::new();
    while let Some(key) = labels.entries.keys().next().cloned() {
        let value = labels.text(&key)?.unwrap_or_default();
        pairs.push((template(key)?, template(value)?));
    }
    let value = rule.text("value")?.filter(|value| !value.is_empty());
    let is_text =
        value.as_ref().is_some_and(|it| !it.contains('$') && it.trim().parse::<f64>().is_err());
    let [name, value, help] = [name, value, help].map(|text| text.map(&mut template).transpose());
    if is_text {
        warnings.push(format!("rule {number} gives no series: its value is not a number"));
    }
    let kind = match rule.text("type")?.as_deref() {
        Some("GAUGE") => Kind::Gauge,
        Some("COUNTER") => Kind::Counter,
        None | Some("UNTYPED" | "UNKNOWN") => Kind::Untyped,
        Some(_) => {
            warnings.push(format!("rule {number} is untyped: its type is not GAUGE or COUNTER"));
            Kind::Untyped
        }
    };
    let parsed = Rule {
        name: name?,
        value: value?,
        help: help?,
        labels: pairs,
        factor: rule.number("valueFactor")?.unwrap_or(1.0),
        kind,
        snake_case: rule.flag("attrNameSnakeCase")?,
        hides_value: rule.flag("cache")?,
        pattern,
    };
    rule.finish(warnings);
    Ok(parsed)
}

/// The keys of a mapping that have not been read yet.
struct Section {
    /// The text in front of a key in messages.
    prefix: String,
    entries: Map<String, Value>,
}

impl Section {
    fn new(prefix: String, value: Value) -> Result<Section, String> {
        match value {
            Value::Null => Ok(Section { prefix, entries: Map::new() }),
            Value::Object(entries) => Ok(Section { prefix, entries }),
            _ if prefix.is_empty() => Err("it is not a mapping of keys to values".to_owned()),
            _ => Err(format!("{} is not a mapping", prefix.trim_end_matches([':', ' ', '.']))),
        }
    }

    fn take(&mut self, key: &str) -> Option<Value> {
        self.entries.remove(key).filter(|value| !value.is_null())
    }

    fn read<T>(
        &mut self,
        key: &str,
        expected: &str,
        convert: impl FnOnce(Value) -> Option<T>,
    ) -> Result<Option<T>, String> {
        let value = self.take(key).map(convert);
        let invalid = || format!("{}{} is not {expected}", self.prefix, abbreviate(key));
        value.map(|value| value.ok_or_else(invalid)).transpose()
    }

    fn section(&mut self, key: &str) -> Result<Section, String> {
        Section::new(format!("{}{key}.", self.prefix), self.take(key).unwrap_or_default())
    }

    fn text(&mut self, key: &str) -> Result<Option<String>, String> {
        self.read(key, "text", scalar)
    }

    fn number(&mut self, key: &str) -> Result<Option<f64>, String> {
        self.read(key, "a number", |value| scalar(value)?.parse().ok())
    }

    /// The exporter reads YAML 1.1, which has more words for these.
    fn flag(&mut self, key: &str) -> Result<bool, String> {
        let flag = self.read(key, "true or false", |value| match &*scalar(value)?.to_lowercase() {
            "true" | "yes" | "on" => Some(true),
            "false" | "no" | "off" => Some(false),
            _ => None,
        });
        Ok(flag?.unwrap_or(false))
    }

    fn list(&mut self, key: &str) -> Result<Option<Vec<Value>>, String> {
        self.read(
            key,
            "a list",
            |value| if let Value::Array(list) = value { Some(list) } else { None },
        )
    }

    fn names(&mut self, key: &str) -> Result<Option<Vec<ObjectName>>, String> {
        let names = self.read(key, "a list of object names", texts)?;
        names.map(|names| names.iter().map(|name| object_name(key, name)).collect()).transpose()
    }

    fn attributes(&mut self, key: &str) -> Result<Vec<(ObjectName, Vec<String>)>, String> {
        let lists = self.section(key)?.entries.into_iter().map(|(name, list)| {
            let invalid = || format!("{key} needs a list of attributes for {}", abbreviate(&name));
            Ok((object_name(key, &name)?, texts(list).ok_or_else(invalid)?))
        });
        lists.collect()
    }

    fn finish(self, warnings: &mut Vec<String>) {
        for key in self.entries.keys() {
            // Without a space after its colon, a line becomes a key that includes the value.
            let name = key.split([':', '=']).next().unwrap_or_default();
            warnings.push(format!(
                "{}{} is not supported, and is ignored",
                self.prefix,
                abbreviate(name)
            ));
        }
    }
}

fn scalar(value: Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        _ => None,
    }
}

fn texts(value: Value) -> Option<Vec<String>> {
    value.as_array()?.iter().cloned().map(scalar).collect()
}

fn object_name(key: &str, text: &str) -> Result<ObjectName, String> {
    let invalid = || format!("{key} has {}, which is not DOMAIN:KEY=VALUE,...", abbreviate(text));
    ObjectName::parse(text).ok_or_else(invalid)
}
