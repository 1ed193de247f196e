//! A probe against real listeners.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use quorate_core::Endpoint;
use quorate_network::{Probe, ProbeState, Resolver};
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

const BACKLOG: u32 = 64;

/// Binds a port that stays reserved, and refuses connections, when its listener is dropped.
fn listen() -> (TcpSocket, TcpListener) {
    let [reserved, socket] = [(); 2].map(|()| TcpSocket::new_v4().unwrap());
    [&reserved, &socket].iter().for_each(|it| it.set_reuseport(true).unwrap());
    reserved.bind(([127, 0, 0, 1], 0).into()).unwrap();
    socket.bind(reserved.local_addr().unwrap()).unwrap();
    (reserved, socket.listen(BACKLOG).unwrap())
}

fn start(sockets: &[&TcpSocket]) -> (Arc<Probe>, Arc<Notify>) {
    let endpoint = |it: &&TcpSocket| Endpoint::new("127.0.0.1", it.local_addr().unwrap().port());
    let (probe, refused) = (Arc::<Probe>::default(), Arc::<Notify>::default());
    let endpoints = sockets.iter().map(endpoint).collect();
    tokio::spawn(probe.clone().run(endpoints, Resolver::default(), refused.clone()));
    (probe, refused)
}

async fn reaches(probe: &Probe, state: ProbeState) {
    let wait = async {
        while probe.state() != state {
            assert!(!matches!(probe.state(), ProbeState::Refused { .. }));
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(Duration::from_secs(60), wait).await.unwrap();
}

#[tokio::test]
async fn a_closed_connection_and_a_refusal_are_proof() {
    let ((never, _), (port, listener)) = (listen(), listen());
    let (probe, refused) = start(&[&never, &port]);
    let (mut connection, _) = listener.accept().await.unwrap();
    reaches(&probe, ProbeState::Open).await;
    drop(listener);
    tokio::io::AsyncWriteExt::shutdown(&mut connection).await.unwrap();
    timeout(Duration::from_secs(60), refused.notified()).await.unwrap();
    let expected = port.local_addr().unwrap();
    assert!(matches!(probe.state(), ProbeState::Refused { address, .. } if address == expected));
    assert_eq!(connection.read(&mut [0]).await.unwrap(), 0, "a probe sends nothing");
}

/// Runs the sockets and the paused clock, which does not advance while a blocking task runs.
async fn pass(millis: u64) {
    for _ in 0..millis / 10 {
        let idle = || std::thread::sleep(Duration::from_millis(2));
        tokio::task::spawn_blocking(idle).await.unwrap();
        tokio::time::advance(Duration::from_millis(10)).await;
    }
}

#[tokio::test]
async fn a_full_listen_queue_hides_no_refusal_and_is_no_proof() {
    for (closes_after, is_proof) in [(300, true), (1500, false)] {
        let (port, listener) = listen();
        let (probe, _) = start(&[&port]);
        let (connection, _) = listener.accept().await.unwrap();
        reaches(&probe, ProbeState::Open).await;
        let mut clients = Vec::new();
        for _ in 0..=BACKLOG {
            clients.push(TcpStream::connect(port.local_addr().unwrap()).await.unwrap());
        }
        tokio::time::pause();
        drop(connection);
        pass(closes_after).await;
        assert_eq!(probe.state(), ProbeState::Unreachable);
        drop(listener);
        pass(300).await;
        assert_eq!(matches!(probe.state(), ProbeState::Refused { .. }), is_proof);
        tokio::time::resume();
    }
}

#[tokio::test]
async fn a_connection_that_is_never_reset_hides_no_refusal() {
    let (port, listener) = listen();
    let (probe, _) = start(&[&port]);
    let (first, _) = listener.accept().await.unwrap();
    reaches(&probe, ProbeState::Open).await;
    tokio::time::pause();
    drop(first);
    pass(50).await;
    let mut accepted = Vec::new();
    let listener = listener.into_std().unwrap();
    accepted.extend(std::iter::from_fn(|| listener.accept().ok()));
    drop(listener);
    pass(500).await;
    assert!(matches!(probe.state(), ProbeState::Refused { .. }));
}

#[tokio::test]
async fn a_refresh_looks_the_name_up_again() {
    let (port, _wrong) = listen();
    let (host, probe) = (Arc::new(AtomicU8::new(1)), Arc::<Probe>::default());
    let last = host.clone();
    let resolver =
        Resolver::new(move |_| Ok(vec![([127, 0, 0, last.load(Ordering::SeqCst)], 0).into()]));
    let port = port.local_addr().unwrap().port();
    let right = TcpListener::bind(("127.0.0.2", port)).await.unwrap();
    tokio::spawn(probe.clone().run(
        vec![Endpoint::new("broker.invalid", port)],
        resolver,
        Arc::default(),
    ));
    reaches(&probe, ProbeState::Open).await;
    host.store(2, Ordering::SeqCst);
    let rechecks = async {
        loop {
            probe.recheck();
            sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::select! {
        accepted = timeout(Duration::from_secs(60), right.accept()) => drop(accepted.unwrap()),
        () = rechecks => {}
    }
}

#[tokio::test]
async fn an_address_is_skipped_while_several_processes_share_it() {
    let ((shared, _ingress), (own, listener)) = (listen(), listen());
    let (first, _) = start(&[&shared]);
    reaches(&first, ProbeState::Open).await;
    let endpoints =
        [&shared, &own].map(|it| Endpoint::new("127.0.0.1", it.local_addr().unwrap().port()));
    let second =
        Arc::new(first.sibling()).run(endpoints.into(), Resolver::default(), Arc::default());
    let second = tokio::spawn(second);
    let _connection = timeout(Duration::from_secs(60), listener.accept()).await.unwrap();
    reaches(&first, ProbeState::Unreachable).await;
    second.abort();
    reaches(&first, ProbeState::Open).await;
}

#[tokio::test]
async fn the_probe_moves_to_an_earlier_listener_that_opens_later() {
    let ((own, _), (balancer, always)) = (listen(), listen());
    start(&[&own, &balancer]);
    let (mut first, _) = always.accept().await.unwrap();
    let own = own.listen(64).unwrap();
    let _second = timeout(Duration::from_secs(60), own.accept()).await.unwrap().unwrap();
    assert_eq!(first.read(&mut [0]).await.unwrap(), 0);
}

#[tokio::test]
async fn a_refusal_while_the_connection_is_open_is_not_proof() {
    let (port, listener) = listen();
    let (probe, _) = start(&[&port]);
    let _connection = listener.accept().await.unwrap();
    reaches(&probe, ProbeState::Open).await;
    drop(listener);
    probe.recheck();
    reaches(&probe, ProbeState::Unreachable).await;
}

#[tokio::test(start_paused = true)]
async fn a_listener_that_closes_every_connection_is_probed_ever_more_slowly() {
    let (port, listener) = listen();
    let began = Instant::now();
    start(&[&port]);
    let mut accepted = 0;
    while accepted < 7 {
        // The paused clock does not advance by itself while a blocking task runs.
        let idle = tokio::task::spawn_blocking(|| std::thread::sleep(Duration::from_millis(5)));
        tokio::select! {
            biased;
            _ = listener.accept() => accepted += 1,
            _ = idle => tokio::time::advance(Duration::from_millis(10)).await,
        }
    }
    // Four attempts at once, and three after growing pauses.
    assert!(began.elapsed() >= Duration::from_millis(700));
}
