//! Configurations from real deployments, run as processes. The files are in `testdata/config`.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use quorate_testkit::{End, Process, free_port, run, testdata};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::{BINARY, LEADER, TIMEOUT, text, wait_until};

/// A working directory with one configuration, which is named `c`.
struct Site {
    dir: TempDir,
    port: u16,
}

impl Site {
    fn new(case: &str) -> Site {
        let site = Site { dir: tempfile::tempdir().unwrap(), port: free_port().unwrap() };
        for (from, to) in [(case, "c"), ("site", "site.properties")] {
            let file = fs::read_to_string(testdata(format!("config/{from}.properties"))).unwrap();
            fs::write(site.path(to), file.replace("21093", &site.port.to_string())).unwrap();
        }
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn append(&self, name: &str, lines: &str) {
        fs::write(self.path(name), fs::read_to_string(self.path(name)).unwrap() + lines).unwrap();
    }

    fn has_log(&self, dir: &str) -> bool {
        self.path(dir).join("__cluster_metadata-0/quorum-state").exists()
    }

    fn command(&self, args: &str) -> Command {
        let mut command = Command::new(BINARY);
        command.args(args.split(' ')).current_dir(&self.dir);
        command.env("DATA_DIR", "data").env("NODE_ID", "1");
        command
    }

    /// Runs a command that must exit with `code`, and returns its stdout and stderr.
    #[track_caller]
    fn exits(&self, code: i32, args: &str) -> String {
        let output = run(&mut self.command(args), TIMEOUT).unwrap();
        let all = text(&output.stdout) + &text(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{args}: {all}");
        all
    }

    #[track_caller]
    fn refuses(&self, code: i32, args: &str, reason: &str) {
        let output = self.exits(code, args);
        assert!(output.starts_with("error: ") && output.contains(reason), "{output}");
    }

    fn log(&self) -> String {
        fs::read_to_string(self.path("log")).unwrap()
    }

    fn start(&self, args: &str, ready: &str) -> Process {
        fs::write(self.path("log"), "").unwrap();
        let mut node = Process::start("node", &mut self.command(args), &self.path("log")).unwrap();
        wait_until(ready, || {
            assert!(node.check().is_ok(), "{}", self.log());
            self.log().contains(ready)
        });
        node
    }

    /// Runs the node until it is the leader, and returns its log.
    fn leads(&self, args: &str) -> String {
        assert!(self.start(args, LEADER).end(End::Terminate).unwrap().success());
        self.log()
    }
}

#[test]
fn files_that_kafka_accepts_run_in_the_same_directory() {
    for (case, flag, dir) in [
        ("env-log-dir", "", "data"),
        ("non-ascii-dir", "", "donnÃ©es-Ã\u{96}"),
        ("backslash-at-eof", "", "meta"),
        ("env-node-id", "", "data"),
        ("file-voters", "", "data"),
        ("advertised-broker-listener", "", "data"),
        ("bootstrap-with-scheme", " -s", "data"),
        ("broker-id-only", "", "data"),
        ("backslash-in-comment", "", "data"),
    ] {
        let site = Site::new(case);
        site.exits(0, &format!("format -t X -c c{flag}"));
        site.append(&format!("{dir}/meta.properties"), "# copied from C:\\users\\ops\n");
        let log = site.leads("run -c c");
        assert!(site.has_log(dir), "{case}");
        let start = log.lines().find(|line| line.contains("starting")).unwrap();
        for field in [env!("CARGO_PKG_VERSION"), "node=1", "cluster=\"X\"", "directory=", "path="] {
            assert!(start.contains(field), "{start}");
        }
        assert!(!site.exits(0, "info -c c").contains("warning"), "{case}");
    }
}

#[test]
fn ipv6_addresses_need_no_brackets_and_may_have_a_zone() {
    let site = Site::new("ipv6-unbracketed");
    site.exits(0, "format -t X c");
    for host in ["::1", "[::1%lo]"] {
        let address = format!("{host}:{}", site.port);
        let _node =
            site.start(&format!("run c --override listeners=CONTROLLER://{address}"), LEADER);
        site.exits(0, &format!("quorum describe --bootstrap-controller {address}"));
    }
}

#[test]
fn files_that_kafka_refuses_are_refused_with_the_key() {
    for (case, reason) in [
        ("principal-builder", "principal.builder.class=com.example.SitePrincipalBuilder is not"),
        ("ip-limit-zero", "max.connections.per.ip=0 would reject"),
        ("empty-log-dirs", "log.dirs= has an empty value"),
    ] {
        Site::new(case).refuses(1, "run -c c", reason);
    }
}

#[test]
fn reordering_log_dirs_does_not_start_an_empty_log() {
    let site = Site::new("two-dirs");
    site.exits(0, "format -t X -c c");
    site.leads("run c");
    site.refuses(2, "run c --override log.dirs=b,a", "a holds __cluster_metadata-0");
    site.refuses(1, "format -g -t X c --override log.dirs=new,a", "metadata.log.dir=a");
    assert!(!site.has_log("b") && !site.path("new").exists());
    let log = site.leads("run -c c --override log.dirs=b,a --override metadata.log.dir=./a/");
    assert!(log.contains("leader epoch=") && !log.contains("leader epoch=1"), "{log}");
}

#[test]
fn every_directory_must_belong_to_this_node_and_cluster() {
    let site = Site::new("two-dirs");
    site.exits(0, "format -t X -c c");
    let [own, other] = ["a", "b"].map(|dir| site.path(dir).join("meta.properties"));
    let good = fs::read_to_string(&other).unwrap();
    for (content, reason) in [
        (good.replace("node.id=1", "node.id=2"), "b belongs to node 2"),
        (good.replace("cluster.id=X", "cluster.id=Y"), "b belongs to cluster Y"),
        (fs::read_to_string(&own).unwrap(), "b has the same directory.id"),
    ] {
        fs::write(&other, content).unwrap();
        site.refuses(2, "run c", reason);
    }
    fs::remove_file(&other).unwrap();
    site.refuses(2, "run c", "b is not formatted");
    fs::write(&own, "").unwrap();
    site.refuses(2, "run c", "node.id: is missing because the file is empty; move only");
}

#[test]
fn the_directory_of_an_earlier_version_stays_in_use() {
    for (case, old, new) in [
        ("env-log-dir", "${env:DATA_DIR}", "data"),
        ("non-ascii-dir", "donnÃ©es-Ã\u{2013}", "donnÃ©es-Ã\u{96}"),
        ("backslash-at-eof", "data", "meta"),
    ] {
        let site = Site::new(case);
        let create = |dir| {
            let elsewhere = "c --override log.dirs=tmp --override metadata.log.dir=tmp";
            site.exits(0, &format!("format -t X {elsewhere}"));
            site.leads(&format!("run {elsewhere}"));
            fs::rename(site.path("tmp"), site.path(dir)).unwrap();
        };
        create(old);
        assert!(site.exits(0, "format -g -t X c").contains("already formatted"));
        let log = site.leads("run c");
        assert!(log.contains("Quorate 0.1.0 ") && !log.contains("leader epoch=1"), "{log}");
        assert!(!site.path(new).exists(), "{case}");
        create(new);
        site.refuses(2, "run c", "hold metadata");
    }
}

#[test]
fn secrets_appear_in_no_output() {
    let site = Site::new("unescaped-pem");
    site.append("c", "listener.name.controller.plain.sasl.jaas.config=x\n password=\"SECRET\";\n");
    site.append("c", "SECRET.SECRET.SECRET\nSECRET/x+1==\nmy.plugin.token=SECRET\n");
    site.append("c", "broker.rack=a\\\nssl.key.password=SECRET\n");
    let output = [
        site.exits(1, "format -t X c -S SCRAM-SHA-256=[name=a,password=x,SECRET]"),
        site.exits(0, "format -t X c -S SCRAM-SHA-256=[name=a,password=SECRET]"),
        site.exits(0, "info c"),
        site.exits(0, "config check c --override delegation.token.secret.key=SECRET"),
        site.exits(0, "config check c --json --all"),
        site.exits(1, "run c --override ssl.key.password:SECRET"),
        site.leads("run c --log trace"),
    ]
    .concat();
    assert!(!output.contains("SECRET") && !output.contains("PLACEHOLDER"), "{output}");
    assert!(output.contains("the key from line 8") && output.contains("storedKey=[hidden]"));
    for command in ["log", "snapshot"] {
        let dump =
            format!("{command} dump data/__cluster_metadata-0/{:020}-{:010}.checkpoint", 0, 0);
        let masked = r#""salt":"","storedKey":"","serverKey":"""#;
        assert!(site.exits(0, &dump).contains(masked));
        assert!(!site.exits(0, &format!("{dump} --show-secrets")).contains(masked));
    }
}

#[test]
fn control_characters_are_escaped_by_every_command() {
    const TEXT: &str = "a\x1b[31m\u{9b}\nFORGED";
    let site = Site::new("node1");
    let address = format!("127.0.0.1:{}", site.port);
    // The only voter replaces its own host when it becomes the leader, so nothing looks it up.
    site.exits(0, &format!("format -t {TEXT} c -I 1@{TEXT}:1:QuorateDirOfNode001AAA"));
    let _node = site.start("run c", LEADER);
    let dump = format!("log dump data/__cluster_metadata-0/{:020}-{:010}.checkpoint", 0, 0);
    for output in [
        site.exits(0, "info c"),
        site.exits(0, "info c --json"),
        site.exits(1, "format -t X c -N"),
        site.exits(0, &dump),
        site.exits(0, &format!("quorum describe --bootstrap-controller {address}")),
        site.exits(0, &format!("config check c --override broker.rack={TEXT}")),
        site.exits(1, &format!("run c --override node.id={TEXT}")),
        site.exits(1, &format!("log dump {TEXT}")),
    ] {
        assert!(output.contains(r"[31m\u009b\nFORGED"), "{output:?}");
        assert!(!output.contains(['\x1b', '\u{9b}']) && !output.contains("\nFORGED"), "{output:?}");
    }
}

#[test]
fn check_shows_origins_and_all_problems() {
    let site = Site::new("env-node-id");
    let output = site.exits(0, "config check c --all --json --override num.io.threads=4");
    let report: Value = serde_json::from_str(&output).unwrap();
    for (key, value, origin, support) in [
        ("node.id", "1", "line 2, from ${env:NODE_ID}", "honoured"),
        ("num.io.threads", "4", "--override", "irrelevant"),
        ("metadata.log.dir", "data", "derived", "honoured"),
        ("controller.quorum.fetch.timeout.ms", "2000", "default", "honoured"),
    ] {
        let expected = json!({"key": key, "value": value, "origin": origin, "support": support});
        assert!(report["settings"].as_array().unwrap().contains(&expected), "{key}: {output}");
    }
    site.append(
        "c",
        "max.connections=x\nnum.io.threads=\nnum.partitions=0\nprincipal.builder.class=a.B",
    );
    assert_eq!(site.exits(1, "config check c").matches("error: ").count(), 4);
    assert!(!site.path("data").exists());
}

#[test]
fn an_empty_disk_gets_the_format_flag_that_is_safe_for_its_quorum() {
    let site = Site::new("node1");
    site.refuses(2, "run c", "`quorate format --no-initial-controllers`");
    fs::create_dir(site.path("data")).unwrap();
    site.append("c", &format!("controller.quorum.voters=1@127.0.0.1:{}", site.port));
    site.refuses(2, "run c", "`quorate format --repair`");
}
