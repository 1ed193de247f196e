//! `quorate run` and `quorate dev` as the controllers of a broker.

use std::fs;
use std::net::TcpStream;
use std::process::{Command, Stdio};

use quorate_admin::{Admin, BlockingConnection, Connector, Endpoint, block_on};
use quorate_core::message::code::TOPIC_ALREADY_EXISTS;
use quorate_rpc::create_snapshot::{SnapshotOutcome, SnapshotWish, answer_in, wish_out};
use quorate_testkit::{End, Process};
use quorate_wire::Uuid;
use quorate_wire::message::{
    ApiVersionsRequest, BrokerHeartbeatRequest, BrokerRegistrationRequest, CreatableTopic,
    CreatableTopicResult, CreateTopicsRequest, FeatureUpdateKey, RegisteredFeature,
    UpdateFeaturesRequest,
};
use serde_json::{Value, json};

use crate::support::{
    BINARY, Home, STABLE, TIMEOUT, quorate, stdout, success, text, three_controllers, wait_until,
};

/// Registers and unfences a broker that has the features of Kafka 4.0. Returns a function that sends
/// a heartbeat and tells whether the broker is unfenced.
fn register_broker(admin: &Admin, cluster_id: &str) -> impl Fn() -> bool {
    let features = [
        ("metadata.version", 7, 25),
        ("kraft.version", 0, 1),
        ("group.version", 0, 1),
        ("transaction.version", 0, 2),
    ];
    let features = features.map(|(name, min, max)| RegisteredFeature {
        name: name.to_owned(),
        min_supported_version: min,
        max_supported_version: max,
        ..Default::default()
    });
    let request = BrokerRegistrationRequest {
        broker_id: 101,
        cluster_id: cluster_id.to_owned(),
        incarnation_id: Uuid([1; 16]),
        features: features.to_vec(),
        log_dirs: vec![Uuid([2; 16])],
        ..Default::default()
    };
    let registration = block_on(admin.send_to_controller(&request)).unwrap();
    assert_eq!(registration.error_code, 0);
    let heartbeat = move || {
        let heartbeat = BrokerHeartbeatRequest {
            broker_id: 101,
            broker_epoch: registration.broker_epoch,
            current_metadata_offset: block_on(admin.leader()).unwrap().partition.high_watermark,
            ..Default::default()
        };
        !block_on(admin.send_to_controller(&heartbeat)).unwrap().is_fenced
    };
    wait_until("the broker is unfenced", heartbeat);
    heartbeat
}

fn create_topic(admin: &Admin, name: &str, num_partitions: i32) -> CreatableTopicResult {
    let topic = CreatableTopic {
        name: name.to_owned(),
        num_partitions,
        replication_factor: -1,
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
    block_on(admin.send_to_controller(&request)).unwrap().topics.remove(0)
}

fn endpoint(address: &str) -> Endpoint {
    let (host, port) = quorate_server::split_host_port(address).unwrap();
    Endpoint::new(host, port)
}

#[test]
fn topics_get_the_configured_defaults_and_survive_an_upgrade_and_a_failover() {
    let dir = tempfile::tempdir().unwrap();
    let properties = "num.partitions=3\nlog.retention.hours=2\nbroker.session.timeout.ms=600000\n";
    let cluster = three_controllers(&dir).static_voters(true).metadata_version("4.0");
    let mut cluster = cluster.properties(STABLE).properties(properties).start().unwrap();
    cluster.wait_for_voters().unwrap();
    let admin = cluster.admin().with_timeout(TIMEOUT);
    _ = register_broker(&admin, cluster.cluster_id());
    let topic = create_topic(&admin, "first", -1);
    assert_eq!((topic.error_code, topic.num_partitions), (0, 3));
    let retention = topic.configs.iter().flatten().find(|config| config.name == "retention.ms");
    assert_eq!(retention.unwrap().value.as_deref(), Some("7200000"));

    let upgrade = quorate(["quorum", "upgrade", "--bootstrap-controller", &cluster.bootstrap()]);
    assert!(text(&upgrade.stdout).starts_with("kraft.version is now 1"), "{upgrade:?}");
    let request = ApiVersionsRequest {
        client_software_name: "test".to_owned(),
        client_software_version: "1".to_owned(),
        ..Default::default()
    };
    for node in cluster.controllers() {
        let mut connection =
            BlockingConnection::open(&Connector::plaintext(), &endpoint(&node.endpoint()), TIMEOUT)
                .unwrap();
        wait_until("kraft.version 1 is finalized", || {
            let features = connection.send(&request).unwrap().finalized_features;
            features.iter().any(|f| f.name == "kraft.version" && f.max_version_level == 1)
        });
    }

    cluster.end(block_on(admin.leader()).unwrap().partition.leader_id, End::Kill).unwrap();
    assert_eq!(create_topic(&admin, "first", -1).error_code, TOPIC_ALREADY_EXISTS);
    assert_eq!(create_topic(&admin, "second", -1).error_code, 0);
}

#[test]
fn run_refuses_restrictions_that_it_cannot_enforce() {
    for plugin in ["authorizer", "create.topic.policy", "alter.config.policy"] {
        let key = format!("{plugin}.class.name");
        let (code, error) = Home::formatted(&format!("{key}=com.example.Rules\n")).refused();
        assert_eq!(code, Some(1), "{error}");
        for part in [key.as_str(), "com.example.Rules", "remove the"] {
            assert!(error.contains(part), "{error}");
        }
    }
}

#[test]
fn connections_leave_file_descriptors_for_storage() {
    let home = Home::formatted("");
    let mut command = Command::new("sh");
    let script = r#"ulimit -Sn 64 && ulimit -Hn 160 && exec "$0" run -c "$1""#;
    command.args(["-c", script, BINARY, &home.config()]);
    let node = Process::start("node", &mut command, &home.node.log()).unwrap();
    home.wait_for("requested=6000 limit=64 open_files=160");
    home.wait_for("this node is the active controller");

    let mut connection =
        BlockingConnection::open(&Connector::plaintext(), &endpoint(&home.endpoint()), TIMEOUT)
            .unwrap();
    let _idle: Vec<_> = (0..200).map(|_| TcpStream::connect(home.endpoint()).unwrap()).collect();
    home.wait_for("too many connections");
    let request = wish_out(&SnapshotWish { max_wait: TIMEOUT, awaited: None });
    let response = answer_in(&connection.send(&request).unwrap()).unwrap();
    assert_eq!(response.outcome, SnapshotOutcome::Made);
    assert!(node.end(End::Terminate).unwrap().success());
}

#[test]
fn dev_accepts_a_kafka_4_0_broker_and_counts_its_partitions() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = Command::new(BINARY);
    command.args(["dev", "--json", "--dir"]).arg(dir.path()).stdin(Stdio::null());
    let mut dev = Process::spawn("quorate dev", command.stdout(Stdio::piped())).unwrap();
    let mut lines = stdout(&mut dev).map(|line| serde_json::from_str::<Value>(&line).unwrap());
    let first = lines.next().unwrap();
    let config = fs::read_to_string(first["brokerConfig"].as_str().unwrap()).unwrap();
    let servers =
        config.lines().find_map(|l| l.strip_prefix("controller.quorum.bootstrap.servers="));
    let admin = Admin::new(servers.unwrap().split(',').map(endpoint)).with_timeout(TIMEOUT);

    let heartbeat = register_broker(&admin, first["clusterId"].as_str().unwrap());
    // An election can make the client send the request twice.
    assert!(matches!(create_topic(&admin, "demo", 5).error_code, 0 | TOPIC_ALREADY_EXISTS));
    let counts = json!({
        "brokers": 1, "fencedBrokers": 0, "topics": 1, "partitions": 5, "offlinePartitions": 0
    });
    wait_until("every node shows the counts", || {
        heartbeat();
        let line = lines.next().unwrap();
        line["counts"] == counts && (0..3).all(|node| line["nodes"][node]["counts"] == counts)
    });
    let log = fs::read_to_string(dir.path().join("node1/log")).unwrap();
    assert!(log.contains("--workload writes test records to the real metadata log"), "{log}");
    assert!(dev.end(End::Terminate).unwrap().success());
}

#[test]
fn a_node_exits_at_an_unsupported_feature_level_until_it_is_lowered() {
    const ACTIVE: &str = "this node is the active controller";
    const UNSTABLE: &str = "unstable.feature.versions.enable=true";
    let set_level = |home: &mut Home, max_version_level, upgrade_type| {
        home.start(&["--override", UNSTABLE]);
        home.wait_for(ACTIVE);
        let feature = "metadata.version".to_owned();
        let update =
            FeatureUpdateKey { feature, max_version_level, upgrade_type, ..Default::default() };
        let request = UpdateFeaturesRequest { feature_updates: vec![update], ..Default::default() };
        let admin = Admin::new([endpoint(&home.endpoint())]).with_timeout(TIMEOUT);
        wait_until("the level is set", || {
            block_on(admin.send_to_controller(&request)).unwrap().error_code == 0
        });
        home.stop();
    };
    let mut home = Home::formatted("");
    set_level(&mut home, 34, 1);
    let (code, log) = home.refused();
    assert!(code == Some(1) && !log.contains(ACTIVE), "{log}");
    for part in ["level 34 of feature \"metadata.version\"", "levels 7 to 33", UNSTABLE] {
        assert!(log.contains(part), "{log}");
    }
    success(&quorate(["metadata", "--directory", &home.data().display().to_string()]));

    set_level(&mut home, 33, 2);
    home.start(&[]);
    home.wait_for(ACTIVE);
    home.stop();
}
