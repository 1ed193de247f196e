//! The header tags of pipelined replication (`docs/protocol/pipelining.md`).

use bytes::{BufMut, Bytes, BytesMut};
use quorate_wire::Message;
use quorate_wire::frame::SIZE_LEN;
use quorate_wire::message::{ApiKey, RequestHeader, ResponseHeader};

use crate::extension::{REQUEST_HEADER_VERSION, RESPONSE_HEADER_VERSION};

/// The part that a Fetch request plays in a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark {
    /// Its sender accepts pushes before the response.
    Offer = 31000,
    /// It acknowledges pushes, and gets no response.
    Acknowledgement = 31001,
}

const PUSH: u32 = 31001;
/// The tag in an ApiVersions response that permits offers.
pub(crate) const SUPPORTED: u32 = 31000;

/// Marks an encoded Fetch request of version 12 or later.
pub fn mark_request(frame: &mut Vec<Bytes>, mark: Mark) {
    let add = |header: &mut RequestHeader| header.unknown.push(mark as u32, Bytes::new());
    edit_header(frame, REQUEST_HEADER_VERSION, add);
}

/// Marks the encoded response to an offer as a push.
pub fn mark_push(frame: &mut Vec<Bytes>) {
    let add = |header: &mut ResponseHeader| header.unknown.push(PUSH, Bytes::new());
    edit_header(frame, RESPONSE_HEADER_VERSION, add);
}

/// The mark of a request frame without its size prefix, if it is a Fetch and has one.
pub fn mark_of(frame: &Bytes) -> Option<Mark> {
    if !frame.starts_with(&ApiKey::Fetch.code().to_be_bytes()) {
        return None;
    }
    let tags = RequestHeader::read(&mut frame.clone()).ok()?.unknown;
    [Mark::Offer, Mark::Acknowledgement].into_iter().find(|mark| tags.get(*mark as u32).is_some())
}

/// Whether the response to an offer, without its size prefix, is a push.
pub fn is_push(frame: &Bytes) -> bool {
    ResponseHeader::decode(RESPONSE_HEADER_VERSION, &mut frame.clone())
        .is_ok_and(|header| header.unknown.get(PUSH).is_some())
}

fn edit_header<H: Message>(frame: &mut Vec<Bytes>, version: i16, edit: impl FnOnce(&mut H)) {
    const OURS: &str = "this node has encoded the frame";
    frame[0] = frame[0].slice(SIZE_LEN..);
    let mut header = H::decode(version, &mut frame[0]).expect(OURS);
    edit(&mut header);
    let len = header.encoded_len(version).expect(OURS);
    let mut head = BytesMut::with_capacity(SIZE_LEN + len);
    head.put_i32(i32::try_from(len + frame.iter().map(Bytes::len).sum::<usize>()).expect(OURS));
    header.encode(version, &mut head).expect(OURS);
    frame.insert(0, head.freeze());
}
