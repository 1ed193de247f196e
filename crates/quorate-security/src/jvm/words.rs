//! Splits variables and argument files into options.

use std::fs;

const MAX_FILE_BYTES: u64 = 1 << 20;

/// Returns the options in a variable. An argument file that cannot be read stays as `@FILE`.
pub(super) fn of_variable(name: &str, value: &str) -> Vec<String> {
    // The JVM honours quotes in its own variables. The shell that expands the others does not.
    let words = match name.contains("JAVA_") {
        true => split(value),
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

/// Splits at white space outside quotes, and drops comments, as Java does for an argument file.
pub(super) fn split(text: &str) -> Vec<String> {
    let (mut words, mut word, mut quote) = (Vec::new(), None::<String>, None);
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match (c, quote) {
            ('"' | '\'', None) => {
                quote = Some(c);
                word.get_or_insert_default();
            }
            _ if quote == Some(c) => quote = None,
            ('\\', Some(_)) => word.get_or_insert_default().extend(chars.next()),
            ('#', None) if word.is_none() => _ = chars.find(|c| *c == '\n'),
            (_, None) if c.is_whitespace() => words.extend(word.take()),
            _ => word.get_or_insert_default().push(c),
        }
    }
    words.extend(word);
    words
}
