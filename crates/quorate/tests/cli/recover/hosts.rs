//! Bundles, and `--hosts` with local stand-ins for a remote shell. The drills use a real sshd.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Output};

use quorate_testkit::{closed_port, contents, run};
use quorate_wire::metadata::{MetadataRecord, RegisterBrokerRecord};
use serde_json::{Value, json};

use super::fixture::{Site, log};
use super::{json, refused};
use crate::support::{BINARY, TIMEOUT, success, text, topic};

/// `kubectl exec` passes its arguments on, and ssh joins them. A file `HOST.sh` stages a fault.
const SHELL: &str = r#"
echo "$*" >>calls
style=$1 host=$2
shift 2
[ ! -e "$host.sh" ] || . "./$host.sh"
echo "Welcome to $host"
[ "$style" = join ] || exec "$@"
exec sh -c "$*"
"#;
const RISKS: &str = "lost-metadata,rebuilt-topics";

/// Voter 1 has survived, voter 2 is empty, and brokers 101 and 102 have a topic that 1 lacks.
fn fleet() -> Site {
    let site = Site::new();
    let mut hosts = "# The cluster\n\n".to_owned();
    for id in [1, 2, 101, 102] {
        let (role, listener) =
            if id < 100 { ("controller", "CONTROLLER") } else { ("broker", "PLAINTEXT") };
        let (dir, port) = (site.path(&id.to_string()), closed_port());
        let properties = format!(
            "process.roles={role}\nnode.id={id}\nlog.dirs={}\ncontroller.listener.names=CONTROLLER\n\
             listeners={listener}://127.0.0.1:{port}\ncontroller.quorum.bootstrap.servers=127.0.0.1:{port}\n",
            dir.display()
        );
        fs::write(site.path(&config(id)), properties).unwrap();
        hosts += &format!("h{id} {}\n", config(id));
    }
    site.write_log(1, &log(&[(1, topic("a", 1))]));
    for id in [101, 102] {
        site.write_replica(id, "t-0", 2, &[0]);
    }
    fs::write(site.path("hosts"), hosts).unwrap();
    fs::write(site.path("shell"), SHELL).unwrap();
    site
}

/// A name that a shell or an option parser would misread.
fn config(id: u8) -> String {
    format!("-n {id};>x $(touch y) `touch z` '\" %41 é*")
}

fn command(site: &Site, args: &[&str]) -> Output {
    run(Command::new(BINARY).current_dir(site.path("")).arg("recover").args(args), TIMEOUT).unwrap()
}

fn recover(site: &Site, style: &str, more: &str) -> Output {
    let (shell, port) = (format!("sh 'shell' {style}"), closed_port());
    let voters = format!("1@127.0.0.1:{port},2@localhost:{port}");
    let mut args = vec!["--hosts", "hosts", "--remote-shell", &shell, "--remote-quorate", BINARY];
    args.extend(["--listener", "CONTROLLER", "--voters", &voters, "--json"]);
    args.extend(more.split_whitespace());
    command(site, &args)
}

fn execute(site: &Site, more: &str) -> Output {
    recover(site, "keep", &format!("--output plan --execute --accept {RISKS}{more}"))
}

fn states(output: &Output) -> Value {
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    report["hosts"].as_array().unwrap().iter().map(|it| it["state"].clone()).collect()
}

#[track_caller]
fn assert_fails(output: &Output, reason: &str) {
    let error = text(&output.stderr);
    assert!(output.status.code() == Some(1) && error.contains(reason), "{error}");
}

fn has_plan(site: &Site, id: u8) -> bool {
    site.path(&format!("{id}/quorate-recovery")).exists()
}

#[test]
#[ignore = "slow; the gate runs it"]
fn paths_stay_text_in_both_styles_of_remote_shell() {
    for style in ["join", "keep"] {
        let site = fleet();
        let before = contents(&site.path("")).unwrap();
        success(&recover(&site, style, ""));
        assert_fails(&recover(&site, style, "--output plan --execute"), "risks are not accepted");
        fs::remove_file(site.path("calls")).unwrap();
        assert_eq!(contents(&site.path("")).unwrap(), before);

        let write = format!("--output plan --accept {RISKS}");
        assert_eq!(states(&recover(&site, style, &write)), json!(vec!["pending"; 4]));
        assert!(!has_plan(&site, 101));
        let output = recover(&site, style, "--output plan --execute");
        let report: Value = serde_json::from_str(&success(&output)).unwrap();
        assert_eq!(states(&output), json!(vec!["installed"; 4]));
        assert_eq!((&report["resumed"], &report["complete"]), (&json!(true), &json!(true)));
        assert!(["x", "y", "z"].iter().all(|name| !site.path(name).exists()));
        assert_fails(&recover(&site, style, "--output plan --margin-factor 2"), "other options");
    }
}

#[test]
fn a_bad_list_of_hosts_is_refused() {
    let site = fleet();
    let (one, broker) = (config(1), config(101));
    for (hosts, reason) in [
        ("-oProxyCommand=x file".to_owned(), "not a host name"),
        ("a;b file".to_owned(), "not a host name"),
        ("h1".to_owned(), "lacks the node's properties file in line 1"),
        ("h1 --override a=b".to_owned(), "lacks the node's properties file in line 1"),
        (format!("h1 {one} --override a"), "is not KEY=VALUE"),
        ("# nothing".to_owned(), "has no hosts"),
        (format!("h1 {one}\nh2 missing"), "missing"),
        (format!("h1 {one}\nh2 {one}"), "another host also has node.id=1"),
        (format!("h1 {one}\nh101 {broker}"), "no host has node.id=2"),
    ] {
        fs::write(site.path("hosts"), hosts).unwrap();
        assert_fails(&execute(&site, ""), reason);
        assert!(!site.path("plan").exists());
    }
}

#[test]
fn a_faulty_connection_changes_nothing() {
    let site = fleet();
    for (fault, reason) in [
        (r#""$@" | head -c 400; exit"#, "h101 is damaged or incomplete"),
        (r#"exec "$@" </dev/null"#, "kubectl exec needs -i"),
        (r#""$@" | sed 's/$/\r/'; exit"#, "not accepted: unreachable-hosts"),
    ] {
        fs::write(site.path("h101.sh"), fault).unwrap();
        assert_fails(&execute(&site, ""), reason);
        assert!(!site.path("plan").exists() && !has_plan(&site, 102));
    }
    fs::write(site.path("h101.sh"), "exec sleep 600").unwrap();
    let report = text(&recover(&site, "keep", "--timeout 1").stdout);
    assert!(report.contains("no output for 1 s"), "{report}");
}

#[test]
fn a_late_broker_needs_its_own_acceptance() {
    let site = fleet();
    site.write_replica(102, "t-0", 2, &[0, 0, 0]);
    fs::write(site.path("h102.sh"), "echo 'No route to host' >&2; exit 255").unwrap();
    let accepted = ",unreachable-hosts,unchecked-replicas,stray-replicas";
    let output = execute(&site, accepted);
    assert!(success(&output).contains("exit status: 255; No route to host"));
    assert_eq!(states(&output), json!(["installed", "installed", "installed", "unreachable"]));

    fs::remove_file(site.path("h102.sh")).unwrap();
    let refusal = execute(&site, accepted);
    assert_fails(&refusal, "t-0 on broker 102: it ends at 3");
    assert_fails(&refusal, "--accept-late stray-replicas");
    assert!(!has_plan(&site, 102));
    success(&execute(&site, " --accept-late stray-replicas"));
    assert!(has_plan(&site, 102));
}

#[test]
#[ignore = "slow; the gate runs it"]
fn a_node_that_has_changed_since_the_plan_stops_the_installation() {
    let site = fleet();
    success(&recover(&site, "keep", &format!("--output plan --accept {RISKS}")));
    fs::write(site.path("h101.sh"), "exit 255").unwrap();
    assert_fails(&execute(&site, ""), "--accept unreachable-hosts");
    fs::remove_file(site.path("h101.sh")).unwrap();
    site.write_replica(102, "t-0", 2, &[0, 0]);
    assert_fails(&execute(&site, ""), "node 102 has changed since it was read");
    assert!([1, 2, 101, 102].into_iter().all(|id| !has_plan(&site, id)));

    // A new plan reads the node again.
    fs::remove_file(site.path("plan")).unwrap();
    success(&execute(&site, ""));
}

fn bundle(site: &Site, id: u8, name: &'static str) -> &'static str {
    success(&command(site, &["inventory", &format!("--config={}", config(id)), "--output", name]));
    name
}

#[test]
fn a_bundle_is_both_a_source_and_an_inventory() {
    let site = fleet();
    site.write_log(101, &log(&[(1, topic("a", 1)), (2, topic("b", 3))]));
    // A combined node with two directories.
    let (file, second) = (site.path(&config(101)), site.path("second"));
    let more = format!(
        "process.roles=broker,controller\nlisteners=PLAINTEXT://127.0.0.1:1,CONTROLLER://127.0.0.1:2\n\
         log.dirs={},{}\n",
        site.path("101").display(),
        second.display()
    );
    fs::write(&file, fs::read_to_string(&file).unwrap() + &more).unwrap();
    site.write_replica(103, "t-1", 2, &[0]);
    fs::rename(site.path("103"), &second).unwrap();
    let meta = fs::read_to_string(second.join("meta.properties")).unwrap();
    fs::write(second.join("meta.properties"), meta.replace("=103", "=101")).unwrap();

    let direct = json(&site.recover(&[1], &["101", "second"]));
    let bundles = [bundle(&site, 1, "c"), bundle(&site, 2, "empty"), bundle(&site, 101, "b")];
    assert_eq!(fs::metadata(site.path("b")).unwrap().permissions().mode() & 0o777, 0o600);
    let paths = bundles.map(|name| site.path(name).display().to_string()).join(" ");
    let as_sources = format!("{} --source {paths}", site.recover(&[], &[]));
    for report in [json(&as_sources), json(&format!("{as_sources} --broker-data {paths}"))] {
        assert_eq!(report["origin"]["comparison"]["sources"].as_array().unwrap().len(), 2);
        assert_eq!(report["inventories"].as_array().unwrap().len(), 2);
        for key in ["base", "risks", "partitions"] {
            assert_eq!(report[key], direct[key]);
        }
    }
}

#[test]
fn a_damaged_or_forged_bundle_is_refused() {
    let site = fleet();
    let path = site.path(bundle(&site, 1, "c"));
    let (intact, dry_run) = (fs::read(&path).unwrap(), site.recover(&[1], &["c"]));
    for at in [16, 17, 40, intact.len() / 2, intact.len() - 33, intact.len() - 1] {
        let mut flipped = intact.clone();
        flipped[at] ^= 1;
        for copy in [&flipped, &intact[..at]] {
            fs::write(&path, copy).unwrap();
            refused(&dry_run, 1, &path.display().to_string());
        }
    }
    let line = intact.split(|byte| *byte == b'\n').nth(1).unwrap();
    let forge = |name: &str, len: u64| {
        let mut header: Value = serde_json::from_slice(line).unwrap();
        let inventory = r#"{"inventoryVersion":1,"directories":[]}"#;
        header["files"] = json!([["inventory.json", inventory.len()], [name, len]]);
        fs::write(&path, format!("quorate-bundle 1\n{header}\n{inventory}")).unwrap();
        let sum = success(&run(Command::new("sha256sum").arg(&path), TIMEOUT).unwrap());
        let sum = (0..32).map(|at| u8::from_str_radix(&sum[2 * at..][..2], 16).unwrap());
        fs::write(&path, [fs::read(&path).unwrap(), sum.collect()].concat()).unwrap();
    };
    forge("quorate-synced", 0);
    json(&dry_run);
    for name in
        ["../x", "/x", "__cluster_metadata-0/..", "__cluster_metadata-0/../x", "inventory.json"]
    {
        forge(name, 0);
        refused(&dry_run, 1, "is damaged");
    }
    forge("quorate-synced", u64::MAX);
    refused(&dry_run, 1, "is damaged");
}

#[test]
fn a_list_or_a_properties_file_in_place_of_a_directory_is_explained() {
    let site = fleet();
    fs::copy(site.path(&config(101)), site.path("server.properties")).unwrap();
    for (value, code, reason) in
        [("101,102", 2, "looks like a list"), ("server.properties", 1, "is a properties file")]
    {
        refused(&site.recover(&[1], &[value]), code, reason);
        let (path, output) = (site.path(value), site.path("out"));
        let take = format!("recover inventory {} --output {}", path.display(), output.display());
        refused(&take, code, "recover inventory --config");
    }
}

#[test]
fn an_empty_broker_is_not_awaited_and_one_with_partitions_is_not_called_empty() {
    let site = fleet();
    fs::remove_file(site.path("102/meta.properties")).unwrap();
    assert_fails(&execute(&site, ""), "has partitions, but no meta.properties");
    fs::remove_dir_all(site.path("102")).unwrap();
    let output = execute(&site, "");
    assert_eq!(states(&output), json!(["installed", "installed", "installed", "unformatted"]));
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(report["inventories"][1]["nodeId"], 102);
    assert_fails(&execute(&site, " --source 1"), "other options");
}

#[test]
fn every_replica_that_a_late_broker_would_lose_is_listed() {
    let site = fleet();
    fs::write(site.path("h102.sh"), "exit 255").unwrap();
    success(&execute(&site, ",unreachable-hosts"));
    fs::remove_file(site.path("h102.sh")).unwrap();
    (0..25).for_each(|index| drop(site.write_replica(102, &format!("late-{index}"), 3, &[0])));
    let error = text(&execute(&site, "").stderr);
    assert!((0..25).all(|index| error.contains(&format!("late-{index} on broker 102"))), "{error}");
    assert!(error.contains("recover.md#late-hosts"), "{error}");
}

fn append(site: &Site, file: &str, text: &str) {
    let path = site.path(file);
    fs::write(&path, fs::read_to_string(&path).unwrap().trim_end().to_owned() + text).unwrap();
}

#[test]
#[ignore = "slow; the gate runs it"]
fn a_broker_needs_only_its_id_and_directories_which_can_be_overrides() {
    let site = fleet();
    let broker = RegisterBrokerRecord { broker_id: 102, broker_epoch: 0, ..Default::default() };
    site.write_log(1, &log(&[(1, MetadataRecord::RegisterBroker(broker))]));
    let properties = "process.roles=broker\nlog.dirs=unused\nconfig.providers=env\n\
        config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider\n\
        advertised.listeners=PLAINTEXT://${env:QUORATE_TEST_UNSET}:9092\n";
    fs::write(site.path(&config(102)), properties).unwrap();
    assert_fails(&recover(&site, "join", ""), "can end in --override KEY=VALUE");

    append(&site, "hosts", " --override node.id=9\t--override=node.id=102");
    let report = success(&recover(&site, "join", ""));
    assert!(report.contains("broker 102 has no data directory at unused. Is that"), "{report}");

    fs::rename(site.path("102"), site.path("it's $here")).unwrap();
    append(&site, "hosts", " --override log.dirs=it's $here");
    let output = recover(&site, "join", &format!("--output plan --execute --accept {RISKS}"));
    assert_eq!(states(&output), json!(vec!["installed"; 4]));
}

#[test]
#[ignore = "slow; the gate runs it"]
fn a_broker_that_has_lost_only_its_metadata_disk_is_told_to_format_it() {
    let site = fleet();
    append(&site, &config(102), "\nlog.dirs=new,102\n");
    assert_fails(&recover(&site, "keep", ""), "format --ignore-formatted --cluster-id=C");
    assert_fails(&execute(&site, ""), "format --ignore-formatted --cluster-id=C");
    fs::create_dir(site.path("new")).unwrap();
    fs::write(site.path("new/meta.properties"), "version=1\nnode.id=102\ncluster.id=C\n").unwrap();
    assert_eq!(states(&execute(&site, "")), json!(vec!["installed"; 4]));
}

#[test]
fn a_dry_run_reports_a_configuration_that_would_refuse_the_plan() {
    let site = fleet();
    let listener = "\ncontroller.listener.names=OTHER\nlisteners=OTHER://127.0.0.1:1\n";
    append(&site, &config(2), listener);
    let output = recover(&site, "keep", "");
    assert_fails(&output, "uses the listener OTHER, but the plan CONTROLLER");
    assert_eq!(states(&output), json!(["pending", "failed", "pending", "pending"]));
}
