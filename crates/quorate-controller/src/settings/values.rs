//! Parsing and checking single config values, with Kafka's rules and messages.
//!
//! Brokers parse the stored text themselves, so nothing may pass here that Java rejects.

use quorate_metadata::values::{parse_bool, trim};

/// The type of a config, with its allowed values.
#[derive(Clone, Copy)]
pub(crate) enum Kind {
    Bool,
    /// A 32-bit integer with an inclusive minimum and maximum.
    Int(i32, i32),
    /// A 64-bit integer with an inclusive minimum.
    Long(i64),
    GzipLevel,
    Double,
    /// A floating-point number from 0 to 1.
    Ratio,
    OneOf(&'static [&'static str]),
    List,
    ListOf(&'static [&'static str]),
    /// `*`, or a list of `partition:broker`.
    Replicas,
}

/// The reason why a value is rejected.
pub(crate) struct Invalid {
    /// The value as Kafka prints it. `None` if the reason is the whole message.
    value: Option<String>,
    pub(crate) reason: String,
}

impl Invalid {
    pub(crate) fn new(value: impl ToString, reason: impl Into<String>) -> Invalid {
        Invalid { value: Some(value.to_string()), reason: reason.into() }
    }

    pub(crate) fn message(self, name: &str) -> String {
        let Invalid { value: Some(value), reason } = self else { return self.reason };
        format!("Invalid value {value} for configuration {name}: {reason}")
    }
}

impl Kind {
    pub(crate) fn check(self, name: &str, text: &str) -> Result<(), Invalid> {
        let not_a_number = |kind| Invalid::new(text, format!("Not a number of type {kind}"));
        let int = || trim(text).parse::<i32>().map_err(|_| not_a_number("INT"));
        match self {
            Kind::Bool => parse_bool(text)
                .map(drop)
                .ok_or_else(|| Invalid::new(text, "Expected value to be either true or false")),
            Kind::Int(min, max) => check_range(int()?, min, max, |value| value.to_string()),
            Kind::Long(min) => {
                let value = parse_int(text).ok_or_else(|| not_a_number("LONG"))?;
                check_range(value, min, i64::MAX, |value| value.to_string())
            }
            Kind::GzipLevel => match int()? {
                -1 | 1..=9 => Ok(()),
                level => Err(Invalid::new(level, "Value must be between 1 and 9 or equal to -1")),
            },
            Kind::Double => parse_double(text).map(drop).ok_or_else(|| not_a_number("DOUBLE")),
            Kind::Ratio => {
                let value = parse_double(text).ok_or_else(|| not_a_number("DOUBLE"))?;
                check_range(value, 0.0, 1.0, format_double)
            }
            Kind::OneOf(choices) => check_choice(trim(text), choices),
            Kind::List | Kind::ListOf(_) => {
                parse_list(text).try_for_each(|item| match (item, self) {
                    ("", _) => {
                        let reason = format!("Configuration '{name}' values must not be empty.");
                        Err(Invalid { value: None, reason })
                    }
                    (_, Kind::ListOf(choices)) => check_choice(item, choices),
                    _ => Ok(()),
                })
            }
            Kind::Replicas => check_replicas(name, text),
        }
    }
}

pub(crate) fn parse_int(text: &str) -> Option<i64> {
    trim(text).parse().ok()
}

pub(crate) fn parse_list(text: &str) -> impl Iterator<Item = &str> {
    // Around commas, Java removes only the characters of the pattern `\s`.
    let is_space = |c| matches!(c, ' ' | '\t'..='\r');
    let items = Some(trim(text)).filter(|text| !text.is_empty()).map(|text| text.split(','));
    items.into_iter().flatten().map(move |item| item.trim_matches(is_space))
}

/// Parses Java's decimal syntax. Differs from Kafka: `NaN` and hexadecimal numbers are rejected.
pub(crate) fn parse_double(text: &str) -> Option<f64> {
    let text = trim(text);
    let number = text.strip_suffix(['d', 'D', 'f', 'F']).unwrap_or(text);
    let is_decimal = number.ends_with(|c: char| c.is_ascii_digit() || c == '.');
    number.parse().ok().filter(|_| is_decimal || text.ends_with("Infinity"))
}

/// Formats a number like Java.
pub(crate) fn format_double(value: f64) -> String {
    if value == 0.0 || (1e-3..1e7).contains(&value.abs()) {
        return format!("{value:?}");
    }
    let text = format!("{value:E}").replace("inf", "Infinity");
    if text.contains('.') { text } else { text.replace('E', ".0E") }
}

fn check_range<T>(value: T, min: T, max: T, format: fn(T) -> String) -> Result<(), Invalid>
where
    T: PartialOrd + std::fmt::Display,
{
    if value < min {
        Err(Invalid::new(format(value), format!("Value must be at least {min}")))
    } else if value > max {
        Err(Invalid::new(format(value), format!("Value must be no more than {max}")))
    } else {
        Ok(())
    }
}

fn check_choice(value: &str, choices: &[&str]) -> Result<(), Invalid> {
    if choices.contains(&value) {
        return Ok(());
    }
    Err(Invalid::new(value, format!("String must be one of: {}", choices.join(", "))))
}

fn check_replicas(name: &str, text: &str) -> Result<(), Invalid> {
    let is_id = |id: &str| !id.is_empty() && id.bytes().all(|byte| byte.is_ascii_digit());
    let is_replica = |item: &str| {
        item.split_once(':').is_some_and(|(partition, broker)| is_id(partition) && is_id(broker))
    };
    if trim(text) == "*" || parse_list(text).all(|item| item.is_empty() || is_replica(item)) {
        return Ok(());
    }
    let reason = format!(
        "{name} must be the literal '*' or a list of replicas in the following format: \
         [partitionId]:[brokerId],[partitionId]:[brokerId],..."
    );
    Err(Invalid::new(format!("[{}]", parse_list(text).collect::<Vec<_>>().join(", ")), reason))
}
