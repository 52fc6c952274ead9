//! A connection with a fake broker, which checks that all that it lends comes back exactly once.

use std::collections::{BTreeSet, VecDeque};

use queue_types::{
    ConsumerId, Delivery, EntryId, Envelope, Message, QueueId, QueueRef, Settlement, StoreId, Table,
    TableView, Target,
};

use crate::server::{
    ChannelId, Connection, Definition, Host, Origin, Request, Response, Route, Settings, Source,
};
use crate::{Code, Exception, Frame, LongString, Method, Output, PROTOCOL_HEADER, TableBuf};

const QUEUE: QueueRef = QueueRef { store: StoreId::Shared(0), id: QueueId(1) };
/// The consumer timeout of the fake queue.
pub const TIMEOUT_MS: u64 = 5000;

/// A broker with one queue. The exchange `missing` does not exist, and the routing key `nowhere` has no route.
#[derive(Default)]
pub struct FakeHost {
    /// It takes no publishes.
    pub is_full: bool,
    /// Publishes are taken, but wait for credit.
    pub credit_wait: Option<u64>,
    /// The body of the message that a `basic.get` returns.
    pub got_body: Vec<u8>,
    /// Requests in progress.
    pub requests: VecDeque<(u16, Request)>,
    /// Messages that were published or committed.
    pub published: Vec<Message>,
    /// Publishes that want a confirm.
    pub unconfirmed: Vec<(ChannelId, u64)>,
    /// Consumers that are not cancelled.
    pub consumers: Vec<Origin>,
    /// Settlements, with deliveries numbered from 1.
    pub settled: Vec<(u64, Settlement)>,
    /// Changes of a consumer's prefetch.
    pub prefetches: Vec<u16>,
    open: BTreeSet<EntryId>,
    window_bytes: usize,
    entries: u64,
    names: u64,
}

impl FakeHost {
    fn lend(&mut self, message: Message) -> Delivery {
        self.entries += 1;
        self.open.insert(EntryId(self.entries));
        Delivery { entry: EntryId(self.entries), redelivered: false, failures: 0, message }
    }

    fn respond(&mut self, request: Request) -> Response {
        match request {
            Request::Login { credentials, .. } => {
                Response::LoggedIn { user: credentials.unwrap_or_default().0 }
            }
            Request::Topology(Definition::DeclareQueue { name, .. } | Definition::FindQueue { name }) => {
                Response::Queue { name, messages: 0, consumers: 0 }
            }
            Request::Topology(Definition::DeleteQueue { .. }) => Response::Deleted { messages: 0 },
            Request::Topology(Definition::Purge { .. }) => Response::Purged { messages: 0 },
            Request::Consume(_) => {
                self.names += 1;
                let origin = Origin::Consumer(ConsumerId(self.names), QUEUE);
                self.consumers.push(origin);
                Response::Consuming {
                    source: Source { timeout_ms: Some(TIMEOUT_MS), ..origin.into() },
                    address: None,
                }
            }
            Request::Get { .. } => {
                let delivery = self.lend(Message::new(&Envelope::default(), &self.got_body));
                Response::Got { source: Origin::Get(QUEUE).into(), delivery, messages: 0 }
            }
            Request::Commit { publishes, settlements } => {
                self.published.extend(publishes.into_iter().map(|(_, message)| message));
                settlements.into_iter().for_each(|(origin, entry, how)| self.settle(origin, entry, how));
                Response::Done
            }
            _ => Response::Done,
        }
    }
}

impl Host for FakeHost {
    fn may_publish(&mut self) -> bool {
        !self.is_full
    }

    fn route(
        &mut self,
        envelope: &Envelope<'_>,
        _: Option<TableView<'_>>,
        route: &mut Route,
    ) -> Result<(), Exception> {
        assert!(!self.is_full, "a publish must wait");
        if envelope.exchange == b"missing" {
            return Err(Code::NotFound.because("no exchange"));
        }
        route.targets.extend((envelope.routing_key != b"nowhere").then_some(Target::Queue(QUEUE)));
        Ok(())
    }

    fn publish(&mut self, _: &Route, message: Message, confirm: Option<(ChannelId, u64)>) -> Option<u64> {
        self.published.push(message);
        self.unconfirmed.extend(confirm);
        self.credit_wait
    }

    fn credit_wait(&self) -> Option<u64> {
        self.credit_wait
    }

    fn settle(&mut self, _: Origin, entry: EntryId, how: Settlement) {
        assert!(self.open.remove(&entry), "{entry:?} is settled twice");
        self.settled.push((entry.0, how));
    }

    fn release_window(&mut self, _: Origin, bytes: usize) {
        self.window_bytes -= bytes;
    }

    fn set_prefetch(&mut self, _: Origin, prefetch: u16) {
        self.prefetches.push(prefetch);
    }

    fn pause(&mut self, _: Origin) -> bool {
        self.prefetches.push(u16::MAX);
        true
    }

    fn cancel(&mut self, origin: Origin) {
        assert!(self.consumers.contains(&origin), "{origin:?} is cancelled twice");
        self.consumers.retain(|consumer| *consumer != origin);
    }

    fn request(&mut self, channel: u16, request: Request) {
        assert!(
            channel == 0 || self.requests.iter().all(|(busy, _)| *busy != channel),
            "one request at a time"
        );
        self.requests.push_back((channel, request));
    }

    fn consumer_tag(&mut self) -> String {
        self.names += 1;
        format!("amq.ctag-{}", self.names)
    }

    fn report(&mut self, _: u16, _: &Exception) {}
}

/// Both sides of a connection.
#[derive(Default)]
pub struct Harness {
    /// The state machine under test.
    pub connection: Connection,
    /// Its broker.
    pub host: FakeHost,
    /// Bytes that the connection has not taken yet.
    pub input: Vec<u8>,
}

/// A client's side of the handshake, with a heartbeat timeout of 10 s, and the opening of channels 1 and 2.
#[must_use]
pub fn handshake(product: &str) -> Vec<u8> {
    let capabilities = Table::new().with("connection.blocked", true).with("consumer_cancel_notify", true);
    let table = TableBuf::new(&Table::new().with("capabilities", capabilities).with("product", product));
    let (properties, response) = (table.view(), LongString(b"\0guest\0guest"));
    let mut out = Output::default();
    out.raw(PROTOCOL_HEADER);
    out.method(0, &Method::ConnectionStartOk { properties, mechanism: "PLAIN", response, locale: "en_US" });
    out.method(0, &Method::ConnectionTuneOk { channel_max: 8, frame_max: crate::FRAME_MAX, heartbeat: 10 });
    out.method(0, &Method::ConnectionOpen { vhost: "/" });
    out.method(1, &Method::ChannelOpen);
    out.method(2, &Method::ChannelOpen);
    out.take().concat()
}

impl Harness {
    /// A connection after [`handshake`].
    #[must_use]
    pub fn open(settings: Settings, product: &str) -> Self {
        let mut harness = Self { connection: Connection::new(settings), ..Self::default() };
        harness.feed(&handshake(product));
        harness.respond_to_all();
        harness.read();
        harness
    }

    /// Let bytes arrive.
    pub fn feed(&mut self, bytes: &[u8]) {
        self.input.extend(bytes);
        let used = self.connection.receive(&mut self.host, &self.input);
        self.input.drain(..used);
    }

    /// Let the request at this index succeed, if there is one.
    pub fn respond(&mut self, index: usize) {
        if let Some((channel, request)) = self.host.requests.remove(index) {
            let response = self.host.respond(request);
            self.connection.complete(&mut self.host, channel, Ok(response));
            self.feed(&[]);
        }
    }

    /// Let requests succeed until none is left.
    pub fn respond_to_all(&mut self) {
        while !self.host.requests.is_empty() {
            self.respond(0);
        }
    }

    /// Deliver a message to a consumer.
    pub fn deliver(&mut self, origin: Origin, message: Message) {
        self.host.window_bytes += message.as_bytes().len();
        let delivery = self.host.lend(message);
        self.connection.deliver(&mut self.host, origin, delivery);
    }

    /// Complete one send, and return its bytes.
    pub fn read_bytes(&mut self) -> Vec<u8> {
        let bytes = self.connection.take_output(&mut self.host).concat();
        self.connection.sent(&mut self.host, true);
        bytes
    }

    /// Complete one send, and describe its methods and heartbeats.
    ///
    /// # Panics
    /// If it is malformed.
    pub fn read(&mut self) -> Vec<String> {
        let bytes = self.read_bytes();
        let (mut rest, mut lines) = (bytes.strip_prefix(PROTOCOL_HEADER).unwrap_or(&bytes), Vec::new());
        while !rest.is_empty() {
            let frame =
                Frame::read(&mut rest, crate::FRAME_MAX).expect("a valid frame").expect("a whole frame");
            let line = match frame.kind {
                Frame::METHOD => match Method::decode(frame.payload).expect("a valid method") {
                    Method::ChannelClose { code, .. } | Method::ConnectionClose { code, .. } => {
                        format!("Close {code}")
                    }
                    Method::BasicDeliver { consumer_tag, tag, .. } => format!("Deliver {consumer_tag} {tag}"),
                    Method::BasicAck { tag, multiple } => {
                        format!("Ack {}{tag}", if multiple { "..=" } else { "" })
                    }
                    method => format!("{method:?}").split(' ').take(1).collect(),
                },
                Frame::HEARTBEAT => "Heartbeat".into(),
                _ => continue,
            };
            lines.push(format!("{} {line}", frame.channel));
        }
        lines
    }

    /// Drop the socket.
    ///
    /// # Panics
    /// If the connection then keeps anything.
    pub fn finish(&mut self) {
        self.connection.disconnect(&mut self.host);
        self.respond_to_all();
        assert_eq!(self.read(), [""; 0]);
        assert!(self.connection.is_released());
        assert_eq!(self.connection.unsent_bytes(), 0);
        assert_eq!(self.host.open, BTreeSet::new(), "deliveries were not settled");
        assert_eq!(
            (self.host.consumers.len(), self.host.window_bytes, self.connection.held_bytes()),
            (0, 0, 0)
        );
    }
}
