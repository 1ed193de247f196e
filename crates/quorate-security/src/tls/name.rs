//! Distinguished names, spelled as Java's `X500Principal.getName()` spells them (RFC 2253). ACLs
//! and `super.users` compare this text exactly.

use std::fmt::Write;

use unicode_normalization::UnicodeNormalization;
use x509_parser::asn1_rs::{Any, Class, FromDer, Tag, ToDer};
use x509_parser::oid_registry::OID_X509_COMMON_NAME;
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
    let encoded = Any::from_der(name.as_raw()).ok().and_then(|(_, name)| items(name.data));
    encoded.is_some_and(|sets| {
        let counts = sets.iter().map(|set| items(set.data).map(|attributes| attributes.len()));
        counts.eq(name.iter().map(|set| Some(set.iter().count())))
    })
}

/// Splits concatenated DER values.
pub(super) fn items(mut der: &[u8]) -> Option<Vec<Any<'_>>> {
    let mut found = Vec::new();
    while !der.is_empty() {
        let (rest, item) = Any::from_der(der).ok()?;
        found.push(item);
        der = rest;
    }
    Some(found)
}

/// A name in the form in which Java compares it, most general part first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Canonical(Vec<Vec<(String, Value)>>);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Value {
    /// Without differences of case, spacing and Unicode composition.
    Text(String),
    Encoded(Vec<u8>),
}

impl Canonical {
    pub(super) fn of(name: &X509Name<'_>) -> Self {
        let attribute = |attribute: &AttributeTypeAndValue<'_>| {
            let (oid, value) = (attribute.attr_type().to_id_string(), attribute.attr_value());
            let is_text = matches!(value.tag(), Tag::Utf8String | Tag::PrintableString)
                && KEYWORDS.iter().any(|(known, _)| *known == oid);
            let value = match text(value).filter(|_| is_text) {
                Some(text) => {
                    let words = Vec::from_iter(text.split(' ').filter(|word| !word.is_empty()));
                    let joined = words.join(" ");
                    let trimmed = joined.trim_matches(|c| c <= ' ');
                    Value::Text(trimmed.to_uppercase().to_lowercase().nfkd().collect())
                }
                None => Value::Encoded(value.to_der_vec().unwrap_or_default()),
            };
            (oid, value)
        };
        let mut parts =
            Vec::from_iter(name.iter().map(|set| Vec::from_iter(set.iter().map(attribute))));
        parts.iter_mut().for_each(|set| set.sort());
        Self(parts)
    }

    pub(super) fn is_within(&self, base: &Self) -> bool {
        self.0.starts_with(&base.0)
    }
}

pub(super) fn format(name: &X509Name<'_>) -> String {
    let mut parts: Vec<String> =
        name.iter().map(|set| set.iter().map(attribute).collect::<Vec<_>>().join("+")).collect();
    parts.reverse();
    parts.join(",")
}

/// The common name that Java checks, unescaped: the first in the last part that has one.
pub(super) fn common_name(name: &X509Name<'_>) -> Option<String> {
    let is_common = |it: &&AttributeTypeAndValue<'_>| *it.attr_type() == OID_X509_COMMON_NAME;
    text(name.iter().filter_map(|set| set.iter().find(is_common)).last()?.attr_value())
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
