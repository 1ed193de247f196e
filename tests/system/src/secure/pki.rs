//! Mutual TLS for a cluster of processes, for the checks and the benchmarks.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use quorate_admin::Connector;
use quorate_security::Settings;
use quorate_testkit::pki::{Authority, Identity, Leaf, replace_file};
use quorate_testkit::{ClusterBuilder, NodeSpec, ProcessCluster};

/// Formats `controllers` with a certificate each from a new CA, and an SSL listener that requires
/// client certificates. The cluster's admin client gets a certificate too.
pub fn format(
    builder: ClusterBuilder,
    dir: &Path,
    controllers: Vec<NodeSpec>,
) -> Result<(ProcessCluster, Authority)> {
    let ca = Authority::new("ca")?;
    let mut specs = Vec::new();
    for (id, spec) in (1..).zip(controllers) {
        let listener = "listener.security.protocol.map=CONTROLLER:SSL\nssl.client.auth=required";
        specs.push(spec.properties(listener).properties(&store_properties(dir, id, &ca)?));
    }
    let mut cluster = builder.controllers(specs).format()?;
    cluster.set_connector(connector(&ca.issue("admin")?, ca.pem())?);
    Ok((cluster, ca))
}

/// Creates the stores of a node, and returns the lines that name them.
pub(crate) fn store_properties(dir: &Path, id: i32, ca: &Authority) -> Result<String> {
    Ok(Stores::create(dir, id, ca)?.properties())
}

/// Like [`store_properties`], for a node that does not listen on loopback.
pub(crate) fn host_properties(dir: &Path, id: i32, ca: &Authority, host: &str) -> Result<String> {
    let stores = Stores::create(dir, id, ca)?;
    replace_file(&stores.keys, &ca.sign(&stores.leaf().hosts(&[host]))?.pem())?;
    Ok(stores.properties())
}

/// The PEM files of one node.
pub(super) struct Stores {
    pub(super) keys: PathBuf,
    pub(super) trust: PathBuf,
    id: i32,
}

impl Stores {
    pub(super) fn of(dir: &Path, id: i32) -> Stores {
        let path = |name| dir.join(format!("node-{id}.{name}.pem"));
        Stores { keys: path("keystore"), trust: path("truststore"), id }
    }

    pub(super) fn create(dir: &Path, id: i32, ca: &Authority) -> Result<Stores> {
        fs::create_dir_all(dir).with_context(|| dir.display().to_string())?;
        let stores = Stores::of(dir, id);
        stores.issue(ca)?;
        replace_file(&stores.trust, ca.pem())?;
        Ok(stores)
    }

    /// Replaces the key and the certificate, and keeps the subject.
    pub(super) fn issue(&self, ca: &Authority) -> Result<()> {
        replace_file(&self.keys, &ca.sign(&self.leaf())?.pem())
    }

    pub(super) fn leaf(&self) -> Leaf {
        Leaf::new(&format!("node-{}", self.id))
    }

    fn properties(&self) -> String {
        format!(
            "ssl.keystore.type=PEM\nssl.keystore.location={}\n\
             ssl.truststore.type=PEM\nssl.truststore.location={}",
            self.keys.display(),
            self.trust.display()
        )
    }
}

pub(super) fn client_settings(identity: &Identity, trusted: &str) -> Settings {
    Settings::new([
        ("security.protocol", "SSL"),
        ("ssl.keystore.key", identity.key_pem()),
        ("ssl.keystore.certificate.chain", identity.chain_pem()),
        ("ssl.truststore.certificates", trusted),
    ])
}

pub(crate) fn connector(identity: &Identity, trusted: &str) -> Result<Connector> {
    Ok(Connector::new(&client_settings(identity, trusted))?)
}
