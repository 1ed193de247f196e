//! A parser for the syntax of `java.util.Properties`.
//!
//! Kafka and Quorate must read the same values from the same file, or they would open different
//! directories. `cargo xtask properties` compares this parser with Java's.

const WHITESPACE: [char; 3] = [' ', '\t', '\x0c'];

/// One key and its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Property {
    /// The key, with escapes decoded.
    pub key: String,
    /// The value, with escapes decoded. It keeps trailing whitespace.
    pub value: String,
    /// The line on which the key starts, counted from 1.
    pub line: usize,
}

/// A `\u` without four hexadecimal digits, which is the only possible syntax error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(r"\u is not followed by four hexadecimal digits; write a literal backslash as \\")]
pub struct SyntaxError {
    /// The line on which the property starts, counted from 1.
    pub line: usize,
}

/// Parses ISO-8859-1, the encoding of Kafka's configuration and of `meta.properties`.
pub fn parse_latin1(bytes: &[u8]) -> Result<Vec<Property>, SyntaxError> {
    parse(&bytes.iter().copied().map(char::from).collect::<String>())
}

/// Returns the properties in file order. If a key is repeated, the last value applies.
///
/// An escape for an unpaired surrogate becomes U+FFFD.
pub fn parse(mut text: &str) -> Result<Vec<Property>, SyntaxError> {
    let mut properties = Vec::new();
    let mut joined = String::new();
    let (mut number, mut first) = (0, 0);
    while !text.is_empty() {
        let (line, rest) = text.split_at(text.find(['\r', '\n']).unwrap_or(text.len()));
        text = rest.strip_prefix("\r\n").or(rest.get(1..)).unwrap_or("");
        number += 1;
        let line = line.trim_start_matches(WHITESPACE);
        if joined.is_empty() {
            if line.is_empty() || line.starts_with(['#', '!']) {
                continue;
            }
            first = number;
        }
        joined.push_str(line);
        if line.bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1 {
            joined.pop();
            // A lone backslash at the end of the file defines the empty key, unless CRLF follows.
            if !text.is_empty() || (joined.is_empty() && rest == "\r\n") {
                continue;
            }
        }
        properties.push(property(&joined, first).ok_or(SyntaxError { line: first })?);
        joined.clear();
    }
    Ok(properties)
}

fn property(text: &str, line: usize) -> Option<Property> {
    let mut escaped = false;
    let end = text.find(|c| {
        let ends_key = !escaped && (c == '=' || c == ':' || WHITESPACE.contains(&c));
        escaped = !escaped && c == '\\';
        ends_key
    });
    let (key, rest) = text.split_at(end.unwrap_or(text.len()));
    let rest = rest.trim_start_matches(WHITESPACE);
    let value = rest.strip_prefix(['=', ':']).unwrap_or(rest).trim_start_matches(WHITESPACE);
    Some(Property { key: unescape(key)?, value: unescape(value)?, line })
}

fn unescape(text: &str) -> Option<String> {
    let mut units = Vec::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(mut c) = chars.next() {
        if c == '\\' {
            c = match chars.next()? {
                'u' => {
                    let unit =
                        (0..4).try_fold(0, |n, _| Some(n * 16 + chars.next()?.to_digit(16)?));
                    units.push(u16::try_from(unit?).ok()?);
                    continue;
                }
                't' => '\t',
                'n' => '\n',
                'r' => '\r',
                'f' => '\x0c',
                other => other,
            };
        }
        units.extend_from_slice(c.encode_utf16(&mut [0; 2]));
    }
    Some(String::from_utf16_lossy(&units))
}
