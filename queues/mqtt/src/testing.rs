//! A fake broker around one connection. It records every call, and answers only when a test asks it to.
#![expect(missing_docs, reason = "fields are named after the calls that they record")]

use std::collections::VecDeque;

use queue_types::mqtt::{Claim, Connected, MqttCommand, session_id};
use queue_types::{ConsumerId, EntryId, Message, Outcome, QueueId, QueueRef, Settlement, StoreId};

use crate::server::{Connection, Grant, Host, Origin, Report, Request, Response};
use crate::{Error, Packet, Reason, Version};

/// The session's own queue.
pub const SESSION: Origin =
    Origin { consumer: ConsumerId(1), queue: QueueRef { store: StoreId::Shared(0), id: session_id(0, 0) } };
/// The queue of a shared subscription.
pub const SHARED: Origin =
    Origin { consumer: ConsumerId(2), queue: QueueRef { store: StoreId::Shared(1), id: QueueId(1) } };

/// It denies the topic `denied`, and has a subscription for every topic but `unsubscribed`.
#[derive(Default)]
pub struct FakeHost {
    pub is_blocked: bool,
    pub is_block_lasting: bool,
    pub origin: Option<[String; 2]>,
    pub request: Option<Request>,
    pub commands: VecDeque<(MqttCommand, Option<u64>)>,
    pub published: Vec<(Message, Option<u64>)>,
    pub settled: Vec<(EntryId, Settlement)>,
    pub released_bytes: usize,
    pub closed: Option<Reason>,
}

impl Host for FakeHost {
    fn note_origin(&mut self, origin: &str, host: &str) {
        self.origin = Some([origin, host].map(str::to_owned));
    }

    fn assign_client_id(&mut self) -> String {
        "assigned".to_owned()
    }

    fn request(&mut self, request: Request) {
        assert!(self.request.replace(request).is_none(), "two requests at once");
    }

    fn send(&mut self, _: StoreId, command: MqttCommand, tag: Option<u64>) {
        self.commands.push_back((command, tag));
    }

    fn may_publish(&mut self) -> bool {
        !self.is_blocked
    }

    fn is_store_blocked(&self) -> bool {
        self.is_blocked && self.is_block_lasting
    }

    fn authorize_publish(&mut self, topic: &str, _message: &Message) -> Result<(), Error> {
        if topic == "denied" { Err(denied()) } else { Ok(()) }
    }

    fn publish(&mut self, message: Message, _: u64, number: Option<u64>) -> Result<bool, Error> {
        assert!(!self.is_blocked, "a publish without credit");
        self.published.push((message, number));
        Ok(true)
    }

    fn grant(&mut self, origin: Origin, topic: &[u8], _: u64) -> Option<Grant> {
        (topic != b"unsubscribed")
            .then(|| Grant { qos: if origin.is_shared() { 1 } else { 2 }, ..Grant::default() })
    }

    fn may_deliver(&mut self, topic: &[u8]) -> bool {
        topic != b"denied"
    }

    fn settle(&mut self, _: Origin, entry: EntryId, how: Settlement) {
        self.settled.push((entry, how));
    }

    fn release_window(&mut self, _: Origin, bytes: usize) {
        self.released_bytes += bytes;
    }

    fn report(&mut self, event: Report<'_>) {
        if let Report::Closed(error) = event {
            assert!(self.closed.replace(error.reason).is_none(), "closed twice");
        }
    }
}

/// An error whose text is not a valid MQTT string.
#[must_use]
pub fn denied() -> Error {
    Reason::NOT_AUTHORIZED.because("the ACLs do not allow\nthis operation")
}

/// A connection, its host, and the input that it has not used yet.
#[derive(Default)]
pub struct Harness {
    pub connection: Connection,
    pub host: FakeHost,
    pub input: Vec<u8>,
}

impl Harness {
    pub fn feed(&mut self, bytes: &[u8]) {
        self.input.extend_from_slice(bytes);
        let used = self.connection.receive(&mut self.host, &self.input);
        self.input.drain(..used);
    }

    pub fn send(&mut self, packet: &Packet<'_>) {
        self.feed(&encoded(packet, self.connection.version()));
    }

    pub fn output(&mut self) -> Vec<u8> {
        let parts = self.connection.take_output(&mut self.host);
        self.connection.sent();
        parts.concat()
    }

    /// Let the request succeed, if there is one.
    pub fn complete(&mut self) {
        let result = |filter: &str, existed| if filter == "denied" { Err(denied()) } else { Ok(existed) };
        let response = match &self.host.request {
            None => return,
            Some(Request::Connect(login)) => {
                let session = Connected {
                    claim: Claim { session: SESSION.queue.id, epoch: 0 },
                    consumer: SESSION.consumer,
                    is_present: !login.clean_start,
                    is_persistent: !login.clean_start,
                    received: Vec::new(),
                    tracked: Vec::new(),
                };
                Response::Connected { session: Box::new(session), stores: 2 }
            }
            Some(Request::Subscribe { filters, .. }) => {
                Response::Filters(filters.iter().map(|it| result(&it.0, false)).collect())
            }
            Some(Request::Unsubscribe(filters)) => {
                Response::Filters(filters.iter().map(|it| result(it, true)).collect())
            }
            Some(Request::Close { .. }) => Response::Done,
        };
        self.complete_with(Ok(response));
    }

    pub fn complete_with(&mut self, result: Result<Response, Error>) {
        self.host.request.take().expect("a request is in progress");
        self.connection.complete(&mut self.host, result);
        self.feed(&[]);
    }

    /// Answer the oldest command, and return it.
    pub fn answer(&mut self, outcome: Option<Outcome>) -> MqttCommand {
        let (command, tag) = self.host.commands.pop_front().expect("a command was sent");
        if let Some(tag) = tag {
            self.connection.answered(&mut self.host, tag, outcome);
        }
        self.feed(&[]);
        command
    }

    pub fn advance_to(&mut self, now_ms: u64) {
        self.connection.set_time(now_ms, now_ms.cast_signed());
        self.connection.run_timers(&mut self.host);
    }
}

#[must_use]
pub fn encoded(packet: &Packet<'_>, version: Version) -> Vec<u8> {
    let mut bytes = Vec::new();
    packet.encode(version, &mut bytes);
    bytes
}

/// # Panics
/// Unless `bytes` are whole, valid packets.
#[must_use]
pub fn decoded(mut bytes: &[u8], version: Version) -> Vec<Packet<'_>> {
    let packets =
        std::iter::from_fn(|| Packet::read(&mut bytes, version, usize::MAX).expect("a valid packet"))
            .collect();
    assert!(bytes.is_empty(), "an incomplete packet");
    packets
}

/// A WebSocket upgrade with the key of the example in RFC 6455.
pub const UPGRADE: &str = "GET /mqtt HTTP/1.1\r\nHost: h\r\nOrigin: http://h\r\nUpgrade: WebSocket\r\nConnection: Upgrade\r\n\
    Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Protocol: mqttv3.1, mqtt\r\n\r\n";

/// A client's WebSocket frame.
#[must_use]
pub fn frame(first: u8, payload: &[u8]) -> Vec<u8> {
    const MASK: [u8; 4] = [0x37, 0xFA, 0x21, 0x3D];
    let mut out = match u8::try_from(payload.len()) {
        Ok(length @ ..=125) => vec![first, 0x80 | length],
        _ => [&[first, 0xFF][..], &(payload.len() as u64).to_be_bytes()].concat(),
    };
    out.extend(MASK);
    out.extend(payload.iter().zip(MASK.iter().cycle()).map(|(byte, mask)| byte ^ mask));
    out
}
