//! Requests that fail as a whole, with the responses of a running Kafka 4.4.0 controller.

use quorate_core::message::code::*;

use super::*;

#[test]
fn a_denied_scram_request_has_one_result_per_user() {
    let request = credentials::scram(&[("b", 1), ("a", 2)], &[("b", 2, 4096)]);
    let results = user("app").call(&mut secured(&[]), &request).results;
    let results: Vec<_> = results.iter().map(|it| (it.user.as_str(), it.error_code)).collect();
    assert_eq!(results, [("a", CLUSTER_AUTHORIZATION_FAILED), ("b", CLUSTER_AUTHORIZATION_FAILED)]);
}

#[test]
fn describing_scram_credentials_fails_for_each_user() {
    let users = Some(vec![DescribedScramUser::default(); 2]);
    let response =
        cluster().call(&DescribeUserScramCredentialsRequest { users, ..Default::default() });
    assert_eq!(
        Vec::from_iter(response.results.iter().map(|it| it.error_code)),
        [UNKNOWN_SERVER_ERROR, UNKNOWN_SERVER_ERROR]
    );
}

#[test]
fn a_denied_list_of_reassignments_repeats_a_small_request() {
    for (count, repeated) in [(2, 2), (20_000, 0)] {
        let partition_indexes = (0..count).collect();
        let topic = ListPartitionReassignmentsTopics { partition_indexes, ..Default::default() };
        let request =
            ListPartitionReassignmentsRequest { topics: Some(vec![topic]), ..Default::default() };
        let response = user("app").call(&mut secured(&[]), &request);
        assert_eq!(response.error_code, CLUSTER_AUTHORIZATION_FAILED);
        assert_eq!(response.topics.iter().flat_map(|it| &it.partitions).count(), repeated);
    }
}

#[test]
fn a_denied_election_of_no_partitions_has_a_response_at_version_0() {
    let request = ElectLeadersRequest { topic_partitions: Some(Vec::new()), ..Default::default() };
    let mut h = secured(&[("super.users", "User:root")]);
    assert_eq!(h.call(&request).error_code, CLUSTER_AUTHORIZATION_FAILED);
    assert_eq!(h.call_at(0, &request).replica_election_results, []);
}

#[test]
fn some_apis_fail_with_the_standard_message_of_the_code() {
    let mut h = secured(&[]);
    let denied = user("app").call(&mut h, &RemoveRaftVoterRequest::default());
    assert_eq!(denied.error_message.unwrap(), "Cluster authorization failed.");
    let unknown = h.call(&configs::query(&[(3, "a")])).results.remove(0);
    assert_starts(&outcome(unknown.error_code, &unknown.error_message), "42 This most likely");
    let mut old = Harness::with(&[("metadata.version", 14)], |_| {});
    let response = old.call(&ControllerRegistrationRequest::default());
    assert_eq!(response.error_message.unwrap(), "The version of API is not supported.");
}
