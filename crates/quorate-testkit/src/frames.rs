//! Request frames recorded from Apache Kafka, and random mutations of them.
//!
//! A node connects to endpoints that it learns from requests. Every endpoint in the frames that
//! this module returns is therefore the [closed port](crate::closed_port) of 127.0.0.1.

mod confine;

use anyhow::{Context, Result, ensure};
use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::{Rng as _, SeedableRng as _};

use self::confine::confine;

/// The ids of the clusters in which the frames were recorded.
const RECORDED_CLUSTERS: [&str; 2] = ["1aQDHr_LSE2otbLmze5Ozg", "6UXafv9RQ2KAafqUFzv8Qw"];

/// Returns the recorded requests, size prefix included, rewritten to name `cluster_id`.
pub fn recorded_requests(cluster_id: &str) -> Result<Vec<Vec<u8>>> {
    ensure!(cluster_id.len() == 22, "the cluster id {cluster_id:?} is not 22 bytes long");
    let path = crate::workspace_root().join("testdata/wire/frames.jsonl");
    let text = std::fs::read_to_string(&path).with_context(|| path.display().to_string())?;
    let mut frames = Vec::new();
    for line in text.lines() {
        let json: serde_json::Value = serde_json::from_str(line)?;
        if json["direction"] != "request" {
            continue;
        }
        let digits = json["hex"].as_str().context("a frame has no hex field")?;
        let byte = |pair| Ok(u8::from_str_radix(str::from_utf8(pair)?, 16)?);
        let mut frame: Vec<u8> = digits.as_bytes().chunks(2).map(byte).collect::<Result<_>>()?;
        for recorded in RECORDED_CLUSTERS {
            if let Some(at) = find(&frame, recorded) {
                frame[at..at + recorded.len()].copy_from_slice(cluster_id.as_bytes());
            }
        }
        frames.push(confine(&frame));
    }
    ensure!(!frames.is_empty(), "{} has no requests", path.display());
    Ok(frames)
}

fn find(frame: &[u8], text: &str) -> Option<usize> {
    frame.windows(text.len()).position(|bytes| bytes == text.as_bytes())
}

/// A seeded source of damaged frames.
#[derive(Debug)]
pub struct Mutator(Xoshiro256PlusPlus);

impl Mutator {
    /// Creates a mutator. Equal seeds give equal mutations, apart from the closed port.
    pub fn new(seed: u64) -> Mutator {
        Mutator(Xoshiro256PlusPlus::seed_from_u64(seed))
    }

    /// Picks an element of a non-empty slice.
    pub fn pick<'a, T>(&mut self, from: &'a [T]) -> &'a T {
        &from[self.below(from.len())]
    }

    /// Damages a copy of a frame. Half of the copies have one bit, byte or four-byte field changed,
    /// and usually still decode. The rest have up to four changes, which may alter their length.
    pub fn mutate(&mut self, frame: &[u8]) -> Vec<u8> {
        confine(&self.damage(frame))
    }

    fn damage(&mut self, frame: &[u8]) -> Vec<u8> {
        let mut frame = frame.to_vec();
        let (changes, kinds) = if self.below(2) == 0 { (1, 3) } else { (1 + self.below(4), 6) };
        for _ in 0..changes {
            let at = self.below(frame.len());
            match self.below(kinds) {
                0 => frame[at] ^= 1 << self.below(8),
                1 => frame[at] = self.byte(),
                2 => {
                    let end = (at + 4).min(frame.len());
                    let with = *self.pick(&[0, 0xff, 0x7f, 0x80]);
                    frame[at..end].fill(with);
                }
                3 => frame.truncate(at.max(1)),
                4 => frame.insert(at, self.byte()),
                _ if frame.len() > 1 => {
                    frame.remove(at);
                }
                _ => {}
            }
        }
        // Usually correct the size prefix; otherwise the node would not decode the rest.
        if self.below(8) != 0
            && let Some(len) = frame.len().checked_sub(4).and_then(|len| i32::try_from(len).ok())
            && let Some(size) = frame.get_mut(..4)
        {
            size.copy_from_slice(&len.to_be_bytes());
        }
        frame
    }

    fn below(&mut self, bound: usize) -> usize {
        usize::try_from(self.0.next_u64() % bound.max(1) as u64).unwrap_or(0)
    }

    fn byte(&mut self) -> u8 {
        self.0.next_u64().to_le_bytes()[0]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mutations_differ_from_their_frames_and_repeat_by_seed() {
        let cluster_id = "AnotherClusterId00000A";
        let frames = recorded_requests(cluster_id).unwrap();
        let all = |seed| {
            let mut mutator = Mutator::new(seed);
            frames.iter().map(|frame| mutator.mutate(frame)).collect::<Vec<_>>()
        };
        assert_eq!(all(1), all(1));
        let changed = all(2).iter().zip(&frames).filter(|(a, b)| a != b).count();
        assert!(changed * 10 > frames.len() * 9, "{changed} of {}", frames.len());
        let naming = |id| frames.iter().filter_map(|frame| find(frame, id)).count();
        assert!(naming(cluster_id) > 40);
        assert_eq!(RECORDED_CLUSTERS.map(naming), [0, 0]);
    }
}
