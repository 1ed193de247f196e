//! Kafka's frames: a length in four bytes, big end first, and as many bytes.
//!
//! Memory follows the bytes received, not the announced size. A frame gets 64 KiB at first and up
//! to 2 MiB once those have arrived; after that its buffer doubles whenever it is full. A request
//! that exceeds its connection's own buffer also needs a share of a common budget.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use quorate_wire::frame::{FrameError as SizeError, SIZE_LEN, frame_size};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// What each connection reads into; most requests fit.
pub(crate) const OWN_BUFFER: usize = 4 << 10;
/// What a larger frame gets at first.
const FIRST_SHARE: usize = 64 << 10;
/// The second allocation. A Fetch response of the default size fits without further copying.
const SECOND_SHARE: usize = 2 << 20;
/// How many slices one system call writes.
const SLICES: usize = 64;

/// Bytes that all connections of a process may hold at a time.
#[derive(Clone, Debug)]
pub(crate) struct Budget {
    permits: Arc<Semaphore>,
    total: usize,
}

impl Budget {
    pub(crate) fn new(bytes: usize) -> Budget {
        let total = bytes.min(Semaphore::MAX_PERMITS);
        Budget { permits: Arc::new(Semaphore::new(total)), total }
    }

    pub(crate) fn total(&self) -> usize {
        self.total
    }

    /// A share at once, or none. What is larger than the whole budget takes the whole budget.
    pub(crate) fn try_take(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        self.permits.clone().try_acquire_many_owned(self.permits_for(bytes)).ok()
    }

    pub(crate) async fn take(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        self.permits.clone().acquire_many_owned(self.permits_for(bytes)).await.ok()
    }

    fn permits_for(&self, bytes: usize) -> u32 {
        u32::try_from(bytes.min(self.total)).unwrap_or(u32::MAX)
    }
}

/// Why there is no frame.
#[derive(Debug)]
pub(crate) enum FrameError {
    /// The other side ended the connection between two frames.
    Closed,
    /// The other side ended the connection within a frame.
    CutShort { have: usize, announced: usize },
    /// The length is not above 0, above the limit, or no length at all.
    Size(SizeError),
    /// The connection failed.
    Io(io::Error),
}

impl fmt::Display for FrameError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FrameError::Closed => f.write_str("the connection was closed"),
            FrameError::CutShort { have, announced } => {
                write!(
                    f,
                    "the connection was closed after {have} bytes of a {announced}-byte frame"
                )
            }
            FrameError::Size(SizeError::Tls) => {
                f.write_str("looks like TLS on a plaintext listener")
            }
            FrameError::Size(SizeError::Http) => f.write_str("looks like HTTP"),
            FrameError::Size(error) => write!(f, "{error}"),
            FrameError::Io(error) => write!(f, "{error}"),
        }
    }
}

/// One frame without its length, and its share of the budget.
#[derive(Debug)]
pub(crate) struct Frame {
    pub(crate) bytes: Bytes,
    pub(crate) share: Option<OwnedSemaphorePermit>,
}

/// Reads frames from one connection. Every method may be cancelled at any await: what has come stays.
#[derive(Debug, Default)]
pub(crate) struct FrameReader {
    buffer: BytesMut,
    share: Option<OwnedSemaphorePermit>,
}

impl FrameReader {
    /// Waits until a frame has begun.
    pub(crate) async fn wait<S: AsyncRead + Unpin>(
        &mut self,
        stream: &mut S,
    ) -> Result<(), FrameError> {
        while self.buffer.is_empty() {
            if self.fill(stream).await.map_err(FrameError::Io)? == 0 {
                return Err(FrameError::Closed);
            }
        }
        Ok(())
    }

    /// The number of bytes received and not yet returned in a frame.
    pub(crate) fn buffered(&self) -> usize {
        self.buffer.len()
    }

    /// Whether [`FrameReader::fill`] can take in more without asking for memory. Never so while there
    /// is no buffer at all.
    fn has_room(&self) -> bool {
        self.buffer.len() < self.buffer.capacity()
    }

    /// Reads what is there; zero means that the other side ended the connection.
    pub(crate) async fn fill<S: AsyncRead + Unpin>(&mut self, stream: &mut S) -> io::Result<usize> {
        if !self.has_room() {
            self.buffer.reserve(OWN_BUFFER);
        }
        stream.read_buf(&mut self.buffer).await
    }

    /// Returns the API key of the next request without consuming it; `None` if the frame is too
    /// short to have one. A size above `limit` fails without waiting for the key.
    pub(crate) async fn peek_api_key<S: AsyncRead + Unpin>(
        &mut self,
        stream: &mut S,
        limit: usize,
    ) -> Result<Option<i16>, FrameError> {
        loop {
            let announced = frame_size(&self.buffer, limit).map_err(FrameError::Size)?;
            if announced.is_some_and(|size| size < size_of::<i16>()) {
                return Ok(None);
            }
            if let Some(key) = self.buffer.get(SIZE_LEN..).and_then(<[u8]>::first_chunk) {
                return Ok(Some(i16::from_be_bytes(*key)));
            }
            self.fill_or_end(stream, announced.unwrap_or(0)).await?;
        }
    }

    /// Reads one frame of at most `limit` bytes.
    pub(crate) async fn read<S: AsyncRead + Unpin>(
        &mut self,
        stream: &mut S,
        limit: usize,
        budget: Option<&Budget>,
    ) -> Result<Frame, FrameError> {
        loop {
            // Checked before anything is reserved for it.
            let announced = frame_size(&self.buffer, limit).map_err(FrameError::Size)?;
            let Some(announced) = announced else {
                self.fill_or_end(stream, 0).await?;
                continue;
            };
            if self.buffer.len() >= SIZE_LEN + announced {
                return Ok(self.take(announced));
            }
            if budget.is_some() && self.buffer.len() > FIRST_SHARE {
                // A large request shares the thread with the replica.
                tokio::task::yield_now().await;
            }
            self.make_room(announced, budget).await;
            self.fill_or_end(stream, announced).await?;
        }
    }

    async fn make_room(&mut self, announced: usize, budget: Option<&Budget>) {
        let whole = SIZE_LEN + announced;
        if self.has_room() && whole <= OWN_BUFFER {
            return;
        }
        let target = if self.buffer.len() < FIRST_SHARE { whole.min(FIRST_SHARE) } else { whole };
        if let Some(budget) = budget
            && whole > OWN_BUFFER
        {
            let held = self.share.as_ref().map_or(0, OwnedSemaphorePermit::num_permits);
            let wanted = target.min(budget.total());
            if held < wanted
                && let Some(more) = budget.take(wanted - held).await
            {
                match &mut self.share {
                    Some(share) => share.merge(more),
                    None => self.share = Some(more),
                }
            }
        }
        let received = self.buffer.len();
        if received < FIRST_SHARE || !self.has_room() {
            let capacity = target.min(SECOND_SHARE.max(received * 2));
            self.buffer.reserve(capacity.saturating_sub(received));
        }
    }

    async fn fill_or_end<S: AsyncRead + Unpin>(
        &mut self,
        stream: &mut S,
        announced: usize,
    ) -> Result<(), FrameError> {
        let received = if announced > OWN_BUFFER {
            // The start of the next frame would keep this one's large buffer alive, after its share
            // of the budget has been returned.
            let missing = SIZE_LEN + announced - self.buffer.len();
            self.fill(&mut stream.take(missing as u64)).await
        } else {
            self.fill(stream).await
        };
        if received.map_err(FrameError::Io)? > 0 {
            return Ok(());
        }
        Err(match self.buffer.len() {
            0 => FrameError::Closed,
            have => FrameError::CutShort { have, announced },
        })
    }

    fn take(&mut self, announced: usize) -> Frame {
        let mut bytes = self.buffer.split_to(SIZE_LEN + announced).freeze();
        bytes.advance(SIZE_LEN);
        if self.buffer.is_empty() && announced > OWN_BUFFER {
            // The rest of a large buffer would keep all of it alive.
            self.buffer = BytesMut::new();
        }
        Frame { bytes, share: self.share.take() }
    }
}

/// Puts the size prefix before the parts of a frame.
pub(crate) fn with_size(mut parts: Vec<Bytes>) -> Result<Vec<Bytes>, String> {
    let bytes: usize = parts.iter().map(Bytes::len).sum();
    let size = i32::try_from(bytes).map_err(|_| format!("{bytes} bytes do not fit in a frame"))?;
    parts.insert(0, Bytes::copy_from_slice(&size.to_be_bytes()));
    Ok(parts)
}

/// Writes all slices, as many as possible in one system call, and flushes. Fails with `TimedOut`
/// if nothing can be written for `stall_timeout`.
pub(crate) async fn write_all<S: AsyncWrite + Unpin>(
    stream: &mut S,
    slices: &[Bytes],
    stall_timeout: Option<Duration>,
) -> io::Result<()> {
    let (mut index, mut offset) = (0, 0);
    while let Some(first) = slices.get(index) {
        if offset >= first.len() {
            (index, offset) = (index + 1, 0);
            continue;
        }
        let mut batch = [io::IoSlice::new(&[]); SLICES];
        let rest = slices.iter().skip(index);
        let count = batch
            .iter_mut()
            .zip(rest)
            .enumerate()
            .map(|(i, (slot, slice))| {
                let from = if i == 0 { offset } else { 0 };
                *slot = io::IoSlice::new(slice.get(from..).unwrap_or(&[]));
            })
            .count();
        let write = stream.write_vectored(batch.get(..count).unwrap_or(&[]));
        let mut written = match stall_timeout {
            Some(limit) => tokio::time::timeout(limit, write).await??,
            None => write.await?,
        };
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        while let Some(slice) = slices.get(index) {
            let left = slice.len() - offset;
            if written < left {
                offset += written;
                break;
            }
            written -= left;
            (index, offset) = (index + 1, 0);
        }
    }
    match stall_timeout {
        Some(limit) => tokio::time::timeout(limit, stream.flush()).await?,
        None => stream.flush().await,
    }
}

#[cfg(test)]
mod memory_tests;

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn frame(body: &[u8]) -> Vec<u8> {
        let mut bytes = i32::try_from(body.len()).unwrap().to_be_bytes().to_vec();
        bytes.extend_from_slice(body);
        bytes
    }

    #[tokio::test]
    async fn frames_come_out_as_they_went_in_however_they_are_cut() {
        let bodies: Vec<Vec<u8>> =
            [1usize, 2, 4091, 4092, 4093, 70_000, 3].iter().map(|n| vec![7u8; *n]).collect();
        let stream: Vec<u8> = bodies.iter().flat_map(|body| frame(body)).collect();
        for step in [1, 3, 4096, 1 << 20] {
            let (mut near, mut far) = tokio::io::duplex(step);
            let bytes = stream.clone();
            let writer = tokio::spawn(async move {
                near.write_all(&bytes).await.unwrap();
            });
            let mut reader = FrameReader::default();
            let budget = Budget::new(1 << 20);
            for body in &bodies {
                let frame = reader.read(&mut far, 1 << 20, Some(&budget)).await.unwrap();
                assert_eq!(frame.bytes, body.as_slice());
            }
            assert_eq!(budget.permits.available_permits(), budget.total());
            writer.await.unwrap();
            assert!(matches!(reader.read(&mut far, 1 << 20, None).await, Err(FrameError::Closed)));
        }
    }

    #[tokio::test]
    async fn an_announced_length_costs_no_memory_before_the_bytes_come() {
        let (mut near, mut far) = tokio::io::duplex(1 << 20);
        near.write_all(&(64i32 << 20).to_be_bytes()).await.unwrap();
        let mut reader = FrameReader::default();
        let budget = Budget::new(100 << 20);
        let read = reader.read(&mut far, 100 << 20, Some(&budget));
        assert!(tokio::time::timeout(Duration::from_millis(20), read).await.is_err());
        assert!(reader.buffer.capacity() <= FIRST_SHARE + OWN_BUFFER);
        assert_eq!(budget.permits.available_permits(), budget.total() - FIRST_SHARE);
        drop(reader);
        assert_eq!(budget.permits.available_permits(), budget.total());
    }

    #[tokio::test]
    async fn a_large_frame_grows_with_the_bytes_received() {
        for received in [100 << 10, 5 << 20] {
            let bytes = [(100i32 << 20).to_be_bytes().to_vec(), vec![0; received]].concat();
            let mut reader = FrameReader::default();
            let result = reader.read(&mut &bytes[..], 100 << 20, None).await;
            assert!(matches!(result, Err(FrameError::CutShort { .. })));
            assert!(reader.buffer.capacity() <= SECOND_SHARE.max(2 * received));
        }
    }

    #[tokio::test]
    async fn an_exhausted_budget_makes_a_large_frame_wait_and_lets_a_small_one_pass() {
        let (mut near, mut far) = tokio::io::duplex(1 << 20);
        let budget = Budget::new(10_000);
        let held = budget.try_take(5_000).unwrap();
        let mut reader = FrameReader::default();
        near.write_all(&frame(&[1; 100])).await.unwrap();
        assert_eq!(reader.read(&mut far, 1 << 20, Some(&budget)).await.unwrap().bytes.len(), 100);
        near.write_all(&frame(&[1; 9_000])).await.unwrap();
        let wait = Duration::from_millis(20);
        let read = reader.read(&mut far, 1 << 20, Some(&budget));
        assert!(tokio::time::timeout(wait, read).await.is_err());
        drop(held);
        assert_eq!(reader.read(&mut far, 1 << 20, Some(&budget)).await.unwrap().bytes.len(), 9_000);
    }

    #[tokio::test]
    async fn many_slices_are_written_in_order() {
        let slices: Vec<Bytes> =
            (0..200u8).map(|i| Bytes::from(vec![i; usize::from(i % 5)])).collect();
        let expected: Vec<u8> = slices.iter().flat_map(|slice| slice.to_vec()).collect();
        let (mut near, mut far) = tokio::io::duplex(7);
        let writer = tokio::spawn(async move { write_all(&mut near, &slices, None).await });
        let mut got = Vec::new();
        far.read_to_end(&mut got).await.unwrap();
        writer.await.unwrap().unwrap();
        assert_eq!(got, expected);
    }

    #[tokio::test]
    async fn what_is_no_length_is_named() {
        for (bytes, text) in [
            (*b"GET ", "looks like HTTP"),
            ([0x16, 3, 1, 2], "looks like TLS on a plaintext listener"),
            ([0xff; 4], "invalid frame size -1"),
            ([0x7f, 0xff, 0xff, 0xff], "2147483647 bytes is larger than 9"),
        ] {
            let mut reader = FrameReader { buffer: BytesMut::from(&bytes[..]), share: None };
            let error = reader.read(&mut tokio::io::empty(), 9, None).await.unwrap_err();
            assert!(error.to_string().contains(text), "{error}");
        }
    }
}
