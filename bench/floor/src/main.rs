//! A model of the physical limit of pull replication, to measure beside in the same run.
//!
//! One leader and two followers are threads of one process. They have raw TCP on loopback, parked
//! fetches, group commit, and a preallocated log file each with fdatasync. The leader writes in
//! parallel with its followers. The closed-loop clients cost nothing. There is no protocol.
//!
//! `floor DIR CLIENTS RECORD-BYTES SECONDS` prints a JSON array: the commits, the commits per
//! second, p50, p99 and p99.9 in milliseconds, and the records for each fdatasync of the leader.

use std::fs::File;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Condvar, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use rustix::fs::{FallocateFlags, fallocate};

/// Quorate's default for `quorate.log.preallocate.bytes`.
const PREALLOCATE_BYTES: u64 = 4 << 20;

/// A log file. All offsets count bytes.
struct Log {
    file: File,
    end: u64,
    allocated: u64,
}

impl Log {
    fn create(path: &Path) -> Log {
        Log { file: File::create(path).unwrap(), end: 0, allocated: 0 }
    }

    /// Appends durably, and extends the file as Quorate extends a segment.
    fn append(&mut self, bytes: &[u8]) {
        self.end += bytes.len() as u64;
        if self.end > self.allocated {
            let more = self.end + PREALLOCATE_BYTES - self.allocated;
            fallocate(&self.file, FallocateFlags::empty(), self.allocated, more).unwrap();
            self.allocated += more;
        }
        self.file.write_all(bytes).unwrap();
        self.file.sync_data().unwrap();
    }
}

#[derive(Default)]
struct State {
    /// The durable log end of the leader, then of each follower.
    durable: [u64; 3],
    /// The part of the log from `base` to `end`, from which fetches are served.
    tail: Vec<u8>,
    base: u64,
    end: u64,
    /// The end, the number of records and the start time of each uncommitted batch.
    in_flight: Vec<(u64, u64, Instant)>,
    idle_clients: u64,
    /// The latency and the number of records of each committed batch.
    latencies: Vec<(Duration, u64)>,
    is_stopped: bool,
}

impl State {
    /// Notes a node's durable log end. Returns whether that commits a batch.
    fn acknowledge(&mut self, node: usize, end: u64) -> bool {
        self.durable[node] = end;
        let mut ends = self.durable;
        ends.sort_unstable();
        let committed = self.in_flight.partition_point(|batch| batch.0 <= ends[1]);
        for (_, records, start) in self.in_flight.drain(..committed) {
            self.idle_clients += records;
            self.latencies.push((start.elapsed(), records));
        }
        committed > 0
    }
}

#[derive(Default)]
struct Leader {
    state: Mutex<State>,
    appended: Condvar,
    committed: Condvar,
}

impl Leader {
    /// Appends a record for every idle client until the deadline. Returns the number of batches.
    fn lead(&self, mut log: Log, record_bytes: u64, deadline: Instant) -> u64 {
        let mut batches = 0;
        loop {
            let mut state = self.state.lock().unwrap();
            while state.idle_clients == 0 {
                state = self.committed.wait(state).unwrap();
            }
            if Instant::now() >= deadline {
                state.is_stopped = true;
                self.appended.notify_all();
                return batches;
            }
            let records = std::mem::take(&mut state.idle_clients);
            let batch = vec![7; (records * record_bytes) as usize];
            let end = state.end + batch.len() as u64;
            state.end = end;
            state.in_flight.push((end, records, Instant::now()));
            if state.tail.len() > 4 << 20 {
                let fetched = state.durable[1].min(state.durable[2]) - state.base;
                state.tail.drain(..fetched as usize);
                state.base += fetched;
            }
            state.tail.extend_from_slice(&batch);
            self.appended.notify_all();
            drop(state);
            log.append(&batch);
            self.state.lock().unwrap().acknowledge(0, end);
            batches += 1;
        }
    }

    /// Serves a follower. A request is an offset, and a response is a length and that many bytes.
    fn serve(&self, node: usize, mut socket: TcpStream) {
        socket.set_nodelay(true).unwrap();
        let mut request = [0; 8];
        while socket.read_exact(&mut request).is_ok() {
            let offset = u64::from_le_bytes(request);
            let mut state = self.state.lock().unwrap();
            if state.acknowledge(node, offset) {
                self.committed.notify_one();
            }
            state =
                self.appended.wait_while(state, |it| it.end <= offset && !it.is_stopped).unwrap();
            if state.end <= offset {
                return;
            }
            let bytes = &state.tail[(offset - state.base) as usize..];
            let response = [&(bytes.len() as u32).to_le_bytes(), bytes].concat();
            drop(state);
            socket.write_all(&response).unwrap();
        }
    }
}

/// Fetches and appends until the leader closes the connection.
fn follow(mut log: Log, leader: SocketAddr) {
    let mut socket = TcpStream::connect(leader).unwrap();
    socket.set_nodelay(true).unwrap();
    let mut length = [0; 4];
    while socket.write_all(&log.end.to_le_bytes()).is_ok() && socket.read_exact(&mut length).is_ok()
    {
        let mut bytes = vec![0; u32::from_le_bytes(length) as usize];
        socket.read_exact(&mut bytes).unwrap();
        log.append(&bytes);
    }
}

fn main() {
    // A failed thread, for example on a full disk, would leave the others waiting.
    std::panic::set_hook(Box::new(|panic| {
        eprintln!("floor: {panic}");
        std::process::exit(1)
    }));
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [dir, clients, record_bytes, seconds] = &args[..] else {
        panic!("expected DIR CLIENTS RECORD-BYTES SECONDS");
    };
    let [clients, record_bytes, seconds] = [clients, record_bytes, seconds]
        .map(|text| text.parse().ok().filter(|&it: &u64| it > 0).expect("a number above 0"));
    let log = |node: usize| Log::create(&Path::new(dir).join(format!("log-{node}")));
    let leader = &Leader::default();
    leader.state.lock().unwrap().idle_clients = clients;
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (start, batches) = thread::scope(|scope| {
        for node in [1, 2] {
            let (log, address) = (log(node), listener.local_addr().unwrap());
            scope.spawn(move || follow(log, address));
            let (socket, _) = listener.accept().unwrap();
            scope.spawn(move || leader.serve(node, socket));
        }
        let (log, start) = (log(0), Instant::now());
        (start, leader.lead(log, record_bytes, start + Duration::from_secs(seconds)))
    });
    let seconds = start.elapsed().as_secs_f64();
    let latencies = &mut leader.state.lock().unwrap().latencies;
    latencies.sort_unstable();
    let commits = latencies.iter().map(|it| it.1).sum::<u64>() as f64;
    let [p50, p99, p999] = [0.5, 0.99, 0.999].map(|share| {
        let mut seen = 0;
        let batch = latencies.iter().find(|(_, records)| {
            seen += records;
            seen as f64 >= commits * share
        });
        batch.map_or(0.0, |(latency, _)| latency.as_secs_f64() * 1e3)
    });
    println!("{:?}", [commits, commits / seconds, p50, p99, p999, commits / batches as f64]);
}
