//! The ReadIndex requests of one connection, which wait for their rounds concurrently.

use std::collections::VecDeque;

use quorate_core::read::MAX_IN_FLIGHT;

use super::{Server, while_connected};
use crate::extension::OpenCall;
use crate::frame::FrameReader;
use crate::stream::Stream;

impl Server {
    /// Writes the responses in order, until none is left or, with `admits_more`, until a request
    /// arrives that is within the limit. Returns false if the connection has ended.
    pub(super) async fn write_reads(
        &self,
        reads: &mut VecDeque<OpenCall>,
        (reader, stream): (&mut FrameReader, &mut Stream),
        admits_more: bool,
    ) -> Result<bool, String> {
        while !reads.is_empty() {
            let response = if admits_more && reads.len() < MAX_IN_FLIGHT {
                tokio::select! {
                    biased;
                    response = reads[0].response() => response,
                    result = reader.wait(stream) => return Ok(result.is_ok()),
                }
            } else {
                while_connected(reader, stream, reads[0].response()).await.unwrap_or(Ok(None))
            };
            reads.pop_front();
            let Some(frame) = response? else { return Ok(false) };
            if !self.write(stream, frame, self.limits.responses()).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
