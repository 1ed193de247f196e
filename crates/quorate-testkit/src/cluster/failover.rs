//! Moving leadership between controllers without changing their settings.

use anyhow::{Result, bail, ensure};

use super::ProcessCluster;
use crate::{Description, End, Signal, TIMEOUT, wait_for};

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
            self.wait_for_commits(before.leader)?;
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
        for _ in 0..5 {
            let now = self.wait_for_voters()?;
            if now.leader == id {
                return Ok(now);
            }
            self.fail_over(&now, Some(id), || Ok(()))?;
        }
        bail!("controller {id} does not become the leader")
    }

    /// Waits for two more appends to commit, or until the node stops leading. The first append
    /// can still reach a paused voter, in the response to its pending Fetch request.
    fn wait_for_commits(&mut self, leader: i32) -> Result<()> {
        let mut probe = self.probe(leader)?;
        for _ in 0..2 {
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
            })?;
        }
        Ok(())
    }
}
