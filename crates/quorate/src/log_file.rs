//! `server.log` in place of a discarded stderr. Service units for Kafka often discard it, because
//! Java writes that file.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use rustix::fs::{FileType, Stat, fstat, stat};

/// The size at which the file is rotated.
const MAX_BYTES: i64 = 100 << 20;
/// Not `server.log.1`, which can be one of Log4j's files.
const PREVIOUS: &str = "server.log.previous";

static PATH: OnceLock<PathBuf> = OnceLock::new();

/// If stderr is `/dev/null`, points it at `server.log` in `directory`.
pub(crate) fn replace_discarded_stderr(directory: &Path) {
    let device = |it: Stat| (FileType::from_raw_mode(it.st_mode), it.st_rdev);
    if stat("/dev/null").is_ok_and(|null| fstat(io::stderr()).map(device) == Ok(device(null))) {
        // A failure stops nothing, and there is no place to report it.
        let _ = fs::create_dir_all(directory);
        let _ = attach(PATH.get_or_init(|| directory.join("server.log")));
    }
}

/// Makes stderr the file at `path`, also after another program has moved it. Rotates a full file.
fn attach(path: &Path) -> io::Result<()> {
    let identity = |it: Stat| (it.st_dev, it.st_ino);
    match stat(path) {
        // Opening a named pipe could block forever.
        Ok(file) if !FileType::from_raw_mode(file.st_mode).is_file() => {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        Ok(file) if file.st_size >= MAX_BYTES => fs::rename(path, path.with_file_name(PREVIOUS))?,
        Ok(file) if identity(file) == identity(fstat(io::stderr())?) => return Ok(()),
        _ => {}
    }
    let file = OpenOptions::new().append(true).create(true).open(path)?;
    Ok(rustix::stdio::dup2_stderr(file)?)
}

/// Writes to stderr, and keeps `server.log` within its limit if that has replaced it.
pub(crate) struct Stderr;

impl Write for Stderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if let Some(path) = PATH.get() {
            attach(path)?;
        }
        io::stderr().write(line)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
