//! `sasl.kerberos.principal.to.local.rules`: from a Kerberos principal to a user name.

use regex::{Regex, RegexBuilder};

/// The rules of a listener, of which the first that applies counts.
pub(super) struct Rules {
    default_realm: String,
    rules: Vec<Rule>,
}

enum Rule {
    Default,
    Custom(Box<Custom>),
}

/// `RULE:[components:format](filter)s/pattern/replacement/g/L`.
struct Custom {
    components: usize,
    format: Vec<Piece>,
    filter: Option<Regex>,
    substitution: Option<(Regex, Vec<Piece>, bool)>,
    case: Option<fn(&str) -> String>,
}

enum Piece {
    Text(char),
    Group(usize),
}

impl Rules {
    pub(super) fn parse<'a>(
        rules: impl IntoIterator<Item = &'a str>,
        default_realm: &str,
    ) -> Result<Self, String> {
        let rules = rules.into_iter().map(|text| match text {
            "DEFAULT" => Ok(Rule::Default),
            _ => match Custom::parse(text) {
                Ok(rule) => Ok(Rule::Custom(Box::new(rule))),
                Err(cause) => Err(format!("invalid rule {text:?}: {cause}")),
            },
        });
        Ok(Self {
            default_realm: default_realm.to_owned(),
            rules: rules.collect::<Result<_, _>>()?,
        })
    }

    /// The user name for `name@REALM` or `name/host@REALM`.
    pub(super) fn short_name(&self, principal: &str) -> Result<String, &'static str> {
        const MALFORMED: &str = "the Kerberos principal is not name@REALM or name/host@REALM";
        let (name, realm) = principal.split_once('@').ok_or(MALFORMED)?;
        let parts: Vec<&str> = [realm].into_iter().chain(name.split('/')).collect();
        // A backslash would hide a separator inside a component.
        if parts.len() > 3 || realm.contains(['/', '@']) || principal.contains('\\') {
            return Err(MALFORMED);
        }
        let name = self.rules.iter().find_map(|rule| match rule {
            Rule::Default => (realm == self.default_realm).then(|| parts[1].to_owned()),
            Rule::Custom(rule) => rule.apply(&parts),
        });
        match name {
            None => Err("no rule in sasl.kerberos.principal.to.local.rules applies"),
            Some(name) if name.is_empty() || name.contains(['/', '@']) => {
                Err("sasl.kerberos.principal.to.local.rules gives an empty name or one with / or @")
            }
            Some(name) => Ok(name),
        }
    }
}

impl Custom {
    fn parse(text: &str) -> Result<Self, String> {
        const SHAPE: &str = "expected RULE:[N:FORMAT](REGEX)s/PATTERN/REPLACEMENT/";
        let head = text.strip_prefix("RULE:[").and_then(|rest| rest.split_once(']'));
        let (head, mut rest) = head.ok_or(SHAPE)?;
        let (components, format) = head.split_once(':').ok_or(SHAPE)?;
        let components = components.parse().map_err(|_| SHAPE)?;
        let format = pieces(format, components, false)?;
        let mut filter = None;
        if let Some(tail) = rest.strip_prefix('(') {
            let pattern;
            (pattern, rest) = tail.split_once(')').ok_or(SHAPE)?;
            filter = Some(regex(&format!("^(?:{pattern})$"))?);
        }
        let mut substitution = None;
        if let Some(tail) = rest.strip_prefix("s/") {
            let (pattern, tail) = tail.split_once('/').ok_or(SHAPE)?;
            let (replacement, tail) = tail.split_once('/').ok_or(SHAPE)?;
            rest = tail.strip_prefix('g').unwrap_or(tail);
            let pattern = regex(pattern)?;
            let replacement = pieces(replacement, pattern.captures_len() - 1, true)?;
            substitution = Some((pattern, replacement, tail.starts_with('g')));
        }
        let case: Option<fn(&str) -> String> = match rest.strip_prefix('/').unwrap_or(rest) {
            "" => None,
            "L" => Some(str::to_lowercase),
            "U" => Some(str::to_uppercase),
            other => return Err(format!("unexpected {other:?} at the end")),
        };
        Ok(Self { components, format, filter, substitution, case })
    }

    /// `parts` is the realm, then the components.
    fn apply(&self, parts: &[&str]) -> Option<String> {
        if parts.len() - 1 != self.components {
            return None;
        }
        let mut name = fill(&self.format, |index| parts.get(index).copied());
        if self.filter.as_ref().is_some_and(|filter| !filter.is_match(&name)) {
            return None;
        }
        if let Some((pattern, replacement, all)) = &self.substitution {
            let replace = |found: &regex::Captures<'_>| {
                fill(replacement, |index| Some(found.get(index)?.as_str()))
            };
            name = pattern.replacen(&name, usize::from(!all), replace).into_owned();
        }
        Some(match self.case {
            Some(convert) => convert(&name),
            None => name,
        })
    }
}

fn regex(pattern: &str) -> Result<Regex, String> {
    RegexBuilder::new(pattern).size_limit(1 << 20).build().map_err(|error| {
        error.to_string().lines().last().unwrap_or("invalid regular expression").to_owned()
    })
}

/// Parses text with `$0` to `$last`. As in Java, a number takes digits while it names a group.
fn pieces(text: &str, last: usize, has_escapes: bool) -> Result<Vec<Piece>, String> {
    let digit = |c: &char| c.to_digit(10).map(|digit| digit as usize);
    let mut pieces = Vec::new();
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        pieces.push(match c {
            '\\' if has_escapes => Piece::Text(chars.next().ok_or("nothing follows a backslash")?),
            '$' => {
                let first = chars.next().as_ref().and_then(digit).filter(|index| *index <= last);
                let mut index = first.ok_or_else(|| format!("expected $0 to ${last}"))?;
                while let Some(next) = chars.peek().and_then(digit) {
                    let longer = index.checked_mul(10).and_then(|tens| tens.checked_add(next));
                    let Some(longer) = longer.filter(|longer| *longer <= last) else { break };
                    index = longer;
                    chars.next();
                }
                Piece::Group(index)
            }
            _ => Piece::Text(c),
        });
    }
    Ok(pieces)
}

fn fill<'a>(pieces: &[Piece], group: impl Fn(usize) -> Option<&'a str>) -> String {
    let mut text = String::new();
    for piece in pieces {
        match piece {
            Piece::Text(c) => text.push(*c),
            Piece::Group(index) => text.push_str(group(*index).unwrap_or_default()),
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_rule_that_applies_gives_the_name() {
        let rules = [
            "RULE:[1:$1@$0](.*@CORP)s/@.*///L",
            "RULE:[2:$1-$2](App\\..*)s/App\\.(.*)-.*/$1x/U",
            "RULE:[2:$1](aba)s/a/o/g",
            "RULE:[1:$1@$0](keep@.*)",
            "DEFAULT",
        ];
        let rules = Rules::parse(rules, "HOME").expect("valid");
        for (principal, expected) in [
            ("Alice@CORP", Some("alice")),
            ("App.billing/host@OTHER", Some("BILLINGX")),
            ("aba/host@OTHER", Some("obo")),
            ("kafka/host@HOME", Some("kafka")),
            ("kafka@HOME", Some("kafka")),
            ("kafka/host@OTHER", None),
            ("alice@CORP.EVIL", None),
            ("keep@HOME", None),
            ("kafka/a/b@HOME", None),
            ("kafka\\/x@HOME", None),
        ] {
            assert_eq!(rules.short_name(principal).ok().as_deref(), expected, "{principal}");
        }
    }

    #[test]
    fn invalid_rules_are_refused_at_once() {
        for rule in ["default", "RULE:[1:$2]", "RULE:[x:$1]", "RULE:[1:$1]s/a/$1/", "RULE:[1:$1]/X"]
        {
            assert!(Rules::parse([rule], "HOME").is_err(), "{rule}");
        }
    }
}
