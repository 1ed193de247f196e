//! A proxy in front of each node. It keeps the node's address across restarts, and it can cut
//! connections by their source, which it learns from the client id of the first request.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

#[derive(Default)]
pub(super) struct Network {
    addresses: BTreeMap<i32, SocketAddr>,
    links: watch::Sender<Links>,
    proxies: JoinSet<()>,
}

#[derive(Default)]
struct Links {
    /// The real addresses of the running nodes.
    listeners: BTreeMap<i32, SocketAddr>,
    side: Vec<i32>,
}

impl Links {
    fn route(&self, from: Option<i32>, to: i32) -> Option<SocketAddr> {
        let is_open = from.is_none_or(|from| {
            self.listeners.contains_key(&from)
                && self.side.contains(&from) == self.side.contains(&to)
        });
        self.listeners.get(&to).copied().filter(|_| is_open)
    }
}

impl Network {
    pub(super) async fn add(&mut self, id: i32) -> io::Result<()> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        self.addresses.insert(id, listener.local_addr()?);
        let links = self.links.subscribe();
        self.proxies.spawn(async move {
            let mut connections = JoinSet::new();
            loop {
                match listener.accept().await {
                    Ok((stream, _)) => drop(connections.spawn(relay(stream, id, links.clone()))),
                    Err(_) => tokio::time::sleep(std::time::Duration::from_millis(10)).await,
                }
                while connections.try_join_next().is_some() {}
            }
        });
        Ok(())
    }

    pub(super) fn address(&self, id: i32) -> SocketAddr {
        *self.addresses.get(&id).unwrap_or_else(|| panic!("there is no node {id}"))
    }

    pub(super) fn set_listener(&self, id: i32, address: Option<SocketAddr>) {
        self.links.send_modify(|links| {
            links.listeners.remove(&id);
            links.listeners.extend(address.map(|address| (id, address)));
        });
    }

    pub(super) fn partition(&self, side: &[i32]) {
        self.links.send_modify(|links| links.side = side.to_vec());
    }

    pub(super) fn connects(&self, from: i32, to: i32) -> bool {
        self.links.borrow().route(Some(from), to).is_some()
    }
}

async fn relay(
    mut client: TcpStream,
    to: i32,
    mut links: watch::Receiver<Links>,
) -> io::Result<()> {
    // The size, key, version and correlation id, then the length of the client id.
    let mut head = vec![0; 14];
    client.read_exact(&mut head).await?;
    // A TLS handshake has no client id, so it counts as an administrative client.
    let is_plaintext = head[0] == 0;
    let len = usize::try_from(i16::from_be_bytes([head[12], head[13]])).unwrap_or(0);
    head.resize(14 + if is_plaintext { len } else { 0 }, 0);
    client.read_exact(&mut head[14..]).await?;
    let client_id = String::from_utf8_lossy(&head[14..]);
    let from = client_id.rsplit_once("-client-").and_then(|(_, id)| id.parse().ok());
    let Some(target) = links.borrow().route(from, to) else { return Ok(()) };
    let mut server = TcpStream::connect(target).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    server.write_all(&head).await?;
    tokio::select! {
        biased;
        _ = links.wait_for(|links| links.route(from, to) != Some(target)) => Ok(()),
        copied = copy_bidirectional(&mut client, &mut server) => copied.map(drop),
    }
}
