//! Moving leadership between controllers without changing their settings.

use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};

use super::ProcessCluster;
use crate::{Description, End, Signal, TIMEOUT, wait_for};

/// How long a paused voter's socket can still receive records. Its last Fetch, which may be a
/// stream of many responses, stays open for up to 500 ms. The rest allows for a late timer.
const OPEN_FETCH: Duration = Duration::from_millis(600);

impl ProcessCluster {
    /// Waits until a line of a node's log contains `text`.
    pub fn wait_for_log(&mut self, id: i32, text: &str) -> Result<()> {
        let log = self.node(id)?.log();
        wait_for(&format!("{text:?} from node {id}"), TIMEOUT, || {
            self.check()?;
            Ok(crate::matching_lines(&log, |line| line.contains(text))?.pop().map(drop))
        })
    }

    /// Waits until every voter has all the records that are committed now.
    pub fn wait_for_voters(&mut self) -> Result<Description> {
        let committed = self.wait_for_leader(0)?.high_watermark;
        wait_for("all voters to catch up", TIMEOUT, || {
            Ok(self.describe()?.filter(|now| now.log_ends.iter().all(|&end| end >= committed)))
        })
    }

    /// Kills the leader, waits for the next one and restarts the killed node. Returns the quorum
    /// after the election. `before_kill` runs immediately before the kill.
    ///
    /// To favour a `successor` among three voters, the third voter is paused until its log is too
    /// short to win. This needs a leader that keeps appending, as an idle controller does.
    pub fn fail_over(
        &mut self,
        before: &Description,
        successor: Option<i32>,
        before_kill: impl FnOnce() -> Result<()>,
    ) -> Result<Description> {
        let is_rival = |&id: &i32| successor.is_some_and(|next| id != next && id != before.leader);
        let rivals: Vec<i32> = before.voters.iter().copied().filter(is_rival).collect();
        ensure!(rivals.len() <= 1, "cannot choose {successor:?} as the successor in {before:?}");
        if let Some(&rival) = rivals.first() {
            self.process(rival)?.signal(Signal::STOP)?;
            thread::sleep(OPEN_FETCH);
            self.wait_for_commit(before.leader)?;
        }
        before_kill()?;
        self.end(before.leader, End::Kill)?;
        if let Some(&rival) = rivals.first() {
            self.process(rival)?.signal(Signal::CONT)?;
        }
        let after = self.wait_for_leader(before.epoch)?;
        self.start(before.leader)?;
        Ok(after)
    }

    /// Makes one of three running voters the leader, with [`ProcessCluster::fail_over`].
    pub fn elect(&mut self, id: i32) -> Result<Description> {
        let mut now = self.wait_for_voters()?;
        for _ in 0..5 {
            if now.leader == id {
                break;
            }
            self.fail_over(&now, Some(id), || Ok(()))?;
            now = self.wait_for_voters()?;
        }
        ensure!(now.leader == id, "controller {id} does not become the leader");
        Ok(now)
    }

    /// Waits for another append to commit, or until the node stops leading.
    fn wait_for_commit(&mut self, leader: i32) -> Result<()> {
        let mut probe = self.probe(leader)?;
        let mut log_end = None;
        wait_for("the leader to commit another append", TIMEOUT, || {
            self.check()?;
            Ok(match probe.describe() {
                Ok(Some(now)) => {
                    log_end = log_end.or(now.log_ends.iter().copied().max());
                    (Some(now.high_watermark) > log_end).then_some(())
                }
                Ok(None) => Some(()),
                Err(_) => None,
            })
        })
    }
}
