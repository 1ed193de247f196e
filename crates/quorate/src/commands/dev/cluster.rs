//! The nodes: their directories, ports and processes.

use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use std::{fs, io};

use quorate_core::Endpoint;
use quorate_offline::format;
use quorate_server::{Config, uuid};
use quorate_storage::fs::FileSystem as _;
use quorate_storage::{RealFs, RealLock};

use super::broker::Broker;
use super::escape;
use super::process::{self, Process};
use crate::failure::Failure;

/// How many voters there are.
pub(super) const NODES: usize = 3;
/// The silence after which a spare replaces a voter.
const REPLACE_AFTER_MS: u32 = 5000;
/// The release whose features a new quorum gets, unless its brokers are older.
pub(super) const RELEASE: &str = "4.0";
/// Kafka's usual port, which the broker gets if it is free.
const BROKER_PORT: u16 = 9092;
/// The leader's test workload. It appends NoOp records, which brokers ignore.
const WORKLOAD: &str = "inflight=16,size=64,rate=20";
/// How long nodes may take to stop before they are killed. All of them stop at once, so the leader waits in
/// vain for a successor.
const STOP: Duration = Duration::from_secs(1);
/// Holds the voters of a directory, so that it can be used again.
const FILE: &str = "quorum.json";

/// Keeps a second `quorate dev` out of the directory, even while all nodes are down.
const LOCK_FILE: &str = "dev.lock";

/// Three voters and their spares in one directory.
pub(super) struct Cluster {
    pub(super) dir: PathBuf,
    /// The ports of all listeners of the nodes.
    pub(super) ports: Vec<u16>,
    /// The nodes, by id from 1.
    pub(super) nodes: Vec<Node>,
    pub(super) broker: Broker,
    _lock: RealLock,
}

/// One node.
pub(super) struct Node {
    pub(super) id: i32,
    pub(super) endpoint: Endpoint,
    /// The URL of its status page.
    status_page: String,
    config: PathBuf,
    pub(super) counts_file: PathBuf,
    pub(super) process: Process,
}

/// What is said before anything else.
pub(super) struct FirstLine {
    pub(super) text: String,
    pub(super) json: String,
}

/// The content of [`FILE`].
#[derive(serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "camelCase")]
struct Quorum {
    cluster_id: String,
    /// The ports of the first voters, and then of the spares.
    ports: Vec<u16>,
    directory_ids: Vec<String>,
    /// Missing in older files.
    broker_port: Option<u16>,
    /// Missing in older files, whose quorums were formatted for Kafka 4.4.
    release: Option<String>,
    /// Missing in older files.
    #[serde(default)]
    http_ports: Vec<u16>,
}

impl Cluster {
    /// Makes and formats the directory, or takes up one that was made before. A new quorum gets
    /// the features of `release`, and each node gets the lines of `settings`.
    pub(super) fn prepare(
        dir: &Path,
        spares: usize,
        release: &str,
        settings: &str,
    ) -> Result<Cluster, Failure> {
        let cannot = |what: &str, error: io::Error| {
            Failure::new(format!("{}: cannot {what}: {error}", dir.display()))
                .next("specify a writable directory with --dir")
        };
        (dir.parent().map_or(Ok(()), fs::create_dir_all))
            .and_then(|()| RealFs.create_dir(dir))
            .map_err(|error| cannot("create the directory", error))?;
        let dir = dir.canonicalize().map_err(|error| cannot("resolve the path", error))?;
        // log.dirs is a list, and the properties parser rejects surrogate pairs.
        let is_unusable = |c: char| c == ',' || c.is_control() || c.len_utf16() > 1;
        if !dir.join(FILE).exists() && dir.to_str().is_none_or(|path| path.contains(is_unusable)) {
            return Err(Failure::new(format!("{dir:?} cannot be used in log.dirs"))
                .next("give --dir a UTF-8 path without commas, emoji or control characters"));
        }
        let lock = RealFs.lock(&dir.join(LOCK_FILE));
        let lock = lock.map_err(|error| cannot("lock the directory", error))?;
        let Some(lock) = lock else {
            return Err(Failure::new(format!("{} is in use by a running quorum", dir.display()))
                .next("stop that `quorate dev`, or specify another directory with --dir"));
        };
        let mut quorum = Quorum::load_or_make(&dir, release)?;
        quorum.add_spares(spares)?;
        quorum.choose_http_ports(&dir)?;
        // Older quorums have an unescaped `log.dirs`, which can name another directory. Their data
        // is there, so they keep that spelling.
        let spell: fn(&Path) -> String = match quorum.release {
            Some(_) => escape::property,
            None => |path| path.display().to_string(),
        };
        let release = quorum.release.unwrap_or_else(|| "4.4".to_owned());
        let voters: Vec<String> = (1..)
            .zip(&quorum.ports)
            .zip(&quorum.directory_ids)
            .map(|((id, port), directory): ((i32, _), _)| {
                format!("{id}@127.0.0.1:{port}:{directory}")
            })
            .collect();
        let voters = voters.join(",");
        let servers: Vec<String> =
            quorum.ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        let pool = Vec::from_iter((1..).zip(&servers).map(|(id, at)| format!("{id}@{at}")));
        let pool = match pool.len() {
            NODES => String::new(),
            _ => format!(
                "quorate.voters.pool={}\nquorate.voters.count={NODES}\n\
                 quorate.voters.replace.after.ms={REPLACE_AFTER_MS}\n",
                pool.join(",")
            ),
        };
        let mut nodes = Vec::new();
        for ((id, port), http_port) in (1..).zip(&quorum.ports).zip(&quorum.http_ports) {
            let home = dir.join(format!("node{id}"));
            fs::create_dir_all(&home).map_err(|error| cannot("write to the directory", error))?;
            let config = home.join("controller.properties");
            let text = format!(
                "process.roles=controller\nnode.id={id}\ncontroller.listener.names=CONTROLLER\n\
                 listeners=CONTROLLER://127.0.0.1:{port}\ncontroller.quorum.bootstrap.servers={}\n\
                 log.dirs={}\nquorate.http.listener=127.0.0.1:{http_port}\n{pool}{settings}",
                servers.join(","),
                spell(&home.join("data"))
            );
            fs::write(&config, text).map_err(|error| cannot("write to the directory", error))?;
            let is_spare = nodes.len() >= NODES;
            let options = format::Options {
                cluster: quorum.cluster_id.clone(),
                initial_controllers: (!is_spare).then(|| voters.clone()),
                no_initial_controllers: is_spare,
                release: Some(release.clone()),
                ignore_formatted: true,
                ..format::Options::default()
            };
            format::run::<Failure>(&RealFs, &Config::load(&config)?, &options, &mut |_| Ok(()))?;
            nodes.push(Node {
                id,
                endpoint: Endpoint::new("127.0.0.1", *port),
                status_page: format!("http://127.0.0.1:{http_port}/"),
                config,
                process: Process::new(home.join("log")),
                counts_file: home.join("counts.json"),
            });
        }
        let broker = Broker {
            config: dir.join("broker.properties"),
            address: format!("127.0.0.1:{}", quorum.broker_port.unwrap_or(BROKER_PORT)),
            cluster_id: quorum.cluster_id,
            release,
        };
        let written = broker.write_config(&servers.join(","), &dir.join("broker"));
        written.map_err(|error| cannot("write to the directory", error))?;
        Ok(Cluster {
            dir,
            ports: [quorum.ports, quorum.http_ports].concat(),
            nodes,
            broker,
            _lock: lock,
        })
    }

    /// Returns the value of `--bootstrap-controller`.
    pub(super) fn addresses(&self) -> String {
        Vec::from_iter(self.nodes.iter().map(|node| node.endpoint.to_string())).join(",")
    }

    pub(super) fn first_line(&self, brokers: Option<&str>) -> FirstLine {
        let endpoints: Vec<String> =
            self.nodes.iter().map(|node| node.endpoint.to_string()).collect();
        let json = serde_json::json!({
            "directory": self.dir,
            "bootstrapControllers": endpoints,
            "clusterId": self.broker.cluster_id,
            "brokerConfig": self.broker.config,
            "bootstrapServer": brokers.unwrap_or(&self.broker.address),
            "statusPages": self.status_pages(),
        });
        FirstLine {
            text: format!(
                "quorate dev: three voters{} at {}, in {}",
                if self.nodes.len() > NODES { " and their spares" } else { "" },
                endpoints.join(","),
                self.dir.display()
            ),
            json: json.to_string(),
        }
    }

    /// Returns the status pages, the variable for other commands, and how to attach a first broker.
    pub(super) fn instructions(&self, has_brokers: bool) -> String {
        let (pages, addresses) = (self.status_pages().join(" "), self.addresses());
        let text = format!("export QUORATE_BOOTSTRAP_CONTROLLER={addresses}\nStatus: {pages}");
        if has_brokers { text } else { format!("{text}\n{}", self.broker.instructions()) }
    }

    fn status_pages(&self) -> Vec<&str> {
        self.nodes.iter().map(|node| node.status_page.as_str()).collect()
    }

    /// Starts all nodes.
    pub(super) fn start_all(&mut self) -> Result<(), Failure> {
        self.nodes.iter_mut().try_for_each(Node::start)
    }

    /// Kills a running node, or starts one that is down.
    pub(super) fn toggle(&mut self, index: usize) -> Result<(), Failure> {
        let Some(node) = self.nodes.get_mut(index) else { return Ok(()) };
        if node.process.is_running() {
            node.process.kill();
            return Ok(());
        }
        node.start()
    }

    /// Stops all nodes in good order, and by force those that take too long.
    pub(super) fn stop(&mut self) {
        process::stop_all(self.nodes.iter_mut().map(|node| &mut node.process), STOP);
    }
}

impl Node {
    fn start(&mut self) -> Result<(), Failure> {
        let mut command = process::quorate()?;
        command.args(["run", "--workload", WORKLOAD, "--config"]).arg(&self.config);
        command.arg("--counts-file").arg(&self.counts_file);
        self.process.start(&command, Some(Stdio::null())).map(drop)
    }
}

impl Quorum {
    /// Adds ports until there are this many spares. None is dropped, because it may be a voter.
    fn add_spares(&mut self, spares: usize) -> Result<(), Failure> {
        let mut offered = free_ports(NODES + spares + 1)?;
        offered.retain(|port| !self.ports.contains(port) && self.broker_port != Some(*port));
        offered.truncate((NODES + spares).saturating_sub(self.ports.len()));
        self.ports.extend(offered);
        Ok(())
    }

    /// Keeps the HTTP ports of the last run if they are still free, and otherwise picks new ones.
    fn choose_http_ports(&mut self, dir: &Path) -> Result<(), Failure> {
        let is_free = |port: &u16| TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok();
        let nodes = self.ports.len();
        if self.http_ports.len() == nodes && self.http_ports.iter().all(is_free) {
            return Ok(());
        }
        // The other ports are not bound yet, so the system may offer them again.
        let is_unused = |port: &u16| !self.ports.contains(port) && self.broker_port != Some(*port);
        let offered = free_ports(2 * nodes + 1)?;
        self.http_ports = offered.into_iter().filter(is_unused).take(nodes).collect();
        self.save(dir)
    }

    fn save(&self, dir: &Path) -> Result<(), Failure> {
        let (file, temporary) = (dir.join(FILE), dir.join(format!("{FILE}.tmp")));
        let text = serde_json::to_vec_pretty(self).unwrap_or_default();
        fs::write(&temporary, text).and_then(|()| fs::rename(&temporary, &file)).map_err(|error| {
            Failure::new(format!("cannot write {}: {error}", file.display()))
                .next("specify a writable directory with --dir")
        })
    }

    fn load_or_make(dir: &Path, release: &str) -> Result<Quorum, Failure> {
        let file = dir.join(FILE);
        let name = file.display().to_string();
        match fs::read(&file) {
            Ok(text) => serde_json::from_slice(&text)
                .ok()
                .filter(|quorum: &Quorum| {
                    (NODES..=9).contains(&quorum.ports.len()) && quorum.directory_ids.len() == NODES
                })
                .ok_or_else(|| {
                    Failure::new(format!("{name} is not a valid `quorate dev` state file"))
                        .next("specify another directory with --dir")
                }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let id = |_| uuid::random().map(|id| id.to_string());
                let mut ports = free_ports(NODES + 1)?;
                let spare = ports.pop();
                let is_free = TcpListener::bind((Ipv4Addr::LOCALHOST, BROKER_PORT)).is_ok();
                let quorum = Quorum {
                    cluster_id: uuid::random()?.to_string(),
                    ports,
                    broker_port: if is_free { Some(BROKER_PORT) } else { spare },
                    release: Some(release.to_owned()),
                    directory_ids: (0..NODES).map(id).collect::<Result<_, _>>()?,
                    http_ports: Vec::new(),
                };
                quorum.save(dir)?;
                Ok(quorum)
            }
            Err(error) => Err(Failure::new(format!("cannot read {name}: {error}"))
                .next("specify another directory with --dir")),
        }
    }
}

/// Ports that nobody listens on at this moment.
pub(super) fn free_ports(count: usize) -> Result<Vec<u16>, Failure> {
    let cannot =
        |error: io::Error| Failure::new(format!("cannot find a free port on 127.0.0.1: {error}"));
    // All at once, or they could be the same.
    let listeners: Vec<TcpListener> = (0..count)
        .map(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)))
        .collect::<Result<_, _>>()
        .map_err(cannot)?;
    listeners
        .iter()
        .map(|listener| Ok(listener.local_addr()?.port()))
        .collect::<Result<_, _>>()
        .map_err(cannot)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quorum_with_an_unescaped_path_keeps_its_data_directory() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().canonicalize().unwrap().join("é");
        fs::create_dir(&dir).unwrap();
        let quorum = Quorum { release: None, ..Quorum::load_or_make(&dir, RELEASE).unwrap() };
        fs::write(dir.join(FILE), serde_json::to_vec(&quorum).unwrap()).unwrap();
        let cluster = Cluster::prepare(&dir, 0, RELEASE, "").unwrap();
        let config = fs::read_to_string(&cluster.nodes[0].config).unwrap();
        assert!(config.contains(&format!("log.dirs={}/node1/data\n", dir.display())), "{config}");
    }

    #[test]
    fn an_http_port_that_is_taken_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let taken = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let port = taken.local_addr().unwrap().port();
        let mut quorum = Quorum::load_or_make(dir.path(), RELEASE).unwrap();
        quorum.http_ports = vec![port; NODES];
        quorum.choose_http_ports(dir.path()).unwrap();
        let stored = Quorum::load_or_make(dir.path(), RELEASE).unwrap().http_ports;
        assert!(stored.len() == NODES && !stored.contains(&port), "{stored:?}");
    }
}
