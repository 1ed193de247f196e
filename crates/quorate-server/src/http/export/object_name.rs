//! JMX object names, and patterns for them.

/// `DOMAIN:KEY=VALUE,...`, with the properties in their original order.
#[derive(Debug)]
pub(super) struct ObjectName {
    pub(super) domain: String,
    pub(super) properties: Vec<(String, String)>,
    /// Whether this is a pattern with the property `*`.
    pub(super) allows_more: bool,
}

impl ObjectName {
    pub(super) fn parse(text: &str) -> Option<ObjectName> {
        let (domain, list) = if text.is_empty() { ("*", "*") } else { text.split_once(':')? };
        let (mut is_quoted, mut is_escaped) = (false, false);
        let items = list.split(|c| {
            is_quoted ^= c == '"' && !is_escaped;
            is_escaped = c == '\\' && !is_escaped;
            c == ',' && !is_quoted
        });
        let mut name =
            ObjectName { domain: domain.into(), properties: Vec::new(), allows_more: false };
        for item in items {
            match item.split_once('=') {
                None if item == "*" => name.allows_more = true,
                Some((key, value)) if !key.is_empty() => {
                    name.properties.push((key.into(), value.into()))
                }
                _ => return None,
            }
        }
        Some(name)
    }

    /// Returns whether this pattern selects `name`. The domain and values can have `*` and `?`.
    pub(super) fn matches(&self, name: &ObjectName) -> bool {
        self.compare(name, glob)
    }

    /// Compares without regard to the order of the properties. A pattern equals no name.
    pub(super) fn equals(&self, name: &ObjectName) -> bool {
        !self.allows_more && self.compare(name, |ours, theirs| ours == theirs)
    }

    pub(super) fn get(&self, key: &str) -> Option<&str> {
        self.properties.iter().find(|(known, _)| known == key).map(|(_, value)| value.as_str())
    }

    fn compare(&self, name: &ObjectName, accepts: fn(&str, &str) -> bool) -> bool {
        let has =
            |(key, ours): &(String, String)| name.get(key).is_some_and(|it| accepts(ours, it));
        (self.allows_more || self.properties.len() == name.properties.len())
            && accepts(&self.domain, &name.domain)
            && self.properties.iter().all(has)
    }
}

/// Takes at most the product of the two lengths in time.
fn glob(pattern: &str, text: &str) -> bool {
    let (pattern, text) = (pattern.as_bytes(), text.as_bytes());
    let (mut p, mut t, mut star) = (0, 0, None);
    while t < text.len() {
        match (pattern.get(p), star) {
            (Some(b'*'), _) => (p, star) = (p + 1, Some((p + 1, t))),
            (Some(&c), _) if c == b'?' || c == text[t] => (p, t) = (p + 1, t + 1),
            (_, Some((after, from))) => (p, t, star) = (after, from + 1, Some((after, from + 1))),
            (_, None) => return false,
        }
    }
    pattern[p..].iter().all(|c| *c == b'*')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_needs_a_star_to_allow_further_properties() {
        let name = ObjectName::parse("kafka.server:type=Loader,name=Level").unwrap();
        let matches = |pattern| ObjectName::parse(pattern).unwrap().matches(&name);
        for pattern in ["", "*:*", "k*.ser?er:name=L*l,type=*", "kafka.server:*,type=Loader"] {
            assert!(matches(pattern), "{pattern}");
        }
        for pattern in ["kafka.server:type=*", "kafka:*", "*:name=L*v,*", r#"*:a="b,\"c",*"#] {
            assert!(!matches(pattern), "{pattern}");
        }
        for invalid in ["kafka", "kafka:", "kafka:type", "kafka:a=b,"] {
            assert!(ObjectName::parse(invalid).is_none(), "{invalid}");
        }
    }
}
