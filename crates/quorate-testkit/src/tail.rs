//! Follows a file that another process appends to.

use std::fs::File;
use std::io::{BufRead, BufReader, Seek, SeekFrom};
use std::path::Path;

use anyhow::{Context, Result};

/// A reader of new lines, like `tail -f`.
#[derive(Debug)]
pub struct Tail {
    reader: BufReader<File>,
    incomplete: Vec<u8>,
}

impl Tail {
    /// Opens a file at its end. Creates the file if it does not exist yet.
    pub fn open(path: &Path) -> Result<Tail> {
        let file = File::options().read(true).append(true).create(true).open(path);
        let mut file = file.with_context(|| path.display().to_string())?;
        file.seek(SeekFrom::End(0))?;
        Ok(Tail { reader: BufReader::new(file), incomplete: Vec::new() })
    }

    /// Returns the next line if it is complete. Does not wait.
    pub fn next_line(&mut self) -> Result<Option<String>> {
        self.reader.read_until(b'\n', &mut self.incomplete)?;
        let Some(line) = self.incomplete.strip_suffix(b"\n") else { return Ok(None) };
        let line = String::from_utf8_lossy(line).into_owned();
        self.incomplete.clear();
        Ok(Some(line))
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn a_new_line_counts_when_it_is_complete() {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(b"old\n").unwrap();
        let mut tail = Tail::open(file.path()).unwrap();
        file.write_all(b"begins\nen").unwrap();
        assert_eq!(tail.next_line().unwrap().as_deref(), Some("begins"));
        assert_eq!(tail.next_line().unwrap(), None);
        file.write_all(b"ds\n").unwrap();
        assert_eq!(tail.next_line().unwrap().as_deref(), Some("ends"));
    }
}
