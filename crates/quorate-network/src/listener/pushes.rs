//! The listener's side of pipelined replication (`docs/protocol/pipelining.md`).

use quorate_core::NodeId;
use quorate_core::message::{Request, Via};
use quorate_rpc::server::{AnswerFormat, Decoded, encode_response};
use quorate_rpc::stream::{Mark, mark_push};
use tokio::sync::mpsc;

use super::reply::{Answer, Reply};
use super::{Incoming, Server};
use crate::audit::Audit;
use crate::caller::Caller;
use crate::clock::now_ms;
use crate::frame::{Frame, FrameReader};
use crate::stream::Stream;

/// A Fetch that has offered a stream, and has no final response yet.
pub(super) struct OpenFetch {
    answers: mpsc::UnboundedReceiver<Answer>,
    format: AnswerFormat,
    replica: NodeId,
}

impl Server {
    /// Passes an offer or an acknowledgement to the replica, and returns the Fetch that it opens.
    pub(super) async fn pass_marked(
        &self,
        stream: &mut Stream,
        (frame, mark): (Frame, Mark),
        caller: &Caller,
    ) -> Result<Option<OpenFetch>, String> {
        let (fetch, format) = match self.decode(frame, caller)? {
            Decoded::Request(Request::Fetch(fetch), format) => (fetch, format),
            Decoded::Answer(rejection) if mark == Mark::Offer => {
                return self.write(stream, rejection, self.limits.responses()).await.map(|_| None);
            }
            _ => return Err("an acknowledgement was invalid or not authorized".to_owned()),
        };
        let (reply, open) = if mark == Mark::Offer {
            let (reply, answers) = Reply::stream(self.queued_pushes.clone());
            (reply, Some(OpenFetch { answers, format, replica: fetch.replica.id }))
        } else {
            (Reply::ACKNOWLEDGEMENT, None)
        };
        let (via, request) = (Via(self.config.name.clone()), Request::Fetch(fetch));
        drop(self.inbox.send(Incoming { via, peer: caller.peer, request, reply }).await);
        Ok(open)
    }

    /// Writes the responses to an open Fetch until it ends or a request arrives. Returns false if
    /// the connection has ended.
    pub(super) async fn write_pushes(
        &self,
        open: &mut Option<OpenFetch>,
        (reader, stream): (&mut FrameReader, &mut Stream),
        caller: &Caller,
        audit: &mut Audit,
    ) -> Result<bool, String> {
        while let Some(fetch) = open {
            let answer = tokio::select! {
                result = reader.wait(stream) => return Ok(result.is_ok()),
                answer = fetch.answers.recv() => answer,
            };
            let Some(Answer { response, records, push }) = answer else { return Ok(false) };
            if !records.is_empty() {
                audit.on_read(caller, fetch.replica);
            }
            let frame =
                encode_response(fetch.format, &response, records, &self.context.borrow(), now_ms());
            let mut frame = frame.map_err(|error| error.to_string())?;
            match push {
                Some(_) => mark_push(&mut frame),
                None => *open = None,
            }
            if !self.write(stream, frame, self.limits.responses()).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
