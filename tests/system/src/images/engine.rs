//! Runs images as a container engine would, with bubblewrap. A container has the image's user id
//! and no privileges, is process 1, and has a network namespace, a host name and a DNS server.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};

use anyhow::{Context, Result, ensure};
use quorate_testkit::{Process, Signal, TIMEOUT, matching_lines, stdout_of, wait_for};
use rustix::process::{Pid, kill_process};
use serde_json::Value;

use crate::case::Stage;
use crate::network;

/// The search domain of the containers.
const DOMAIN: &str = "containers.test";

/// An unpacked image.
pub(super) struct Image {
    pub(super) name: String,
    pub(super) root: PathBuf,
    /// The `config` object of the OCI image configuration.
    pub(super) config: Value,
    /// The directories of this machine that complete a stand-in, and their mount points.
    pub(super) mounts: Vec<(PathBuf, PathBuf)>,
}

impl Image {
    /// Returns a list of the configuration, such as `Env`.
    pub(super) fn list(&self, key: &str) -> Vec<String> {
        let items = self.config[key].as_array().into_iter().flatten();
        items.filter_map(Value::as_str).map(str::to_owned).collect()
    }
}

/// The settings of a container.
#[derive(Default)]
pub(super) struct Service {
    /// Also the host name.
    pub(super) name: String,
    pub(super) environment: BTreeMap<String, String>,
    /// The name and the mount point of a volume, which outlives the container.
    pub(super) volume: Option<(String, String)>,
    /// Files to put in `/etc`, by name.
    pub(super) etc: Vec<(&'static str, String)>,
}

impl Service {
    pub(super) fn with(mut self, variable: &str, value: &str) -> Service {
        self.environment.insert(variable.to_owned(), value.to_owned());
        self
    }
}

/// A network of named containers. It must be created in a confined process.
pub(super) struct Engine {
    /// The node of [`network`] that each name has.
    nodes: BTreeMap<String, u8>,
    logs: PathBuf,
    _dns: Process,
}

impl Engine {
    /// Makes the names resolve, for containers by DNS and for this process by its hosts file.
    pub(super) fn start(stage: &Stage, names: Vec<&str>) -> Result<Engine> {
        stdout_of(Command::new("bwrap").arg("--version")).context("install bubblewrap")?;
        let nodes: BTreeMap<_, _> = names.into_iter().map(str::to_owned).zip(1..).collect();
        let mut more = nodes.values().copied().filter(|node| !network::NODES.contains(node));
        more.try_for_each(network::add)?;
        let mut dns = Command::new("dnsmasq");
        dns.args(["--no-daemon", "--conf-file=/dev/null", "--no-resolv", "--no-hosts"]);
        dns.args(["--interface=hub", "--address=/#/"]);
        for (name, node) in &nodes {
            dns.arg(format!("--host-record={name}.{DOMAIN},{}", network::ip(*node)));
        }
        let dns = Process::start("dnsmasq", &mut dns, &stage.dir.join("dns.log"));
        let engine =
            Engine { nodes, logs: stage.dir.clone(), _dns: dns.context("install dnsmasq-base")? };
        fs::write("/run/hosts", engine.hosts())?;
        stdout_of(Command::new("mount").args(["--bind", "/run/hosts", "/etc/hosts"]))?;
        Ok(engine)
    }

    /// Returns a hosts file with every name.
    pub(super) fn hosts(&self) -> String {
        let line =
            |(name, node): (_, &u8)| format!("{} {name}.{DOMAIN} {name}\n", network::ip(*node));
        format!("127.0.0.1 localhost\n{}", self.nodes.iter().map(line).collect::<String>())
    }

    /// Starts the image's command in a new copy of its files.
    pub(super) fn run(&self, image: &Image, service: &Service) -> Result<Container> {
        let name = &service.name;
        let node = *self.nodes.get(name).with_context(|| format!("{name} has no address"))?;
        let root = tempfile::Builder::new().prefix("-").tempdir_in("/run")?.keep();
        copy(&image.root, &root)?;
        fs::set_permissions(&root, fs::Permissions::from_mode(0o755))?;
        let create =
            |dir: &Path| fs::create_dir_all(root.join(dir.strip_prefix("/").unwrap_or(dir)));
        ["/proc", "/dev", "/etc"].map(Path::new).into_iter().try_for_each(create)?;
        let etc = [
            ("hosts", format!("127.0.0.1 localhost\n{} {name}\n", network::ip(node))),
            ("resolv.conf", format!("nameserver {}\nsearch {DOMAIN}\n", network::ip(network::HUB))),
        ];
        for (file, text) in etc.iter().chain(&service.etc) {
            fs::write(root.join("etc").join(file), text)?;
        }

        let user = image.config["User"].as_str().filter(|user| *user != "0");
        let user = user.context("the image runs as root")?;
        let mut words: Vec<String> = Vec::new();
        let mut add = |more: &[&str]| words.extend(more.iter().map(|word| (*word).to_owned()));
        add(&["setpriv", "--reuid", user, "--regid", user, "--clear-groups", "bwrap"]);
        add(&["--unshare-user", "--unshare-pid", "--as-pid-1", "--die-with-parent"]);
        add(&["--unshare-uts", "--hostname", name, "--clearenv"]);
        add(&["--bind", &root.to_string_lossy(), "/", "--proc", "/proc", "--dev", "/dev"]);
        add(&["--chdir", image.config["WorkingDir"].as_str().unwrap_or("/")]);
        for (from, to) in &image.mounts {
            create(to)?;
            add(&["--ro-bind", &from.to_string_lossy(), &to.to_string_lossy()]);
        }
        if let Some((name, target)) = &service.volume {
            // A new volume gets the owner and the mode of its mount point in the image.
            if !volume(name).exists() {
                copy(&root.join(target.trim_start_matches('/')), &volume(name))?;
            }
            add(&["--bind", &volume(name).to_string_lossy(), target]);
        }
        let inherited = image.list("Env");
        let own = service.environment.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        for (key, value) in inherited.iter().filter_map(|it| it.split_once('=')).chain(own) {
            add(&["--setenv", key, value]);
        }

        let mut command = network::command(node);
        command.args(&words).args(image.list("Entrypoint")).args(image.list("Cmd"));
        let log =
            self.logs.join(format!("{name}{}.log", root.file_name().unwrap_or_default().display()));
        let process = Process::start(name, &mut command, &log)?;
        Ok(Container { name: name.clone(), process, log, node, words })
    }
}

/// A running container. It is killed on drop.
pub(super) struct Container {
    pub(super) name: String,
    /// Bubblewrap, which exits with the status of the container.
    pub(super) process: Process,
    pub(super) log: PathBuf,
    node: u8,
    /// The command line that enters the container's files and environment.
    words: Vec<String>,
}

impl Container {
    /// Returns a command that runs its arguments beside the container's own process.
    pub(super) fn exec(&self) -> Command {
        let mut command = network::command(self.node);
        command.args(&self.words);
        command
    }

    /// Waits until the container's own process runs an executable with this file name.
    pub(super) fn wait_for_program(&mut self, name: &str) -> Result<()> {
        wait_for(&format!("{} to run {name}", self.name), TIMEOUT, || {
            self.process.check()?;
            let program = self.pid().and_then(|pid| fs::read_link(format!("/proc/{pid}/exe")).ok());
            Ok(program.filter(|path| path.ends_with(name)).map(drop))
        })
    }

    /// Waits until the container has printed a line with this text.
    pub(super) fn wait_for_line(&mut self, text: &str) -> Result<()> {
        wait_for(&format!("{} to print {text:?}", self.name), TIMEOUT, || {
            self.process.check()?;
            Ok(matching_lines(&self.log, |line| line.contains(text))?.pop().map(drop))
        })
    }

    /// Sends SIGTERM to the container's own process, and waits for it.
    pub(super) fn stop(mut self) -> Result<ExitStatus> {
        self.process.check()?;
        let pid = self.pid().and_then(Pid::from_raw).context("the container has no process")?;
        kill_process(pid, Signal::TERM)?;
        self.process.wait(TIMEOUT)
    }

    /// Like [`Container::stop`], and requires the exit code 0.
    pub(super) fn stop_cleanly(self) -> Result<()> {
        let (name, status) = (self.name.clone(), self.stop()?);
        ensure!(status.success(), "{name} ended with {status} after SIGTERM");
        Ok(())
    }

    fn pid(&self) -> Option<i32> {
        let children = format!("/proc/{0}/task/{0}/children", self.process.id());
        fs::read_to_string(children).ok()?.trim().parse().ok()
    }
}

/// Returns the directory of a volume.
pub(super) fn volume(name: &str) -> PathBuf {
    format!("/run/volume-{name}").into()
}

/// Mounts a directory at a path that every user can reach, and returns that path.
pub(super) fn share(dir: &Path, name: &str) -> Result<PathBuf> {
    let shared = Path::new("/run").join(name);
    fs::create_dir(&shared)?;
    stdout_of(Command::new("mount").arg("--bind").arg(dir).arg(&shared))?;
    Ok(shared)
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    stdout_of(Command::new("cp").arg("-aT").arg(from).arg(to)).map(drop)
}
