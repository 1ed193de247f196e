//! Timeouts, and a list of voters that has become shorter.

use std::time::Duration;

use quorate_node::app::{Alarm, Builder, StartError};
use quorate_node::raw::NodeConfig;

use crate::app::fleet::{Fleet, wait_for};
use crate::app::{List, write};

async fn refusal(builder: Builder<List>) -> String {
    match builder.start(List::default()).await {
        Err(StartError::Setting(text)) => text,
        other => panic!("the setting was not refused: {other:?}"),
    }
}

#[tokio::test]
async fn a_start_refuses_timeouts_that_cannot_work() {
    type Change = fn(&mut NodeConfig);
    let changes: [(&str, Change); 7] = [
        ("request_timeout", |config| config.core.request_timeout = Duration::MAX),
        ("request_timeout", |config| config.core.request_timeout = Duration::from_micros(10)),
        ("fetch_timeout", |config| config.core.fetch_timeout = Duration::ZERO),
        ("fetch_timeout", |config| config.core.fetch_timeout = Duration::MAX),
        ("election_timeout", |config| config.core.election_timeout = Duration::ZERO),
        ("retry_backoff", |config| config.core.retry_backoff = Duration::MAX),
        ("max_waiting_proposals", |config| config.max_waiting_proposals = 0),
    ];
    let fleet = Fleet::new();
    for (name, change) in changes {
        let text = refusal(fleet.builder(1, &[1]).configure(change)).await;
        assert!(text.starts_with(&format!("{name} is ")), "{text}");
    }
}

#[tokio::test]
async fn the_failure_timeout_works_at_both_ends_of_its_range() {
    let mut fleet = Fleet::new();
    for outside in [Duration::from_millis(99), Duration::MAX] {
        let text = refusal(fleet.builder(1, &[1]).failure_timeout(outside)).await;
        assert!(text.contains("from 100 ms to one hour"), "{text}");
        assert!(!fleet.dir(1).exists());
    }
    for (end, count) in [(Duration::from_millis(100), 1), (Duration::from_secs(3600), 2)] {
        let builder = fleet.builder(1, &[1]).failure_timeout(end);
        let builder = builder.configure(move |config| assert_eq!(config.core.fetch_timeout, end));
        fleet.start_with(1, builder).await;
        assert_eq!(write(fleet.node(1), "a").await, count);
        fleet.stop(&[1]).await;
    }
}

#[tokio::test]
#[ignore = "slow; the gate runs it"]
async fn a_silent_voter_that_left_the_list_is_to_be_removed() {
    let mut fleet = Fleet::started().await;
    fleet.stop(&[1, 2, 3]).await;
    for id in [1, 2] {
        fleet.start_with(id, fleet.builder(id, &[1, 2])).await;
    }
    let is_down = |alarm: &Alarm| alarm.code == "voter-down" && alarm.node == 3;
    let leader = wait_for(fleet.node(1), |it| it.is_ready()).await.status.leader.unwrap();
    let metrics = wait_for(fleet.node(leader), |it| it.alarms.iter().any(is_down)).await;
    let alarm = metrics.alarms.into_iter().find(is_down).unwrap();
    assert!(alarm.message.contains("call `remove_voter(3)`"), "{}", alarm.message);
    assert_eq!(metrics.status.voters, [1, 2, 3]);

    fleet.node(1).remove_voter(3).await.unwrap();
    fleet.wait_for_voters(&[1, 2]).await;
    fleet.stop(&[1, 2]).await;
}
