//! Three controllers and three brokers in a confined process.
//!
//! Brokers advertise `localhost` and listen on every address. The controllers resolve that name to
//! 127.0.0.1, and broker N resolves it to 127.0.0.N. A firewall can therefore tell probes from
//! replication, and controllers that advertise `localhost` are behind one proxy for each broker.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::net::{Ipv4Addr, TcpStream};
use std::time::Duration;
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use quorate_admin::Connector;
use quorate_security::Settings;
use quorate_testkit::pki::Authority;
use quorate_testkit::{NO_SNAPSHOTS, NodeSpec, Relay, Release, TIMEOUT, logs, wait_for};
use quorate_wire::metadata::MetadataRecord;

use super::KAFKA;
use crate::brokers::KafkaCluster;
use crate::brokers::observe::{self, EarlyFencings};
use crate::brokers::topics::Topics;
use crate::case::Stage;
use crate::interop::audit;
use crate::interop::history::Entry;

pub(super) const CONTROLLERS: [i32; 3] = [1, 2, 3];
pub(super) const BROKERS: [i32; 3] = [11, 12, 13];

/// This broker closes idle connections, and with them the probes, after six seconds.
pub(super) const CLOSING_BROKER: i32 = 13;

/// On [`Route::Sidecar`], this broker advertises the address of its proxy.
pub(super) const SIDECAR_BROKER: i32 = 13;
const SIDECAR_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 113);

/// The time that a controller gets to make a mistake. It exceeds every limit for early fencing.
pub(super) const OBSERVATION: Duration = Duration::from_secs(5);

const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";

/// The security protocol of every listener.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    Plaintext,
    Ssl,
    SaslSsl,
}

/// The way from the brokers to the controllers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Route {
    Direct,
    Proxied,
    /// Like `Proxied`, and the proxy of [`SIDECAR_BROKER`] also carries its listener.
    Sidecar,
}

pub(super) struct Site<'a> {
    pub(super) stage: &'a Stage,
    pub(super) cluster: KafkaCluster,
    /// The relays of each broker, one for each controller.
    proxies: BTreeMap<i32, Vec<Relay>>,
    pub(super) authority: Authority,
    protocol: Protocol,
    route: Route,
    specs: BTreeMap<i32, NodeSpec>,
    topics: Topics,
}

impl<'a> Site<'a> {
    /// Starts the cluster, with a topic for each broker to lead.
    pub(super) fn start(stage: &'a Stage, protocol: Protocol, route: Route) -> Result<Site<'a>> {
        let (release, authority) = (Release::installed(KAFKA)?, Authority::new("ca")?);
        let security = |id| protocol.properties(stage, &authority, id);
        let mut specs = BTreeMap::new();
        for id in CONTROLLERS {
            let mut spec = NodeSpec::quorate().properties(&security(id)?);
            if protocol == Protocol::SaslSsl {
                spec = spec.args(&["--log", "info,quorate_network::security=debug"]);
            }
            specs.insert(id, if route == Route::Direct { spec } else { spec.host("localhost") });
        }
        let builder = stage.builder().release(&release).properties(NO_SNAPSHOTS);
        let mut cluster = builder.controllers(specs.values().cloned()).format()?;
        cluster.set_connector(protocol.connector(&authority)?);
        for id in BROKERS {
            // Quorate formats the directory, which saves a JVM.
            cluster.add_broker(id, NodeSpec::quorate())?;
            let (port, hosts) = (cluster.port(id)?, stage.dir.join(format!("hosts-{id}")));
            fs::write(&hosts, format!("127.0.0.{id} localhost\n"))?;
            let mut spec = NodeSpec::broker(&release, 3)
                .kafka_opts(&format!("-Djdk.net.hosts.file={}", hosts.display()))
                .properties(&security(id)?)
                .properties(&format!(
                    "listeners=BROKER://0.0.0.0:{port}\n\
                     advertised.listeners=BROKER://localhost:{port}\n\
                     inter.broker.listener.name=BROKER"
                ));
            if route == Route::Sidecar && id == SIDECAR_BROKER {
                spec = spec.properties(&format!(
                    "listeners=BROKER://127.0.0.1:{port}\n\
                     advertised.listeners=BROKER://{SIDECAR_ADDRESS}:{port}"
                ));
            } else if id == CLOSING_BROKER {
                spec = spec.properties("connections.max.idle.ms=6000");
            }
            cluster.replace(id, spec.clone())?;
            specs.insert(id, spec);
        }
        let mut site = Site {
            stage,
            cluster: KafkaCluster::new(&release, cluster),
            proxies: BTreeMap::new(),
            authority,
            protocol,
            route,
            specs,
            topics: Topics::default(),
        };
        stage.step("start", || site.launch())?;
        Ok(site)
    }

    fn launch(&mut self) -> Result<String> {
        self.cluster.start_controllers()?;
        for id in BROKERS {
            if self.route != Route::Direct {
                self.start_proxy(id)?;
            }
            self.cluster.start(id)?;
        }
        self.wait_until_whole()?;
        self.topics.create_led_by(&self.cluster, &BROKERS)?;
        Ok(String::new())
    }

    pub(super) fn start_proxy(&mut self, broker: i32) -> Result<()> {
        let address = Ipv4Addr::new(127, 0, 0, broker.try_into()?);
        let relays = self.cluster.controllers().map(|node| Relay::start(address, node.port()));
        let mut relays = relays.collect::<Result<Vec<_>>>()?;
        if self.route == Route::Sidecar && broker == SIDECAR_BROKER {
            relays.push(Relay::start(SIDECAR_ADDRESS, self.cluster.port(broker)?)?);
        }
        self.proxies.insert(broker, relays);
        Ok(())
    }

    /// Stops a broker's proxy, and returns the number of connections that this has closed.
    pub(super) fn stop_proxy(&mut self, broker: i32) -> Result<usize> {
        let relays = self.proxies.remove(&broker).context("the broker has no proxy")?;
        let closed = relays.into_iter().map(Relay::stop).sum::<Result<usize>>()?;
        ensure!(closed >= 2, "the proxy of broker {broker} carried only {closed} connections");
        Ok(closed)
    }

    /// Returns the specification with which a node was first started.
    pub(super) fn spec(&self, id: i32) -> NodeSpec {
        self.specs[&id].clone()
    }

    /// Restarts the controllers one at a time, with these properties beside their first ones.
    pub(super) fn restart_controllers(&mut self, properties: &str) -> Result<()> {
        for id in CONTROLLERS {
            let spec = self.spec(id).properties(properties);
            self.cluster.restart_as(id, spec)?;
            self.cluster.wait_for_clean_start()?;
        }
        self.wait_for_connections().map(drop)
    }

    /// Runs a step that begins and ends with a healthy cluster in which all probes are open.
    pub(super) fn step(
        &mut self,
        name: &str,
        work: impl FnOnce(&mut Site<'a>) -> Result<String>,
    ) -> Result<()> {
        self.stage.step(name, || {
            self.wait_until_whole()?;
            let summary = work(self)?;
            self.wait_until_whole()?;
            self.produce()?;
            self.cluster.check_fencings()?;
            observe::check_quiet(&self.cluster)?;
            Ok(summary)
        })
    }

    /// Runs a step that must leave every registration, leader and ISR as it is.
    pub(super) fn unchanged_by(
        &mut self,
        name: &str,
        disturb: impl FnOnce(&mut Site<'a>) -> Result<String>,
    ) -> Result<()> {
        self.step(name, |site| {
            let before = site.cluster.read_log()?.entries.len();
            let watches = BROKERS.map(|id| EarlyFencings::watch(&site.cluster, id));
            let summary = disturb(site)?;
            thread::sleep(OBSERVATION);
            for watch in watches {
                let lines = watch?.lines(&site.cluster)?;
                ensure!(lines.is_empty(), "a controller logged: {}", lines[0]);
            }
            let entries = &site.cluster.read_log()?.entries[before..];
            ensure!(!entries.is_empty(), "the controllers have stopped appending");
            let changes = entries.iter().filter(|it| is_change(it));
            let changes: Vec<_> = changes.map(|it| (it.offset, &it.record)).collect();
            ensure!(changes.is_empty(), "the log has these changes: {changes:?}");
            Ok(summary)
        })
    }

    /// Waits until every broker is unfenced, in sync, connected and probed.
    pub(super) fn wait_until_whole(&mut self) -> Result<()> {
        self.cluster.wait("all brokers to be unfenced and in sync", |history| {
            BROKERS.iter().all(|&id| history.broker(id).is_ok_and(|it| !it.fenced))
                && history.is_in_sync()
        })?;
        self.wait_for_connections()?;
        BROKERS.into_iter().try_for_each(|id| observe::wait_for_probes(&mut self.cluster, id))
    }

    /// Waits until each broker has connections for Fetch requests and for heartbeats to the active
    /// controller. Returns that controller.
    pub(super) fn wait_for_connections(&mut self) -> Result<i32> {
        let mut leader = 0;
        for id in BROKERS {
            wait_for(&format!("broker {id} to connect to the active controller"), TIMEOUT, || {
                leader = self.cluster.wait_for_leader(0)?.leader;
                Ok((observe::connections(&mut self.cluster, id, leader)?.len() >= 2).then_some(()))
            })?;
        }
        Ok(leader)
    }

    /// Sends messages to every topic, if the listeners need no credentials.
    pub(super) fn produce(&mut self) -> Result<()> {
        match self.protocol {
            Protocol::Plaintext => self.topics.produce(&mut self.cluster),
            Protocol::Ssl | Protocol::SaslSsl => Ok(()),
        }
    }

    pub(super) fn finish(mut self) -> Result<()> {
        if self.protocol == Protocol::Plaintext {
            self.stage.step("messages", || {
                Ok(format!("{} on every replica", self.topics.verify(&mut self.cluster)?))
            })?;
        }
        self.stage.step("logs", || {
            logs::compare_committed(&mut self.cluster)?;
            self.cluster.nodes().try_for_each(audit::check_faults)?;
            // Shows that the check for quiet logs can fail.
            let broker = self.cluster.node(BROKERS[0])?;
            let mut stream = TcpStream::connect(broker.endpoint())?;
            stream.write_all(b"this is not a request")?;
            wait_for("a broker to log a connection with bad data", TIMEOUT, || {
                Ok(observe::listener_lines(broker)?.first().map(|_| String::new()))
            })
        })
    }
}

fn is_change(entry: &Entry) -> bool {
    match &entry.record {
        MetadataRecord::PartitionChange(change) => change.leader != -2 || change.isr.is_some(),
        MetadataRecord::RegisterBroker(_)
        | MetadataRecord::BrokerRegistrationChange(_)
        | MetadataRecord::FenceBroker(_) => true,
        _ => false,
    }
}

impl Protocol {
    fn name(self) -> &'static str {
        match self {
            Protocol::Plaintext => "PLAINTEXT",
            Protocol::Ssl => "SSL",
            Protocol::SaslSsl => "SASL_SSL",
        }
    }

    /// Returns a node's security settings. Its SASL user is `node-ID`.
    fn properties(self, stage: &Stage, authority: &Authority, id: i32) -> Result<String> {
        let name = self.name();
        let mut lines =
            vec![format!("listener.security.protocol.map=CONTROLLER:{name},BROKER:{name}")];
        if self != Protocol::Plaintext {
            let stores = authority.settings(&stage.dir, &format!("node-{id}"))?;
            lines.extend(stores.iter().map(|(key, value)| format!("{key}={value}")));
        }
        if self == Protocol::SaslSsl {
            let ids = [0].iter().chain(&CONTROLLERS).chain(&BROKERS);
            let users: String = ids.map(|id| format!(" user_node-{id}=\"secret\"")).collect();
            let entry = format!("{PLAIN} username=\"node-{id}\" password=\"secret\"{users};");
            lines.push(format!(
                "sasl.enabled.mechanisms=PLAIN\nsasl.mechanism.controller.protocol=PLAIN\n\
                 sasl.mechanism.inter.broker.protocol=PLAIN\nconnections.max.reauth.ms=3000\n\
                 listener.name.controller.plain.sasl.jaas.config={entry}\n\
                 listener.name.broker.plain.sasl.jaas.config={entry}"
            ));
        }
        Ok(lines.join("\n"))
    }

    fn connector(self, authority: &Authority) -> Result<Connector> {
        let entry = format!("{PLAIN} username=\"node-0\" password=\"secret\";");
        Ok(Connector::new(&Settings::new([
            ("security.protocol", self.name()),
            ("ssl.truststore.certificates", authority.pem()),
            ("sasl.mechanism", "PLAIN"),
            ("sasl.jaas.config", &entry),
        ]))?)
    }
}
