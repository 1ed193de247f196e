//! Applies the JMX exporter's rules to the attributes of MBeans.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use quorate_security::pattern::Replacement;
use regex::{Captures, Regex};

use super::object_name::ObjectName;
use super::page::{Kind, Labels, Naming, Page, safe_name};
use crate::http::metrics::mbean::{Reading, Value};

const MAX_OUTPUT_BYTES: usize = 16 << 20;

/// The contents of a rule file.
pub(super) struct Rules {
    pub(super) lowercase_names: bool,
    pub(super) lowercase_labels: bool,
    pub(super) infers_counters: bool,
    pub(super) excludes_process: bool,
    pub(super) timeout: Duration,
    /// `None` includes all MBeans.
    pub(super) included: Option<Vec<ObjectName>>,
    pub(super) excluded: Vec<ObjectName>,
    pub(super) included_attributes: Vec<(ObjectName, Vec<String>)>,
    pub(super) excluded_attributes: Vec<(ObjectName, Vec<String>)>,
    pub(super) rules: Vec<Rule>,
}

pub(super) struct Rule {
    pub(super) pattern: Regex,
    /// `None` selects the default format.
    pub(super) name: Option<Replacement>,
    pub(super) value: Option<Replacement>,
    pub(super) help: Option<Replacement>,
    pub(super) labels: Vec<(Replacement, Replacement)>,
    pub(super) factor: f64,
    pub(super) kind: Kind,
    pub(super) snake_case: bool,
    /// `cache`: the pattern sees `<cache>` in place of the value.
    pub(super) hides_value: bool,
}

struct Series {
    name: String,
    kind: Kind,
    help: String,
    labels: Labels,
    value: f64,
    /// `DOMAIN<PROPERTIES><>ATTRIBUTE`.
    origin: String,
}

impl Rules {
    /// Fails if the rules take too long or produce too much.
    pub(super) fn apply(
        &self,
        readings: Vec<Reading>,
        naming: Naming,
        page: &mut Page,
    ) -> Result<(), String> {
        let deadline = Instant::now() + self.timeout;
        let (mut all, mut bytes) = (Vec::new(), 0);
        for reading in readings {
            let (bean, attributes) = describe(reading);
            self.check_time(deadline)?;
            let selects = |patterns: &Vec<ObjectName>| patterns.iter().any(|it| it.matches(&bean));
            if !self.included.as_ref().is_none_or(selects) || selects(&self.excluded) {
                continue;
            }
            for (attribute, value) in attributes.iter().filter(|it| self.includes(&bean, it.0)) {
                let Some(series) = self.convert(&bean, attribute, value, deadline)? else {
                    continue;
                };
                let labels = series.labels.iter().map(|(name, value)| name.len() + value.len());
                bytes += series.name.len() + series.help.len() + labels.sum::<usize>();
                if bytes > MAX_OUTPUT_BYTES {
                    return Err("the rules produce more than the limit of 16 MiB".to_owned());
                }
                all.push(series);
            }
        }
        // Earlier releases gave these names for every jar, so dashboards may depend on them.
        add(&all, Naming::ByType, page);
        if naming == Naming::Verbatim {
            add(&all, naming, page);
        }
        Ok(())
    }

    fn check_time(&self, deadline: Instant) -> Result<(), String> {
        match Instant::now() < deadline {
            true => Ok(()),
            false => Err(format!("the rules take longer than the limit of {:?}", self.timeout)),
        }
    }

    fn includes(&self, bean: &ObjectName, attribute: &str) -> bool {
        let lists = |lists: &[(ObjectName, Vec<String>)]| {
            lists
                .iter()
                .any(|(name, list)| name.equals(bean) && list.iter().any(|it| it == attribute))
        };
        (self.included_attributes.is_empty() || lists(&self.included_attributes))
            && !lists(&self.excluded_attributes)
    }

    /// The first rule that matches decides, even if it gives no series.
    fn convert(
        &self,
        bean: &ObjectName,
        attribute: &str,
        value: &Value,
        deadline: Instant,
    ) -> Result<Option<Series>, String> {
        let properties: Vec<_> = bean.properties.iter().map(|(k, v)| format!("{k}={v}")).collect();
        let prefix = format!("{}<{}><>", bean.domain, properties.join(", "));
        let (snake, printed) = (snake_case(attribute), print(value));
        for rule in &self.rules {
            self.check_time(deadline)?;
            let attribute = if rule.snake_case { &snake } else { attribute };
            let shown = if rule.hides_value { "<cache>" } else { &printed };
            let text = [&prefix, attribute, ": ", shown].concat();
            if let Some(groups) = rule.pattern.captures(&text) {
                return Ok(self.series(rule, &groups, bean, (&prefix, attribute), value));
            }
        }
        Ok(None)
    }

    fn series(
        &self,
        rule: &Rule,
        groups: &Captures<'_>,
        bean: &ObjectName,
        (prefix, attribute): (&str, &str),
        value: &Value,
    ) -> Option<Series> {
        let value = match (&rule.value, value) {
            (Some(template), _) => template.expand(groups).trim().parse().ok()?,
            (None, Value::Long(value) | Value::Double(value)) => *value,
            (None, Value::Text(_)) => return None,
        };
        let (name, labels) = match &rule.name {
            Some(name) => {
                let labels = rule.labels.iter().map(|(k, v)| (k.expand(groups), v.expand(groups)));
                (name.expand(groups), labels.collect())
            }
            None => {
                let ((_, first), others) = bean.properties.split_first()?;
                (format!("{}_{first}_{attribute}", bean.domain), others.to_vec())
            }
        };
        let clean = |name: &str, lowercase| match lowercase {
            true => safe_name(name).to_lowercase(),
            false => safe_name(name),
        };
        let name = Some(clean(&name, self.lowercase_names)).filter(|name| !name.is_empty())?;
        let labels = labels.into_iter().filter(|(k, v)| !k.is_empty() && !v.is_empty());
        let labels = labels.map(|(k, v)| (clean(&k.replace(':', "_"), self.lowercase_labels), v));
        let is_counter = self.infers_counters && name.ends_with("_total");
        let origin = format!("{prefix}{attribute}");
        Some(Series {
            name,
            kind: if is_counter { Kind::Counter } else { rule.kind },
            help: rule.help.as_ref().map_or_else(|| origin.clone(), |help| help.expand(groups)),
            labels: labels.collect(),
            value: value * rule.factor,
            origin,
        })
    }
}

/// Adds series to a page. Their origin distinguishes those with the same name and labels.
fn add(all: &[Series], naming: Naming, page: &mut Page) {
    let mut families = BTreeMap::<&str, Vec<&Series>>::new();
    for series in all {
        families.entry(naming.family(&series.name)).or_default().push(series);
    }
    for family in families.into_values() {
        let distinct: BTreeSet<_> = family.iter().map(|series| &series.labels).collect();
        let is_ambiguous = distinct.len() < family.len();
        for Series { name, kind, help, labels, value, origin } in family {
            let mut labels = labels.clone();
            labels.extend(is_ambiguous.then(|| ("_objectname".to_owned(), origin.clone())));
            page.family_with(naming, name, *kind, help).series.insert(("", labels), *value);
        }
    }
}

/// Returns the MBean of a metric, and the attributes that the metric has in it.
fn describe(reading: Reading) -> (ObjectName, Vec<(&'static str, Value)>) {
    let domain = reading.group.domain.to_owned();
    let name = ObjectName { domain, properties: reading.properties(), allows_more: false };
    (name, reading.attributes())
}

fn print(value: &Value) -> String {
    match value {
        Value::Long(value) => value.to_string(),
        Value::Double(value) => format!("{value:?}"),
        Value::Text(text) => text.clone(),
    }
}

fn snake_case(name: &str) -> String {
    let (mut snake, mut may_split) = (String::new(), false);
    for c in name.chars() {
        snake.extend((may_split && c.is_uppercase()).then_some('_'));
        snake.push(c.to_ascii_lowercase());
        may_split = !c.is_uppercase() && c != '_';
    }
    snake
}
