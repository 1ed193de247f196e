//! Java's regular expressions, translated for the `regex` crate. A construct that would match
//! differently is rewritten or refused, because the result can decide who a peer is.

use std::iter::Peekable;
use std::str::Chars;

use regex::{Captures, Regex, RegexBuilder};

const MAX_COMPILED_BYTES: usize = 1 << 20;

const POSIX_CLASSES: [&str; 13] = [
    "Lower", "Upper", "ASCII", "Alpha", "Digit", "Alnum", "Punct", "Graph", "Print", "Blank",
    "Cntrl", "XDigit", "Space",
];

#[derive(Debug, Clone)]
pub(crate) struct Pattern {
    pub(crate) search: Regex,
    pub(crate) whole: Regex,
    ignores_case: bool,
}

impl Pattern {
    /// The error continues "the rule".
    pub(crate) fn new(java: &str) -> Result<Self, String> {
        let (output, ignores_case) = translate(java)?;
        Ok(Self {
            search: compile(&output, MAX_COMPILED_BYTES)?,
            whole: compile(&format!(r"\A(?:{output})\z"), MAX_COMPILED_BYTES)?,
            ignores_case,
        })
    }

    /// Java's `(?i)` covers only ASCII. Here it also equates the Kelvin sign with k, and ſ with s.
    pub(crate) fn folds_unlike_java(&self, text: &str) -> bool {
        self.ignores_case && text.contains(['\u{212a}', 'ſ'])
    }
}

/// Compiles a pattern that must match a whole text, within `max_bytes` of memory. The error
/// continues "the rule".
pub fn whole(java: &str, max_bytes: usize) -> Result<Regex, String> {
    compile(&format!(r"\A(?:{})\z", translate(java)?.0), max_bytes)
}

/// A template in the syntax of Java's `Matcher.appendReplacement`.
#[derive(Debug, Clone)]
pub struct Replacement(Vec<Piece>);

#[derive(Debug, Clone, Copy)]
enum Piece {
    Literal(char),
    Group(usize),
    /// A `$` in front of the number of a group that does not exist.
    MissingGroup,
}

impl Replacement {
    /// As in Kafka, a reference to a group that does not exist is literal text, unless the pattern
    /// has no group. The error continues "the rule".
    pub fn new(text: &str, pattern: &Regex) -> Result<Self, String> {
        let groups = pattern.captures_len() - 1;
        let digit = |c: &char| c.to_digit(10).map(|digit| digit as usize);
        let (mut chars, mut pieces) = (text.chars().peekable(), Vec::new());
        while let Some(c) = chars.next() {
            pieces.push(match (c, chars.peek().and_then(digit)) {
                ('\\', _) => Piece::Literal(chars.next().ok_or("ends with a backslash")?),
                ('$', Some(first)) if first <= groups => {
                    let mut group = 0;
                    while let Some(next) = chars.peek().and_then(digit)
                        && group * 10 + next <= groups
                    {
                        group = group * 10 + next;
                        chars.next();
                    }
                    Piece::Group(group)
                }
                ('$', Some(_)) if groups > 0 => Piece::MissingGroup,
                ('$', _) => {
                    let rest: String = chars.clone().collect();
                    let name =
                        rest.strip_prefix('{').and_then(|rest| Some(rest.split_once('}')?.0));
                    let group =
                        pattern.capture_names().position(|known| known.is_some() && known == name);
                    chars.find(|&c| c == '}');
                    Piece::Group(group.ok_or("has a $ that refers to no group")?)
                }
                (c, _) => Piece::Literal(c),
            });
        }
        Ok(Self(pieces))
    }

    /// Returns whether the template refers to a group that the pattern lacks.
    pub fn has_missing_group(&self) -> bool {
        self.0.iter().any(|piece| matches!(piece, Piece::MissingGroup))
    }

    /// Fills in the groups of a match.
    pub fn expand(&self, groups: &Captures<'_>) -> String {
        let mut text = String::new();
        for piece in &self.0 {
            match *piece {
                Piece::Literal(c) => text.push(c),
                Piece::Group(index) => text.extend(groups.get(index).map(|group| group.as_str())),
                Piece::MissingGroup => text.push('$'),
            }
        }
        text
    }
}

/// Returns the translation, and whether it ignores case anywhere.
fn translate(java: &str) -> Result<(String, bool), String> {
    let mut translator = Translator {
        input: java.chars().peekable(),
        output: String::new(),
        ignores_case: false,
        dot_all: vec![false],
    };
    translator.run()?;
    if translator.ignores_case && !java.is_ascii() {
        return Err(unsupported("(?i) with letters outside ASCII"));
    }
    Ok((translator.output, translator.ignores_case))
}

fn compile(text: &str, max_bytes: usize) -> Result<Regex, String> {
    let regex = RegexBuilder::new(text).size_limit(max_bytes).dfa_size_limit(max_bytes).build();
    regex.map_err(|error| {
        let error = error.to_string();
        let cause = error.lines().last().unwrap_or_default().trim_start_matches("error: ");
        format!("has an invalid or unsupported pattern ({cause})")
    })
}

fn unsupported(what: &str) -> String {
    format!("uses {what}, which is not supported")
}

struct Translator<'a> {
    input: Peekable<Chars<'a>>,
    output: String,
    ignores_case: bool,
    /// The flag `s`, for each open group.
    dot_all: Vec<bool>,
}

impl Translator<'_> {
    fn run(&mut self) -> Result<(), String> {
        // The number of open character classes.
        let mut depth = 0;
        while let Some(c) = self.input.next() {
            match c {
                '\\' => self.escape()?,
                '[' => {
                    depth += 1;
                    self.output.push('[');
                    self.output.extend(self.input.next_if_eq(&'^'));
                    if let Some(c) = self.input.next_if(|&c| c == ']' || c == ':') {
                        self.literal(c);
                    }
                }
                ']' if depth > 0 => {
                    depth -= 1;
                    self.output.push(']');
                }
                '~' => self.literal(c),
                '-' if depth > 0 && self.input.peek() == Some(&'-') => {
                    return Err(unsupported("-- in a character class"));
                }
                _ if depth > 0 => self.output.push(c),
                '.' if self.dot_all.last() == Some(&true) => self.output.push_str("(?s:.)"),
                '.' => self.output.push_str(r"[^\n\r\x{85}\x{2028}\x{2029}]"),
                '(' => self.group()?,
                ')' => {
                    self.dot_all.pop();
                    self.output.push(')');
                }
                '*' | '+' | '?' | '}' if self.input.peek() == Some(&'+') => {
                    return Err(unsupported("a possessive quantifier"));
                }
                _ => self.output.push(c),
            }
        }
        Ok(())
    }

    fn literal(&mut self, c: char) {
        self.output.push_str(&regex::escape(c.encode_utf8(&mut [0; 4])).replace(':', r"\:"));
    }

    fn group(&mut self) -> Result<(), String> {
        let mut dot_all = self.dot_all.last() == Some(&true);
        self.output.push('(');
        if self.input.next_if_eq(&'?').is_some() {
            self.output.push('?');
            let mut enable = true;
            while let Some(flag) = self.input.next_if(|&c| c.is_ascii_alphabetic() || c == '-') {
                match flag {
                    '-' => enable = false,
                    'i' => self.ignores_case = true,
                    's' => dot_all = enable,
                    _ => return Err(unsupported(&format!("the flag {flag}"))),
                }
                self.output.push(flag);
            }
            // Flags without a colon last until the end of the enclosing group.
            if self.input.next_if_eq(&')').is_some() {
                self.output.push(')');
                self.dot_all.pop();
            }
        }
        self.dot_all.push(dot_all);
        Ok(())
    }

    fn escape(&mut self) -> Result<(), String> {
        let c = self.input.next().ok_or("ends with a backslash")?;
        let text = match c {
            'd' => "[[:digit:]]",
            'D' => "[[:^digit:]]",
            'w' => "[[:word:]]",
            'W' => "[[:^word:]]",
            's' => "[[:space:]]",
            'S' => "[[:^space:]]",
            'b' => r"(?-u:\b)",
            'Q' => {
                while let Some(c) = self.input.next() {
                    if c == '\\' && self.input.next_if_eq(&'E').is_some() {
                        break;
                    }
                    self.literal(c);
                }
                ""
            }
            'p' | 'P' if self.input.next_if_eq(&'{').is_some() => {
                let name: String = self.input.by_ref().take_while(|&c| c != '}').collect();
                let negation = if c == 'P' { "^" } else { "" };
                &match POSIX_CLASSES.contains(&name.as_str()) {
                    true => format!("[[:{negation}{}:]]", name.to_ascii_lowercase()),
                    false => format!(r"\{c}{{{name}}}"),
                }
            }
            't' | 'n' | 'r' | 'f' | 'a' | 'x' | 'u' | 'A' | 'z' | 'p' | 'P' => &format!(r"\{c}"),
            _ if c.is_ascii_alphanumeric() => return Err(unsupported(&format!(r"\{c}"))),
            _ => {
                self.literal(c);
                ""
            }
        };
        self.output.push_str(text);
        Ok(())
    }
}
