//! kube-apiserver and etcd on loopback, with RBAC and service account tokens.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_testkit::pki::{Authority, replace_file};
use quorate_testkit::{End, Process, TIMEOUT, free_port, stdout_of, wait_for};
use serde_json::{Map, Value, json};

use crate::step::{succeed, target};

pub(super) const NAMESPACE: &str = "kafka";

const PACKAGES: [&str; 3] = ["kubernetes-server=1.34.3", "kubernetes-client=1.34.3", "etcd=3.4.16"];
const ADMIN_TOKEN: &str = "admin-of-this-test";

pub(super) struct ApiServer {
    server: Option<Process>,
    _etcd: Process,
    bin: PathBuf,
    dir: PathBuf,
    port: u16,
}

fn install() -> Result<PathBuf> {
    let prefix = target().join("kubernetes");
    if !prefix.join("bin/kube-apiserver").exists() {
        let mut micromamba = Command::new("micromamba");
        micromamba.args(["create", "--yes", "--quiet", "--channel", "conda-forge", "--prefix"]);
        succeed(micromamba.arg(&prefix).args(PACKAGES)).context("install micromamba")?;
    }
    Ok(prefix.join("bin"))
}

impl ApiServer {
    pub(super) fn start(dir: &Path) -> Result<ApiServer> {
        let (bin, port, ca) = (install()?, free_port()?, Authority::new("kubernetes")?);
        let identity = ca.issue("kube-apiserver")?;
        let kubeconfig = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{"name": "test", "cluster": {
                "server": format!("https://127.0.0.1:{port}"), "certificate-authority": "ca.crt",
            }}],
            "users": [{"name": "test", "user": {"token": ADMIN_TOKEN}}],
            "contexts": [{"name": "test", "context": {
                "cluster": "test", "user": "test", "namespace": NAMESPACE,
            }}],
        });
        fs::create_dir_all(dir)?;
        for (name, content) in [
            ("ca.crt", ca.pem()),
            ("server.crt", identity.chain_pem()),
            ("server.key", identity.key_pem()),
            ("namespace", NAMESPACE),
            ("users.csv", &format!("{ADMIN_TOKEN},admin,1,system:masters\n")),
            ("kubeconfig", &kubeconfig.to_string()),
        ] {
            fs::write(dir.join(name), content)?;
        }
        let start = |program: &str, flags: String| {
            let mut command = Command::new(bin.join(program));
            command.env_clear().current_dir(dir).args(flags.split_whitespace());
            Process::start(program, &mut command, &dir.join(program).with_extension("log"))
        };
        let [url, peer] = [free_port()?, free_port()?].map(|it| format!("http://127.0.0.1:{it}"));
        let etcd = format!(
            "--listen-client-urls={url} --advertise-client-urls={url} --listen-peer-urls={peer} \
             --initial-advertise-peer-urls={peer} --initial-cluster=default={peer}"
        );
        let mut etcd = start("etcd", etcd)?;
        // WatchList needs a newer etcd.
        let server = format!(
            "--etcd-servers={url} --bind-address=127.0.0.1 --advertise-address=127.0.0.1 \
             --secure-port={port} --endpoint-reconciler-type=none --feature-gates=WatchList=false \
             --tls-cert-file=server.crt --tls-private-key-file=server.key --cert-dir=. \
             --authorization-mode=RBAC --token-auth-file=users.csv \
             --service-cluster-ip-range=192.0.2.0/24 --service-account-issuer=quorate-test \
             --service-account-key-file=server.crt --service-account-signing-key-file=server.key"
        );
        let mut server = start("kube-apiserver", server)?;
        let kubectl = || kubectl(&bin, dir);
        wait_for("kube-apiserver to be ready", TIMEOUT, || {
            etcd.check()?;
            server.check()?;
            std::thread::sleep(std::time::Duration::from_secs(1));
            Ok(stdout_of(kubectl().args(["get", "--raw", "/readyz"])).ok())
        })?;
        let api = ApiServer { server: Some(server), _etcd: etcd, bin, dir: dir.to_owned(), port };
        api.run(&format!("create namespace {NAMESPACE}"))?;
        api.run(&format!(
            "label namespace {NAMESPACE} pod-security.kubernetes.io/warn=restricted"
        ))?;
        Ok(api)
    }

    /// Runs `kubectl` as the administrator, with the words of `line`.
    pub(super) fn run(&self, line: &str) -> Result<String> {
        stdout_of(kubectl(&self.bin, &self.dir).args(line.split_whitespace()))
    }

    /// Applies a manifest. An unknown field or a warning is an error.
    pub(super) fn apply(&self, file: &Path) -> Result<String> {
        let flags = ["apply", "--validate=strict", "--warnings-as-errors", "--filename"];
        stdout_of(kubectl(&self.bin, &self.dir).args(flags).arg(file))
    }

    pub(super) fn set_secret(&self, name: &str, data: &[(&str, &str)]) -> Result<()> {
        let encode = |(key, text): &(&str, &str)| ((*key).to_owned(), STANDARD.encode(text).into());
        let data: Map<String, Value> = data.iter().map(encode).collect();
        let secret =
            json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "data": data});
        let file = self.dir.join("secret.json");
        fs::write(&file, secret.to_string())?;
        self.apply(&file).map(drop)
    }

    /// Gives the pods a new token of a service account, and returns it.
    pub(super) fn mount_token(&self, account: &str) -> Result<String> {
        let token = self.run(&format!("create token {account} --duration=6h"))?.trim().to_owned();
        replace_file(&self.dir.join("token"), &token)?;
        Ok(token)
    }

    /// Replaces a command's environment by that of a pod, which leads only to this server.
    pub(super) fn enter_pod(&self, command: &mut Command) {
        command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.env("HOME", &self.dir).env("KUBERNETES_AUTH_TRYKUBECONFIG", "false");
        command.env("KUBERNETES_SERVICE_HOST", "127.0.0.1");
        command.env("KUBERNETES_SERVICE_PORT", self.port.to_string());
        command.env("KUBERNETES_AUTH_SERVICEACCOUNT_TOKEN", self.dir.join("token"));
        command.env("KUBERNETES_CERTS_CA_FILE", self.dir.join("ca.crt"));
        command.env("KUBENAMESPACE", self.dir.join("namespace"));
    }

    pub(super) fn kill(&mut self) -> Result<()> {
        self.server.take().context("kube-apiserver is not running")?.end(End::Kill).map(drop)
    }
}

fn kubectl(bin: &Path, dir: &Path) -> Command {
    let mut command = Command::new(bin.join("kubectl"));
    command.env_clear().env("HOME", dir).arg("--kubeconfig").arg(dir.join("kubeconfig"));
    command
}
