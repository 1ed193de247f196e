//! Reads the brokers' disks for the controller. Each broker has a thread while it is being read, so
//! one that hangs delays no other.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, SendError, Sender, channel};
use std::time::Duration;

use quorate_admin::{Connection, Connector, Endpoint, log_dirs};
use quorate_controller::balance::{DiskReader, Inquiry};
use tracing::warn;

use crate::load_connector;

const IDLE: Duration = Duration::from_secs(30);
const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_LISTENERS: usize = 4;

/// `file` is `quorate.broker.client.config`. Each connection reads it again.
pub(crate) fn new(file: Option<PathBuf>) -> DiskReader {
    if let Some(Err(error)) = file.as_deref().map(load) {
        warn!(?error, "plans and healing cannot check the brokers' disks until this is corrected");
    }
    let mut threads = BTreeMap::<i32, Sender<Inquiry>>::new();
    Box::new(move |inquiry| {
        let thread = threads.entry(inquiry.broker.broker_id).or_insert_with(|| channel().0);
        if let Err(SendError(inquiry)) = thread.send(inquiry) {
            let ((sender, inquiries), file) = (channel(), file.clone());
            *thread = sender;
            // The controller counts a dropped inquiry as a failure.
            drop(thread.send(inquiry));
            let builder = std::thread::Builder::new().name("quorate-disks".to_owned());
            drop(builder.spawn(move || serve(file.as_deref(), &inquiries)));
        }
    })
}

fn load(file: &Path) -> Result<Connector, String> {
    load_connector(file)
        .map_err(|error| format!("quorate.broker.client.config: {}", error.message()))
}

fn serve(file: Option<&Path>, inquiries: &Receiver<Inquiry>) -> std::io::Result<()> {
    let (runtime, mut open) =
        (tokio::runtime::Builder::new_current_thread().enable_all().build()?, None);
    while let Ok(inquiry) = inquiries.recv_timeout(IDLE) {
        let epoch = inquiry.broker.broker_epoch;
        let result = runtime.block_on(async {
            let mut connection = match open.take().filter(|(of, _)| *of == epoch) {
                Some((_, connection)) => connection,
                None => connect(file, &inquiry).await?,
            };
            let text = |error: quorate_admin::Error| error.message().to_owned();
            let refusal =
                log_dirs::assign(&mut connection, &inquiry.choices).await.map_err(text)?;
            let response = log_dirs::describe(&mut connection).await.map_err(text)?;
            open = Some((epoch, connection));
            Ok((response, refusal.is_none()))
        });
        inquiry.finish(result);
    }
    Ok(())
}

/// Tries the listeners that have the client's security protocol.
async fn connect(file: Option<&Path>, inquiry: &Inquiry) -> Result<Connection, String> {
    let connector = match file {
        Some(file) => load(file)?,
        None if inquiry.may_probe => Connector::plaintext(),
        None => return Err("probes are off, and the controller has no client file".to_owned()),
    };
    let (protocol, mut failure) = (connector.protocol(), None);
    let listeners =
        inquiry.broker.end_points.iter().filter(|it| it.security_protocol == protocol.code());
    for at in listeners.take(MAX_LISTENERS).map(|it| Endpoint::new(&it.host, it.port)) {
        match log_dirs::connect(&connector, &at, &inquiry.cluster_id, TIMEOUT).await {
            Ok(connection) => return Ok(connection),
            Err(error) => failure = failure.or(Some(error.message().to_owned())),
        }
    }
    Err(failure.unwrap_or(format!("it has no {protocol} listener")))
}
