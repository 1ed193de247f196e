//! The memory that frames keep alive, measured with a counting allocator.

use std::pin::pin;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use quorate_core::io::WriteId;
use quorate_core::{Epoch, Offset};
use quorate_storage::{EncodedBatch, Tail};

use super::tests::frame;
use super::{FrameReader, OWN_BUFFER};

/// About the size of a Fetch response without records.
const EMPTY_RESPONSE: usize = 90;

fn read(reader: &mut FrameReader, stream: &mut &[u8]) -> Bytes {
    let read = pin!(reader.read(stream, 100 << 20, None));
    match read.poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(frame) => frame.unwrap().bytes,
        Poll::Pending => unreachable!("a slice is always ready"),
    }
}

#[test]
fn the_cache_of_a_quiet_follower_stays_near_its_limit() {
    const LIMIT: usize = 1 << 20;
    // The smallest batch that is not copied can share a buffer of twice its size.
    for (batch_bytes, count, most) in
        [(72, 6000, 2 * LIMIT), (4095, 400, 2 * LIMIT), (4096, 400, 3 * LIMIT)]
    {
        let response = frame(&vec![7; EMPTY_RESPONSE + batch_bytes]);
        let traffic = [response, frame(&[0; EMPTY_RESPONSE]).repeat(40)].concat();
        let mut reader = FrameReader::default();
        let mut tail = Tail::new(Offset(0), LIMIT);
        let heap = allocation_counter::measure(|| {
            for number in 1..=count {
                let mut stream = traffic.as_slice();
                let batch = EncodedBatch {
                    base: Offset(number - 1),
                    end: Offset(number),
                    epoch: Epoch(1),
                    max_timestamp: 0,
                    bytes: read(&mut reader, &mut stream).slice(EMPTY_RESPONSE..),
                };
                let write = WriteId(number.unsigned_abs());
                tail.append(write, batch);
                tail.durable(write);
                for _ in 0..40 {
                    assert_eq!(read(&mut reader, &mut stream).len(), EMPTY_RESPONSE);
                }
            }
        });
        assert!(heap.bytes_max < most as u64, "batches of {batch_bytes} bytes: {heap:?}");
        assert_eq!(tail.is_boundary(Offset(0)), None, "the cache has never been full");
    }
}

#[test]
fn a_connection_frees_a_large_frame_that_a_small_one_follows_at_once() {
    for size in [OWN_BUFFER + 1, 70_000, 3 << 20] {
        let traffic = [frame(&vec![7; size]), frame(&[1; 10])].concat();
        let mut stream = traffic.as_slice();
        let mut reader = FrameReader::default();
        let heap = allocation_counter::measure(|| {
            assert_eq!(read(&mut reader, &mut stream).len(), size);
            assert_eq!(read(&mut reader, &mut stream).len(), 10);
        });
        let kept = usize::try_from(heap.bytes_current).unwrap();
        assert!(kept < 3 * OWN_BUFFER, "{kept} bytes after a frame of {size}");
    }
}
