//! Performs the startup of a controller without changing a file or taking its ports, which a running
//! controller may hold.

mod disk;

use std::io::{self, ErrorKind};

use quorate_controller::Controller;
use quorate_core::Endpoint;
use quorate_node::raw::StateMachine as _;
use quorate_storage::FileSystem;

use self::disk::ScratchFs;
use crate::config::http::KEY;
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
        let Prepared { builder, mut controller, bootstrap_records, .. } = Prepared::new(
            config,
            disk.clone(),
            |config| check_http(config).map(|()| None),
            |_, _| Ok(Default::default()),
        )?;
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
    let own = config.http_listener.clone().map(|endpoint| (KEY, endpoint));
    let exporters = config.exporters()?.into_iter().map(|it| (it.setting, it.endpoint));
    let listeners = config.listeners.bind.iter();
    let mut taken: Vec<_> =
        listeners.map(|it| ("a controller listener", Endpoint::new(&it.host, it.port))).collect();
    let is_wildcard = |host: &str| matches!(host, "" | "0.0.0.0" | "::");
    for (setting, endpoint) in own.into_iter().chain(exporters) {
        let holder = taken.iter().find(|(_, other)| {
            (other.port == endpoint.port && endpoint.port != 0)
                && (other.host == endpoint.host
                    || is_wildcard(&other.host)
                    || is_wildcard(&endpoint.host))
        });
        let bound = match holder {
            Some((name, _)) => {
                Err(io::Error::new(ErrorKind::AddrInUse, format!("{name} has this port")))
            }
            None => quorate_network::bind_host(&endpoint.host, 0).map(drop),
        };
        bound.map_err(|error| http::bind_error(config, setting, &endpoint, &error))?;
        taken.push((setting, endpoint));
    }
    Ok(())
}
