//! Linux namespaces in which a command can reach and resolve only its own loopback interface.

use std::path::{Path, PathBuf};
use std::process::{self, Command, Stdio};
use std::time::Duration;
use std::{env, fs};

use anyhow::{Context, Result, ensure};
use quorate_testkit::{Process, stdout_of};

use crate::case::Stage;
use crate::step::root;
use crate::{chaos, doctor, drills, fencing, half_dead, images, kubernetes, lost_host, network};

/// The environment variables that give a confined copy of this process its case and directory.
const CASE: &str = "QUORATE_CONFINED_CASE";
const DIR: &str = "QUORATE_CONFINED_DIR";

/// The name and the work of a case that runs in a confined copy of this process.
pub(crate) type Confined = (&'static str, fn(&Stage) -> Result<()>);

/// The user ids that exist in the namespaces.
#[derive(Clone, Copy)]
pub(crate) enum Users {
    OnlyRoot,
    /// A caller other than root needs a range in /etc/subuid and /etc/subgid.
    All,
}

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
    command_with(Users::OnlyRoot, program, tmp)
}

fn command_with(users: Users, program: &str, tmp: &Path) -> Command {
    let mut unshare = unshare(users);
    unshare.args(["--net", "--uts", "--pid", "--mount-proc", "--kill-child"]);
    unshare.args(["sh", "-euc", CONFINE, "sh", program]);
    unshare.env("RESOURCES", root().join("xtask/kafka-tests/resources")).env("TMPDIR", tmp);
    unshare
}

/// Returns a command that has only a network and mounts of its own. It keeps its process id, and
/// can switch to other user and group ids.
pub fn network_only(program: &Path) -> Command {
    let script = r#"PATH=$PATH:/usr/sbin:/sbin; ip link set lo up; exec "$@""#;
    let mut unshare = unshare(Users::All);
    unshare.args(["--net", "--mount", "sh", "-euc", script, "sh"]).arg(program);
    unshare
}

fn unshare(users: Users) -> Command {
    let mut unshare = Command::new("unshare");
    unshare.args::<&[&str], _>(match users {
        Users::OnlyRoot => &["--map-root-user"],
        Users::All if rustix::process::geteuid().is_root() => &[],
        Users::All => &["--map-root-user", "--map-auto"],
    });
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

/// Runs a case in a confined copy of this process, which has the nodes of [`network`].
pub(crate) fn run(name: &str, stage: &Stage, users: Users) -> Result<()> {
    run_within(Duration::from_secs(1800), name, stage, users)
}

/// Like [`run`], with another time limit.
pub(crate) fn run_within(limit: Duration, name: &str, stage: &Stage, users: Users) -> Result<()> {
    let tmp = stage.dir.join("tmp");
    fs::create_dir(&tmp)?;
    check(&tmp)?;
    // Nodes restart throughout the case, and a rebuild must not change what they run.
    fs::copy(&stage.binary, stage.dir.join("quorate"))?;
    let program = env::current_exe()?;
    let mut command = command_with(users, program.to_str().context("a path is not UTF-8")?, &tmp);
    command.env(CASE, name).env(DIR, &stage.dir).stdin(Stdio::null());
    let status = Process::spawn(name, &mut command)?.wait(limit)?;
    let error = fs::read_to_string(stage.dir.join("error.txt")).unwrap_or_default();
    ensure!(status.success(), "the confined process ended with {status}: {error}");
    Ok(())
}

/// Runs a case and exits, if this process is the confined copy. Call it first in `main`.
pub fn run_if_confined() {
    let (Ok(name), Some(dir)) = (env::var(CASE), env::var_os(DIR)) else { return };
    let dir = PathBuf::from(dir);
    let stage = Stage { name, binary: dir.join("quorate"), dir: dir.join("tmp/case") };
    let run = || {
        let groups = [
            chaos::CASES,
            doctor::CASES,
            drills::CASES,
            fencing::CASES,
            half_dead::CASES,
            images::CASES,
            kubernetes::CASES,
            lost_host::CASES,
        ];
        let mut cases = groups.into_iter().flatten();
        let (_, case) = cases.find(|(name, _)| *name == stage.name).context("no such case")?;
        network::create()?;
        fs::create_dir_all(&stage.dir)?;
        case(&stage)
    };
    let Err(error) = run() else { process::exit(0) };
    // The temporary files disappear with this process.
    let _ = stdout_of(Command::new("cp").arg("-r").arg(&stage.dir).arg(&dir));
    let _ = fs::write(dir.join("error.txt"), format!("{error:#}"));
    process::exit(1);
}
