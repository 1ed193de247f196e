//! The launcher's `server.log`. Only the thread of its queue touches the file, so a disk that
//! blocks stops nothing else.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use quorate_security::JvmOptions;
use rustix::fs::{FileType, Stat, fstat, stat};
use tracing::warn;

/// The size at which the file is rotated.
const MAX_BYTES: i64 = 100 << 20;
/// Not `.1`, which can be one of Log4j's files.
const PREVIOUS: &str = ".previous";
/// The time between two looks at a full file that another process writes too.
const SHARED_INTERVAL: Duration = Duration::from_secs(60);

pub(crate) struct LogFile {
    path: PathBuf,
    /// Whether stderr is `/dev/null`. It then becomes the file, to keep the message of a crash.
    replaces_stderr: bool,
    file: Option<File>,
    /// The time before which a full file is not rotated.
    shared_until: Instant,
    is_failing: bool,
}

impl LogFile {
    /// Chooses the file that Java would write. Service units for Kafka often discard stderr, and
    /// then get a file even if the Log4j configuration names none.
    pub(crate) fn select(options: &JvmOptions) -> Option<LogFile> {
        let device = |file: Stat| (FileType::from_raw_mode(file.st_mode), file.st_rdev);
        let replaces_stderr =
            stat("/dev/null").is_ok_and(|null| fstat(io::stderr()).map(device) == Ok(device(null)));
        let path = match quorate_server::process::server_log(options) {
            Some(path) => path,
            None if replaces_stderr => {
                let directory = options.get("kafka.logs.dir").filter(|dir| !dir.is_empty())?;
                Path::new(directory).join("server.log")
            }
            None => return None,
        };
        let shared_until = Instant::now();
        Some(LogFile { path, replaces_stderr, file: None, shared_until, is_failing: false })
    }

    pub(crate) fn replaces_stderr(&self) -> bool {
        self.replaces_stderr
    }

    fn append(&mut self, line: &[u8]) -> io::Result<()> {
        let mut current = stat(&self.path).ok();
        if let Some(file) = current {
            // The service redirects stderr there, so the file has the line already.
            if !self.replaces_stderr && is_same(io::stderr(), &file) {
                return Ok(());
            }
            // Opening a named pipe could block forever.
            if !FileType::from_raw_mode(file.st_mode).is_file() {
                return Err(io::Error::other("it is not a regular file"));
            }
            if file.st_size >= MAX_BYTES && self.rotate(&file)? {
                current = None;
            }
        }
        // Another program can have moved the file.
        let file = match (&mut self.file, current) {
            (Some(file), Some(current)) if is_same(&*file, &current) => file,
            _ => self.file.insert(self.open()?),
        };
        file.write_all(line)
    }

    fn open(&self) -> io::Result<File> {
        if let Some(directory) = self.path.parent() {
            fs::create_dir_all(directory)?;
        }
        let file = OpenOptions::new().append(true).create(true).open(&self.path)?;
        if self.replaces_stderr {
            rustix::stdio::dup2_stderr(&file)?;
        }
        Ok(file)
    }

    /// Returns whether it has moved the file. A broker from the same installation writes the same
    /// file by default. Its Log4j then rotates it, and a rotation here would delete its lines.
    fn rotate(&mut self, file: &Stat) -> io::Result<bool> {
        if Instant::now() < self.shared_until {
            return Ok(false);
        }
        if has_other_writer(file) {
            self.shared_until = Instant::now() + SHARED_INTERVAL;
            return Ok(false);
        }
        // A symbolic link stays, so that the log stays on its disk.
        let target = fs::canonicalize(&self.path)?;
        let mut previous = target.clone().into_os_string();
        previous.push(PREVIOUS);
        fs::rename(target, previous)?;
        Ok(true)
    }
}

impl Write for LogFile {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let result = self.append(line);
        if let Err(error) = &result
            && !self.is_failing
            && !self.replaces_stderr
        {
            warn!(path = %self.path.display(), %error, "cannot write the log file; stderr has the log");
        }
        self.is_failing = result.is_err();
        // Containers often name a file that could never be written. That is no loss to alert on.
        let is_loss = self.replaces_stderr || self.file.is_some();
        if is_loss {
            result?;
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Whether an open file is the one that `other` describes.
pub(crate) fn is_same(file: impl AsFd, other: &Stat) -> bool {
    fstat(file).is_ok_and(|file| (file.st_dev, file.st_ino) == (other.st_dev, other.st_ino))
}

/// Looks through the descriptors of all processes that this user may inspect.
fn has_other_writer(file: &Stat) -> bool {
    let own = PathBuf::from(format!("/proc/{}/fd", std::process::id()));
    let Ok(descriptors) = glob::glob("/proc/[0-9]*/fd/*") else { return false };
    descriptors.flatten().filter(|link| !link.starts_with(&own)).any(|link| {
        // The mode of the link is that of the descriptor. Log collectors only read.
        let is_writable = link.symlink_metadata().is_ok_and(|link| link.mode() & 0o200 != 0);
        is_writable
            && stat(&link)
                .is_ok_and(|open| (open.st_dev, open.st_ino) == (file.st_dev, file.st_ino))
    })
}
