//! A node of an application beside a second history.

use crate::app::fleet::{Fleet, wait_for};
use crate::app::{list, write};

#[tokio::test]
async fn a_stopped_founder_saves_its_own_history() {
    let mut fleet = Fleet::started().await;
    write(fleet.node(2), "old").await;
    fleet.stop(&[1, 2, 3]).await;
    fleet.wipe(&[1]).await;
    fleet.start_with(1, fleet.builder(1, &[1])).await;
    write(fleet.node(1), "new").await;

    fleet.start(&[2, 3]).await;
    let has_alarm = |metrics: &quorate_node::app::Metrics| {
        metrics.alarms.iter().any(|alarm| alarm.code == "two-histories") && !metrics.is_ready()
    };
    wait_for(fleet.node(1), has_alarm).await;
    assert_eq!(list(fleet.node(2)).await, ["old"]);
    let file = fleet.root.path().join("backup");
    fleet.node(1).backup(&file).await.unwrap();
    fleet.stop(&[1, 2, 3]).await;

    fleet.recovery(4).restore(&file).await.unwrap();
    fleet.start_with(4, fleet.builder(4, &[4])).await;
    assert_eq!(list(fleet.node(4)).await, ["new"]);
    fleet.stop(&[4]).await;
}

#[tokio::test]
async fn a_founder_with_a_later_epoch_neither_halts_nor_erases_the_majority() {
    for has_snapshot in [false, true] {
        let mut fleet = Fleet::started().await;
        write(fleet.node(2), "old").await;
        let epoch = fleet.node(2).metrics().await.status.epoch.0;
        fleet.stop(&[1, 2, 3]).await;
        fleet.wipe(&[1]).await;
        let founder = |fleet: &Fleet| {
            fleet.builder(1, &[1]).snapshot_bytes(1 << 16).configure(|config| {
                config.retention.bytes = Some(0);
            })
        };
        for _ in 0..epoch + 3 {
            fleet.stop(&[1]).await;
            fleet.start_with(1, founder(&fleet)).await;
            write(fleet.node(1), "new").await;
        }
        while has_snapshot && fleet.node(1).metrics().await.log_start.0 < 20 {
            write(fleet.node(1), &"new".repeat(20_000)).await;
            fleet.node(1).snapshot().await.unwrap();
        }

        fleet.start(&[2, 3]).await;
        wait_for(fleet.node(1), |metrics| !metrics.is_ready()).await;
        write(fleet.node(2), "later").await;
        assert_eq!(list(fleet.node(3)).await, ["old", "later"]);
        fleet.stop(&[1, 2, 3]).await;
    }
}
