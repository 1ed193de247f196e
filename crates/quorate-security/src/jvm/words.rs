//! Splits variables and argument files into options.

use std::fs;
use std::iter::Peekable;
use std::str::Chars;

const MAX_FILE_BYTES: u64 = 1 << 20;

/// Returns the options in a variable. An argument file that cannot be read stays as `@FILE`.
pub(super) fn of_variable(name: &str, value: &str) -> Vec<String> {
    // The JVM honours quotes in its own variables. The shell that expands the others does not.
    let words = match name.contains("JAVA_") {
        true => split_variable(value),
        false => value.split_whitespace().map(str::to_owned).collect(),
    };
    let expand = |word: String| match word.strip_prefix('@').and_then(read) {
        Some(content) => split(&String::from_utf8_lossy(&content)),
        None => vec![word],
    };
    words.into_iter().flat_map(expand).collect()
}

fn read(path: &str) -> Option<Vec<u8>> {
    fs::metadata(path).ok().filter(|file| file.is_file() && file.len() <= MAX_FILE_BYTES)?;
    fs::read(path).ok()
}

/// Splits one of the JVM's own variables. It has quotes, but neither escapes nor comments.
pub(super) fn split_variable(text: &str) -> Vec<String> {
    split_words(text, false)
}

/// Splits at white space outside quotes, and drops comments, as Java does for an argument file.
pub(super) fn split(text: &str) -> Vec<String> {
    split_words(text, true)
}

fn split_words(text: &str, is_file: bool) -> Vec<String> {
    let (mut words, mut word, mut quote) = (Vec::new(), None::<String>, None);
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        match (c, quote) {
            ('"' | '\'', None) => {
                quote = Some(c);
                word.get_or_insert_default();
            }
            _ if quote == Some(c) => quote = None,
            ('\\', Some(_)) if is_file => word.get_or_insert_default().extend(unescape(&mut chars)),
            ('#', None) if is_file && word.is_none() => _ = chars.find(|c| *c == '\n'),
            (_, None) if c.is_whitespace() => words.extend(word.take()),
            _ => word.get_or_insert_default().push(c),
        }
    }
    words.extend(word);
    words
}

/// Reads what follows a backslash. At the end of a line, it joins the next without its indentation.
fn unescape(chars: &mut Peekable<Chars<'_>>) -> Option<char> {
    match chars.next()? {
        'n' => Some('\n'),
        'r' => Some('\r'),
        't' => Some('\t'),
        'f' => Some('\x0c'),
        '\n' | '\r' => {
            while chars.next_if(char::is_ascii_whitespace).is_some() {}
            None
        }
        other => Some(other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_files_have_escapes() {
        assert_eq!(split_variable(r#"-Da="p\w" '-Db=\' #c"#), [r"-Da=p\w", r"-Db=\", "#c"]);
        let file = "-Da=\"x\\ty\\\\\" # c\n\"-Db=one,\\\r\n   two\"";
        assert_eq!(split(file), ["-Da=x\ty\\", "-Db=one,two"]);
    }
}
