//! The connections of a service: its clients, and its requests to the leader.

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::OffsetAndEpoch;
use quorate_driver::driver::{Actions, Driver, LeaderCall};
use quorate_driver::service::{
    ApiSpec, CallError, Context, Features, ReplyId, Service, ServiceAction, ServiceEvent,
    ServiceInput, ServiceRequest,
};
use quorate_driver::{CommittedBatch, Leadership, SnapshotReader, SnapshotRecords, StateMachine};
use quorate_network::{Client, ClientError, Connector, ServiceReply, ServiceRoute};
use quorate_rpc::server::ServerContext;
use quorate_wire::message::ApiKey;
use tokio::sync::{mpsc, watch};

use super::clock::Clock;
use super::driver::Channels;
use crate::raw::NodeConfig;

/// The time by which the response to a forwarded request follows the high watermark. The
/// forwarding broker applies the change meanwhile, so its client usually reads its own change. A Java
/// controller leaves a broker that time only because it responds more slowly.
const BROKER_HEAD_START: Duration = Duration::from_millis(1);

/// A message for the driver thread. The route bounds the requests, and the host's back-pressure
/// bounds the actions.
pub(crate) enum ServiceMessage {
    Request(ServiceRequest, ServiceReply),
    Input(ServiceInput),
    Actions(Vec<ServiceAction>),
}

/// The driver thread's end of the service's connections.
pub(crate) struct ServiceLink {
    pub(crate) messages: mpsc::UnboundedReceiver<ServiceMessage>,
    pub(crate) sender: mpsc::UnboundedSender<ServiceMessage>,
    features: watch::Sender<Features>,
    replies: HashMap<ReplyId, (ApiKey, ServiceReply)>,
    requests: u64,
    clock: Clock,
    connector: Connector,
    client_id: String,
    request_timeout: Duration,
}

impl ServiceLink {
    /// Creates the link, and the route for the node's listeners.
    pub(crate) fn new(
        service: &impl Service,
        config: &NodeConfig,
        clock: Clock,
        connector: Connector,
    ) -> (ServiceLink, ServiceRoute) {
        let (sender, messages) = mpsc::unbounded_channel();
        let (features, view) = watch::channel(service.features());
        let inbox = sender.clone();
        let deliver =
            move |request, reply| drop(inbox.send(ServiceMessage::Request(request, reply)));
        let route =
            ServiceRoute::new(service.apis(), view, &config.limits, clock.origin(), deliver)
                .with_authorizer(service.authorizer());
        let link = ServiceLink {
            messages,
            sender,
            features,
            replies: HashMap::new(),
            requests: 0,
            clock,
            connector,
            client_id: config.core.node.to_string(),
            request_timeout: config.core.request_timeout,
        };
        (link, route)
    }

    pub(crate) fn on_message(
        &mut self,
        message: ServiceMessage,
        driver: &mut Driver<Channels>,
        context: &ServerContext,
    ) {
        match message {
            ServiceMessage::Request(request, reply) => {
                self.requests += 1;
                let id = ReplyId::new(self.requests);
                self.replies.insert(id, (request.api(), reply));
                driver.on_service_input(ServiceInput::Request { id, request });
            }
            ServiceMessage::Input(input) => driver.on_service_input(input),
            ServiceMessage::Actions(actions) => {
                for action in actions {
                    driver.on_service_action(self.clock.now(), action, context);
                }
            }
        }
    }

    /// Carries out those actions of the driver that come from the service.
    pub(crate) fn dispatch(&mut self, actions: &mut Actions<Channels>) {
        if let Some(features) = actions.features.take() {
            self.features.send_replace(features);
        }
        for (id, response) in actions.service_responses.drain(..) {
            let Some(((api, reply), response)) = self.replies.remove(&id).zip(response) else {
                continue;
            };
            if api == ApiKey::Envelope {
                tokio::spawn(async move {
                    tokio::time::sleep(BROKER_HEAD_START).await;
                    reply.send(response);
                });
            } else {
                reply.send(response);
            }
        }
        for request in actions.leader_calls.drain(..) {
            let (call, sender) = (request.call, self.sender.clone());
            let response = call_leader(
                request,
                self.connector.clone(),
                self.client_id.clone(),
                self.request_timeout,
            );
            tokio::spawn(async move {
                let input = ServiceInput::Response { call, response: response.await };
                drop(sender.send(ServiceMessage::Input(input)));
            });
        }
    }
}

async fn call_leader(
    request: LeaderCall,
    connector: Connector,
    client_id: String,
    timeout: Duration,
) -> Result<Bytes, CallError> {
    let response = async {
        let mut client =
            Client::connect(&connector, &request.endpoint, &client_id, timeout).await?;
        client.call_encoded(request.api, request.version, request.body).await
    };
    response.await.map_err(|error| match error {
        ClientError::Unreachable { .. } => CallError::Unreachable(error.to_string()),
        _ => CallError::Invalid(error.to_string()),
    })
}

/// Runs a plain state machine as a service without APIs.
pub(crate) struct Plain<M>(pub(crate) M);

impl<M: StateMachine> Service for Plain<M> {
    fn apis(&self) -> Vec<ApiSpec> {
        Vec::new()
    }

    fn handle(&mut self, _: ServiceEvent, _: &mut Context<'_>) {}
}

impl<M: StateMachine> StateMachine for Plain<M> {
    fn apply(&mut self, batch: &CommittedBatch) {
        self.0.apply(batch);
    }

    fn load(&mut self, snapshot: &mut SnapshotReader<'_>) {
        self.0.load(snapshot);
    }

    fn snapshot(&mut self) -> Option<SnapshotRecords> {
        self.0.snapshot()
    }

    fn bootstrap(&mut self, records: &[Bytes]) {
        self.0.bootstrap(records);
    }

    fn skip_control_batch(&mut self, end: OffsetAndEpoch) {
        self.0.skip_control_batch(end);
    }

    fn resumes_at(&self) -> Option<OffsetAndEpoch> {
        self.0.resumes_at()
    }

    fn caught_up(&mut self) {
        self.0.caught_up();
    }

    fn leader_changed(&mut self, leadership: &Leadership) {
        self.0.leader_changed(leadership);
    }
}
