//! An MIT Kerberos KDC on loopback, with all its files in one directory and no DNS lookups.

use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use quorate_testkit::{Process, TIMEOUT, free_port, stdout_of, wait_for};

use super::HOST;
use super::settings::USERS;

const REALM: &str = "QUORATE.TEST";

pub(super) struct Kdc {
    dir: PathBuf,
    _process: Process,
}

/// Each of the first three needs another of the listener's rules.
fn principal(user: &str) -> String {
    match user {
        "controller" => format!("kafka/{HOST}@{REALM}"),
        "admin" => format!("ADMIN@{REALM}"),
        _ => format!("{user}@{REALM}"),
    }
}

impl Kdc {
    /// Creates the realm, and a keytab for each user.
    pub(super) fn start(dir: &Path) -> Result<Kdc> {
        let (port, path) = (free_port()?, dir.display());
        let config = format!(
            "[libdefaults]\ndefault_realm = {REALM}\ndns_lookup_kdc = false\n\
             dns_lookup_realm = false\ndns_uri_lookup = false\ndns_canonicalize_hostname = false\n\
             rdns = false\nudp_preference_limit = 1\n\
             [realms]\n{REALM} = {{\nkdc = 127.0.0.1:{port}\n}}\n\
             [domain_realm]\n{HOST} = {REALM}\n"
        );
        fs::write(dir.join("krb5.conf"), config)?;
        // TCP only, because a UDP socket reserves the port.
        let profile = format!(
            "[kdcdefaults]\nkdc_listen = \"\"\nkdc_tcp_listen = 127.0.0.1:{port}\n\
             [realms]\n{REALM} = {{\ndatabase_name = {path}/principals\n\
             key_stash_file = {path}/stash\n}}\n[logging]\ndefault = STDERR\n"
        );
        fs::write(dir.join("kdc.conf"), profile)?;
        let command = |program: &str| {
            let mut command = Command::new(Path::new("/usr/sbin").join(program));
            command.env("KRB5_CONFIG", dir.join("krb5.conf"));
            command.env("KRB5_KDC_PROFILE", dir.join("kdc.conf"));
            command
        };
        let install = "install Debian's krb5-kdc and krb5-admin-server, or choose other --cases";
        stdout_of(command("kdb5_util").args(["create", "-s", "-P", "master"])).context(install)?;
        for user in USERS {
            let (name, keytab) = (principal(user), format!("{path}/{user}.keytab"));
            for words in [&["addprinc", "-randkey", &name][..], &["ktadd", "-k", &keytab, &name]] {
                stdout_of(command("kadmin.local").args(words)).context(install)?;
            }
        }
        let mut process =
            Process::start("the KDC", command("krb5kdc").arg("-n"), &dir.join("kdc.log"))?;
        wait_for("the KDC to listen", TIMEOUT, || {
            process.check()?;
            Ok(TcpStream::connect(("127.0.0.1", port)).ok())
        })?;
        Ok(Kdc { dir: dir.to_owned(), _process: process })
    }

    pub(super) fn kafka_opts(&self) -> String {
        format!("-Djava.security.krb5.conf={}/krb5.conf", self.dir.display())
    }

    pub(super) fn jaas_entry(&self, user: &str) -> String {
        format!(
            "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true \
             serviceName=kafka keyTab=\"{}/{user}.keytab\" principal=\"{}\";",
            self.dir.display(),
            principal(user)
        )
    }
}
