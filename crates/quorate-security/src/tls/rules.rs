//! `ssl.principal.mapping.rules`: from a distinguished name to a principal's name.

use regex::Regex;

use crate::pattern::{Pattern, Replacement};
use crate::{SecurityError, Settings};

const KEY: &str = "ssl.principal.mapping.rules";

/// The rules of `ssl.principal.mapping.rules`. The first rule that matches the whole name applies.
///
/// ```
/// use quorate_security::{Settings, tls::PrincipalRules};
///
/// let settings = Settings::new([("ssl.principal.mapping.rules", "RULE:^CN=(.*?),.*$/$1/L,DEFAULT")]);
/// assert_eq!(PrincipalRules::new(&settings)?.apply("CN=Alice,O=Example")?, "alice");
/// # Ok::<(), quorate_security::SecurityError>(())
/// ```
#[derive(Debug, Clone)]
pub struct PrincipalRules {
    full_key: String,
    rules: Vec<Rule>,
}

#[derive(Debug, Clone)]
enum Rule {
    Default,
    Replace { pattern: Pattern, replacement: Replacement, case: Case },
}

#[derive(Debug, Clone, Copy)]
enum Case {
    Keep,
    Lower,
    Upper,
}

impl PrincipalRules {
    /// Parses the setting. Java's lookaround, backreferences and possessive quantifiers are refused.
    pub fn new(settings: &Settings) -> Result<Self, SecurityError> {
        let mut rest = settings.get(KEY).unwrap_or("DEFAULT");
        let mut rules = Vec::new();
        loop {
            rest = rest.trim_start_matches(|c| c == ',' || is_space(c));
            if rest.is_empty() {
                return Ok(Self { full_key: settings.full_key(KEY).to_owned(), rules });
            }
            let (rule, after) = parse_rule(rest).map_err(|cause| {
                let cause = format!("the rule at {rest:?} {cause}");
                let next_step =
                    "write DEFAULT or RULE:pattern/replacement/[LU], separated by commas";
                settings.error(KEY, cause, next_step)
            })?;
            rules.push(rule);
            rest = after;
        }
    }

    /// The principal's name for a distinguished name.
    pub fn apply(&self, name: &str) -> Result<String, SecurityError> {
        let error =
            |cause| SecurityError::new(&self.full_key, cause, "add a rule for it, or DEFAULT");
        for rule in &self.rules {
            let Rule::Replace { pattern, replacement, case } = rule else {
                return Ok(name.to_owned());
            };
            if !pattern.whole.is_match(name) {
                continue;
            }
            if pattern.folds_unlike_java(name) {
                return Err(error(format!("{name:?} has a letter that only resembles K or s")));
            }
            let result = replace_all(&pattern.search, name, replacement);
            return Ok(match case {
                Case::Keep => result,
                Case::Lower => result.to_lowercase(),
                Case::Upper => result.to_uppercase(),
            });
        }
        Err(error(format!("no rule applies to {name:?}")))
    }
}

fn is_space(c: char) -> bool {
    matches!(c, ' ' | '\t'..='\r')
}

/// The first rule, and the text after it.
fn parse_rule(text: &str) -> Result<(Rule, &str), String> {
    let (rule, rest) = if let Some(rest) = text.strip_prefix("DEFAULT") {
        (Rule::Default, rest)
    } else {
        let rest = text.strip_prefix("RULE:").ok_or("starts with neither RULE: nor DEFAULT")?;
        let (pattern, rest) = until_slash(rest).ok_or("has no slash after the pattern")?;
        let (replacement, rest) = until_slash(rest).ok_or("has no slash after the replacement")?;
        let (case, rest) = match rest.split_at_checked(1) {
            Some(("L", rest)) => (Case::Lower, rest),
            Some(("U", rest)) => (Case::Upper, rest),
            _ => (Case::Keep, rest),
        };
        let pattern = Pattern::new(pattern)?;
        let replacement = Replacement::new(replacement, &pattern.search)?;
        (Rule::Replace { pattern, replacement, case }, rest)
    };
    match rest.trim_start_matches(is_space) {
        rest if rest.is_empty() || rest.starts_with(',') => Ok((rule, rest)),
        rest => Err(format!("is followed by {rest:?}")),
    }
}

/// Splits at the first slash that no backslash escapes.
fn until_slash(text: &str) -> Option<(&str, &str)> {
    let mut chars = text.char_indices();
    loop {
        match chars.next()? {
            (index, '/') => return Some((&text[..index], &text[index + 1..])),
            (_, '\\') => drop(chars.next()),
            _ => {}
        }
    }
}

/// Java's `String.replaceAll`, which also replaces an empty match right after another match.
fn replace_all(pattern: &Regex, text: &str, replacement: &Replacement) -> String {
    let mut result = String::new();
    let (mut copied, mut next) = (0, Some(0));
    while let Some(groups) = next.and_then(|start| pattern.captures_at(text, start)) {
        let found = groups.get_match();
        result.push_str(&text[copied..found.start()]);
        result += &replacement.expand(&groups);
        copied = found.end();
        next = match found.is_empty() {
            true => text[copied..].chars().next().map(|c| copied + c.len_utf8()),
            false => Some(copied),
        };
    }
    result + &text[copied..]
}
