//! Linux namespaces in which a command can reach and resolve only its own loopback interface.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use quorate_testkit::stdout_of;

use crate::step::root;

/// Prepares the new namespaces. The name service cache is hidden because it resolves names outside.
const CONFINE: &str = r#"
    PATH=$PATH:/usr/sbin:/sbin
    ip link set lo up
    hostname localhost
    mount --bind "$RESOURCES/hosts" /etc/hosts
    mount --bind "$RESOURCES/nsswitch.conf" /etc/nsswitch.conf
    if [ -d /var/run/nscd ]; then mount -t tmpfs tmpfs /var/run/nscd; fi
    mount -t tmpfs tmpfs "$TMPDIR"
    cd "$TMPDIR"
    exec "$@"
"#;

/// Returns a confined command. Its children end with it, and so do its temporary files, which are
/// in memory and mounted on `tmp`.
pub fn command(program: &str, tmp: &Path) -> Command {
    let mut unshare = Command::new("unshare");
    unshare.args(["--map-root-user", "--net", "--uts", "--pid", "--mount-proc", "--kill-child"]);
    unshare.args(["sh", "-euc", CONFINE, "sh", program]);
    unshare.env("RESOURCES", root().join("xtask/kafka-tests/resources")).env("TMPDIR", tmp);
    unshare
}

/// Fails unless commands can be confined on this host.
pub fn check(tmp: &Path) -> Result<()> {
    let up = stdout_of(command("ip", tmp).args(["-brief", "link", "show", "up"])).context(
        "cannot confine the tests to loopback: install util-linux and iproute2, and allow \
             user namespaces",
    )?;
    ensure!(up.lines().all(|line| line.starts_with("lo ")), "unexpected interfaces: {up}");
    Ok(())
}
