//! Stores that come from config providers, with a stand-in for the Kubernetes API.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;
use std::sync::{Arc, Mutex};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_admin::{BlockingConnection, Endpoint};
use quorate_testkit::pki::{Authority, Identity, replace_file};
use quorate_testkit::{HttpStub, Process, closed_port, run};
use quorate_wire::message::{DescribeConfigsRequest, DescribeConfigsResource};
use serde_json::json;
use tempfile::TempDir;

use super::connect;
use crate::support::{BINARY, Home, TIMEOUT, refusal, success, text, wait_until};

const TOKEN: &str = "token-1f6c20ab";
const NODE: &str = "kafka/secrets/node";
const TRUST: &str = "kafka/secrets/trust";

const PROVIDERS: &str = "config.providers=secrets,maps,dir
config.providers.secrets.class=io.strimzi.kafka.KubernetesSecretConfigProvider
config.providers.maps.class=io.strimzi.kafka.KubernetesConfigMapConfigProvider
config.providers.maps.param.separator=;
config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider
quorate.kubernetes.refresh.ms=100
listener.security.protocol.map=CONTROLLER:SSL
listener.name.controller.ssl.client.auth=required
listener.name.controller.ssl.keystore.key=${secrets:kafka/node:node.key}
listener.name.controller.ssl.keystore.certificate.chain=${secrets:kafka/node:node.crt}
listener.name.controller.ssl.truststore.certificates=${secrets:trust:*.crt}
";

#[derive(Default)]
struct State {
    token: String,
    /// The status and body by path, below the namespaces. The status 0 delays the response.
    responses: BTreeMap<String, (u16, String)>,
    /// Responses that come first, in reverse order. The status 0 closes the connection.
    failures: Vec<(u16, &'static str)>,
    requests: usize,
}

/// A pod's view of Kubernetes, with the Secrets of one node.
struct Api {
    stub: HttpStub,
    state: Arc<Mutex<State>>,
    account: TempDir,
    ca: Authority,
    identity: Identity,
}

impl Api {
    fn start() -> Api {
        let (own_ca, state) = (Authority::new("api").unwrap(), Arc::<Mutex<State>>::default());
        let shared = state.clone();
        let stub = HttpStub::start(Some(&own_ca.issue("api").unwrap()), move |path, bearer, _| {
            let mut state = shared.lock().unwrap();
            state.requests += 1;
            if let Some((status, body)) = state.failures.pop() {
                return (status, body.to_owned());
            }
            let found = state.responses.get(path.trim_start_matches("/api/v1/namespaces/"));
            match found.cloned() {
                _ if bearer != format!("Bearer {}", state.token) => (401, bearer.to_owned()),
                Some((0, _)) => {
                    drop(state);
                    std::thread::sleep(TIMEOUT);
                    (500, String::new())
                }
                found => found.unwrap_or((404, String::new())),
            }
        });
        let (account, ca) = (tempfile::tempdir().unwrap(), Authority::new("old").unwrap());
        fs::write(account.path().join("ca.crt"), own_ca.pem()).unwrap();
        fs::write(account.path().join("namespace"), "kafka").unwrap();
        let identity = ca.issue("node").unwrap();
        let api = Api { stub: stub.unwrap(), state, account, ca, identity };
        api.set_token(TOKEN);
        api.set_identity(&api.identity);
        api.set_secret(TRUST, &[("old.crt", api.ca.pem()), ("ca.password", "not a certificate")]);
        api
    }

    fn set_token(&self, token: &str) {
        replace_file(&self.account.path().join("token"), &format!("{token}\n")).unwrap();
        token.clone_into(&mut self.state.lock().unwrap().token);
    }

    fn respond(&self, path: &str, status: u16, body: impl ToString) {
        self.state.lock().unwrap().responses.insert(path.to_owned(), (status, body.to_string()));
    }

    fn set_secret(&self, path: &str, data: &[(&str, &str)]) {
        let data: BTreeMap<_, _> = data.iter().map(|(k, v)| (k, STANDARD.encode(v))).collect();
        self.respond(path, 200, json!({"kind": "Secret", "data": data}));
    }

    fn set_identity(&self, identity: &Identity) {
        self.set_secret(
            NODE,
            &[("node.key", identity.key_pem()), ("node.crt", identity.chain_pem())],
        );
    }

    /// Returns `quorate ARGS FILE` in an environment that leads only to this server.
    fn command(&self, args: &[&str], home: &Home) -> Command {
        let (mut command, account) = (Command::new(BINARY), self.account.path());
        command.args(args).arg(home.config()).env_clear();
        command.env("KUBERNETES_SERVICE_HOST", "127.0.0.1");
        command.env("KUBERNETES_SERVICE_PORT", self.stub.address().port().to_string());
        command.env("KUBERNETES_AUTH_SERVICEACCOUNT_TOKEN", account.join("token"));
        command.env("KUBERNETES_CERTS_CA_FILE", account.join("ca.crt"));
        command.env("KUBENAMESPACE", account.join("namespace"));
        command
    }

    fn start_node(&self, properties: &str) -> Home {
        let mut home = Home::new(&format!("{PROVIDERS}{properties}"));
        success(&run(&mut self.command(&["format", "-t", "c", "-s"], &home), TIMEOUT).unwrap());
        let mut command = self.command(&["run", "--log", "trace"], &home);
        home.node.start_with(|name, _, log| Process::start(name, &mut command, log)).unwrap();
        home.wait_for("started");
        home
    }

    #[track_caller]
    fn assert_no_secret_in(&self, output: &str) {
        let key = self.identity.key_pem();
        for secret in [TOKEN, key.lines().nth(2).unwrap(), &STANDARD.encode(key)[100..160]] {
            assert!(!output.contains(secret), "{output}");
        }
    }
}

/// Sends a request with a certificate from `issuer`, and trusts only `trusted`.
fn open(home: &Home, issuer: &Authority, trusted: &Authority) -> Option<BlockingConnection> {
    let identity = issuer.issue("client").unwrap();
    let pairs = [
        ("security.protocol", "SSL"),
        ("ssl.keystore.key", identity.key_pem()),
        ("ssl.keystore.certificate.chain", identity.chain_pem()),
        ("ssl.truststore.certificates", trusted.pem()),
    ];
    let pairs = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).to_vec();
    connect(&Endpoint::new("127.0.0.1", home.node.port()), &pairs).ok()
}

#[test]
fn changed_secrets_are_reloaded_and_a_failure_keeps_the_certificates() {
    let (api, new) = (Api::start(), Authority::new("new").unwrap());
    let (mut home, old) = (api.start_node(""), &api.ca);
    assert!(open(&home, old, old).is_some() && open(&home, &new, old).is_none());

    api.respond(NODE, 503, api.identity.key_pem());
    home.wait_for("the old content stays in use: cannot get the Secret kafka/node");
    api.set_secret(TRUST, &[]);
    home.wait_for("the old content stays in use: the Secret trust has no data for *.crt");
    assert!(open(&home, old, old).is_some());
    assert!(!home.log().contains(": reloaded"), "{}", home.log());

    api.set_token("the-next-token");
    api.set_secret(TRUST, &[("old.crt", old.pem()), ("new.crt", new.pem())]);
    api.set_identity(&new.issue("node").unwrap());
    wait_until("the new certificate and CA", || open(&home, &new, &new).is_some());
    api.set_secret(TRUST, &[("new.crt", new.pem())]);
    wait_until("the removal of the old CA", || open(&home, old, &new).is_none());
    wait_until("the reload for outgoing connections", || {
        let log = home.log();
        log.lines().any(|line| line.contains("keystore.key: reloaded") && line.contains("outgoing"))
    });
    home.stop();
    api.assert_no_secret_in(&home.log());
}

#[test]
fn stores_from_a_directory_and_from_a_file_are_reloaded() {
    let (api, new) = (Api::start(), Authority::new("new").unwrap());
    let (dir, old) = (api.account.path(), &api.ca);
    let trust = |ca: &Authority| {
        replace_file(&dir.join("trust"), &format!("ca={}", ca.pem().replace('\n', " "))).unwrap();
    };
    trust(old);
    replace_file(&dir.join("tls.key"), api.identity.key_pem()).unwrap();
    replace_file(&dir.join("tls.crt"), api.identity.chain_pem()).unwrap();
    let home = api.start_node(&format!(
        "config.providers=dir,file\n\
         config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider\n\
         listener.name.controller.ssl.keystore.key=${{dir:{0}:tls.key}}\n\
         listener.name.controller.ssl.keystore.certificate.chain=${{dir:{0}:tls.crt}}\n\
         listener.name.controller.ssl.truststore.certificates=${{file:{0}/trust:ca}}",
        dir.display()
    ));
    assert!(open(&home, &new, old).is_none());
    trust(&new);
    wait_until("the new CA", || open(&home, &new, old).is_some());

    // As with cert-manager, the two files change one after the other.
    let renewed = new.issue("node").unwrap();
    replace_file(&dir.join("tls.key"), renewed.key_pem()).unwrap();
    home.wait_for("keystore.key: not reloaded");
    assert!(open(&home, &new, old).is_some());
    replace_file(&dir.join("tls.crt"), renewed.chain_pem()).unwrap();
    wait_until("the new certificate", || open(&home, &new, &new).is_some());
}

#[test]
#[ignore = "slow; the gate runs it"]
fn each_failure_at_startup_is_one_error_without_secrets() {
    let (api, home) = (Api::start(), Home::new(PROVIDERS));
    let refuses = |command: &mut Command, expected: &str| {
        let error = refusal(&run(command, TIMEOUT).unwrap());
        assert!(error.contains("certificate.chain has a variable that cannot be"), "{error}");
        assert!(error.contains(expected) && error.lines().count() == 2, "{error}");
        assert!(!error.contains("attempts"), "{error}");
        api.assert_no_secret_in(&error);
    };
    let start = || api.command(&["run"], &home);
    let (other_ca, key) = (api.account.path().join("other.crt"), api.identity.key_pem());
    fs::write(&other_ca, api.ca.pem()).unwrap();
    let (other_ca, closed) = (other_ca.to_str().unwrap(), closed_port().to_string());
    let absent = api.account.path().join("absent").display().to_string();
    for (variable, value, expected) in [
        ("KUBERNETES_SERVICE_HOST", "", "run this in a pod"),
        ("KUBERNETES_MASTER", &format!("http://127.0.0.1:{closed}"), "to https://HOST:PORT"),
        ("KUBERNETES_CERTS_CA_FILE", other_ca, "certificate is rejected"),
        ("KUBERNETES_AUTH_SERVICEACCOUNT_TOKEN", &absent, "mount the service account's token"),
        ("KAFKA_OPTS", &format!("-Dkubernetes.certs.ca.file={absent}"), "cannot use the CA"),
    ] {
        refuses(start().env(variable, value), expected);
    }
    for path in ["kafka/..", "a/b/c", "kafka/a?b", ""] {
        let key = "listener.name.controller.ssl.keystore.certificate.chain";
        refuses(start().arg(format!("--override={key}=${{secrets:{path}:a}}")), "NAME:KEY");
    }
    for (status, body, expected) in [
        (404, key, "the Secret kafka/node does not exist"),
        (403, key, "the Secret kafka/node is forbidden"),
        (401, TOKEN, "the token is rejected"),
        (302, key, "HTTP 302"),
        (200, &json!({"kind": "Secret", "data": key}).to_string(), "is not a Secret"),
        (200, &json!({"kind": "Secret", "data": {"a": key}}).to_string(), "is not a Secret"),
        (200, r#"{"kind": "Secret"}"#, "has no data for node.crt"),
        (200, &" ".repeat(5 << 20), "exceeds 4194304 bytes"),
        // `Retry-After` is beyond the time limit.
        (429, "3600", "HTTP 429"),
        (429, &u64::MAX.to_string(), "HTTP 429"),
    ] {
        api.respond(NODE, status, body);
        refuses(&mut start(), expected);
    }
}

#[test]
fn the_start_outlasts_a_busy_api_server() {
    let api = Api::start();
    let mut home = api.start_node("");
    home.stop();
    api.state.lock().unwrap().failures = vec![(500, ""), (0, ""), (503, ""), (429, "1")];
    fs::write(home.node.log(), "").unwrap();
    let mut command = api.command(&["run"], &home);
    home.node.start_with(|name, _, log| Process::start(name, &mut command, log)).unwrap();
    home.wait_for("started");
    assert_eq!(api.state.lock().unwrap().failures, []);
    let mut describe = api.command(&["quorum", "describe", "--command-config"], &home);
    success(&run(&mut describe, TIMEOUT).unwrap());
}

#[test]
#[ignore = "slow; the gate runs it"]
fn the_start_fails_with_the_last_error_of_a_lasting_outage() {
    let closed = format!("https://127.0.0.1:{}/", closed_port());
    // In parallel, because each case takes the whole time limit.
    std::thread::scope(|scope| {
        for (status, master, expected) in [
            (503, "", "attempts: HTTP 503"),
            (0, "", "attempts: no complete response within"),
            (200, &closed, "attempts: Connection refused"),
        ] {
            scope.spawn(move || {
                let (api, home) = (Api::start(), Home::new(PROVIDERS));
                api.respond(NODE, status, "");
                let mut start = api.command(&["run"], &home);
                let error = refusal(&run(start.env("KUBERNETES_MASTER", master), TIMEOUT).unwrap());
                assert!(error.contains(expected) && error.lines().count() == 2, "{error}");
                assert!(api.state.lock().unwrap().requests < 20, "the pauses do not grow");
                api.assert_no_secret_in(&error);
            });
        }
    });
}

#[test]
fn values_are_joined_by_key_and_those_of_secrets_are_hidden() {
    let api = Api::start();
    let users = json!({"b.user": "User:b", "a.user": "User:a", "other": "x"});
    api.respond("shared/configmaps/users", 200, json!({"kind": "ConfigMap", "data": users}));
    api.set_secret("kafka/secrets/more", &[("count", "4711"), ("word", "hunter2")]);
    let home = Home::new(&format!(
        "{PROVIDERS}super.users=${{maps:shared/users:?.user}}${{maps:shared/users:none}}\n\
         num.partitions=${{secrets:more:count}}\nquorate.kubernetes.refresh.ms=600000"
    ));
    let check = || api.command(&["config", "check"], &home);
    let output = success(&run(&mut check(), TIMEOUT).unwrap());
    assert!(output.contains("super.users=User:a;User:b "), "{output}");
    assert!(output.contains("num.partitions=[hidden]"), "{output}");
    api.assert_no_secret_in(&output);
    assert_eq!(api.state.lock().unwrap().requests, 4, "one request for each object");
    for key in ["num.partitions", "ssl.protocol"] {
        let output = run(check().arg(format!("--override={key}=${{secrets:more:word}}")), TIMEOUT);
        let error = text(&output.unwrap().stderr);
        assert!(
            error.contains(&format!("{key}=[hidden]")) && !error.contains("hunter2"),
            "{error}"
        );
    }
}

/// Strimzi's operator restarts a pod whose response differs from its file.
#[test]
fn describe_configs_repeats_the_file_and_adds_only_defaults() {
    let api = Api::start();
    let home = api.start_node(
        "sasl.enabled.mechanisms=\nssl.endpoint.identification.algorithm=HTTPS\n\
         authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
         super.users=User:CN=node;User:CN=client\n\
         client.quota.callback.class=io.strimzi.kafka.quotas.StaticQuotaCallback\n\
         principal.builder.class=io.strimzi.kafka.oauth.server.OAuthKafkaPrincipalBuilder\n\
         metric.reporters=org.apache.kafka.common.metrics.JmxReporter\n\
         offsets.topic.replication.factor=3\nmin.insync.replicas=1",
    );
    let resource = DescribeConfigsResource {
        resource_type: 4,
        resource_name: "1".to_owned(),
        ..Default::default()
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let mut configs = Vec::new();
    wait_until("a response", || {
        let response = open(&home, &api.ca, &api.ca).unwrap().send(&request).unwrap();
        configs = response.results.into_iter().flat_map(|result| result.configs).collect();
        !configs.is_empty()
    });
    let file = fs::read_to_string(home.config()).unwrap();
    let mut file: BTreeMap<_, _> = file.lines().filter_map(|line| line.split_once('=')).collect();
    file.insert("broker.id", "1");
    for config in configs {
        const DEFAULT_CONFIG: i8 = 5;
        match file.remove(config.name.as_str()) {
            None => assert_eq!(config.config_source, DEFAULT_CONFIG, "{config:?}"),
            Some(_) if config.is_sensitive => {
                // Kafka hides the keys that it does not define, and Strimzi skips them.
                let prefixes = ["config.providers.", "listener.name.", "quorate.", "super.users"];
                assert!(prefixes.iter().any(|it| config.name.starts_with(it)), "{config:?}");
                assert_eq!(config.value, None);
            }
            value => assert_eq!(config.value.as_deref(), value, "{}", config.name),
        }
    }
    assert!(file.is_empty(), "{file:?}");
}
