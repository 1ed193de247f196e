//! Config providers, connection limits, host names and size limits.

use std::fs;
use std::net::IpAddr;

use super::*;

const PROVIDERS: &str = "config.providers=env,file,dir
config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider
config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider
config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider
";

#[test]
fn providers_replace_variables_within_their_allowed_paths() {
    let temp = tempfile::tempdir().unwrap();
    let root = temp.path().to_str().unwrap();
    fs::create_dir(format!("{root}/in")).unwrap();
    fs::write(format!("{root}/in/id"), "7\n").unwrap();
    fs::write(format!("{root}/in/site"), "a=x\na=é\nb=${env:PATH}").unwrap();
    fs::write(format!("{root}/in/large"), "x".repeat(1 << 20)).unwrap();
    fs::write(format!("{root}/outside"), "a=1").unwrap();
    std::os::unix::fs::symlink("../outside", format!("{root}/in/link")).unwrap();
    let load = |lines: &str| {
        let limits = "config.providers.file.param.allowed.paths=ROOT/in
            config.providers.dir.param.allowed.paths=ROOT/in
            config.providers.env.param.allowlist.pattern=PAT|QUORATE_.*\n";
        with(&[PROVIDERS, limits, lines].concat().replace("ROOT", root))
    };
    let config =
        load("node.id=${dir:ROOT/in:id}\nlog.dirs=/${file:ROOT/in/site:a}/${file:ROOT/in/site:b}");
    let config = config.unwrap();
    assert_eq!((config.node, config.metadata_dir), (NodeId(7), "/é/${env:PATH}".into()));
    for (value, reason) in [
        ("${file:ROOT/in/../outside:a}", "allowed.paths"),
        ("${file:ROOT/in/link:a}", "allowed.paths"),
        ("${dir:ROOT:outside}", "allowed.paths"),
        ("${dir:ROOT/in:../outside}", "has no file"),
        ("${file:ROOT/in/site:c}", "has no key c"),
        ("${env:PATH}", "allowlist.pattern"),
        ("${env:QUORATE_UNSET}", "QUORATE_UNSET is not set"),
        ("${env:QUORATE_UNSET:-data}", "no default value"),
        ("${vault:a}", "add vault to config.providers"),
        (&"${dir:ROOT/in:large}".repeat(1000), "16 MiB"),
    ] {
        let message = load(&format!("log.dirs={value}")).unwrap_err();
        assert!(message.contains("log.dirs=") && message.contains(reason), "{message}");
    }
}

#[test]
fn connection_limits_are_read_per_address_and_listener() {
    let config = with(
        "max.connections.per.ip=0\nmax.connections.per.ip.overrides=localhost:2, [::1]:0
        max.connections=2147483647\nlistener.name.controller.max.connections=3
        listener.name.controller.max.connection.creation.rate=4
        listener.name.controller.max.connections.per.ip=5",
    )
    .unwrap();
    let network = &config.network;
    assert_eq!(network.per_ip_overrides, [("localhost".into(), 2), ("::1".into(), 0)]);
    assert_eq!((network.total.max_connections, network.total.creation_rate), (Some(INT_MAX), None));
    let listener = &network.listeners[config.default_listener()];
    assert_eq!((listener.max_connections, listener.creation_rate), (Some(3), Some(4)));
    assert!(
        config.warnings[0].ends_with("ignored: listener.name.controller.max.connections.per.ip")
    );
}

#[test]
fn a_listener_without_a_host_advertises_the_canonical_name() {
    const FULL: &str = "pod0.controllers.test";
    let (v4, v6): (IpAddr, IpAddr) = ("127.0.0.9".parse().unwrap(), "::1".parse().unwrap());
    let canonical = |host: &str, reverse: &str| {
        let forward = |name: &str| if name.starts_with("pod0") { vec![v6, v4] } else { vec![] };
        host_name::canonical(host, forward, |address| (address == v4).then(|| reverse.to_owned()))
    };
    for host in ["", "0.0.0.0", "[::]"] {
        let config = with(&format!("listeners=CONTROLLER://{host}:9093")).unwrap();
        config.check_can_run().unwrap();
        let endpoints = config.listeners.endpoints_on(|| canonical("pod0", FULL));
        assert_eq!(endpoints[config.default_listener()], Endpoint::new(FULL, 9093));
    }
    assert_eq!(canonical("pod0", "stale.test"), "127.0.0.9");
    assert_eq!(canonical("unlisted", FULL), "unlisted");
}

#[test]
fn the_ipv4_wildcard_binds_both_families() {
    for (host, bound) in [("0.0.0.0", ""), ("127.0.0.1", "127.0.0.1")] {
        let config = with(&format!("listeners=CONTROLLER://{host}:9093")).unwrap();
        assert_eq!(config.bind_host(host, 9093), bound);
    }
}

#[test]
#[ignore = "slow; the gate runs it"]
fn large_input_gives_short_output() {
    let endless = Config::load("/dev/zero".as_ref()).unwrap_err();
    assert!(endless.to_string().contains("larger than the limit of 1 MiB"));
    let many: String = (0..50_000).map(|n| format!("some.key{n}=1\n")).collect();
    assert!(with(&many).unwrap().warnings[0].ends_with("and 49980 more"));
    let long = "a.".repeat(400_000);
    assert!(with(&format!("{long}=1")).unwrap().warnings[0].ends_with("the key from line 7"));
    assert!(with(&format!("listeners={long}")).unwrap_err().len() < 1000);
}

/// Kafka's test harness stores the file from Java, and mixes in the settings of its brokers.
#[test]
fn the_configuration_of_kafkas_test_harness_runs() {
    runs(
        r"listeners=CONTROLLER\://localhost\:9093,OTHER\://localhost\:0,
        controller.listener.names=CONTROLLER,OTHER,
        listener.security.protocol.map=EXTERNAL\:SASL_SSL,CONTROLLER\:PLAINTEXT,OTHER\:PLAINTEXT,
        controller.quorum.voters=1@localhost\:9093
        inter.broker.listener.name=EXTERNAL
        broker.id=1
        server.max.startup.time.ms=600000
        unstable.api.versions.enable=true
        unstable.feature.versions.enable=true
        log.cleaner.dedupe.buffer.size=2097152
        log.segment.delete.delay.ms=1000
        sasl.enabled.mechanisms=PLAIN",
    )
    .unwrap();
}

#[test]
fn a_url_with_credentials_is_hidden() {
    for (key, value, is_shown) in [
        ("sasl.oauthbearer.token.endpoint.url", "https://localhost", true),
        ("sasl.oauthbearer.token.endpoint.url", "https://a:b@localhost", false),
        ("sasl.oauthbearer.token.endpoint.url", "a:b@localhost", false),
        ("sasl.oauthbearer.token.endpoint.url", "https://localhost?a=b", false),
        ("sasl.oauthbearer.expected.issuer", "https://a:b@localhost", false),
        ("controller.quorum.voters", "1@CONTROLLER://localhost:9093", true),
    ] {
        let config = with(&format!("{key}={value}")).unwrap();
        let settings = config.settings();
        assert_eq!(settings.iter().any(|setting| setting.value == value), is_shown, "{value}");
    }
}

#[test]
fn only_our_own_keys_take_units() {
    let runs = |line: &str| with(line).is_ok_and(|it| it.check_can_run().is_ok());
    let shared = |line: &str| with(line).unwrap().shared_settings("cluster");
    assert!(runs("quorate.broker.heal.rate=50MiB"));
    assert_eq!(
        shared("quorate.broker.heal.rate=50MiB"),
        shared("quorate.broker.heal.rate=52428800")
    );
    assert_eq!(shared("quorate.voters.replace.after.ms=5m"), shared(""));
    let storage =
        with("quorate.scrub.interval.ms=2m\nquorate.scrub.bytes.per.second=2M/s").unwrap().storage;
    assert_eq!(
        (storage.scrub_interval.as_secs(), storage.scrub_bytes_per_second),
        (120, 2_000_000)
    );
    for line in [
        "broker.session.timeout.ms=9s",
        "controller.quorum.fetch.timeout.ms=2s",
        "metadata.log.segment.bytes=1GiB",
        "quorate.broker.heal.after.ms=1GiB",
        "quorate.log.preallocate.bytes=2GiB",
    ] {
        assert!(!runs(line), "{line}");
    }
}

#[test]
fn a_delay_that_a_restart_outlasts_is_a_warning() {
    for (line, warns) in [
        ("broker.heal.after.ms=3600", true),
        ("broker.heal.after.ms=299999", true),
        ("broker.heal.after.ms=5m", false),
        ("broker.heal.after.ms=0", false),
        ("voters.replace.after.ms=300", true),
        ("voters.replace.after.ms=2m", false),
    ] {
        let warnings = with(&format!("quorate.{line}")).unwrap().warnings.concat();
        assert_eq!(warnings.contains("an ordinary restart"), warns, "{line}");
    }
}
