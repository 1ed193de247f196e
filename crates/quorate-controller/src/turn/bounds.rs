//! Bounds on the values that responses and reports carry.

/// Hosts and racks come from brokers, and can be far longer than is useful.
const MAX_TEXT_CHARS: usize = 255;

pub(crate) fn shorten(text: &str) -> String {
    text.chars().take(MAX_TEXT_CHARS).collect()
}

pub(crate) fn count(number: impl TryInto<i32>) -> i32 {
    number.try_into().unwrap_or(i32::MAX)
}
