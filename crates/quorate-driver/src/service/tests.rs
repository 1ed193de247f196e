use std::time::Duration;

use quorate_core::{Epoch, ListenerName, NodeId};
use quorate_rpc::ApiKey;
use quorate_wire::batch::{Batch, encode_data};

use super::*;
use crate::{CommittedBatch, LeaderToken, Leadership};

const NORMAL: ApiKey = ApiKey::CreateTopics;
const PRIORITY: ApiKey = ApiKey::DeleteTopics;

/// Appends the body of each request, unless it is `read` or `resign`, and echoes it after commit.
#[derive(Default)]
struct Echo {
    seen: Vec<String>,
    next_offsets: Vec<i64>,
    deadline: Option<Instant>,
    leads: bool,
}

impl StateMachine for Echo {
    fn apply(&mut self, _: &CommittedBatch) {}

    fn leader_changed(&mut self, leadership: &Leadership) {
        self.leads = leadership.token.is_some();
    }
}

impl Service for Echo {
    fn apis(&self) -> Vec<ApiSpec> {
        vec![ApiSpec::new(NORMAL), ApiSpec::new(PRIORITY).priority()]
    }

    fn handle(&mut self, event: ServiceEvent, cx: &mut Context<'_>) {
        let ServiceEvent::Request { id, request } = event else {
            return self.seen.push(format!("{event:?}"));
        };
        let body = request.body().clone();
        self.seen.push(text(&body));
        self.next_offsets.extend(cx.next_offset().map(|offset| offset.0));
        if body == "resign" {
            cx.resign();
        } else if body != "read"
            && let Err(error) = cx.append(vec![body.clone()])
        {
            return cx.reply(id, format!("{error:?}").into());
        }
        cx.reply_when_committed(id, body, || Some("unknown".into()));
    }

    fn deadline(&self) -> Option<Instant> {
        self.deadline
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).unwrap()
}

struct Fixture {
    host: ServiceHost<Echo>,
    epoch: Epoch,
    tickets: Vec<Ticket>,
}

impl Fixture {
    /// The leader of epoch 1, with a log that ends at offset 10.
    fn new(service: Echo) -> Fixture {
        let config = HostConfig {
            max_batch_bytes: 400,
            max_uncommitted_bytes: 200,
            ..HostConfig::new([1; 32])
        };
        let host = ServiceHost::new(service, config);
        let mut fixture = Fixture { host, epoch: Epoch(0), tickets: Vec::new() };
        fixture.commit(9);
        fixture.next_epoch(true);
        fixture
    }

    fn next_epoch(&mut self, leads: bool) {
        self.epoch.0 += 1;
        let token = leads.then(|| LeaderToken::new(self.epoch));
        let leader = leads.then_some(NodeId(1));
        self.host.leader_changed(&Leadership { epoch: self.epoch, leader, token });
    }

    fn send(&mut self, api: ApiKey, body: &str) {
        let request = Fixture::request(api, body);
        self.host.push(ServiceInput::Request { id: ReplyId::new(0), request });
    }

    fn request(api: ApiKey, body: &str) -> ServiceRequest {
        // Version 2, correlation id 0 and an empty client id.
        let frame = [&api.code().to_be_bytes()[..], &[0, 2], &[0; 6], body.as_bytes()].concat();
        let (listener, address) = (ListenerName::new("A"), [127, 0, 0, 1].into());
        let context = RequestContext::anonymous(listener, address, Instant::default());
        ServiceRequest::parse(frame.into(), context).unwrap()
    }

    /// Polls once and returns the responses and resignations.
    fn poll(&mut self) -> Vec<String> {
        self.host.poll(Instant::from_start(Duration::from_secs(1)));
        let mut results = Vec::new();
        for action in self.host.take_actions() {
            match action {
                ServiceAction::Append { ticket, .. } => self.tickets.push(ticket),
                ServiceAction::Reply { response, .. } => results.push(text(&response.unwrap())),
                other => results.push(format!("{other:?}")),
            }
        }
        results
    }

    fn call(&mut self, body: &str) -> Vec<String> {
        self.send(NORMAL, body);
        self.poll()
    }

    fn place(&mut self, append: usize, offset: i64) {
        let (ticket, offsets) = (self.tickets[append], Offset(offset)..Offset(offset + 1));
        self.host.push(ServiceInput::Appended { ticket, offsets });
    }

    fn commit(&mut self, offset: i64) {
        let bytes = encode_data(offset, self.epoch.0, 0, &[Bytes::from("record")]);
        self.host.apply(&CommittedBatch::new(Batch::parse(&bytes).unwrap().0).unwrap());
    }
}

#[test]
fn responses_wait_for_all_earlier_appends_at_their_true_offsets() {
    let mut fixture = Fixture::new(Echo::default());
    assert_eq!(fixture.call("read"), ["read"]);
    for body in ["a", "read", "b"] {
        assert!(fixture.call(body).is_empty());
    }
    // Another writer's record takes the offset that `a` was expected at.
    fixture.commit(10);
    fixture.place(0, 12);
    assert!(fixture.call("c").is_empty());
    assert_eq!(fixture.host.service().next_offsets, [10, 10, 11, 11, 14]);
    fixture.commit(12);
    assert_eq!(fixture.poll(), ["a", "read"]);
    fixture.commit(13);
    fixture.place(1, 13);
    assert_eq!(fixture.poll(), ["b"]);
}

#[test]
fn lost_leadership_fails_held_responses_and_forgets_the_epoch() {
    let mut fixture = Fixture::new(Echo::default());
    fixture.call("a");
    fixture.next_epoch(false);
    assert_eq!(fixture.call("b"), ["unknown", "NotLeader"]);
    fixture.next_epoch(true);
    fixture.call("c");
    fixture.place(0, 10);
    fixture.commit(10);
    assert!(fixture.poll().is_empty());
    assert_eq!(fixture.host.service().seen, ["Activated", "a", "b", "Activated", "c"]);
}

#[test]
fn resigning_takes_effect_before_the_next_event() {
    let mut fixture = Fixture::new(Echo::default());
    fixture.call("a");
    assert_eq!(fixture.call("resign"), ["Resign { epoch: 1 }", "unknown", "unknown"]);
    assert!(!fixture.host.service().leads);
    assert_eq!(fixture.call("b"), ["NotLeader"]);
}

#[test]
fn an_invalid_append_is_refused_without_resigning() {
    let mut fixture = Fixture::new(Echo::default());
    assert_eq!(fixture.call(""), ["Empty"]);
    assert_eq!(fixture.call(&"x".repeat(321)), ["TooLarge { bytes: 340, limit: 339 }"]);
    assert!(fixture.call(&"x".repeat(320)).is_empty());
    assert_eq!(fixture.tickets.len(), 1);
    let largest = 1 << 30;
    let overhead = quorate_wire::batch::record_len(i32::MAX, largest) - largest;
    assert_eq!(overhead, Context::RECORD_OVERHEAD);
}

#[test]
fn priority_requests_precede_ticks_and_pass_back_pressure() {
    let mut fixture = Fixture::new(Echo { deadline: Some(Instant::default()), ..Echo::default() });
    let large = "x".repeat(200);
    fixture.send(NORMAL, &large);
    fixture.send(NORMAL, "waits");
    fixture.send(PRIORITY, "read");
    fixture.poll();
    assert_eq!(fixture.host.deadline(), None);
    fixture.send(PRIORITY, "passes");
    fixture.poll();
    assert_eq!(fixture.host.service().seen, ["Activated", "read", "Tick", &large, "passes"]);
    fixture.place(0, 10);
    fixture.commit(10);
    fixture.poll();
    assert_eq!(fixture.host.service().seen[6..], ["Tick", "waits"]);
}

#[test]
fn queued_requests_of_disconnected_clients_are_dropped_unless_they_have_priority() {
    let Fixture { mut host, .. } = Fixture::new(Echo::default());
    let requests = [(NORMAL, "gone"), (PRIORITY, "heartbeat"), (NORMAL, "waiting")];
    let [gone, heartbeat, _waiting] = requests.map(|(api, body)| {
        let mut request = Fixture::request(api, body);
        let client = request.track_client();
        host.push(ServiceInput::Request { id: ReplyId::new(0), request });
        client
    });
    drop((gone, heartbeat));
    host.poll(Instant::default());
    assert_eq!(host.service().seen, ["Activated", "heartbeat", "waiting"]);
    let is_close = |action| matches!(action, ServiceAction::Reply { response: None, .. });
    assert!(host.take_actions().any(is_close), "the request's slot is released");
}
