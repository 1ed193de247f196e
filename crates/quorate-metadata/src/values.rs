//! Reads the values of configs as Kafka does.

/// Trims like Java: ASCII control characters and spaces, but no other Unicode white space.
pub fn trim(text: &str) -> &str {
    text.trim_matches(|c| c <= ' ')
}

/// Parses `true` or `false`, in any case.
pub fn parse_bool(text: &str) -> Option<bool> {
    let is = |word| trim(text).eq_ignore_ascii_case(word);
    (is("true") || is("false")).then(|| is("true"))
}
