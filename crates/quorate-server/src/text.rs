//! Makes text from files, peers and records safe to print.

use std::borrow::Cow;

/// The text that is printed in place of a secret, as in Kafka.
pub const HIDDEN: &str = "[hidden]";

/// Escapes line breaks, bidirectional overrides and all control characters except tab.
///
/// The escapes are JSON's, so a line of JSON keeps its meaning.
pub fn escape(text: &str) -> Cow<'_, str> {
    let is_unsafe = |c: char| {
        (c.is_control() && c != '\t')
            || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    if !text.contains(is_unsafe) {
        return text.into();
    }
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '\n' => escaped.push_str("\\n"),
            '\r' => escaped.push_str("\\r"),
            c if is_unsafe(c) => escaped.push_str(&format!("\\u{:04x}", u32::from(c))),
            c => escaped.push(c),
        }
    }
    escaped.into()
}

/// Shortens a value for an error message.
pub(crate) fn abbreviate(text: &str) -> Cow<'_, str> {
    match text.char_indices().nth(400) {
        Some((end, _)) => format!("{}...", &text[..end]).into(),
        None => text.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaping_removes_control_characters_and_preserves_json() {
        assert_eq!(escape("é\x1b[31m\n\u{9b}\u{202e}"), r"é\u001b[31m\n\u009b\u202e");
        let all: String = ('\0'..='\u{2100}').collect();
        let json = serde_json::to_string(&all).unwrap();
        assert!(!escape(&json).contains(char::is_control));
        assert_eq!(serde_json::from_str::<String>(&escape(&json)).unwrap(), all);
    }
}
