//! Reads the brokers' disks for the controller. Each broker has a thread while it is being read, so
//! one that hangs delays no other.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, SendError, Sender, channel};
use std::time::Duration;

use quorate_admin::{Connection, Connector, Endpoint, log_dirs};
use quorate_controller::{DiskReader, Inquiry};
use quorate_maintenance::plans::READ_TIMEOUT;
use tracing::warn;

use crate::load_connector;

const IDLE: Duration = Duration::from_secs(30);

/// `file` is `quorate.broker.client.config`. Each connection reads it again.
pub(crate) fn new(file: Option<PathBuf>) -> DiskReader {
    if let Some(Err(error)) = file.as_deref().map(load) {
        warn!(?error, "plans and healing cannot check the brokers' disks until this is corrected");
    }
    let mut threads = BTreeMap::<i32, Sender<Inquiry>>::new();
    Box::new(move |inquiry| {
        let thread = threads.entry(inquiry.broker_id).or_insert_with(|| channel().0);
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
        let epoch = inquiry.broker_epoch;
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

/// Tries the broker's own listeners that have the client's security protocol.
async fn connect(file: Option<&Path>, inquiry: &Inquiry) -> Result<Connection, String> {
    let connector = match file {
        Some(file) => load(file)?,
        None if inquiry.may_probe => Connector::plaintext(),
        None => return Err("probes are off, and the controller has no client file".to_owned()),
    };
    let protocol = connector.protocol();
    let usable = inquiry.listeners.with_protocol(protocol.code(), &protocol.to_string())?;
    let addresses =
        Vec::from_iter(usable.into_iter().map(|(host, port)| Endpoint::new(host, port)));
    log_dirs::connect(&connector, &addresses, &inquiry.cluster_id, READ_TIMEOUT)
        .await
        .map_err(|error| error.message().to_owned())
}
