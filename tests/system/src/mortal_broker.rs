//! A fake broker that a controller can fence early, and that can turn out to be alive afterwards.

use std::net::{Ipv4Addr, TcpListener};
use std::time::Duration;

use anyhow::{Result, ensure};
use quorate_testkit::client::{Client, is_retriable};
use quorate_testkit::{FakeBroker, ProcessCluster, Task, free_port};
use quorate_wire::message::BrokerHeartbeatRequest;

const INTERVAL: Duration = Duration::from_millis(250);

/// A broker with Kafka's client id, by which controllers recognize its connection.
pub(crate) struct MortalBroker {
    client: Client,
    request: BrokerHeartbeatRequest,
    port: u16,
    heartbeats: Option<Task>,
    listener: Option<TcpListener>,
}

impl MortalBroker {
    /// Registers a broker and has it unfenced. Nothing listens at its address yet.
    pub(crate) fn start(cluster: &ProcessCluster, id: i32) -> Result<MortalBroker> {
        let (mut client, port) = (Client::new(cluster), free_port()?);
        client.id = id.to_string();
        let epoch = FakeBroker::register(client.fork(), id, ("127.0.0.1", port), None, -1)?.epoch();
        let request = BrokerHeartbeatRequest {
            broker_id: id,
            broker_epoch: epoch,
            current_metadata_offset: 1 << 60,
            ..Default::default()
        };
        let mut broker = MortalBroker { client, request, port, heartbeats: None, listener: None };
        broker.resume()?;
        Ok(broker)
    }

    /// Lets probes connect to its address.
    pub(crate) fn listen(&mut self) -> Result<()> {
        self.listener = Some(TcpListener::bind((Ipv4Addr::LOCALHOST, self.port))?);
        Ok(())
    }

    /// Closes its connection and its listener, as the death of a process does.
    pub(crate) fn vanish(&mut self) -> Result<()> {
        Task::stop_all(self.heartbeats.take())?;
        self.listener = None;
        Ok(())
    }

    /// Sends heartbeats as the same incarnation. Returns after the first response.
    pub(crate) fn resume(&mut self) -> Result<()> {
        let (mut client, request) = (self.client.fork(), self.request.clone());
        let mut heartbeat = move || {
            let response = client.call(&request, |it| is_retriable(it.error_code))?;
            ensure!(response.error_code == 0, "broker {} got {response:?}", request.broker_id);
            Ok(())
        };
        heartbeat()?;
        self.heartbeats = Some(Task::repeat(INTERVAL, heartbeat));
        Ok(())
    }
}
