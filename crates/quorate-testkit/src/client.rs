//! Blocking connections to controllers, at the newest version of each API. For load generators.

use std::io::{BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use bytes::Bytes;
use quorate_admin::{Admin, block_on};
use quorate_core::message::code::{NOT_CONTROLLER, REQUEST_TIMED_OUT};
use quorate_wire::Message;
use quorate_wire::frame::{SIZE_LEN, encode_request, frame_size};
use quorate_wire::message::{Request, ResponseHeader, response_header_version};

use crate::{ProcessCluster, TIMEOUT};

const CLIENT_ID: &str = "load";
const MAX_RESPONSE_BYTES: usize = 100 << 20;

/// Whether a client would send the request again after this error.
pub fn is_retriable(error: i16) -> bool {
    matches!(error, REQUEST_TIMED_OUT | NOT_CONTROLLER)
}

/// Pauses between two polls, for at most 2% of the time that is being measured.
pub fn back_off(start: Instant) {
    let (least, most) = (Duration::from_micros(500), Duration::from_millis(50));
    thread::sleep((start.elapsed() / 50).clamp(least, most));
}

/// Encodes a request as a frame.
pub fn encode<R: Request>(request: &R) -> Result<Vec<u8>> {
    encode_as(CLIENT_ID, request)
}

fn encode_as<R: Request>(client_id: &str, request: &R) -> Result<Vec<u8>> {
    Ok(encode_request(*R::VERSIONS.end(), 1, client_id, request)?.concat())
}

/// Decodes the frame of a response.
pub fn decode<R: Request>(mut frame: Bytes) -> Result<R::Response> {
    let version = *R::VERSIONS.end();
    ResponseHeader::decode(response_header_version(R::API, version), &mut frame)?;
    Ok(R::Response::decode_exact(version, frame)?)
}

/// A blocking connection to a node on this machine.
pub struct Connection(BufReader<TcpStream>);

impl Connection {
    /// Connects to a local port.
    pub fn open(port: u16) -> Result<Connection> {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        Ok(Connection(BufReader::new(stream)))
    }

    fn send(&mut self, frame: &[u8]) -> Result<()> {
        Ok(self.0.get_mut().write_all(frame)?)
    }

    fn receive(&mut self) -> Result<Bytes> {
        let mut size = [0; SIZE_LEN];
        self.0.read_exact(&mut size).context("no response")?;
        let mut frame = vec![0; frame_size(&size, MAX_RESPONSE_BYTES)?.unwrap_or(0)];
        self.0.read_exact(&mut frame)?;
        Ok(frame.into())
    }
}

/// Keeps one request in flight on each connection, and returns the undecoded responses.
///
/// A controller responds in about the order of the requests, so one thread can serve the
/// connections in turn, with one write and one read for each request.
pub fn exchange(connections: &mut [Connection], frames: &[Vec<u8>]) -> Result<Vec<Bytes>> {
    let width = connections.len();
    for (connection, frame) in connections.iter_mut().zip(frames) {
        connection.send(frame)?;
    }
    let mut responses = Vec::with_capacity(frames.len());
    for index in 0..frames.len() {
        let connection = &mut connections[index % width];
        responses.push(connection.receive()?);
        if let Some(frame) = frames.get(index + width) {
            connection.send(frame)?;
        }
    }
    Ok(responses)
}

/// A connection that follows the active controller.
pub struct Client {
    /// The cluster's id.
    pub cluster_id: String,
    /// The client id in the request headers.
    pub id: String,
    ports: Vec<u16>,
    connection: Option<Connection>,
    admin: Option<Admin>,
}

impl Client {
    /// Creates a client for the controllers of a cluster.
    pub fn new(cluster: &ProcessCluster) -> Client {
        let ports = cluster.controllers().map(|node| node.port()).collect();
        let (cluster_id, id) = (cluster.cluster_id().to_owned(), CLIENT_ID.to_owned());
        Client { cluster_id, id, ports, connection: None, admin: None }
    }

    /// Returns a client that negotiates versions and supports TLS and SASL, but connects for each
    /// request.
    pub(crate) fn through_admin(cluster: &ProcessCluster) -> Client {
        Client { admin: Some(cluster.admin().with_timeout(TIMEOUT)), ..Client::new(cluster) }
    }

    /// Returns a client with its own connection, which tries the same controller first.
    pub fn fork(&self) -> Client {
        let (ports, admin) = (self.ports.clone(), self.admin.clone());
        Client {
            cluster_id: self.cluster_id.clone(),
            id: self.id.clone(),
            ports,
            connection: None,
            admin,
        }
    }

    /// Sends a request to one controller after another, until `retry` accepts the response.
    pub fn call<R: Request>(
        &mut self,
        request: &R,
        retry: impl Fn(&R::Response) -> bool,
    ) -> Result<R::Response> {
        if let Some(admin) = &self.admin {
            return Ok(block_on(admin.send_to_controller_with(request, retry))?);
        }
        let (frame, start) = (encode_as(&self.id, request)?, Instant::now());
        let mut attempts = 0_usize;
        loop {
            let error = match self.attempt(&frame) {
                Ok(response) => match decode::<R>(response)? {
                    response if !retry(&response) => return Ok(response),
                    _ => anyhow!("no controller is active"),
                },
                Err(error) => error,
            };
            if start.elapsed() > TIMEOUT {
                return Err(error.context(format!("{} failed for {TIMEOUT:?}", R::NAME)));
            }
            self.try_next();
            attempts += 1;
            if attempts.is_multiple_of(self.ports.len()) {
                back_off(start);
            }
        }
    }

    /// Drops the connection, so that the next request goes to the next controller.
    pub fn try_next(&mut self) {
        self.connection = None;
        self.ports.rotate_left(1);
    }

    fn attempt(&mut self, frame: &[u8]) -> Result<Bytes> {
        let connection = match &mut self.connection {
            Some(connection) => connection,
            None => self.connection.insert(Connection::open(self.ports[0])?),
        };
        connection.send(frame)?;
        connection.receive()
    }
}
