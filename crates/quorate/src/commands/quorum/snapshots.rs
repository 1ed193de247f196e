//! The snapshots of each node, where its log begins, and what it receives of one.

use std::io::Write;

use quorate_admin::{Survey, format_age};
use quorate_wire::message::{DescribeReplicaResponse, DescribedDownload, DescribedSnapshot};

use super::report::percent;
use crate::failure::Failure;
use crate::{say, units};

/// A line for each node that has a view of its own, and one more for what it receives. Nothing where no node has snapshots:
/// the rest is Kafka's text.
pub(super) fn print(survey: &Survey, out: &mut dyn Write) -> Result<(), Failure> {
    let is_worth_telling = |view: &DescribeReplicaResponse| {
        view.log_start_offset > 0 || view.latest_snapshot.is_some() || view.download.is_some()
    };
    if !survey.views().any(|(_, view)| is_worth_telling(view)) {
        return Ok(());
    }
    let mut label = "Snapshots:";
    for (_, view) in survey.views() {
        say(out, &format!("{label:<24}node {}: {}", view.node_id, kept(view)))?;
        label = "";
    }
    let mut label = "Downloads:";
    for (_, view) in survey.views() {
        if let Some(view_of) = &view.download {
            say(out, &format!("{label:<24}node {}: {}", view.node_id, download(view_of)))?;
            label = "";
        }
    }
    Ok(())
}

/// Where the log begins, and the earliest and the latest snapshot.
pub(super) fn kept(view: &DescribeReplicaResponse) -> String {
    let name = |snapshot: &DescribedSnapshot| {
        let size = units::bytes(u64::try_from(snapshot.size).unwrap_or(0));
        format!("{}@{} ({size})", snapshot.end_offset, snapshot.epoch)
    };
    let snapshots = match (&view.earliest_snapshot, &view.latest_snapshot) {
        (_, None) => "no snapshot".to_owned(),
        (Some(earliest), Some(latest)) if earliest != latest => {
            format!("earliest {}, latest {}", name(earliest), name(latest))
        }
        (_, Some(latest)) => format!("latest {}", name(latest)),
    };
    format!("log starts at {}, {snapshots}", view.log_start_offset)
}

/// How far a download is.
pub(super) fn download(download: &DescribedDownload) -> String {
    let id = format!("{}@{}", download.end_offset, download.epoch);
    let Ok(size) = u64::try_from(download.size) else {
        return format!("{id}, requested {} ago, no data yet", format_age(download.age_ms));
    };
    let (size, percent) = (units::bytes(size), percent(download).unwrap_or(0));
    if download.position >= download.size {
        return format!("{id}, all {size} received, verifying");
    }
    let position = units::bytes(u64::try_from(download.position).unwrap_or(0));
    let rate = match u64::try_from(download.bytes_per_second) {
        Ok(0) => ", stalled".to_owned(),
        Ok(rate) => format!(", {}/s", units::bytes(rate)),
        Err(_) => String::new(),
    };
    let left = match download.left_ms {
        ..0 => String::new(),
        ms => format!(", {} left", format_age(ms)),
    };
    format!("{id}, {position} of {size} ({percent} %){rate}{left}")
}

#[cfg(test)]
mod tests {
    use quorate_core::Endpoint;

    use super::*;

    fn snapshot(end_offset: i64, size: i64) -> DescribedSnapshot {
        DescribedSnapshot { end_offset, epoch: 2, size, ..Default::default() }
    }

    fn survey(views: Vec<DescribeReplicaResponse>) -> Survey {
        let mut survey = Survey::default();
        for view in views {
            survey.add_reachable(Endpoint::new("c", 9093), Some(view));
        }
        survey
    }

    fn text(views: Vec<DescribeReplicaResponse>) -> String {
        let mut out = Vec::new();
        print(&survey(views), &mut out).expect("memory takes it");
        String::from_utf8(out).expect("text")
    }

    #[test]
    fn snapshots_and_downloads_of_each_node_have_a_line() {
        let of = |node_id| DescribeReplicaResponse { node_id, ..Default::default() };
        assert_eq!(text(vec![of(1), of(2)]), "", "Kafka's text where there is none");
        let one = DescribeReplicaResponse {
            log_start_offset: 40,
            earliest_snapshot: Some(snapshot(40, 512)),
            latest_snapshot: Some(snapshot(90, 3 << 20)),
            ..of(1)
        };
        let two = DescribeReplicaResponse { latest_snapshot: Some(snapshot(90, 5)), ..of(2) };
        let downloading = DescribedDownload {
            end_offset: 90,
            epoch: 2,
            position: 1 << 20,
            size: 4 << 20,
            age_ms: 900,
            bytes_per_second: 2 << 20,
            left_ms: 2000,
            ..Default::default()
        };
        let three = DescribeReplicaResponse { download: Some(downloading.clone()), ..of(3) };
        assert_eq!(
            text(vec![one, two, three]),
            "\
Snapshots:              node 1: log starts at 40, earliest 40@2 (512 bytes), latest 90@2 (3.0 MiB)
                        node 2: log starts at 0, latest 90@2 (5 bytes)
                        node 3: log starts at 0, no snapshot
Downloads:              node 3: 90@2, 1.0 MiB of 4.0 MiB (25 %), 2.0 MiB/s, 2000 ms left
"
        );
        let stalled = DescribedDownload { bytes_per_second: 0, left_ms: -1, ..downloading.clone() };
        let said = download(&stalled);
        assert_eq!(said, "90@2, 1.0 MiB of 4.0 MiB (25 %), stalled");
        let all = DescribedDownload { position: 4 << 20, ..downloading.clone() };
        assert_eq!(download(&all), "90@2, all 4.0 MiB received, verifying");
        let none = DescribedDownload { size: -1, position: 0, ..downloading };
        assert_eq!(download(&none), "90@2, requested 900 ms ago, no data yet");
    }
}
