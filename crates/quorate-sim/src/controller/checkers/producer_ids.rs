//! No producer id is in two responses.

use std::ops::Range;

use quorate_wire::message::AllocateProducerIdsResponse;

use crate::checkers::ensure;

pub(crate) const NAME: &str = "producer-ids";

#[derive(Default)]
pub(crate) struct ProducerIds {
    blocks: Vec<Range<i64>>,
}

impl ProducerIds {
    /// Checks a successful response.
    pub(crate) fn check(&mut self, response: &AllocateProducerIdsResponse) -> Result<(), String> {
        let start = response.producer_id_start;
        let new = start..start + i64::from(response.producer_id_len);
        ensure(start >= 0 && !new.is_empty(), || format!("invalid producer id block {new:?}"))?;
        if let Some(old) = self.blocks.iter().find(|old| old.start < new.end && start < old.end) {
            return Err(format!("the producer id blocks {old:?} and {new:?} overlap"));
        }
        self.blocks.push(new);
        Ok(())
    }
}
