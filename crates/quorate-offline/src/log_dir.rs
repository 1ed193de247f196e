//! Lists and reads the files of a log, which may be damaged or changing. Nothing is locked.

use std::io::{self, BufReader, Read};
use std::path::Path;

pub(crate) use quorate_storage::log_dir::{LogDir, Unreadable};
use quorate_storage::{File, FileSystem, LogBatch, OpenHow};

use crate::{OnProgress, Progress};

/// Reads a segment. It continues after a batch with a wrong checksum, and ends at any other error.
pub(crate) fn batches<F: FileSystem>(
    fs: &F,
    path: &Path,
    progress: OnProgress<'_>,
) -> impl Iterator<Item = Result<LogBatch, Unreadable>> {
    quorate_storage::log_dir::batches(fs, path, move |path, bytes| {
        progress(Progress::File { path, bytes })
    })
}

/// Opens any file for sequential reading.
pub(crate) fn reader<F: FileSystem>(fs: &F, path: &Path) -> io::Result<BufReader<Reader>> {
    Ok(BufReader::new(Reader { file: Box::new(fs.open(path, OpenHow::Read)?), position: 0 }))
}

pub(crate) struct Reader {
    file: Box<dyn File>,
    position: u64,
}

impl Read for Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read_at(buffer, self.position)?;
        self.position += count as u64;
        Ok(count)
    }
}
