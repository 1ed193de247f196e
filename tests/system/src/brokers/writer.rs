//! A librdkafka producer that writes twice a second to a topic with one partition.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Write as _;
use std::process::Stdio;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use quorate_testkit::{
    Process, ProcessCluster, TIMEOUT, Task, complete_lines, run, stdout_of, wait_for,
};

use super::kcat;

pub(crate) struct Writer {
    topic: String,
    state: Arc<Mutex<State>>,
    sender: Task,
}

struct State {
    process: Option<Process>,
    sent: usize,
    acknowledged_at: Instant,
    longest_wait: Duration,
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Writer {
    pub(crate) fn start(
        cluster: &ProcessCluster,
        topic: &str,
        settings: &[&str],
    ) -> Result<Writer> {
        // kcat exits if one broker denies a topic that another has described.
        for broker in cluster.brokers() {
            let mut list = kcat::command(cluster, topic);
            list.args(["-L", "-b", &broker.endpoint()]);
            wait_for(&format!("{} to know {topic}", broker.name()), TIMEOUT, || {
                Ok(run(&mut list, TIMEOUT)
                    .map(|it| String::from_utf8_lossy(&it.stdout).contains("partition 0"))?
                    .then_some(()))
            })?;
        }
        let mut kcat = kcat::command(cluster, topic);
        kcat.args(["-P", "-E", "-vv"]).args(settings.iter().flat_map(|it| ["-X", it]));
        kcat.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut process = Process::spawn("kcat", &mut kcat)?;
        let mut log = File::create(cluster.dir().join(format!("{topic}.log")))?;
        let lines =
            complete_lines(process.take_stderr()?).inspect(move |line| _ = writeln!(log, "{line}"));
        let (process, acknowledged_at, longest_wait) =
            (Some(process), Instant::now(), Duration::ZERO);
        let state = Arc::new(Mutex::new(State { process, sent: 0, acknowledged_at, longest_wait }));
        let (for_reader, for_sender) = (Arc::downgrade(&state), state.clone());
        thread::spawn(move || {
            let deliveries = lines.filter(|line| line.starts_with("% Message delivered"));
            for state in deliveries.map_while(|_| for_reader.upgrade()) {
                let state = &mut *lock(&state);
                state.longest_wait = state.longest_wait.max(state.acknowledged_at.elapsed());
                state.acknowledged_at = Instant::now();
            }
        });
        let sender = Task::repeat(Duration::from_millis(500), move || {
            let State { process, sent, .. } = &mut *lock(&for_sender);
            *sent += 1;
            // kcat reads its input in blocks of 1 KiB.
            process.iter_mut().try_for_each(|it| it.send_line(&format!("{sent:.<1023}")))
        });
        Ok(Writer { topic: topic.to_owned(), state, sender })
    }

    pub(crate) fn topic(&self) -> &str {
        &self.topic
    }

    /// The time since the last acknowledgement.
    pub(crate) fn wait(&self) -> Duration {
        lock(&self.state).acknowledged_at.elapsed()
    }

    /// The longest time between two acknowledgements.
    pub(crate) fn longest_wait(&self) -> Duration {
        lock(&self.state).longest_wait
    }

    /// Starts the measurement of the longest wait again.
    pub(crate) fn forget_waits(&self) {
        lock(&self.state).longest_wait = Duration::ZERO;
    }

    /// Waits until every message is acknowledged. Returns how many are lost, and how many were sent.
    pub(crate) fn finish(self, cluster: &ProcessCluster) -> Result<(usize, usize)> {
        Task::stop_all([self.sender])?;
        let process = lock(&self.state).process.take();
        if let Some(mut process) = process {
            process.close_stdin();
            ensure!(process.wait(TIMEOUT)?.success(), "a write to {} has failed", self.topic);
        }
        // This message moves the high watermark beyond all others.
        kcat::produce(cluster, &self.topic, &["last".to_owned()], &["-X", "acks=all"])?;
        let (stored, sent) =
            (stdout_of(&mut kcat::consumer(cluster, &self.topic))?, lock(&self.state).sent);
        Ok((sent - BTreeSet::from_iter(stored.lines().filter(|it| *it != "last")).len(), sent))
    }
}
