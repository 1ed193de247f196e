//! The sizes, rates and durations of Quorate's flags and `quorate.*` keys. This is not a stable API.

use std::borrow::Cow;

use bytesize::ByteSize;

/// Nanoseconds in a second.
const SECOND: u128 = 1_000_000_000;

/// The meaning of a bare number.
#[derive(Clone, Copy, Debug)]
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
        let duration = |unit_ns| parse_duration_ns(text)?.div_ceil(unit_ns).try_into().ok();
        text.parse().ok().or_else(|| match self {
            _ if !text.ends_with(char::is_alphabetic) => None,
            Unit::Bytes => text.parse::<ByteSize>().ok().map(|it| it.0),
            Unit::BytesPerSecond => Unit::Bytes.parse(text.strip_suffix("/s").unwrap_or(text)),
            Unit::Milliseconds => duration(SECOND / 1000),
            Unit::Seconds => duration(SECOND),
        })
    }
}

/// Reads a sum of numbers with units, such as `90 s` or `1.5h30m`.
///
/// Released configurations can have the units in any order and fractions of a day, which jiff rejects.
fn parse_duration_ns(mut text: &str) -> Option<u128> {
    let mut sum: u128 = 0;
    while !text.is_empty() {
        let (number, rest) = text.split_at(text.find(char::is_alphabetic)?);
        let unit_end = rest.find(|character: char| !character.is_alphabetic());
        let (unit, rest) = rest.split_at(unit_end.unwrap_or(rest.len()));
        sum = sum.checked_add(multiply_decimal(number.trim_end(), duration_unit_ns(unit)?)?)?;
        text = rest;
    }
    Some(sum)
}

/// Multiplies a number such as `2` or `1.5`, and rounds up. Floats could round an exact result up.
fn multiply_decimal(number: &str, factor: u128) -> Option<u128> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    if !is_digits(whole) || !is_digits(fraction) {
        return None;
    }
    let numerator: u128 = format!("{whole}{fraction}").parse().ok()?;
    let denominator = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
    Some(numerator.checked_mul(factor)?.div_ceil(denominator))
}

/// `M` is no unit, because it could mean a minute or a month.
fn duration_unit_ns(name: &str) -> Option<u128> {
    const DAY: u128 = 24 * 60 * 60 * SECOND;
    Some(match name {
        "ns" | "nsec" | "nanos" => 1,
        "us" | "µs" | "usec" => 1000,
        "ms" | "msec" | "millis" => SECOND / 1000,
        "s" | "sec" | "secs" | "second" | "seconds" => SECOND,
        "m" | "min" | "mins" | "minute" | "minutes" => 60 * SECOND,
        "h" | "hr" | "hrs" | "hour" | "hours" => 60 * 60 * SECOND,
        "d" | "day" | "days" => DAY,
        "w" | "wk" | "wks" | "week" | "weeks" => 7 * DAY,
        // On average, a month has 30.44 days and a year 365.25.
        "month" | "months" => DAY * 3044 / 100,
        "y" | "yr" | "yrs" | "year" | "years" => DAY * 36525 / 100,
        _ => return None,
    })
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
            (Unit::Milliseconds, "1.1s,100ms1s,1s99001us,1099999999ns,1100000µs", Some(1100)),
            (Unit::Seconds, "1.5d,36 hours,0.5day24h,12hr1 d,2160mins", Some(129_600)),
            (Unit::Seconds, "1w,1week,7days", Some(604_800)),
            (Unit::Seconds, "1month", Some(2_630_016)),
            (Unit::Seconds, "1y,0.5yr0.5years", Some(31_557_600)),
            (Unit::Seconds, "18446744073709551615s", Some(u64::MAX)),
            (Unit::Seconds, "1.s,.5s,1.2.3s,+1s,1m30,1m s,1m-1s,1S,1e3s", None),
            (Unit::Seconds, "99999999999999999999999999999999999y", None),
            (Unit::Seconds, ",s,-1s,1.5,5M,5MiB,1 30s,5é,18446744073709551615s1000ms", None),
        ] {
            for text in texts.split(',') {
                assert_eq!(unit.parse(text), expected, "{text}");
            }
        }
    }
}
