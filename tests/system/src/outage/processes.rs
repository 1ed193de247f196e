//! The kernel's view of the processes: CPU time, exit and sockets.

use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::process::Command;
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, Result};
use quorate_testkit::{Task, stdout_of, usage};
use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};

/// Samples the CPU time of three groups of processes.
pub(super) struct CpuMeter {
    task: Task,
    samples: Receiver<(Instant, [f64; 3])>,
}

impl CpuMeter {
    pub(super) fn start(groups: [Vec<u32>; 3]) -> Result<CpuMeter> {
        let (sender, samples) = channel();
        let sample = move || {
            let mut seconds = [0.0; 3];
            for (sum, pids) in seconds.iter_mut().zip(&groups) {
                *sum = pids.iter().map(|&pid| usage::cpu_seconds(pid)).sum::<Result<_>>()?;
            }
            Ok(sender.send((Instant::now(), seconds))?)
        };
        sample()?;
        Ok(CpuMeter { task: Task::repeat(Duration::from_millis(25), sample), samples })
    }

    /// Returns each group's CPU time from the start to `end`.
    pub(super) fn until(self, end: Instant) -> Result<[Duration; 3]> {
        Task::stop_all([self.task])?;
        let (_, first) = self.samples.recv()?;
        let nearest = self.samples.iter().min_by_key(|&(time, _)| time.max(end) - time.min(end));
        let (_, last) = nearest.context("no sample of the CPU time")?;
        Ok([0, 1, 2].map(|group| Duration::from_secs_f64(last[group] - first[group])))
    }
}

/// Reports the time at which a child has exited, and so has closed all sockets. Does not reap it.
pub(super) fn watch_exit(pid: u32) -> Result<Receiver<Instant>> {
    let pid = Pid::from_raw(pid.try_into()?).context("process id 0")?;
    let (sender, exit) = channel();
    thread::spawn(move || {
        waitid(WaitId::Pid(pid), WaitIdOptions::EXITED | WaitIdOptions::NOWAIT).ok()?;
        sender.send(Instant::now()).ok()
    });
    Ok(exit)
}

/// Finds a client's connection among the sockets of a server. Returns the share of them with a
/// lower file descriptor, which decides the order in which the kernel closes them.
pub(super) fn connection_rank(client: u32, server: u32, port: u16) -> Result<Option<f64>> {
    let (own, all) = (sockets(client)?, established(&format!("dport = :{port}"))?);
    let Some((address, _)) = all.iter().find(|(_, inode)| own.contains(inode)) else {
        return Ok(None);
    };
    let accepted = established(&format!("sport = :{port} and dst {address}"))?;
    let sockets = sockets(server)?;
    let index = accepted.first().and_then(|(_, inode)| sockets.iter().position(|it| it == inode));
    Ok(index.map(|index| index as f64 / sockets.len() as f64))
}

/// Lists the local address and the inode of connections. `ss --processes` would take seconds.
fn established(filter: &str) -> Result<Vec<(String, u64)>> {
    let text = stdout_of(Command::new("ss").args(["-Htne", "state", "established", filter]))?;
    let parse = |line: &str| {
        let mut words = line.split_ascii_whitespace();
        let address = words.nth(2)?.to_owned();
        Some((address, words.find_map(|it| it.strip_prefix("ino:"))?.parse().ok()?))
    };
    text.lines().map(|line| parse(line).with_context(|| format!("ss printed {line:?}"))).collect()
}

/// Lists the inodes of a process's sockets, in the order of their file descriptors.
fn sockets(pid: u32) -> Result<Vec<u64>> {
    let files = fs::read_dir(format!("/proc/{pid}/fd"))?;
    let files = files.filter_map(|entry| fs::metadata(entry.ok()?.path()).ok());
    Ok(files.filter(|it| it.file_type().is_socket()).map(|it| it.ino()).collect())
}
