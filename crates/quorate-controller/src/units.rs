//! The sizes, rates and durations of Quorate's flags and `quorate.*` keys. This is not a stable API.

use std::borrow::Cow;

use bytesize::ByteSize;

/// humantime can panic on a sum of exactly `u64::MAX` seconds, which takes more text than this.
const MAX_DURATION_BYTES: usize = 20;

/// The meaning of a bare number.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Unit {
    /// A size. K, M, G and T are decimal, and Ki, Mi, Gi and Ti are binary.
    Bytes,
    /// A size with an optional `/s`.
    BytesPerSecond,
    /// A duration, rounded up to milliseconds.
    Milliseconds,
    /// A duration, rounded up to seconds.
    Seconds,
}

impl Unit {
    /// Returns the unit of one of Quorate's own keys. Kafka's keys take only what Kafka takes.
    pub fn of(key: &str) -> Option<Unit> {
        match key.strip_prefix("quorate.")?.rsplit('.').next()? {
            "bytes" => Some(Unit::Bytes),
            "rate" | "second" => Some(Unit::BytesPerSecond),
            "ms" => Some(Unit::Milliseconds),
            _ => None,
        }
    }

    /// Reads a bare integer, or a number with a unit.
    pub fn parse(self, text: &str) -> Option<u64> {
        let text = text.trim();
        let duration = |unit_ns| {
            // To humantime, M is a month, and "1 30s" is 130 s.
            let mut after_spaces = text.split_whitespace().skip(1);
            let is_clear = text.len() <= MAX_DURATION_BYTES
                && !text.contains('M')
                && after_spaces.all(|it| it.starts_with(char::is_alphabetic));
            let duration = is_clear.then(|| humantime::parse_duration(text))?.ok()?;
            duration.as_nanos().div_ceil(unit_ns).try_into().ok()
        };
        text.parse().ok().or_else(|| match self {
            _ if !text.ends_with(char::is_alphabetic) => None,
            Unit::Bytes => text.parse::<ByteSize>().ok().map(|it| it.0),
            Unit::BytesPerSecond => Unit::Bytes.parse(text.strip_suffix("/s").unwrap_or(text)),
            Unit::Milliseconds => duration(1_000_000),
            Unit::Seconds => duration(1_000_000_000),
        })
    }
}

/// Replaces a key's value by the bare number, if it has a unit that the key accepts.
pub fn bare<'a>(key: &str, text: &'a str) -> Cow<'a, str> {
    Unit::of(key).and_then(|unit| unit.parse(text)).map_or(text.into(), |it| it.to_string().into())
}

/// Returns the end of a message about the range of a key.
pub fn hint(key: &str) -> &'static str {
    match Unit::of(key) {
        Some(Unit::Bytes | Unit::BytesPerSecond) => "; it can have a unit, as in 50MiB",
        Some(Unit::Milliseconds | Unit::Seconds) => "; it can have a unit, as in 30s, 10m or 1h",
        None => "",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_are_read_and_bare_numbers_keep_their_meaning() {
        for (unit, texts, expected) in [
            (Unit::BytesPerSecond, "50M,50mb,50MB,50 MB,50000000,50000KB", Some(50_000_000)),
            (Unit::BytesPerSecond, "50Mi,50MiB,50MiB/s,51200KiB", Some(50 << 20)),
            (Unit::BytesPerSecond, "1.5GiB", Some(3 << 29)),
            (Unit::BytesPerSecond, ",MiB,-1,-1MiB,1.5,50Mbit,50MiB/h,5s,NaN,5é", None),
            (Unit::Bytes, "1MiB/s", None),
            (Unit::Seconds, "90,90s,90 s,1.5m,1m30s,89001ms", Some(90)),
            (Unit::Milliseconds, "3600000,1h,60min", Some(3_600_000)),
            (Unit::Seconds, ",s,-1s,1.5,5M,5MiB,1 30s,5é,18446744073709551615s1000ms", None),
        ] {
            for text in texts.split(',') {
                assert_eq!(unit.parse(text), expected, "{text}");
            }
        }
    }
}
