//! The text of the live table.

use super::brokers::{self, RECENT, Status};
use super::cluster::NODES;
use super::snapshot::{Row, Snapshot};

const MAX_WIDTH: usize = 80;

/// Renders the table for a terminal of this width. Only a new broker adds a line.
pub(super) fn lines(snapshot: &Snapshot, events: &[String], width: usize) -> Vec<String> {
    let state = match (snapshot.leader, snapshot.leaderless) {
        (Some((leader, epoch)), _) => format!("node {leader} leads epoch {epoch}"),
        (None, Some(since)) => format!("no leader for {:.1} s", since.as_secs_f64()),
        (None, None) => "no leader".to_owned(),
    };
    // A failover can fall between two polls.
    let [last, longest] = [snapshot.last_leaderless, snapshot.max_leaderless].map(|time| {
        format!(
            "{}{:.1}",
            if time < super::POLL { "<" } else { "" },
            time.max(super::POLL).as_secs_f64()
        )
    });
    let counts = snapshot.counts().map(|c| {
        format!(
            "brokers: {} active, {} fenced   topics: {}   partitions: {} ({} offline)",
            c.brokers, c.fenced_brokers, c.topics, c.partitions, c.offline_partitions
        )
    });
    let header = numbers(["epoch", "log end", "committed", "lag", "brokers", "partitions"]);
    let spares = if snapshot.nodes.len() > NODES { " and their spares" } else { "" };
    let mut lines = vec![
        format!("quorate dev: three controllers{spares} on 127.0.0.1"),
        format!("{state}   (last election: {last} s, longest failover: {longest} s)"),
        counts.unwrap_or_default(),
        String::new(),
        format!("node  port   role        {header}"),
    ];
    lines.extend(snapshot.nodes.iter().map(line));
    lines.push(snapshot.nodes.iter().find_map(|row| row.next_step.clone()).unwrap_or_default());
    let ids = quorate_core::wording::join_ids(snapshot.nodes.iter().map(|row| row.node_id));
    lines.push(format!("{ids}: kill -9 that node, or start it again   q: quit"));
    lines.extend(snapshot.brokers.iter().flat_map(|it| broker_lines(it, events)));
    // A node's exit message can hold any text. Each printable ASCII character takes one column.
    let printable = |c: char| if c == ' ' || c.is_ascii_graphic() { c } else { '?' };
    let width = width.min(MAX_WIDTH);
    lines.iter().map(|line| line.chars().map(printable).take(width).collect()).collect()
}

fn broker_lines(status: &Status, events: &[String]) -> Vec<String> {
    let keys = "k: kill -9 a broker   s: start it again   a: add a broker   r: rebalance";
    let mut lines = vec![keys.to_owned(), String::new(), status.progress.clone()];
    lines.extend(
        (0..RECENT).map(|index| events.get(index).map_or(String::new(), |it| format!("  {it}"))),
    );
    lines.push("broker  state     address              pid  leaderships  replicas".to_owned());
    lines.extend(status.brokers.iter().map(
        |brokers::Row { id, state, address, pid, leaderships, replicas }| {
            format!(
                "{id:<7} {state:<9} {address:<15} {:>8} {leaderships:>12} {replicas:>9}",
                cell(*pid)
            )
        },
    ));
    lines
}

fn line(row: &Row) -> String {
    let details = row.ended.clone().unwrap_or_else(|| {
        numbers([
            &cell(row.epoch),
            &cell(row.log_end_offset),
            &cell(row.high_watermark),
            &cell(row.lag),
            &cell(row.counts.map(|counts| counts.brokers)),
            &cell(row.counts.map(|counts| counts.partitions)),
        ])
    });
    format!("{:<5} {:<6} {:<11} {details}", row.node_id, row.port, row.role)
}

fn numbers([epoch, end, committed, lag, brokers, partitions]: [&str; 6]) -> String {
    format!("{epoch:>5} {end:>9} {committed:>10} {lag:>7} {brokers:>8} {partitions:>11}")
}

fn cell(number: Option<impl ToString>) -> String {
    number.map_or_else(|| "-".to_owned(), |number| number.to_string())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::counts::Counts;

    #[test]
    fn large_numbers_and_long_messages_fit_80_columns() {
        let counts = Counts {
            brokers: 1000,
            fenced_brokers: 2,
            topics: 500,
            partitions: 1_000_000,
            offline_partitions: 7,
        };
        let leader = Row {
            role: "leader".to_owned(),
            epoch: Some(99_999),
            log_end_offset: Some(999_999_999),
            high_watermark: Some(999_999_998),
            lag: Some(0),
            counts: Some(counts),
            ..Row::silent(1, 65_535, true, None)
        };
        let message = format!("exit status: 1: \x1b{}", "x".repeat(200));
        let snapshot = Snapshot {
            leader: Some((1, 99_999)),
            leaderless: None,
            brokers: None,
            last_leaderless: Duration::from_millis(200),
            max_leaderless: Duration::from_secs(1000),
            nodes: vec![
                leader,
                Row::silent(2, 9093, true, None),
                Row::silent(3, 9094, false, Some(message)),
            ],
        };
        assert_eq!(
            lines(&snapshot, &[], 200)[1..8].join("\n"),
            "\
node 1 leads epoch 99999   (last election: 0.2 s, longest failover: 1000.0 s)
brokers: 1000 active, 2 fenced   topics: 500   partitions: 1000000 (7 offline)

node  port   role        epoch   log end  committed     lag  brokers  partitions
1     65535  leader      99999 999999999  999999998       0     1000     1000000
2     9093   silent          -         -          -       -        -           -
3     9094   down        exit status: 1: ?xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx"
        );
        for (terminal, widest) in [(200, 80), (80, 80), (40, 40)] {
            assert_eq!(lines(&snapshot, &[], terminal).iter().map(String::len).max(), Some(widest));
        }
    }
}
