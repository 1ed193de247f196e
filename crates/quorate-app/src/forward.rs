//! The private request with which a node forwards writes to the leader.
//!
//! It travels in an Envelope (KIP-590), whose data is: the key 31005 and the version 0 as `i16`,
//! the cluster id, the leader's epoch `i32`, the writer `u64`, the number of the request `u64`, and
//! the records. The response's data lists the rejected records: each has an index `u32` and a
//! reason. Strings and records start with their length as a `u32`.

use bytes::Bytes;
use quorate_core::Epoch;
use quorate_wire::message::EnvelopeRequest;

use super::codec::{put_field, take, take_field};
use super::{Codec, Result};

/// The key and the version.
const HEADER: [u8; 4] = (31_005_u32 << 16).to_be_bytes();

/// The number of records in a request. It also bounds the response.
pub(super) const MAX_RECORDS: usize = 4096;
const MAX_REASON_CHARS: usize = 200;

pub(super) struct Forward {
    pub(super) cluster: String,
    pub(super) epoch: Epoch,
    pub(super) writer: u64,
    /// Increases with each new request of the writer. A retry repeats it.
    pub(super) number: u64,
    pub(super) records: Vec<Bytes>,
}

impl Forward {
    pub(super) fn encode(&self) -> Result<EnvelopeRequest> {
        let mut out = HEADER.to_vec();
        put_field(&self.cluster, &mut out)?;
        self.epoch.0.encode(&mut out)?;
        self.writer.encode(&mut out)?;
        self.number.encode(&mut out)?;
        self.records.iter().try_for_each(|record| put_field(record, &mut out))?;
        Ok(EnvelopeRequest { request_data: out.into(), ..Default::default() })
    }

    pub(super) fn decode(request: &EnvelopeRequest) -> Result<Forward> {
        let mut data = request.request_data.strip_prefix(&HEADER).ok_or("unknown request")?;
        let mut forward = Forward {
            cluster: String::decode(take_field(&mut data)?)?,
            epoch: Epoch(i32::from_be_bytes(take(&mut data)?)),
            writer: u64::from_be_bytes(take(&mut data)?),
            number: u64::from_be_bytes(take(&mut data)?),
            records: Vec::new(),
        };
        while !data.is_empty() {
            if forward.records.len() == MAX_RECORDS {
                return Err("too many records".into());
            }
            forward.records.push(request.request_data.slice_ref(take_field(&mut data)?));
        }
        Ok(forward)
    }
}

pub(super) fn put_rejection(index: usize, reason: &str, out: &mut Vec<u8>) -> Result<()> {
    u32::try_from(index)?.encode(out)?;
    put_field(&reason.chars().take(MAX_REASON_CHARS).collect::<String>(), out)
}

/// Returns an index and a reason that is safe to print.
pub(super) fn take_rejection(data: &mut &[u8]) -> Result<(usize, String)> {
    let index = usize::try_from(u32::from_be_bytes(take(data)?))?;
    Ok((index, str::from_utf8(take_field(data)?)?.escape_debug().to_string()))
}
