//! Numbers for people.

use std::fmt::Display;
use std::ops::RangeInclusive;

use quorate_controller::units::Unit;

/// Returns the parser of a flag whose bare number means seconds.
pub(crate) fn seconds<T>(range: RangeInclusive<T>) -> impl Fn(&str) -> Result<T, String> + Clone
where
    T: TryFrom<u64> + PartialOrd + Display + Clone,
{
    move |text| {
        let seconds = Unit::Seconds.parse(text).and_then(|it| it.try_into().ok());
        seconds.filter(|it| range.contains(it)).ok_or_else(|| {
            format!("expected {} to {} seconds, such as 30, 30s or 5m", range.start(), range.end())
        })
    }
}

/// Parses the rate of a plan.
pub(crate) fn rate(text: &str) -> Result<u64, String> {
    Unit::BytesPerSecond.parse(text).filter(|rate| (1 << 10..=1 << 40).contains(rate)).ok_or_else(
        || "expected bytes per second from 1KiB to 1024GiB, such as 52428800 or 50MiB".to_owned(),
    )
}

/// Bytes, with one digit after the point from a kibibyte on.
pub(crate) fn bytes(bytes: u64) -> String {
    let units =
        [(1 << 50, "PiB"), (1 << 40, "TiB"), (1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")];
    match units.iter().find(|(unit, _)| bytes >= *unit) {
        Some((unit, name)) => {
            let tenths = u128::from(bytes) * 10 / u128::from(*unit);
            format!("{}.{} {name}", tenths / 10, tenths % 10)
        }
        None => format!("{bytes} bytes"),
    }
}

/// How many of something there are.
pub(crate) fn count(n: u64, one: &str) -> String {
    match n {
        1 => format!("1 {one}"),
        n if one.ends_with("ch") => format!("{n} {one}es"),
        n => format!("{n} {one}s"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_have_the_unit_that_suits_them() {
        let shown = [0, 1023, 1024, (1 << 20) + (1 << 19), (1 << 30) - 1, u64::MAX].map(bytes);
        let expected = ["0 bytes", "1023 bytes", "1.0 KiB", "1.5 MiB", "1023.9 MiB"];
        assert_eq!(shown[..5], expected);
        assert!(shown[5].ends_with(" PiB"));
        assert_eq!(
            (count(1, "batch"), count(0, "record"), count(2, "batch")),
            ("1 batch".into(), "0 records".into(), "2 batches".into())
        );
    }
}
