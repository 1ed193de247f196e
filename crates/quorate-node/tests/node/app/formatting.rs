//! Voters that a program formats itself.

use std::time::Duration;

use quorate_node::app::{Replicated, format};

use crate::app::fleet::{Fleet, wait_for};
use crate::app::{LONG, list, write};

fn format_as_first_voter(fleet: &Fleet, id: i32) {
    let voters = (1..=3).map(|voter| (voter, fleet.address(voter)));
    format(fleet.dir(id), "fleet", id).voters(voters).unwrap();
}

async fn start(fleet: &mut Fleet, ids: &[i32]) {
    for id in ids {
        let builder = Replicated::builder(fleet.dir(*id)).listen(fleet.address(*id)).timeout(LONG);
        let builder = builder.configure(|config| {
            config.core.election_timeout = Duration::from_millis(200);
            config.core.shutdown_timeout = Duration::from_millis(100);
        });
        fleet.start_with(*id, builder).await;
    }
}

#[tokio::test]
async fn a_repeated_format_elects_no_leader_that_lacks_a_write() {
    let mut fleet = Fleet::new();
    (1..=3).for_each(|id| format_as_first_voter(&fleet, id));
    start(&mut fleet, &[1, 2, 3]).await;
    fleet.wait_for_voters(&[1, 2, 3]).await;
    fleet.stop(&[3]).await;
    write(fleet.node(1), "a").await;
    fleet.stop(&[1]).await;
    fleet.wipe(&[2]).await;
    format_as_first_voter(&fleet, 2);

    start(&mut fleet, &[2, 3]).await;
    let metrics = wait_for(fleet.node(2), |metrics| {
        let repair = metrics.storage.repair.as_ref();
        repair.is_none_or(|repair| !repair.is_empty || !repair.used_voters.is_empty())
    });
    let metrics = metrics.await;
    assert!(metrics.storage.repair.is_some(), "the empty voter may vote for node 3");

    start(&mut fleet, &[1]).await;
    fleet.wait_for_voters(&[1, 2, 3]).await;
    assert_eq!(list(fleet.node(2)).await, ["a"]);
    fleet.stop(&[1, 2, 3]).await;
}
