use std::time::Duration;

use quorate_core::message::code::*;
use quorate_driver::service::ServiceInput;

use super::cluster::*;

fn may_shut_down(cluster: &mut Cluster, id: i32) -> bool {
    cluster.beat(id, |it| it.want_shut_down = true).should_shut_down
}

#[test]
fn a_stale_heartbeat_is_rejected_and_renews_no_session() {
    let mut cluster = Cluster::new();
    cluster.pass(8, &[]);
    assert_eq!(cluster.beat(1, |it| it.broker_epoch += 1).error_code, STALE_BROKER_EPOCH);
    assert_eq!(cluster.beat(9, |_| {}).error_code, STALE_BROKER_EPOCH);
    assert_eq!(cluster.take_records(), []);
    cluster.pass(1, &[]);
    assert!(cluster.is_fenced(1));
}

#[test]
fn a_broker_is_unfenced_at_the_true_offset_of_its_registration() {
    let mut cluster = Cluster::new();
    cluster.skip_offsets(3);
    let request = cluster.registration(5);
    cluster.send(&request);
    cluster.run();
    // First with the registration uncommitted, then committed.
    for _ in 0..2 {
        let behind = cluster.beat(5, |it| it.current_metadata_offset -= 1);
        assert!(!behind.is_caught_up && behind.is_fenced);
    }
    let recovering = cluster.beat(5, |it| it.want_fence = true);
    assert!(recovering.is_caught_up && recovering.is_fenced);

    let request = cluster.heartbeat(5, |_| {});
    let sent = cluster.send(&request);
    cluster.run();
    assert_eq!(cluster.response(&sent), None);
    cluster.settle();
    assert!(!cluster.response(&sent).unwrap().is_fenced);
}

#[test]
fn a_failover_grants_one_full_session() {
    let mut cluster = Cluster::new();
    cluster.pass(8, &[]);
    cluster.failover();
    cluster.pass(8, &[2]);
    cluster.advance(Duration::from_millis(999));
    assert!(!cluster.is_fenced(1));
    cluster.advance(Duration::from_millis(1));
    assert_eq!(ALL.map(|id| cluster.is_fenced(id)), [true, false, true, true]);
    assert!(!cluster.beat(1, |_| {}).is_fenced);
}

#[test]
fn an_early_election_leaves_brokers_as_much_time_as_the_fetch_timeout() {
    let mut cluster = Cluster::new();
    cluster.depose();
    let timeout_at = cluster.now() + Duration::from_secs(2);
    cluster.host.push(ServiceInput::LeaderHostSilent { timeout_at });
    cluster.elect();
    cluster.pass(10, &[2]);
    assert!(!cluster.is_fenced(1));
    cluster.pass(1, &[2]);
    assert_eq!(ALL.map(|id| cluster.is_fenced(id)), [true, false, true, true]);

    // The hint does not extend the sessions of a later election.
    cluster.failover();
    cluster.pass(9, &[]);
    assert!(cluster.is_fenced(2));
}

#[test]
fn a_stalled_controller_fences_only_brokers_that_stay_silent() {
    let mut cluster = Cluster::new();
    let queued = cluster.heartbeat(1, |_| {});
    cluster.send(&queued);
    cluster.jump(Duration::from_secs(60));
    cluster.settle();
    assert_eq!(cluster.take_records(), []);
    cluster.pass(9, &[1, 2]);
    assert_eq!(ALL.map(|id| cluster.is_fenced(id)), [false, false, true, true]);
}

#[test]
fn a_controller_that_is_always_late_still_fences() {
    let mut cluster = Cluster::new();
    for _ in 0..8 {
        cluster.jump(Duration::from_secs(5));
        cluster.beat(1, |_| {});
    }
    assert_eq!(ALL.map(|id| cluster.is_fenced(id)), [false, true, true, true]);
}

#[test]
fn a_controlled_shutdown_waits_until_active_brokers_know_the_new_leaders() {
    for fails_over in [false, true] {
        let mut cluster = Cluster::with(33, false, |_| {});
        cluster.create(1, vec![partition(&[1, 2], &[1, 2]), partition(&[1], &[1])]);
        cluster.fence(4);
        cluster.skip_offsets(3);
        assert!(!may_shut_down(&mut cluster, 1));
        assert_eq!([cluster.show(0), cluster.show(1)], ["leader 2 isr [2]", "leader -1 isr [1]"]);
        assert_eq!(cluster.alter(0, &[2, 1]).error_code, INELIGIBLE_REPLICA);
        let last = cluster.end_offset() - 1;
        if fails_over {
            cluster.failover();
        }

        cluster.beat(2, |_| {});
        cluster.beat(3, |it| it.current_metadata_offset = last - 1);
        assert!(!may_shut_down(&mut cluster, 1));
        cluster.beat(3, |it| it.current_metadata_offset = last);
        assert!(may_shut_down(&mut cluster, 1));
        assert!(cluster.beat(1, |_| {}).is_fenced, "a delayed heartbeat must not unfence");

        cluster.start(1, true);
        assert_eq!(cluster.show(1), "leader 1 isr [1]");
    }
}

#[test]
fn a_broker_without_leaderships_shuts_down_at_once() {
    let mut cluster = Cluster::new();
    cluster.create(1, vec![partition(&[1, 2], &[1, 2])]);
    assert!(may_shut_down(&mut cluster, 2));
    assert_eq!(cluster.show(0), "leader 1 isr [1]");
    cluster.take_records();
    assert!(may_shut_down(&mut cluster, 2));
    assert!(cluster.beat(2, |_| {}).is_fenced, "a delayed heartbeat must not unfence");
    assert_eq!(cluster.take_records(), []);
    cluster.start(2, true);
    assert!(!cluster.is_fenced(2));
}

#[test]
fn asking_to_be_fenced_does_not_shorten_a_controlled_shutdown() {
    let mut cluster = Cluster::new();
    cluster.create(1, vec![partition(&[1, 2], &[1, 2])]);
    assert!(!may_shut_down(&mut cluster, 1));
    let response = cluster.beat(1, |it| (it.want_fence, it.want_shut_down) = (true, true));
    assert!(!response.is_fenced && !response.should_shut_down);
}
