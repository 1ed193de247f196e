//! An sshd in each node's network namespace, and an `ssh` for the runbook that can stage faults.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use quorate_testkit::{Process, TIMEOUT, stdout_of, wait_for};

use crate::network;

const PORT: u16 = 2222;

/// Logs its arguments. For those that match the pattern in the file `fault`, it traces the remote
/// command, or kills its caller `before`, `inside` or `after` that command.
const CLIENT: &str = r#"#!/bin/sh
dir=${0%/bin/ssh}/ssh when= pattern=
ssh="/usr/bin/ssh -F $dir/client"
echo "$*" >>"$dir/arguments.log"
[ ! -e "$dir/fault" ] || read -r when pattern <"$dir/fault"
case "$*" in $pattern) ;; *) exec $ssh "$@" ;; esac
host=$1
shift
case $when in
trace) exec $ssh "$host" strace -f -A -o "$dir/trace" -e trace=%file,fcntl,flock "$@" ;;
inside) $ssh "$host" strace -o /dev/null -e inject=/rename:signal=KILL:when=3 "$@" ;;
after) $ssh "$host" "$@" ;;
esac
kill -KILL $PPID
"#;

/// Like the real one, it passes the arguments on as they are, and stdin only with `-i`.
const KUBECTL: &str = r#"#!/bin/sh
[ "$1 $2 $4" = "exec -i --" ] || exit 1
shift 4
exec "$@"
"#;

pub(super) struct Servers {
    dir: PathBuf,
    running: BTreeMap<u8, Process>,
}

impl Servers {
    /// `hosts` gives each name a namespace. The runbook's programs are in `case/bin`.
    pub(super) fn start(case: &Path, hosts: &[(String, u8)]) -> Result<Servers> {
        ensure!(std::process::id() == 1, "this process is not in namespaces of its own");
        let (dir, bin) = (case.join("ssh"), case.join("bin"));
        fs::create_dir_all(&dir)?;
        fs::create_dir_all(&bin)?;
        for key in ["host-key", "client-key"] {
            let mut keygen = Command::new("ssh-keygen");
            stdout_of(keygen.args(["-q", "-t", "ed25519", "-N", "", "-f"]).arg(dir.join(key)))?;
        }
        let (at, mut names) = (dir.display(), "127.0.0.1 localhost\n".to_owned());
        hosts
            .iter()
            .try_for_each(|(name, node)| writeln!(names, "{} {name}", network::ip(*node)))?;
        let server = format!(
            "HostKey {at}/host-key\nAuthorizedKeysFile {at}/client-key.pub\nPidFile none\n\
             AuthenticationMethods publickey\nUsePAM no\nStrictModes no\nMaxStartups 100\n\
             DisableForwarding yes\nSetEnv PATH={}:/usr/bin:/bin\n",
            bin.display()
        );
        let client = format!(
            "User kafka\nPort {PORT}\nIdentityFile {at}/client-key\nIdentitiesOnly yes\n\
             IdentityAgent none\nUserKnownHostsFile {at}/known-hosts\nGlobalKnownHostsFile none\n\
             HostKeyAlias node\nStrictHostKeyChecking yes\nBatchMode yes\nUpdateHostKeys no\n\
             KexAlgorithms ecdh-sha2-nistp256\n"
        );
        for (name, content) in [
            ("server", server),
            ("client", client),
            ("known-hosts", format!("node {}", fs::read_to_string(dir.join("host-key.pub"))?)),
            ("passwd", format!("root:x:0:0::{at}:/bin/sh\nkafka:x:1000:1000::{at}:/bin/sh\n")),
            ("hosts", names),
        ] {
            fs::write(dir.join(name), content)?;
        }
        for name in ["passwd", "hosts"] {
            let mut mount = Command::new("mount");
            stdout_of(mount.arg("--bind").arg(dir.join(name)).arg(Path::new("/etc").join(name)))?;
        }
        for (name, script) in [("ssh", CLIENT), ("kubectl", KUBECTL)] {
            fs::write(bin.join(name), script)?;
            fs::set_permissions(bin.join(name), fs::Permissions::from_mode(0o755))?;
        }
        let mut servers = Servers { dir, running: BTreeMap::new() };
        hosts.iter().try_for_each(|(_, node)| servers.bring_up(*node))?;
        Ok(servers)
    }

    pub(super) fn bring_up(&mut self, node: u8) -> Result<()> {
        if self.running.contains_key(&node) {
            return Ok(());
        }
        let path = std::env::var_os("PATH").unwrap_or_default();
        let sshd = std::env::split_paths(&path).map(|dir| dir.join("sshd")).find(|it| it.exists());
        let sshd =
            sshd.context("sshd is not on the path; .ci/run unpacks it in target/tools/bin")?;
        // As root, sshd would switch to a user that these namespaces lack.
        let mut command = network::command(node);
        command.args(["unshare", "--map-user=1000", "--map-group=1000"]).arg(sshd);
        command.args(["-D", "-e", "-f"]).arg(self.dir.join("server"));
        command.arg(format!("-oListenAddress={}:{PORT}", network::ip(node)));
        let mut process = Process::start("sshd", &mut command, &self.dir.join("sshd.log"))?;
        wait_for("sshd to listen", TIMEOUT, || {
            process.check()?;
            Ok(TcpStream::connect((network::ip(node), PORT)).ok())
        })?;
        self.running.insert(node, process);
        Ok(())
    }

    pub(super) fn take_down(&mut self, node: u8) {
        self.running.remove(&node);
    }

    /// Does the work with a fault, which is a word and a pattern, and waits for its stragglers.
    pub(super) fn with_fault<T>(&self, fault: &str, work: impl FnOnce() -> Result<T>) -> Result<T> {
        fs::write(self.dir.join("fault"), format!("{fault}\n"))?;
        let result = work()?;
        wait_for("the remote commands to end", TIMEOUT, || {
            let mut lines = fs::read_dir("/proc")?.flatten().map(|it| it.path().join("cmdline"));
            let is_step = |line: String| line.split(['\0', ' ']).any(|word| word == "recover");
            Ok((!lines.any(|path| fs::read_to_string(path).is_ok_and(is_step))).then_some(()))
        })?;
        fs::remove_file(self.dir.join("fault"))?;
        Ok(result)
    }

    /// Reads `arguments.log` or `trace`.
    pub(super) fn log(&self, name: &str) -> Result<String> {
        Ok(fs::read_to_string(self.dir.join(name))?)
    }
}
