//! The messages between nodes. A frame is a 4-byte length and a message in postcard's encoding.

use std::convert::Infallible;
use std::io;
use std::marker::PhantomData;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, StreamAppendResult, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::{SnapshotMetaOf, VoteOf};
use postcard::ser_flavors::Flavor;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;
use tokio_util::codec::{Decoder, Encoder, Framed};

use crate::Types;

const LENGTH_BYTES: usize = 4;
/// A snapshot is one frame.
const MAX_FRAME_BYTES: usize = 1 << 30;
const BUFFER_BYTES: usize = 256 << 10;

#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    /// After the first append, a connection carries only appends.
    Append(AppendEntriesRequest<Types>),
    Vote(VoteRequest<Types>),
    Snapshot(VoteOf<Types>, SnapshotMetaOf<Types>, Bytes),
    ReadIndex,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Response {
    Append(StreamAppendResult<Types>),
    Vote(VoteResponse<Types>),
    Snapshot(SnapshotResponse<Types>),
    ReadIndex(Result<u64, String>),
}

pub(crate) type Connection<In, Out> = Framed<TcpStream, Frames<In, Out>>;

pub(crate) fn connection<In, Out>(stream: TcpStream) -> io::Result<Connection<In, Out>> {
    stream.set_nodelay(true)?;
    Ok(Framed::with_capacity(stream, Frames(PhantomData), BUFFER_BYTES))
}

/// Serializes into a buffer. `postcard::to_extend` would copy a value one byte at a time.
struct Append<'a>(&'a mut BytesMut);

impl Flavor for Append<'_> {
    type Output = ();
    type PushError = Infallible;
    type FinalizeError = Infallible;

    fn try_extend(&mut self, bytes: &[u8]) -> Result<(), Infallible> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }

    fn try_push(&mut self, byte: u8) -> Result<(), Infallible> {
        self.0.put_u8(byte);
        Ok(())
    }

    fn finalize(self) -> Result<(), Infallible> {
        Ok(())
    }
}

pub(crate) struct Frames<In, Out>(PhantomData<(In, Out)>);

impl<In, Out: Serialize> Encoder<Out> for Frames<In, Out> {
    type Error = io::Error;

    fn encode(&mut self, message: Out, out: &mut BytesMut) -> io::Result<()> {
        let start = out.len();
        out.put_u32(0);
        postcard::serialize_with_flavor(&message, Append(out)).map_err(io::Error::other)?;
        let length = checked(out.len() - start - LENGTH_BYTES)? as u32;
        out[start..][..LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
        Ok(())
    }
}

impl<In: DeserializeOwned, Out> Decoder for Frames<In, Out> {
    type Item = In;
    type Error = io::Error;

    fn decode(&mut self, input: &mut BytesMut) -> io::Result<Option<In>> {
        let Some((length, rest)) = input.split_first_chunk() else { return Ok(None) };
        let length = checked(u32::from_be_bytes(*length) as usize)?;
        let Some(frame) = rest.get(..length) else { return Ok(None) };
        let message = postcard::from_bytes(frame).map_err(io::Error::other)?;
        input.advance(LENGTH_BYTES + length);
        Ok(Some(message))
    }
}

fn checked(length: usize) -> io::Result<usize> {
    if length > MAX_FRAME_BYTES {
        return Err(io::Error::other(format!("a frame of {length} bytes exceeds 1 GiB")));
    }
    Ok(length)
}
