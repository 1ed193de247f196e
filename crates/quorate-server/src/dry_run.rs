//! Performs the startup of a controller without changing a file or taking its ports, which a running
//! controller may hold.

mod disk;

use std::io::{self, ErrorKind};

use quorate_controller::Controller;
use quorate_core::Endpoint;
use quorate_node::StateMachine as _;
use quorate_storage::FileSystem;

use self::disk::ScratchFs;
use crate::server::{Prepared, start_error};
use crate::{Config, Error, http};

/// The state of a node that has passed every step of its startup.
pub struct DryRun {
    disk: ScratchFs,
    controller: Controller,
}

impl DryRun {
    /// Returns the error with which [`Server::start`](crate::Server::start) would fail, if any.
    /// Whether a port is free is not checked.
    pub fn start(config: &Config) -> Result<DryRun, Error> {
        let disk = ScratchFs::default();
        let Prepared { builder, mut controller, bootstrap_records, .. } =
            Prepared::new(config, disk.clone(), |config| check_http(config).map(|()| None))?;
        builder.check().map_err(start_error)?;
        if !bootstrap_records.is_empty() {
            controller.bootstrap(&bootstrap_records);
        }
        Ok(DryRun { disk, controller })
    }

    /// The files as recovery has left them.
    pub fn disk(&self) -> &impl FileSystem {
        &self.disk
    }

    /// The controller before it replays the log.
    pub fn controller(&self) -> &Controller {
        &self.controller
    }
}

fn check_http(config: &Config) -> Result<(), Error> {
    let Some(endpoint) = &config.http_listener else { return Ok(()) };
    let is_wildcard = |host: &str| matches!(host, "" | "0.0.0.0" | "::");
    let is_taken = config.listeners.bind.iter().any(|listener| {
        (listener.port == endpoint.port && endpoint.port != 0)
            && (*listener.host == *endpoint.host
                || is_wildcard(&listener.host)
                || is_wildcard(&endpoint.host))
    });
    let bound = match is_taken {
        true => Err(io::Error::new(ErrorKind::AddrInUse, "a controller listener has this port")),
        false => http::bind(&Endpoint::new(&endpoint.host, 0)).map(drop),
    };
    bound.map_err(|error| http::bind_error(endpoint, &error))
}
