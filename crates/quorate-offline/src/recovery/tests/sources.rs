//! The choice among surviving logs.

use quorate_storage::LOG_DIR;
use quorate_wire::batch::encode_control;

use super::{SEGMENT, Site, assert_refused, dir, log, topic, voters};
use crate::ErrorKind::{Damaged, Invalid, Mismatch};
use crate::recovery::Position;
use crate::recovery::risks::Kind;
use crate::recovery::sources::State;

#[test]
fn another_source_bridges_the_damage_in_the_longest_log() {
    let records = [1, 2, 3, 4].map(|id| topic(&format!("t{id}"), id));
    let (site, batches) = (Site::new(&[1], &records), log(&records));
    let mut bytes = batches.concat();
    bytes[batches[..3].concat().len() - 3] ^= 1;
    bytes.extend(&batches[5][..30]);
    let segment = site.write(1, LOG_DIR, SEGMENT, &bytes);
    let alone = site.recover(&[1], &[]).unwrap();
    assert_eq!(alone.plan.base, Position { epoch: 1, offset: 3 });
    assert!(alone.risk(Kind::DamagedLog)[0].ends_with("had reached offset 7 in epoch 1"));

    site.write_log(101, &batches[..4]);
    let both = site.recover(&[1, 101], &[]).unwrap();
    let states = both.comparison.as_ref().unwrap().sources.iter().map(|it| (it.node_id, it.state));
    assert!(states.eq([(101, State::Chosen), (1, State::Continues)]));
    assert_eq!((both.plan.topics, both.risk(Kind::DamagedLog).len()), (4, 0));
    assert_eq!(site.0.content(&segment), Some(bytes));
}

#[test]
fn a_voter_change_that_may_be_uncommitted_does_not_hide_a_loss() {
    let (site, mut batches) = (Site::new(&[2], &[]), log(&[]));
    batches.push(encode_control(3, 1, 0, &[voters(&[1, 2])]).unwrap());
    site.write_log(1, &batches);
    assert_eq!(site.recover(&[1], &[]).unwrap().risk(Kind::LostMetadata).len(), 1);
    assert_eq!(site.recover(&[1, 2], &[]).unwrap().plan.risks.names(), "");
}

#[test]
fn damage_is_reported_without_the_advice_for_a_running_quorum() {
    let site = Site::new(&[1], &[]);
    site.write(1, LOG_DIR, "quorum-state", b"");
    let damage = &site.recover(&[1], &[]).unwrap().comparison.unwrap().sources[0].damage;
    assert_eq!(damage, &["/data/1/__cluster_metadata-0/quorum-state, line 1: the file is empty"]);
}

#[test]
fn sources_that_do_not_belong_together_are_refused() {
    let site = Site::new(&[1], &[topic("a", 1)]);
    site.write_log(2, &log(&[topic("b", 2)]));
    assert_refused(site.recover(&[1, 2], &[]), Mismatch, "histories at or below offset 3");
    site.0.install(&dir(2).join("meta.properties"), b"version=1\nnode.id=2\ncluster.id=D\n");
    assert_refused(site.recover(&[1, 2], &[]), Mismatch, "to cluster D");
    site.write_log(3, &[]);
    assert_refused(site.recover(&[3], &[]), Damaged, "no source has usable cluster metadata");
    site.edit(&dir(1).join(LOG_DIR).join("quorum-state"), |state| {
        *state = String::from_utf8_lossy(state).replace(":9,", ":2147000000,").into();
    });
    assert_refused(site.recover(&[1], &[]), Invalid, "epoch 2147000000 is too high");
}
