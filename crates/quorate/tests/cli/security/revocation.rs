//! Revocation on a running node: open connections, `doctor`, metrics and memory.

use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};

use quorate_testkit::pki::{Identity, Leaf, ListKind, list_pem, replace_file};
use quorate_testkit::{HttpStub, Process, usage};

use super::*;
use crate::support::LEADER;

const FETCH: &str = "quorate.ssl.crl.fetch.enable=true";
const MAX_LIST_BYTES: usize = 16 << 20;

/// A CA, its file of lists, and the addresses of a node with two TLS listeners.
struct Site {
    ca: Authority,
    own: Identity,
    dir: TempDir,
    file: PathBuf,
    listeners: [Endpoint; 2],
    http: Endpoint,
}

impl Site {
    fn new() -> Site {
        let (dir, ca) = (tempfile::tempdir().unwrap(), Authority::new("ca").unwrap());
        let [listeners @ .., http] =
            [(); 3].map(|()| Endpoint::new("127.0.0.1", free_port().unwrap()));
        let (own, file) = (ca.issue("node").unwrap(), dir.path().join("lists"));
        replace_file(&file, &ca.revocation_list(&[], -1..24).unwrap()).unwrap();
        Site { ca, own, dir, file, listeners, http }
    }

    fn stores(&self, identity: &Identity) -> Pairs {
        let pairs = [
            ("security.protocol", "SSL"),
            ("ssl.keystore.key", identity.key_pem()),
            ("ssl.keystore.certificate.chain", identity.chain_pem()),
            ("ssl.truststore.certificates", self.ca.pem()),
        ];
        pairs.map(|(key, value)| (key.to_owned(), value.replace('\n', " "))).into()
    }

    /// Returns the node and its process id.
    fn start(&self, more: &str, options: &str) -> (Home, u32) {
        let Site { listeners: [first, second], http, .. } = self;
        let mut home = Home::formatted(&format!(
            "{}controller.listener.names=CONTROLLER,SECOND\n\
             listeners=CONTROLLER://{first},SECOND://{second}\n\
             controller.quorum.bootstrap.servers={first}\nquorate.http.listener={http}\n\
             listener.security.protocol.map=CONTROLLER:SSL,SECOND:SSL\nssl.client.auth=required\n\
             quorate.ssl.crl.location={}\n{more}",
            lines(&self.stores(&self.own).split_off(1)),
            self.file.display()
        ));
        let start = |name: &str, run: &mut Command, log: &Path| {
            Process::start(name, run.env("KAFKA_OPTS", options), log)
        };
        let pid = home.node.start_with(start).unwrap().id();
        home.wait_for(LEADER);
        (home, pid)
    }

    fn connect(&self, identity: &Identity) -> quorate_admin::Result<BlockingConnection> {
        connect(&self.listeners[0], &self.stores(identity))
    }

    fn publish(&self, revoked: &[&Identity], hours: std::ops::Range<i32>) {
        replace_file(&self.file, &self.ca.revocation_list(revoked, hours).unwrap()).unwrap();
    }

    fn metric(&self, series: &str) -> Option<f64> {
        let (mut socket, mut page) = (raw::tcp(&self.http), String::new());
        socket.write_all(b"GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n").unwrap();
        socket.read_to_string(&mut page).unwrap();
        page.lines().find_map(|line| line.strip_prefix(series)?.trim().parse().ok())
    }
}

#[test]
fn a_listener_closes_revoked_connections_and_keeps_those_of_unknown_status() {
    let (site, other) = (Site::new(), Authority::new("other").unwrap());
    // The node's own CA would keep its previous list.
    let trusted = [site.ca.pem(), other.pem()].concat().replace('\n', " ");
    let own_list = fs::read_to_string(&site.file).unwrap();
    let publish = |revoked: &[&Identity], hours| {
        let list = other.revocation_list(revoked, hours).unwrap();
        replace_file(&site.file, &(list + &own_list)).unwrap();
    };
    publish(&[], -1..24);
    let (home, _) = site.start(&format!("ssl.truststore.certificates={trusted}"), "");
    let [good, stolen] = ["good", "stolen"].map(|name| other.issue(name).unwrap());
    let [mut kept, mut closed] = [&good, &stolen].map(|it| site.connect(it).unwrap());
    let open = || site.metric(r#"quorate_network_connections{listener="SECOND"}"#);
    let _idle = connect(&site.listeners[1], &site.stores(&stolen)).unwrap();
    wait_until("the idle connection is counted", || open() == Some(1.0));

    publish(&[&stolen], -24..-1);
    let line = "the certificate \"CN=stolen\" is revoked";
    wait_until("both closures are logged", || home.log().matches(line).count() == 2);
    wait_until("the idle connection is closed", || open() == Some(0.0));
    assert!(closed.describe_replica().is_err() && site.connect(&good).is_err());
    kept.describe_replica().unwrap();
}

#[test]
fn a_connector_closes_its_connection_to_a_revoked_server() {
    let site = Site::new();
    let _node = site.start("quorate.ssl.crl.location=", "");
    let mut client = site.stores(&site.ca.issue("client").unwrap());
    client.push(("quorate.ssl.crl.location".into(), site.file.display().to_string()));
    let mut connection = connect(&site.listeners[0], &client).unwrap();
    site.publish(&[&site.own], -1..24);
    let error =
        quorate_testkit::wait_for("a failure", TIMEOUT, || Ok(connection.describe_replica().err()));
    let error = error.unwrap().to_string();
    assert!(error.contains("is revoked"), "{error}");
}

#[test]
#[ignore = "slow; the gate runs it"]
fn doctor_and_the_metrics_warn_for_as_long_as_a_list_has_a_problem() {
    let site = Site::new();
    let _node = site.start("", "");
    let config = site.dir.path().join("client.properties");
    fs::write(&config, lines(&site.stores(&site.own))).unwrap();
    let (config, endpoint) = (config.to_str().unwrap(), site.listeners[0].to_string());
    let wait_for_doctor = |parts: &[&str]| {
        let args = [
            "doctor",
            "--timeout",
            "0",
            "--command-config",
            config,
            "--bootstrap-controller",
            &endpoint,
        ];
        wait_until(parts[0], || {
            let printed = text(&quorate(args).stdout);
            parts.iter().all(|part| printed.contains(part))
        });
    };
    let wait_for_metrics = |problems, hours| {
        let date = r#"quorate_revocation_next_update_timestamp_seconds{listener="outbound",source="file"}"#;
        let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs_f64();
        wait_until("the metrics", || {
            site.metric(r#"quorate_revocation_problems{listener="SECOND"}"#) == Some(problems)
                && site.metric(date).is_some_and(|at| ((at - now) / 3600.0).round() == hours)
        });
    };
    let warning = "Warning: revocation-list: node 1";
    site.publish(&[], -24..0);
    wait_for_doctor(&["\"CN=ca\" expired on", warning]);
    wait_for_metrics(1.0, 0.0);
    site.publish(&[], -1..24);
    wait_for_doctor(&["No problems found"]);
    wait_for_metrics(0.0, 24.0);
    let foreign = Authority::new("other").unwrap().revocation_list(&[], -1..48).unwrap();
    replace_file(&site.file, &foreign).unwrap();
    wait_for_doctor(&["the previous list stays in use", warning]);
    wait_for_metrics(1.0, 24.0);
}

#[test]
fn an_https_point_needs_a_certificate_from_the_default_trust_store() {
    let (site, web) = (Site::new(), Authority::new("web").unwrap());
    let store = site.dir.path().join("default.pem");
    fs::write(&store, web.pem()).unwrap();
    let options = format!(
        "-Dcom.sun.net.ssl.checkRevocation=true -Dcom.sun.security.enableCRLDP=true \
         -Djavax.net.ssl.trustStore={} -Djavax.net.ssl.trustStoreType=PEM",
        store.display()
    );
    let (home, _) = site.start("quorate.ssl.crl.location=", &options);
    for (issuer, is_admitted) in [(&web, true), (&site.ca, false)] {
        let (list, server) =
            (fs::read_to_string(&site.file).unwrap(), issuer.issue("web").unwrap());
        let stub = HttpStub::start(Some(&server), move |_, _, _| (200, list.clone())).unwrap();
        let leaf = Leaf::new("a").listed_at(&format!("https://{}/{is_admitted}", stub.address()));
        let result = site.connect(&site.ca.sign(&leaf).unwrap());
        assert_eq!(result.is_ok(), is_admitted, "{}", home.log());
    }
    home.wait_for("or the system's CAs, the peer's certificate is not signed by a CA");
}

fn assert_peak(pid: u32, after: &str) {
    let peak_mib = usage::of(pid).unwrap().peak_kib >> 10;
    println!("peak after {after}: {peak_mib} MiB");
    assert!(peak_mib < 160);
}

fn at_the_limit<T: AsRef<[u8]>>(list: T) -> T {
    assert!((MAX_LIST_BYTES / 100 * 99..=MAX_LIST_BYTES).contains(&list.as_ref().len()));
    list
}

#[test]
#[ignore = "slow; the gate runs it"]
fn memory_is_bounded_with_a_file_at_the_limit() {
    let site = Site::new();
    let publish = |revoked: &[&Identity]| {
        let list = site.ca.special_list(revoked, ListKind::Padded(342_000)).unwrap();
        let new = site.file.with_extension("new");
        fs::write(&new, at_the_limit(list)).and_then(|()| fs::rename(&new, &site.file)).unwrap();
    };
    publish(&[]);
    let ((home, pid), client) = (site.start("", ""), site.ca.issue("client").unwrap());
    site.connect(&client).unwrap();
    assert_peak(pid, "the start");
    publish(&[&client]);
    wait_until("all reloads", || home.log().matches("lists: reloaded").count() == 3);
    assert!(site.connect(&client).is_err());
    assert_peak(pid, "a reload");
}

#[test]
#[ignore = "slow; the gate runs it"]
fn memory_is_bounded_with_a_point_at_the_limit_whose_next_list_closes_connections() {
    let (site, published) = (Site::new(), Arc::new(Mutex::new(String::new())));
    let served = published.clone();
    let stub = HttpStub::start(None, move |_, _, _| (200, served.lock().unwrap().clone())).unwrap();
    let publish = |revoked: &[&Identity]| {
        let list = site.ca.special_list(revoked, ListKind::Padded(252_500)).unwrap();
        *published.lock().unwrap() = at_the_limit(list_pem(&list));
    };
    publish(&[]);
    let (home, pid) = site.start(FETCH, "");
    let client = site.ca.sign(&Leaf::new("a").listed_at(&format!("http://{}/", stub.address())));
    let client = client.unwrap();
    let open = site.listeners.each_ref().map(|it| connect(it, &site.stores(&client)).unwrap());
    let date =
        r#"quorate_revocation_next_update_timestamp_seconds{listener="SECOND",source="fetched"}"#;
    wait_until("the first list", || site.metric(date).is_some());
    assert_peak(pid, "a fetch");
    publish(&[&client]);
    wait_until("both closures", || home.log().matches("\"CN=a\" is revoked").count() == 2);
    assert!(open.into_iter().all(|mut connection| connection.describe_replica().is_err()));
    assert_peak(pid, "a refresh");
}
