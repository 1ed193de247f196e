//! The admin library against running controllers.

use std::time::Duration;

use quorate_admin::{ErrorKind, VoterChange, block_on};
use quorate_testkit::End;

use crate::support::{STABLE, three_controllers, wait_until};

#[test]
fn a_plan_is_checked_again_when_it_runs_and_errors_have_kinds() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = three_controllers(&dir).properties(STABLE).start().unwrap();
    let admin = cluster.admin().with_timeout(crate::support::TIMEOUT);
    let voters = || block_on(admin.leader()).unwrap().voters();
    wait_until("all voters fetch", || voters().live() == 3);
    let plan = block_on(admin.plan_voter_change(VoterChange::remove(2))).unwrap();
    assert_eq!(plan.proposal().after.to_string(), "1, 3");

    cluster.end(3, End::Kill).unwrap();
    wait_until("node 3 counts as down", || voters().live_ids().eq([1, 2]));
    assert_eq!(block_on(plan.run()).unwrap_err().kind(), ErrorKind::Unsafe);
    assert_eq!(voters().size(), 3);
    let error = block_on(admin.change_voter(VoterChange::remove(9))).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Rejected);

    let once = admin.with_timeout(Duration::ZERO);
    let fails_with = |kind| block_on(once.leader()).is_err_and(|e| e.kind() == kind);
    cluster.kill_all();
    assert!(fails_with(ErrorKind::Unreachable));
    cluster.start(1).unwrap();
    wait_until("node 1 responds", || fails_with(ErrorKind::NoLeader));
}
