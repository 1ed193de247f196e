//! The syntax of JAAS entries and files, with the tokens of `java.io.StreamTokenizer`.
//!
//! Any token can be part of a password, so an error gives a position and never quotes the text.

use std::collections::BTreeMap;
use std::fmt;

use crate::Secret;

/// `CLASS FLAG name=value ...;`. The flag has no effect, because these modules cannot fail.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) class: String,
    pub(super) options: BTreeMap<String, Secret>,
}

#[derive(Debug)]
pub(super) struct SyntaxError {
    line: usize,
    column: usize,
    expected: &'static str,
}

impl fmt::Display for SyntaxError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { line, column, expected } = self;
        write!(f, "invalid JAAS syntax at line {line}, column {column}: expected {expected}")
    }
}

/// Parses the value of `sasl.jaas.config`.
pub(super) fn entries(text: &str) -> Result<Vec<Entry>, SyntaxError> {
    let mut parser = Parser { text, rest: text };
    let mut entries = Vec::new();
    while !parser.at_end() {
        entries.push(parser.entry()?);
    }
    Ok(entries)
}

/// Parses a file of `NAME { entries };`.
pub(super) fn sections(text: &str) -> Result<BTreeMap<String, Vec<Entry>>, SyntaxError> {
    let mut parser = Parser { text, rest: text };
    let mut sections = BTreeMap::new();
    while !parser.at_end() {
        let start = parser;
        let name = parser.string("the name of a section")?;
        parser.expect('{', "`{`")?;
        let mut entries = Vec::new();
        while !parser.take('}') {
            entries.push(parser.entry()?);
        }
        parser.expect(';', "`;` after the section")?;
        if sections.insert(name, entries).is_some() {
            return Err(start.error("a section name that is not repeated"));
        }
    }
    Ok(sections)
}

#[derive(Clone, Copy)]
struct Parser<'a> {
    text: &'a str,
    rest: &'a str,
}

impl Parser<'_> {
    fn entry(&mut self) -> Result<Entry, SyntaxError> {
        const FLAG: &str = "required, requisite, sufficient or optional";
        let class = self.string("the class of a login module")?;
        self.skip_space();
        let start = *self;
        let flag = self.string(FLAG)?.to_ascii_lowercase();
        if !["required", "requisite", "sufficient", "optional"].contains(&flag.as_str()) {
            return Err(start.error(FLAG));
        }
        let mut options = BTreeMap::new();
        while !self.take(';') {
            let name = self.string("an option or `;`")?;
            self.expect('=', "`=`")?;
            options.insert(name, Secret::new(self.string("a value")?));
        }
        Ok(Entry { class, options })
    }

    /// A word or a quoted string.
    fn string(&mut self, expected: &'static str) -> Result<String, SyntaxError> {
        if let Some(quote) = ['"', '\''].into_iter().find(|quote| self.take(*quote)) {
            return self.quoted(quote);
        }
        let in_word = |c: char| c.is_ascii_alphanumeric() || "._-$*".contains(c) || c >= '\u{a0}';
        let length = self.rest.find(|c| !in_word(c)).unwrap_or(self.rest.len());
        let (word, rest) = self.rest.split_at(length);
        self.rest = rest;
        if word.is_empty() { Err(self.error(expected)) } else { Ok(word.to_owned()) }
    }

    fn quoted(&mut self, quote: char) -> Result<String, SyntaxError> {
        let start = *self;
        let mut value = String::new();
        loop {
            match self.next() {
                None | Some('\n' | '\r') => return Err(start.error("a closing quote on this line")),
                Some('\\') => value.extend(self.escape()),
                Some(c) if c == quote => return Ok(value),
                Some(c) => value.push(c),
            }
        }
    }

    fn escape(&mut self) -> Option<char> {
        Some(match self.next()? {
            'a' => '\x07',
            'b' => '\x08',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            first @ '0'..='7' => {
                let mut code = first.to_digit(8)?;
                for _ in 0..if first <= '3' { 2 } else { 1 } {
                    let digit = self.rest.chars().next().and_then(|c| c.to_digit(8));
                    let Some(digit) = digit else { break };
                    self.next();
                    code = code * 8 + digit;
                }
                char::from_u32(code)?
            }
            other => other,
        })
    }

    fn next(&mut self) -> Option<char> {
        let mut chars = self.rest.chars();
        let next = chars.next();
        self.rest = chars.as_str();
        next
    }

    /// Skips white space and comments. As in Java, a single `/` starts a comment too.
    fn skip_space(&mut self) {
        loop {
            self.rest = self.rest.trim_start_matches(|c| c <= ' ');
            let after = match self.rest.strip_prefix("/*") {
                Some(comment) => comment.split_once("*/"),
                None if self.rest.starts_with('/') => self.rest.split_once(['\n', '\r']),
                None => return,
            };
            self.rest = after.map_or("", |(_, rest)| rest);
        }
    }

    fn at_end(&mut self) -> bool {
        self.skip_space();
        self.rest.is_empty()
    }

    fn take(&mut self, symbol: char) -> bool {
        self.skip_space();
        self.rest.strip_prefix(symbol).map(|rest| self.rest = rest).is_some()
    }

    fn expect(&mut self, symbol: char, expected: &'static str) -> Result<(), SyntaxError> {
        if self.take(symbol) { Ok(()) } else { Err(self.error(expected)) }
    }

    fn error(&self, expected: &'static str) -> SyntaxError {
        let before = &self.text[..self.text.len() - self.rest.len()];
        let line = before.matches('\n').count() + 1;
        let column = before.chars().rev().take_while(|c| *c != '\n').count() + 1;
        SyntaxError { line, column, expected }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_read_as_java_reads_them() {
        let text = r#"a.B$C REQUIRED /* x="y" */ word=some-word_1.2 empty="" 'single'='a"b'
            escapes = "\"\\\n\101\47\400\q" // user_x="y"
            url="https://host/*path*/" twice=one twice=two;"#;
        let entries = entries(text).expect("valid");
        let options = entries[0].options.iter().map(|(k, v)| (k.as_str(), v.expose()));
        assert_eq!(entries[0].class, "a.B$C");
        assert_eq!(
            options.collect::<Vec<_>>(),
            [
                ("empty", ""),
                ("escapes", "\"\\\nA' 0q"),
                ("single", "a\"b"),
                ("twice", "two"),
                ("url", "https://host/*path*/"),
                ("word", "some-word_1.2"),
            ]
        );
    }

    #[test]
    fn errors_give_the_position_and_no_text() {
        for (text, expected) in [
            ("M hunter2;", "column 3: expected required"),
            ("M required p=\"hunter2\"", "column 23: expected an option or `;`"),
            ("M required\n p=\"hunter2;", "line 2, column 5: expected a closing quote"),
            ("M required p=a hunter2;", "expected `=`"),
            ("M required p=hunter2/x;", "expected an option or `;`"),
            ("M required hunter2=;", "expected a value"),
        ] {
            let error = entries(text).expect_err(text).to_string();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{text}: {error}");
        }
    }

    #[test]
    fn a_file_has_each_section_once() {
        let file = sections("A { M required; N optional a=b; };\n\"b.B\" {};").expect("valid");
        assert_eq!((file["A"].len(), file["b.B"].len()), (2, 0));
        for text in ["A {}; A {};", "A { M required; }", "A { M required;", "A M required;"] {
            sections(text).expect_err(text);
        }
    }
}
