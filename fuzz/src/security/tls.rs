//! Distinguished names and principal mapping rules.

use quorate_security::Settings;
use quorate_security::tls::{PrincipalRules, distinguished_name};

/// Any bytes as a name, and as the value of a name's only attribute, which must stay the only one.
pub(super) fn name(data: &[u8]) {
    if let Some(text) = distinguished_name(data) {
        assert!(text.len() <= 8 * data.len() && !text.contains('\0'), "{text:?}");
    }
    let value = &data[..data.len().min(100)];
    let wrap = |tag: u8, content: &[u8]| {
        [&[tag, u8::try_from(content.len()).expect("a short value")], content].concat()
    };
    let common_name = [&[6, 3, 85, 4, 3], &wrap(12, value)[..]].concat();
    let text = distinguished_name(&wrap(48, &wrap(49, &wrap(48, &common_name)))).expect("a name");
    let (mut chars, mut unescaped) = (text["CN=".len()..].chars(), String::new());
    while let Some(c) = chars.next() {
        assert!(!",+=".contains(c), "{text:?} has another attribute");
        unescaped.push(match c {
            '\\' if chars.as_str().starts_with("00") => chars.nth(1).map_or(c, |_| '\0'),
            '\\' => chars.next().expect("an escaped character"),
            _ => c,
        });
    }
    assert_eq!(unescaped, String::from_utf8_lossy(value));
}

/// Rules, a zero byte, and a name. A final DEFAULT must not change what earlier rules decide.
pub(super) fn rules(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let (rules, name) = text.split_once('\0').unwrap_or((&text, "CN=a"));
    let parse =
        |rules: &str| PrincipalRules::new(&Settings::new([("ssl.principal.mapping.rules", rules)]));
    let rules = rules.trim_matches(|c| c <= ' ');
    let Ok(principal) = parse(rules).and_then(|rules| rules.apply(name)) else { return };
    let extended = parse(&format!("{rules},DEFAULT")).and_then(|rules| rules.apply(name));
    assert_eq!(extended, Ok(principal));
}
