//! Key stores and trust stores, as `openssl` and `keytool` write them.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use quorate_testkit::stdout_of;

use super::HOST;
use super::settings::USERS;

const STORE_PASSWORD: &str = "store-secret";
const KEY_PASSWORD: &str = "key-secret";

/// Creates a CA, `trust.<kind>`, and `<user>.<kind>` for each user.
pub(super) fn create(dir: &Path, kind: &str) -> Result<()> {
    let run = |line: &str, last: &[&str]| {
        let mut words = line.split_whitespace();
        let mut command = Command::new(words.next().unwrap_or_default());
        stdout_of(command.current_dir(dir).args(words).args(last)).with_context(|| line.to_owned())
    };
    let keytool = "keytool -J-XX:TieredStopAtLevel=1 -noprompt";
    let new = "openssl req -x509 -days 30 -nodes";
    let key = if kind == "PEM" { "ec -pkeyopt ec_paramgen_curve:P-256" } else { "rsa:2048" };
    run(&format!("{new} -newkey {key} -keyout ca.key -out trust.PEM -subj /CN=ca"), &[])?;
    if kind != "PEM" {
        let store = format!("-keystore trust.{kind} -storetype {kind} -storepass {STORE_PASSWORD}");
        run(&format!("{keytool} -importcert -alias ca -file trust.PEM {store}"), &[])?;
    }
    for user in USERS {
        let line = format!(
            "{new} -newkey {key} -keyout {user}.key -out {user}.crt -CA trust.PEM -CAkey ca.key \
             -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:{HOST},IP:127.0.0.1 \
             -subj"
        );
        run(&line, &[&format!("/C=DE/O=Example, Inc./CN={user}")])?;
        if kind == "PEM" {
            // Java 17 cannot read openssl's default encryption, PBES2, in a PEM store.
            let encrypt = format!("-topk8 -v1 PBE-SHA1-3DES -passout pass:{KEY_PASSWORD}");
            let key = run(&format!("openssl pkcs8 -in {user}.key {encrypt}"), &[])?;
            let chain = fs::read_to_string(dir.join(format!("{user}.crt")))?;
            fs::write(dir.join(format!("{user}.PEM")), key + &chain)?;
            continue;
        }
        let line = format!(
            "openssl pkcs12 -export -name {user} -inkey {user}.key -in {user}.crt \
             -certfile trust.PEM -out {user}.PKCS12 -passout pass:{STORE_PASSWORD}"
        );
        run(&line, &[])?;
        if kind == "JKS" {
            let line = format!(
                "{keytool} -importkeystore -srckeystore {user}.PKCS12 -srcalias {user} \
                 -srcstorepass {STORE_PASSWORD} -destkeystore {user}.JKS -deststoretype JKS \
                 -deststorepass {STORE_PASSWORD} -destkeypass {KEY_PASSWORD}"
            );
            run(&line, &[])?;
        }
    }
    Ok(())
}

/// The lines for the trust store, and for the key store of `user`.
pub(super) fn settings(dir: &Path, kind: &str, user: Option<&str>) -> Vec<String> {
    let mut lines = Vec::new();
    for (store, name) in [("truststore", Some("trust")), ("keystore", user)] {
        let Some(name) = name else { continue };
        lines.push(format!("ssl.{store}.type={kind}"));
        lines.push(format!("ssl.{store}.location={}/{name}.{kind}", dir.display()));
        if kind != "PEM" {
            lines.push(format!("ssl.{store}.password={STORE_PASSWORD}"));
        }
    }
    if user.is_some() && kind != "PKCS12" {
        lines.push(format!("ssl.key.password={KEY_PASSWORD}"));
    }
    lines
}
