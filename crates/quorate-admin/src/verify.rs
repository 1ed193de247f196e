//! A comparison of the committed records of Quorate nodes, by checksum.

use std::ops::Range;
use std::time::Duration;

use quorate_core::Offset;
use quorate_core::message::ErrorCode;
use quorate_core::wording::join_ids;
use quorate_rpc::extension::{ExtensionRequest, ExtensionResponse};
use quorate_wire::message::ChecksumLogResponse;

use crate::{Admin, Connection, Endpoint, ErrorKind, Finding, FindingKind, Result, Survey};

/// The timeout of one request, which reads about a megabyte.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The result of [`Admin::verify_logs`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct LogComparison {
    /// The logs that took part.
    pub logs: Vec<ComparedLog>,
    /// The number of offsets that at least two nodes have, and on which all of those agree.
    pub matching_offsets: u64,
    /// The first offset at which two nodes differ, and the finding. The comparison ends there.
    pub difference: Option<(i64, Finding)>,
}

/// One node's part in a [`LogComparison`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ComparedLog {
    /// The node id.
    pub node: i32,
    /// The committed offsets in its log. Earlier records exist only in its snapshots.
    pub committed: Range<i64>,
    /// The number of those offsets that were found to match another node's.
    pub matching_offsets: u64,
}

/// A source of checksums.
trait Source {
    /// Returns the checksum of a prefix of `range`.
    async fn checksum(&mut self, range: Range<i64>) -> Result<ChecksumLogResponse>;
}

struct Remote(Endpoint, Connection);

impl Source for Remote {
    async fn checksum(&mut self, range: Range<i64>) -> Result<ChecksumLogResponse> {
        let Remote(at, connection) = self;
        let request =
            ExtensionRequest::ChecksumLog { start: Offset(range.start), end: Offset(range.end) };
        match connection.send_extension(&request).await? {
            ExtensionResponse::ChecksumLog(Ok(response))
                if (range.start..=range.end).contains(&response.end_offset)
                    && response.log_start_offset >= 0 =>
            {
                Ok(response)
            }
            ExtensionResponse::ChecksumLog(Err(ErrorCode::CLUSTER_AUTHORIZATION_FAILED)) => {
                Err(ErrorKind::Denied
                    .error(format!("{at} denies this command the checksums of its log"))
                    .next("they need CLUSTER_ACTION on the cluster"))
            }
            ExtensionResponse::ChecksumLog(Err(error)) => Err(ErrorKind::Rejected
                .error(format!("{at} cannot read its log from offset {}: {error}", range.start))
                .next("see that node's log, and run `quorate log verify` on its directory")),
            _ => Err(ErrorKind::Protocol.error(format!("{at} sent an invalid checksum response"))),
        }
    }
}

impl Admin {
    /// Compares the records that the Quorate nodes of a survey have committed, wherever at least
    /// two of them still have an offset in their logs. Snapshots are not compared, and releases
    /// without checksums are left out. `progress` receives the offset reached and the last one.
    ///
    /// # Errors
    /// A node fails or denies a request, or no two nodes have a committed offset in common.
    pub async fn verify_logs(
        &self,
        survey: &Survey,
        progress: impl FnMut(i64, i64),
    ) -> Result<LogComparison> {
        let mut sources = Vec::new();
        for (at, view) in survey.views() {
            let connection = Connection::open(&self.connector, at, TIMEOUT).await?;
            let api = quorate_rpc::ApiKey::ChecksumLog;
            if quorate_rpc::extension::is_supported(connection.versions(), api) {
                sources.push((view.node_id, Remote(at.clone(), connection)));
            }
        }
        let comparison = compare(sources, progress).await?;
        if comparison.matching_offsets == 0 && comparison.difference.is_none() {
            return Err(ErrorKind::Rejected
                .error("no two Quorate nodes have a committed offset in common")
                .next(
                    "a restarted node learns what is committed from a leader; without one, \
                     compare the directories with `quorate log dump`",
                ));
        }
        Ok(comparison)
    }
}

struct Member<S> {
    source: S,
    log: ComparedLog,
    /// The part of the log that is still available. Retention can shorten it meanwhile.
    left: Range<i64>,
}

async fn compare<S: Source>(
    sources: Vec<(i32, S)>,
    mut progress: impl FnMut(i64, i64),
) -> Result<LogComparison> {
    let mut members = Vec::new();
    for (node, mut source) in sources {
        let held = source.checksum(0..0).await?;
        let committed = held.log_start_offset..held.committed_offset.max(held.log_start_offset);
        let log = ComparedLog { node, committed: committed.clone(), matching_offsets: 0 };
        members.push(Member { source, log, left: committed });
    }
    let last = members.iter().map(|member| member.left.end).max().unwrap_or(0);
    let (mut result, mut start) = (LogComparison::default(), 0);
    loop {
        // The same nodes hold all offsets up to the next start or end of a log.
        let bounds = members.iter().flat_map(|member| [member.left.start, member.left.end]);
        let Some(bound) = bounds.filter(|bound| *bound > start).min() else { break };
        let mut holders: Vec<_> = members.iter_mut().filter(|m| m.left.contains(&start)).collect();
        if holders.len() < 2 {
            start = bound;
            continue;
        }
        let Some((end, difference)) = examine(&mut holders, start..bound).await? else { continue };
        result.matching_offsets += end.abs_diff(start);
        holders.iter_mut().for_each(|it| it.log.matching_offsets += end.abs_diff(start));
        if let Some(checksums) = difference {
            let nodes = holders.iter().map(|holder| holder.log.node);
            result.difference = Some((end, finding(end, nodes.zip(checksums).collect())));
            break;
        }
        start = end;
        progress(start, last);
    }
    result.logs = members.into_iter().map(|member| member.log).collect();
    Ok(result)
}

/// Returns the end of a matching prefix of `range` and, if the record there differs, each holder's
/// checksum up to and including it. Returns `None` if a holder no longer has the range.
async fn examine<S: Source>(
    holders: &mut [&mut Member<S>],
    range: Range<i64>,
) -> Result<Option<(i64, Option<Vec<i64>>)>> {
    let agree = |checksums: &[i64]| checksums.windows(2).all(|pair| pair[0] == pair[1]);
    let Some((mut differing, mut checksums)) = common(holders, range.clone()).await? else {
        return Ok(None);
    };
    if agree(&checksums) {
        return Ok(Some((differing, None)));
    }
    let mut matching = range.start;
    while differing - matching > 1 {
        let middle = matching + (differing - matching) / 2;
        match common(holders, matching..middle).await? {
            Some((end, found)) if agree(&found) => matching = end,
            Some(found) => (differing, checksums) = found,
            None => return Ok(None),
        }
    }
    Ok(Some((matching, Some(checksums))))
}

/// Returns the end of the longest prefix of `range` that every holder covers in one response, and
/// their checksums of it. Returns `None` after shortening a log that no longer has the range.
async fn common<S: Source>(
    holders: &mut [&mut Member<S>],
    mut range: Range<i64>,
) -> Result<Option<(i64, Vec<i64>)>> {
    let mut checksums: Vec<Option<i64>> = vec![None; holders.len()];
    while let Some(index) = checksums.iter().position(Option::is_none) {
        let Member { source, left, .. } = &mut *holders[index];
        let response = source.checksum(range.clone()).await?;
        if response.end_offset == range.start {
            let has_moved = response.log_start_offset > range.start;
            left.start = if has_moved { response.log_start_offset.min(left.end) } else { left.end };
            return Ok(None);
        }
        if response.end_offset < range.end {
            range.end = response.end_offset;
            checksums.fill(None);
        }
        checksums[index] = Some(response.checksum);
    }
    Ok(Some((range.end, checksums.into_iter().flatten().collect())))
}

/// Groups the nodes by checksum. A node that disagrees with all others, who agree, is named.
fn finding(offset: i64, mut nodes: Vec<(i32, i64)>) -> Finding {
    nodes.sort_by_key(|(node, checksum)| (*checksum, *node));
    let groups = nodes.chunk_by(|first, second| first.1 == second.1);
    let mut groups: Vec<Vec<i32>> = groups.map(|it| it.iter().map(|it| it.0).collect()).collect();
    groups.sort_by_key(|group| (group.len(), group[0]));
    let node = match groups.as_slice() {
        [odd, others] if odd.len() == 1 && others.len() > 1 => odd[0],
        _ => -1,
    };
    let names = groups.iter().map(|group| {
        let noun = if group.len() == 1 { "node" } else { "nodes" };
        format!("{noun} {}", join_ids(group.iter().copied()))
    });
    let names = names.collect::<Vec<_>>().join(" and ");
    let cause = format!("the committed logs first differ at offset {offset}, between {names}");
    let step = "Back up the directories of these nodes, and compare that record with `quorate log \
                dump`. Then replace the disk of the node that is wrong: see \
                docs/operating/disks.md";
    Finding::new(FindingKind::LogsDiffer, node, &cause, step)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::block_on;

    /// A log whose responses end at multiples of `chunk`.
    struct Fake {
        held: Range<i64>,
        chunk: i64,
        wrong: Option<i64>,
        /// The log start from the second request on.
        retained_from: i64,
    }

    fn log(held: Range<i64>, chunk: i64, wrong: Option<i64>) -> Fake {
        Fake { retained_from: held.start, held, chunk, wrong }
    }

    impl Source for Fake {
        async fn checksum(&mut self, range: Range<i64>) -> Result<ChecksumLogResponse> {
            let mut response = ChecksumLogResponse::default();
            (response.log_start_offset, response.committed_offset) =
                (self.held.start, self.held.end);
            response.end_offset = match self.held.contains(&range.start) {
                true => range.end.min((range.start / self.chunk + 1) * self.chunk),
                false => range.start,
            };
            let records = range.start..response.end_offset;
            response.checksum = records.map(|at| at + i64::from(Some(at) == self.wrong)).sum();
            self.held.start = self.retained_from;
            Ok(response)
        }
    }

    fn run(logs: [Fake; 3]) -> (u64, Option<(i64, i32)>) {
        let found = block_on(compare((1..).zip(logs).collect(), |_, _| {})).unwrap();
        (found.matching_offsets, found.difference.map(|(offset, it)| (offset, it.node)))
    }

    #[test]
    fn every_offset_that_two_logs_hold_is_compared() {
        for wrong in 0..100 {
            let logs = [log(0..90, 7, None), log(10..100, 64, Some(wrong)), log(35..80, 9, None)];
            let expected = match wrong {
                10..35 | 80..90 => (wrong.abs_diff(10), Some((wrong, -1))),
                35..80 => (wrong.abs_diff(10), Some((wrong, 2))),
                _ => (80, None),
            };
            assert_eq!(run(logs), expected, "offset {wrong}");
        }
    }

    #[test]
    fn retention_during_the_comparison_is_no_difference() {
        let shrinking = Fake { retained_from: 40, ..log(0..100, 8, Some(60)) };
        assert_eq!(
            run([log(0..100, 8, None), shrinking, log(0..0, 8, None)]),
            (20, Some((60, -1)))
        );
    }
}
