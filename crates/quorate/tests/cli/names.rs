//! Host names with several addresses. The nodes run in this process, so that they can use its
//! resolver. They share one port, and their certificates have names but no addresses.

use std::net::{Ipv6Addr, SocketAddr, TcpListener};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_admin::existence::{self, Action, Mode};
use quorate_admin::{Admin, Endpoint, Survey, VoterChange, block_on};
use quorate_network::Settings;
use quorate_network::sasl::NoCredentials;
use quorate_node::raw::{
    CommittedBatch, Connector, Directory, Leadership, ListenerName, ListenerSecurity, Node,
    NodeConfig, NodeId, Options, RealFs, Resolver, SecurityProtocol, StateMachine,
};
use quorate_testkit::pki::{Authority, Leaf};
use quorate_testkit::{ProcessCluster, free_port};
use tempfile::TempDir;

use crate::support::{three_controllers, wait_until};

const PODS: &str = "pods.invalid";

struct Ignore;

impl StateMachine for Ignore {
    fn apply(&mut self, _: &CommittedBatch) {}

    fn leader_changed(&mut self, _: &Leadership) {}
}

/// Node N listens at 127.0.0.N, and advertises the dual-stack name `nN.invalid`.
struct Pods {
    port: u16,
    /// The last bytes of the addresses of [`PODS`].
    listed: Arc<Mutex<Vec<u8>>>,
    resolver: Resolver,
    settings: Settings,
    directories: ProcessCluster,
    _dir: TempDir,
}

impl Pods {
    fn new(initial_voters: usize, listed: &[u8]) -> Pods {
        let dir = tempfile::tempdir().unwrap();
        let directories = three_controllers(&dir).initial_voters(initial_voters).format().unwrap();
        let listed = Arc::new(Mutex::new(listed.to_vec()));
        let current = listed.clone();
        let resolver = Resolver::new(move |name| {
            let address = |last: u8| SocketAddr::from(([127, 0, 0, last], 0));
            Ok(match name {
                PODS => current.lock().unwrap().iter().copied().map(address).collect(),
                _ => vec![(Ipv6Addr::LOCALHOST, 0).into(), address(name[1..2].parse().unwrap())],
            })
        });
        let ca = Authority::new("ca").unwrap();
        let hosts = [PODS, "n1.invalid", "n2.invalid", "n3.invalid"];
        let identity = ca.sign(&Leaf::new("node").hosts(&hosts)).unwrap();
        let settings = Settings::new([
            ("security.protocol", "SSL"),
            ("ssl.keystore.key", identity.key_pem()),
            ("ssl.keystore.certificate.chain", identity.chain_pem()),
            ("ssl.truststore.certificates", ca.pem()),
        ]);
        Pods { port: free_port().unwrap(), listed, resolver, settings, directories, _dir: dir }
    }

    fn start(&self, id: i32, auto_join: bool) -> Node {
        let dir = self.directories.node(id).unwrap().data();
        let options = Options { dir, node: NodeId(id), limits: Default::default() };
        let directory = Directory::open(RealFs, options).unwrap();
        let (name, host) = (ListenerName::new("CONTROLLER"), format!("127.0.0.{id}"));
        let mut config = NodeConfig::new(directory.id(), id, name.as_str(), &host, self.port);
        let core = &mut config.core;
        core.endpoints.insert(name.clone(), Endpoint::new(&format!("n{id}.invalid"), self.port));
        core.bootstrap_servers = vec![Endpoint::new(PODS, self.port)];
        core.auto_join = auto_join;
        core.seed = id.unsigned_abs().into();
        core.election_timeout = Duration::from_millis(300);
        core.shutdown_timeout = Duration::from_millis(100);
        let users = Arc::new(NoCredentials);
        let security = ListenerSecurity::new(&self.settings, &name, SecurityProtocol::Ssl, users);
        Node::builder(directory, config)
            .resolver(self.resolver.clone())
            .connector(Connector::new(&self.settings).unwrap())
            .listener_security(name, security.unwrap())
            .start(Ignore)
            .unwrap()
    }

    fn admin(&self, host: &str) -> Admin {
        let connector = Connector::new(&self.settings).unwrap();
        Admin::new([Endpoint::new(host, self.port)])
            .with_connector(connector.with_resolver(self.resolver.clone()))
    }

    fn survey(&self, host: &str) -> Survey {
        block_on(self.admin(host).with_timeout(Duration::ZERO).describe()).unwrap().0
    }

    fn wait_for_voters(&self, count: usize) {
        wait_until("the voters at their own names", || {
            block_on(self.admin(PODS).leader()).is_ok_and(|leader| {
                let listeners = leader.nodes.iter().flat_map(|node| &node.listeners);
                listeners.filter(|listener| listener.port == self.port).count() == count
            })
        });
    }
}

fn hosts(survey: &Survey) -> Vec<&str> {
    survey.nodes.iter().map(|node| &*node.endpoint.host).collect()
}

#[test]
fn nodes_and_commands_find_the_leader_at_any_address_of_a_name() {
    // Nothing listens at the fourth address, and the name does not list the leader yet.
    let pods = Pods::new(1, &[2, 4, 3]);
    let _joining = [pods.start(2, true), pods.start(3, false)];
    let survey = pods.survey(PODS);
    assert_eq!(hosts(&survey), ["pods.invalid/127.0.0.2", "pods.invalid/127.0.0.3"]);
    assert!(survey.unreachable.is_empty(), "{survey:?}");
    let survey = pods.survey("n2.invalid");
    assert_eq!(hosts(&survey), ["n2.invalid"], "a dual-stack name is one node");
    assert!(survey.unreachable.is_empty(), "{survey:?}");

    let _leader = pods.start(1, false);
    pods.listed.lock().unwrap().push(1);
    pods.wait_for_voters(2);
    block_on(pods.admin(PODS).change_voter(VoterChange::add(3))).unwrap();
    pods.wait_for_voters(3);
}

#[test]
fn an_address_that_never_responds_does_not_end_the_search() {
    let pods = Pods::new(1, &[4, 2, 1]);
    let _frozen = TcpListener::bind(("127.0.0.4", pods.port)).unwrap();
    let _nodes = [pods.start(2, true), pods.start(1, false)];
    pods.wait_for_voters(2);
}

#[test]
fn voters_that_have_moved_find_each_other_behind_one_name() {
    let pods = Pods::new(3, &[1, 2, 3]);
    // The voters have heard from each other before they moved.
    pods.directories.end_empty_wait(&[1, 2, 3]).unwrap();
    // Node 1 comes first for everyone, but knows no more than the others.
    let _nodes = [1, 2, 3].map(|id| pods.start(id, false));
    pods.wait_for_voters(3);
    let survey = pods.survey(PODS);
    assert!(
        survey.views().all(|(_, view)| view.diagnostics().unwrap().alarms.is_empty()),
        "{survey:?}"
    );
}

#[test]
fn an_empty_sole_voter_waits_for_each_address_of_a_name_but_its_own() {
    let pods = Pods::new(1, &[3]);
    let (admin, at) = (pods.admin(PODS), |host| [Endpoint::new(host, pods.port)]);
    let (cluster, servers, own) = (pods.directories.cluster_id(), at(PODS), at("n3.invalid"));
    let expect = |action, last_bytes: &[u8]| {
        let causes = last_bytes.iter().map(|last| format!("{PODS}/127.0.0.{last}:{}", pods.port));
        let expected = (action, Vec::from_iter(causes).join(", "));
        wait_until(&format!("{expected:?}"), || {
            let survey = existence::survey(admin.connector(), cluster, &servers, &own);
            let reports = block_on(async { Ok(survey.await) }).unwrap();
            let decision = existence::decide(Mode::SoleVoter, &reports);
            (decision.action, decision.addresses()) == expected
        });
    };
    expect(Action::Create, &[]);
    pods.listed.lock().unwrap().extend([1, 2]);
    expect(Action::Wait, &[1, 2]);
    let _empty = pods.start(2, false);
    expect(Action::Wait, &[1]);
    let _leader = pods.start(1, false);
    *pods.listed.lock().unwrap() = vec![3, 4, 1];
    expect(Action::Join, &[1]);
}
