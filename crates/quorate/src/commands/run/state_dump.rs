//! Logs the node's state at SIGQUIT, which operators and `jstack` send to a JVM for a thread dump.
//!
//! This has a thread of its own, because a node that hangs during its start must respond too.

use std::sync::{Arc, OnceLock};
use std::{fs, thread};

use quorate_server::Inspector;
use tokio::signal::unix::{SignalKind, signal};
use tracing::info;

use super::levels::ALWAYS;
use crate::failure::Failure;

/// The running server. It is empty during the start.
pub(crate) type Started = Arc<OnceLock<Inspector>>;

pub(super) fn start(started: Started) -> Result<(), Failure> {
    let failed = |error| super::internal(format!("cannot handle SIGQUIT: {error}"));
    let runtime = super::runtime()?;
    let mut requests = runtime.block_on(async { signal(SignalKind::quit()) }).map_err(failed)?;
    let serve = async move {
        while requests.recv().await.is_some() {
            dump(started.get()).await;
        }
    };
    let thread = thread::Builder::new().name("quorate-dump".to_owned());
    thread.spawn(move || runtime.block_on(serve)).map(drop).map_err(failed)
}

async fn dump(server: Option<&Inspector>) {
    info!(
        target: ALWAYS,
        "SIGQUIT: this is Quorate, which has no JVM to dump. This node's state follows; \
         `quorate doctor` checks the whole cluster"
    );
    let lines = match server {
        Some(server) => server.describe().await,
        None => {
            vec!["waiting: the node is starting; the lines above show its last step".to_owned()]
        }
    };
    for line in lines {
        info!(target: ALWAYS, "{line}");
    }
    info!(target: ALWAYS, "threads: {}", threads().join(", "));
}

/// Lists each thread with its state, and the kernel function in which it waits.
fn threads() -> Vec<String> {
    let tasks = fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
    let threads = tasks.filter_map(|task| {
        let read = |name| fs::read_to_string(task.path().join(name)).ok();
        let status = read("status")?;
        let field = |name| status.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
        let state = field("State:")?.split(['(', ')']).nth(1)?;
        let function = read("wchan").filter(|function| function != "0");
        let place = function.map(|function| format!(" in {function}")).unwrap_or_default();
        Some(format!("{} ({state}{place})", field("Name:")?))
    });
    threads.collect()
}
