use super::with;

const AUTHORIZER: &str =
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const TLS: &str = "listener.security.protocol.map=CONTROLLER:SSL";

/// Returns the keys in which two files differ.
fn differences(first: &str, second: &str) -> Vec<String> {
    let [first, second] = [first, second].map(|it| with(it).expect("valid").shared_settings("id"));
    let all = first.changed.iter().chain(&second.changed);
    let differing = all.filter(|it| !first.changed.contains(it) || !second.changed.contains(it));
    Vec::from_iter(std::collections::BTreeSet::from_iter(differing.map(|it| it.key.clone())))
}

#[test]
fn only_effective_values_count() {
    let users = |list: &str| format!("{AUTHORIZER}\nsuper.users={list}");
    let rules = |key: &str, list: &str| format!("{TLS}\n{key}ssl.principal.mapping.rules={list}");
    let (a, b) = ("RULE:a/b/", "RULE:c/d/");
    let equal = [
        ["", "num.partitions= 01\ndelete.topic.enable=TRUE\nlog.retention.minutes=10080"],
        ["log.retention.hours=-1", "log.retention.ms=-1\nlog.retention.hours=5"],
        ["log.cleanup.policy=compact,delete", "log.cleanup.policy=delete, compact"],
        ["", "super.users=User:a\nssl.client.auth=required\nquorate.scrub.interval.ms=5"],
        [&users("User:a;User:b"), &users("User:b ; User:a;")],
        [
            &rules("", &format!("{a},{b}")),
            &rules("listener.name.controller.", &format!("{a} , {b}")),
        ],
        [TLS, &rules("", "DEFAULT")],
    ];
    for [first, second] in equal {
        assert_eq!(differences(first, second), [""; 0], "{second}");
    }
    let different = [
        ["", "log.retention.hours=1", "log.retention.ms"],
        ["", "controller.quorum.fetch.timeout.ms=1", "controller.quorum.fetch.timeout.ms"],
        ["", "unclean.leader.election.enable=true", "unclean.leader.election.enable"],
        ["", TLS, "listener.security.protocol.map"],
        [&users("User:a"), &users("User:A"), "super.users"],
        [
            &rules("", &format!("{a},{b}")),
            &rules("", &format!("{b},{a}")),
            "ssl.principal.mapping.rules",
        ],
    ];
    for [first, second, key] in different {
        assert_eq!(differences(first, second), [key]);
    }
}

#[test]
fn a_secret_has_no_value_and_a_short_fingerprint() {
    let settings = with("delegation.token.secret.key=12345").expect("valid").shared_settings("id");
    let secret = settings.changed.iter().find(|it| it.key.contains("secret")).expect("reported");
    assert!(secret.value.is_none() && (0..1 << 16).contains(&secret.fingerprint));
}
