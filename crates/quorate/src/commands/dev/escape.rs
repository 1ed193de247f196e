//! Escaping of paths for properties files and shell commands.

use std::path::Path;

/// Escapes an absolute path as the value of a Java property.
pub(super) fn property(path: &Path) -> String {
    let escape = |unit: u16| match u8::try_from(unit) {
        Ok(byte @ b' '..=b'~') if byte != b'\\' => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    };
    path.to_string_lossy().encode_utf16().map(escape).collect()
}

/// Quotes an argument for a POSIX shell, if it needs quoting.
pub(super) fn shell(argument: &str) -> String {
    match argument.chars().all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c)) {
        true => argument.to_owned(),
        false => format!("'{}'", argument.replace('\'', r"'\''")),
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    #[test]
    fn a_shell_reads_the_argument_back() {
        for argument in ["/tmp/plain-1.x", "/it's a $HOME/*\\"] {
            let script = format!("printf %s {}", super::shell(argument));
            let output = Command::new("sh").args(["-c", &script]).output().expect("a shell");
            assert_eq!(output.stdout, argument.as_bytes());
        }
    }
}
