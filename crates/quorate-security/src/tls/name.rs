//! Distinguished names, spelled as Java's `X500Principal.getName()` spells them (RFC 2253). ACLs
//! and `super.users` compare this text exactly.

use std::fmt::Write;

use x509_parser::asn1_rs::{Any, Class, FromDer, Tag, ToDer};
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("0.9.2342.19200300.100.1.1", "UID"),
];

/// The text of a DER-encoded X.500 name, or `None` if it is malformed. The text can contain
/// control characters.
pub fn distinguished_name(der: &[u8]) -> Option<String> {
    match X509Name::from_der(der) {
        Ok(([], name)) if is_complete(&name) => Some(format(&name)),
        _ => None,
    }
}

/// The parser stops at a malformed attribute without an error, which would shorten the name.
pub(super) fn is_complete(name: &X509Name<'_>) -> bool {
    fn items(mut der: &[u8]) -> Option<Vec<&[u8]>> {
        let mut found = Vec::new();
        while !der.is_empty() {
            let (rest, item) = Any::from_der(der).ok()?;
            found.push(item.data);
            der = rest;
        }
        Some(found)
    }
    let encoded = Any::from_der(name.as_raw()).ok().and_then(|(_, name)| items(name.data));
    encoded.is_some_and(|sets| {
        let counts = sets.iter().map(|set| items(set).map(|attributes| attributes.len()));
        counts.eq(name.iter().map(|set| Some(set.iter().count())))
    })
}

pub(super) fn format(name: &X509Name<'_>) -> String {
    let mut parts: Vec<String> =
        name.iter().map(|set| set.iter().map(attribute).collect::<Vec<_>>().join("+")).collect();
    parts.reverse();
    parts.join(",")
}

/// The most specific common name, unescaped.
pub(super) fn common_name(name: &X509Name<'_>) -> Option<String> {
    text(name.iter_common_name().last()?.attr_value())
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> String {
    let oid = attribute.attr_type().to_id_string();
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == oid).map(|(_, keyword)| *keyword);
    if let (Some(keyword), Some(text)) = (keyword, text(attribute.attr_value())) {
        return format!("{keyword}={}", escape(&text));
    }
    let mut result = format!("{}=#", keyword.unwrap_or(&oid));
    for byte in attribute.attr_value().to_der_vec().unwrap_or_default() {
        let _ = write!(result, "{byte:02x}");
    }
    result
}

pub(super) fn text(value: &Any<'_>) -> Option<String> {
    if value.class() != Class::Universal || value.header.is_constructed() {
        return None;
    }
    match value.tag() {
        Tag::Utf8String => Some(String::from_utf8_lossy(value.data).into_owned()),
        Tag::PrintableString | Tag::Ia5String | Tag::GeneralString | Tag::T61String => {
            Some(value.data.iter().copied().map(char::from).collect())
        }
        Tag::BmpString => {
            let unit = |pair: &[u8]| pair.try_into().map_or(0xfffd, u16::from_be_bytes);
            Some(String::from_utf16_lossy(&value.data.chunks(2).map(unit).collect::<Vec<_>>()))
        }
        _ => None,
    }
}

fn escape(text: &str) -> String {
    let blank = [' ', '\r'];
    let start = text.len() - text.trim_start_matches(blank).len();
    let end = text.trim_end_matches(blank).len();
    let mut result = String::with_capacity(text.len());
    for (index, c) in text.char_indices() {
        if c == '\0' {
            result.push_str("\\00");
            continue;
        }
        if ",=+<>#;\"\\".contains(c) || !(start..end).contains(&index) {
            result.push('\\');
        }
        result.push(c);
    }
    result
}
