//! Puts a replica under each guard and pair of guards, and observes what it does.

use alloc::vec;
use alloc::vec::Vec;
use core::time::Duration;

use super::Permission::{self, *};
use super::*;
use crate::config::{Config, Recovered};
use crate::contradiction::Contradiction;
use crate::ids::*;
use crate::io::{ElectionState, Input, IntegrityFault, Message, Output, RequestId};
use crate::message::*;
use crate::outbox::Context;
use crate::repair::{PROBE_OFFSET, Repair};
use crate::role::{Candidate, Follower, Rivals, Role, Tally};
use crate::voters::VoterSet;

const PERMISSIONS: [Permission; 10] =
    [Replicate, Follow, Acknowledge, Confirm, Vote, Campaign, Resume, Join, Read, Learn];

fn forbidden(guard: Guard) -> &'static [Permission] {
    match guard {
        Guard::StorageFailed => &PERMISSIONS,
        Guard::Retired => {
            &[Replicate, Follow, Acknowledge, Confirm, Vote, Campaign, Resume, Join, Read]
        }
        Guard::IntegrityFault => {
            &[Replicate, Follow, Acknowledge, Vote, Campaign, Resume, Join, Read, Learn]
        }
        Guard::UnidentifiedLeader => {
            &[Follow, Acknowledge, Confirm, Vote, Campaign, Resume, Join, Read]
        }
        Guard::RefusedLeader => &[Follow, Acknowledge, Confirm, Join, Read],
        Guard::ContradictedSoleVoter => &[Campaign, Resume, Join],
        Guard::Repair(Loss::Records) => &[Vote, Campaign, Resume, Join],
        Guard::Repair(_) => &[Acknowledge, Confirm, Vote, Campaign, Resume, Join],
        Guard::UnverifiedHistory => &[Acknowledge, Resume, Read],
        Guard::AwaitingBootstrap => &[Campaign],
        Guard::ChangedVoterList => &[],
    }
}

fn config(id: u8) -> Config {
    let (listener, directory) = (ListenerName::new("C"), DirectoryId::from_bytes([id; 16]));
    let mut config = Config::new(NodeId(id.into()), directory.unwrap(), listener.clone());
    config.endpoints.insert(listener, Endpoint::new("localhost", id.into()));
    config
}

fn voters(count: u8) -> VoterSet {
    VoterSet::new((1..=count).map(config).map(|config| (config.node, config.voter()))).unwrap()
}

fn election(voters: Vec<NodeId>, voted: Option<ReplicaKey>) -> Option<ElectionState> {
    let kraft_version = KRaftVersion(0);
    Some(ElectionState { epoch: Epoch(1), leader: None, voted, kraft_version, voters })
}

/// Starts a replica, completes its writes and cancels its requests.
fn start(config: Config, recovered: Recovered) -> Replica {
    let (now, mut output) = (Instant::default(), Output::default());
    let mut replica = Replica::start(config, recovered, now, &mut output).unwrap();
    if let Some(&(through, _)) = output.writes.last() {
        replica.step(now, Input::Durable { through }, &mut output);
    }
    replica.outbox.forget_requests();
    replica
}

/// A static voter whose voter list has grown from `count` voters to five.
fn grown_from(count: u8) -> Replica {
    let recovered = Recovered {
        election: election(voters(count).ids().collect(), None),
        log_end: Offset(1),
        epochs: vec![(Epoch(1), Offset::ZERO)],
        ..Recovered::default()
    };
    start(Config { static_voters: voters(5), ..config(1) }, recovered)
}

fn fault() -> IntegrityFault {
    IntegrityFault {
        leader: NodeId(2),
        // An announcement in the fault's own epoch would halt the replica.
        epoch: Epoch(0),
        diverging: OffsetAndEpoch::default(),
        high_watermark: Offset(1),
        log_end: OffsetAndEpoch::default(),
    }
}

/// A replica in a dynamic quorum of the voters 1 to 3.
fn guarded(id: u8, guards: &[Guard]) -> Replica {
    let version = ControlRecord::KRaftVersion(KRaftVersion(1));
    let bootstrap = vec![version, ControlRecord::Voters(voters(3))];
    let recovered = Recovered { bootstrap, election: election(vec![], None), ..Default::default() };
    let bootstrap_servers = config(id).endpoints.into_values().collect();
    let mut replica = start(Config { bootstrap_servers, auto_join: true, ..config(id) }, recovered);
    for guard in guards {
        match guard {
            Guard::StorageFailed => replica.storage_failed = true,
            Guard::IntegrityFault => replica.integrity_fault = Some(fault()),
            Guard::UnidentifiedLeader => {
                let endpoint = Endpoint::new("localhost", 2);
                replica.dispute.refusal = Some(Refusal::Unidentified { fault: fault(), endpoint });
            }
            Guard::RefusedLeader => replica.dispute.refusal = Some(Refusal::Foreign(fault())),
            Guard::ContradictedSoleVoter => {
                let log_end = OffsetAndEpoch::default();
                replica.dispute.stored = Some(Contradiction { id: 1, leader: NodeId(2), log_end });
                let alone = VoterSet::new([(replica.id(), config(id).voter())]).unwrap();
                replica.voters.add_voters(Offset::ZERO, alone);
            }
            Guard::Repair(loss) => replica.repair = Some(Repair::new(*loss)),
            Guard::Retired => replica.retirement.is_retired = true,
            Guard::ChangedVoterList => replica.list_change = grown_from(3).list_change,
            Guard::UnverifiedHistory => replica.list_change = grown_from(1).list_change,
            Guard::AwaitingBootstrap => replica.needs_bootstrap_response = true,
        }
        assert!(replica.guards().any(|active| active == *guard), "{guard:?}");
    }
    replica
}

/// Triggers the action that needs `permission`, and returns whether the replica performs it.
fn is_observed(permission: Permission, guards: &[Guard]) -> bool {
    let mut replica = guarded(if permission == Join { 4 } else { 1 }, guards);
    let (now, later) = (Instant::default(), Instant::default() + Duration::from_secs(60));
    let mut output = Output::default();
    let cx = &mut Context::new(now, &mut output);
    match permission {
        Follow => {
            replica.role = Role::Follower(Follower::new(NodeId(2), config(2).endpoints, later));
            replica.send_requests(cx);
            // An empty voter's pre-vote to the leader comes before its Fetch.
            if replica.is_empty_voter() {
                return replica.leader_endpoint().is_some();
            }
        }
        Replicate | Acknowledge | Join => {
            let mut role = Follower::new(NodeId(2), config(2).endpoints, later);
            if permission == Join {
                role.on_fetched(later);
                role.is_behind = false;
            }
            replica.role = Role::Follower(role);
            replica.send_requests(cx);
            if permission == Replicate {
                // A replica that refuses its leader sends only requests for votes.
                let tally = Tally::new(replica.id(), &voters(3));
                replica.voters.add_voters(Offset(1), voters(3));
                replica.role = Role::Candidate(Candidate {
                    tally,
                    election_deadline: later,
                    rivals: Rivals::None,
                });
                replica.send_requests(cx);
            }
        }
        Vote => {
            let (key, epoch) = (config(2).key(), Epoch(1));
            let log_end = OffsetAndEpoch::new(Offset(1), epoch);
            let request = VoteRequest { voter: None, replica: key, epoch, log_end, pre_vote: true };
            replica.on_vote_request(cx, RequestId(1), &Via(ListenerName::new("C")), request);
        }
        Confirm => {
            let (leader, endpoints) = (NodeId(2), config(2).endpoints);
            replica.role = Role::Follower(Follower::new(leader, endpoints.clone(), later));
            let request =
                BeginQuorumEpochRequest { voter: None, leader, epoch: Epoch(1), endpoints };
            replica.on_begin_quorum_epoch(cx, RequestId(1), &Via(ListenerName::new("C")), request);
        }
        Read => return replica.may_read(),
        Learn => {
            let (key, epoch) = (config(2).key(), Epoch(2));
            let log_end = OffsetAndEpoch::default();
            let vote = VoteRequest { voter: None, replica: key, epoch, log_end, pre_vote: true };
            let via = Via(ListenerName::new("C"));
            replica.on_request(cx, RequestId(1), via, Request::Vote(vote), false);
            return replica.epoch >= epoch;
        }
        Campaign => {
            cx.now = later;
            replica.role = Role::Follower(Follower::new(NodeId(2), config(2).endpoints, now));
            replica.expire(cx, true);
            return !matches!(replica.role, Role::Follower(_));
        }
        Resume => {
            replica.resume(cx, election(vec![], Some(config(1).key())));
            return matches!(replica.role, Role::Candidate(_));
        }
    }
    output.messages.iter().any(|message| match (permission, message) {
        (Replicate, Message::Request { .. }) => true,
        (Follow, Message::Request { request: Request::Fetch(fetch), .. }) => {
            fetch.offset != PROBE_OFFSET
        }
        (Acknowledge, Message::Request { request: Request::Fetch(fetch), .. }) => {
            fetch.replica == config(1).key()
        }
        (Join, Message::Request { request: Request::AddVoter(_), .. }) => true,
        (Vote, Message::Response { response: Response::Vote(vote), .. }) => vote.granted,
        (Confirm, Message::Response { response: Response::BeginQuorumEpoch(it), .. }) => {
            it.error == ErrorCode::NONE
        }
        _ => false,
    })
}

#[test]
fn a_replica_does_exactly_what_no_active_guard_forbids() {
    let pairs = Guard::ALL.iter().flat_map(|a| Guard::ALL.map(|b| vec![*a, b]));
    // A sole voter has no other voter to identify, and awaits no bootstrap server.
    let is_possible = |guards: &Vec<Guard>| {
        let needs_peer =
            |guard: &Guard| matches!(guard, Guard::UnidentifiedLeader | Guard::AwaitingBootstrap);
        !guards.contains(&Guard::ContradictedSoleVoter) || !guards.iter().any(needs_peer)
    };
    for guards in pairs.filter(is_possible).chain([vec![]]) {
        // Two kinds of repair, or of list change, exclude each other: only the last stays active.
        let active: Vec<Guard> = guarded(1, &guards).guards().collect();
        assert_eq!(active.is_empty(), guards.is_empty());
        for permission in PERMISSIONS {
            let expected = active.iter().all(|guard| !forbidden(*guard).contains(&permission));
            assert_eq!(is_observed(permission, &guards), expected, "{permission:?} in {guards:?}");
        }
    }
}
