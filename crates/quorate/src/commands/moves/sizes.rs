//! Reads the sizes of replicas and disks from the brokers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_admin::{Connection, Connector, Endpoint, block_on, log_dirs};
use quorate_core::message::ErrorCode;
use quorate_metadata::Metadata;
use quorate_server::balance::{Disks, Name, Sizes};

use crate::client::Brokers;
use crate::failure::Failure;
use crate::terminal::note;

const TIMEOUT: Duration = Duration::from_secs(30);
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);
/// The most registered listeners that are tried without `--bootstrap-server`.
const MAX_GUESSES: usize = 4;
const SAMPLES: u32 = 6;
const SAMPLE_PAUSE: Duration = Duration::from_secs(2);

/// The disks of the unfenced brokers.
pub(super) struct Survey {
    pub(super) sizes: Sizes,
    connector: Connector,
    /// The address of each broker, and the time of its last response.
    brokers: BTreeMap<i32, (Endpoint, Instant)>,
}

impl Brokers {
    /// Returns the connector and the addresses of the unfenced brokers.
    pub(crate) fn find(
        &self,
        metadata: &Metadata,
        failed: fn(quorate_admin::Error) -> Failure,
    ) -> Result<(Connector, Vec<(i32, Endpoint)>), Failure> {
        let (mut bootstrap, connector) = (self.endpoints()?, self.connector()?);
        if bootstrap.is_empty() {
            let protocol = connector.protocol();
            let listeners = metadata
                .brokers()
                .filter(|it| !it.is_fenced())
                .flat_map(|it| &it.record().end_points);
            let usable = listeners.filter(|it| it.security_protocol == protocol.code());
            bootstrap.extend(usable.take(MAX_GUESSES).map(|it| Endpoint::new(&it.host, it.port)));
            if bootstrap.is_empty() {
                return Err(Failure::new(format!("no running broker has a {protocol} listener"))
                    .next("start a broker, or pass its security settings with --broker-config"));
            }
        }
        let brokers = block_on(log_dirs::brokers(&connector, &bootstrap)).map_err(failed)?;
        check_registered(metadata, &brokers).map(|()| (connector, brokers))
    }

    /// Fails if the brokers respond, and belong to other controllers. A plan must be able to stop
    /// while they are down.
    pub(super) fn check_same_cluster(&self, metadata: &Metadata) -> Result<(), Failure> {
        let ask = || {
            let (bootstrap, connector) = (self.endpoints().ok()?, self.connector().ok()?);
            let brokers = log_dirs::brokers(&connector, &bootstrap);
            block_on(async { Ok(tokio::time::timeout(CHECK_TIMEOUT, brokers).await) })
                .ok()?
                .ok()?
                .ok()
        };
        let Some(brokers) = ask() else {
            note(
                "warning: no broker responds, so it is not known whether they belong to these controllers",
            );
            return Ok(());
        };
        check_registered(metadata, &brokers)
    }

    /// Connects to the unfenced brokers, and reads their disks once.
    pub(super) fn read(&self, metadata: &Metadata) -> Result<Survey, Failure> {
        let (connector, brokers) = self.find(metadata, unreadable)?;
        let brokers = brokers.into_iter().map(|(id, at)| (id, (at, Instant::now()))).collect();
        let mut survey = Survey { sizes: Sizes::default(), connector, brokers };
        survey.refresh_all().map(|()| survey)
    }

    /// Also measures the write rates. It ends early if no partition has more than `negligible`.
    pub(super) fn measure(
        &self,
        metadata: &Metadata,
        negligible: Option<u64>,
    ) -> Result<Survey, Failure> {
        let mut survey = self.read(metadata)?;
        for round in 0..SAMPLES {
            if round == 1 {
                note(&format!(
                    "measuring the write rates for {} s",
                    (SAMPLE_PAUSE * (SAMPLES - 1)).as_secs()
                ));
            }
            std::thread::sleep(SAMPLE_PAUSE);
            survey.refresh_all()?;
            let mut replicas = survey
                .sizes
                .0
                .values()
                .flat_map(|it| it.replicas.values())
                .flat_map(BTreeMap::values);
            if negligible.is_some_and(|most| replicas.all(|it| it.write_rate() <= most)) {
                break;
            }
        }
        Ok(survey)
    }
}

fn check_registered(metadata: &Metadata, brokers: &[(i32, Endpoint)]) -> Result<(), Failure> {
    for (id, at) in brokers {
        let mut listeners = metadata.broker(*id).into_iter().flat_map(|it| &it.record().end_points);
        if !listeners.any(|it| it.host == *at.host && it.port == at.port) {
            return Err(Failure::new(format!("broker {id} at {at} is not registered with these controllers"))
                .next("check that --bootstrap-server names the same cluster as --bootstrap-controller or its default"));
        }
    }
    Ok(())
}

fn unreadable(error: quorate_admin::Error) -> Failure {
    Failure::new(format!("cannot read the sizes: {}", error.message())).next(
        "check that the broker runs, and check --bootstrap-server and --broker-config, whose \
         principal needs DESCRIBE on the cluster",
    )
}

impl Survey {
    pub(super) fn refresh_all(&mut self) -> Result<(), Failure> {
        let (ids, mut reported) = (Vec::from_iter(self.brokers.keys().copied()), Instant::now());
        for (done, id) in (1..).zip(&ids) {
            self.refresh(*id).map_err(unreadable)?;
            if reported.elapsed().as_secs() > 1 {
                reported = Instant::now();
                note(&format!("read the sizes of {done} of {} brokers", ids.len()));
            }
        }
        Ok(())
    }

    async fn connect(&self, id: i32) -> quorate_admin::Result<Connection> {
        Connection::open_with(&self.connector, &self.brokers[&id].0, TIMEOUT).await
    }

    pub(super) fn refresh(&mut self, id: i32) -> quorate_admin::Result<Arc<Disks>> {
        let response = block_on(async { log_dirs::describe(&mut self.connect(id).await?).await })?;
        let previous = self.sizes.0.get(&id).map(|it| (&**it, self.brokers[&id].1.elapsed()));
        let disks = Arc::new(Disks::new(response, previous));
        self.brokers.entry(id).and_modify(|it| it.1 = Instant::now());
        self.sizes.0.insert(id, disks.clone());
        Ok(disks)
    }

    /// Chooses directories on a broker, and returns its refusal, if any.
    pub(super) fn assign(
        &self,
        id: i32,
        choices: &[(Name, String)],
    ) -> quorate_admin::Result<Option<ErrorCode>> {
        block_on(async { log_dirs::assign(&mut self.connect(id).await?, choices).await })
    }
}
