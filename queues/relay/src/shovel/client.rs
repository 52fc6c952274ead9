//! The client's side of an AMQP connection with one channel: the handshake, frames, heartbeats and the close. It trusts no input.

use amqp::{ContentHeader, FRAME_MAX, Frame, LongString, Method, Output, PROTOCOL_HEADER, TableBuf};
use bytes::Bytes;
use queue_types::{Table, TableView, Value};

use crate::liveness::Liveness;
use crate::machine::{OUTPUT_BYTES_MAX, Phase};
use crate::{Endpoint, Result};

pub(super) const CHANNEL: u16 = 1;
pub(super) const ACCESS_REFUSED: u16 = 403;
pub(super) const NOT_FOUND: u16 = 404;
const FRAME_MIN: u32 = 4096;

#[derive(Debug, Default)]
pub(super) struct Message {
    pub(super) exchange: Vec<u8>,
    pub(super) key: Vec<u8>,
    pub(super) properties: Vec<u8>,
    pub(super) body: Bytes,
}

/// What the broker has sent on the channel.
pub(super) enum Event<'a> {
    Method(Method<'a>),
    /// A delivery with its tag, or a returned message.
    Message(Option<u64>, Message),
    /// A delivery of this size, which is over the limit. Its body is skipped.
    Oversized(u64),
    /// The broker has closed the channel with this code and text.
    Refused(u16, String),
}

/// A message whose frames are arriving.
#[derive(Default)]
struct Arriving {
    tag: Option<u64>,
    message: Message,
    /// `None` before its header.
    missing_bytes: Option<u64>,
    /// `None` if it is skipped.
    body: Option<Vec<u8>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    AwaitsStart,
    AwaitsTune,
    AwaitsOpen,
    Open,
    Closing,
    Closed,
}

pub(super) struct Client {
    step: Step,
    endpoint: Endpoint,
    name: String,
    message_bytes_max: usize,
    arriving: Option<Arriving>,
    pub(super) output: Output,
    pub(super) liveness: Liveness,
    /// Why the broker has stopped reading.
    pub(super) blocked: Option<String>,
}

impl Client {
    pub(super) fn new(now_ms: u64, endpoint: &Endpoint, name: &str, message_bytes_max: usize) -> Self {
        let mut output = Output::default();
        output.raw(PROTOCOL_HEADER);
        Self {
            step: Step::AwaitsStart,
            endpoint: endpoint.clone(),
            name: format!("Shovel {name}"),
            message_bytes_max,
            arriving: None,
            output,
            liveness: Liveness::new(now_ms, endpoint.heartbeat_s),
            blocked: None,
        }
    }

    pub(super) const fn phase(&self, is_channel_ready: bool) -> Phase {
        match self.step {
            Step::Closed => Phase::Closed,
            Step::Closing => Phase::Closing,
            Step::Open if is_channel_ready => Phase::Ready,
            _ => Phase::Opening,
        }
    }

    pub(super) fn is_writable(&self) -> bool {
        self.step == Step::Open && self.output.bytes() < OUTPUT_BYTES_MAX
    }

    pub(super) fn send(&mut self, method: &Method<'_>) {
        self.output.method(CHANNEL, method);
    }

    /// Declare a queue, or only look at it if there are no `arguments`. One without a name is exclusive.
    pub(super) fn declare(&mut self, queue: &str, arguments: Option<&Table>) {
        let (encoded, exclusive) = (arguments.map(TableBuf::new), queue.is_empty());
        let (passive, arguments) =
            (encoded.is_none(), encoded.as_ref().map_or_else(TableView::default, TableBuf::view));
        self.send(&Method::QueueDeclare {
            queue,
            passive,
            durable: !exclusive,
            exclusive,
            auto_delete: false,
            nowait: false,
            arguments,
        });
    }

    /// Open the channel again after [`Event::Refused`].
    pub(super) fn reopen(&mut self) {
        self.send(&Method::ChannelCloseOk);
        self.send(&Method::ChannelOpen);
    }

    pub(super) fn close(&mut self) {
        match self.step {
            Step::Open => {
                self.output.method(0, &Method::ConnectionClose { code: 200, text: b"", class: 0, method: 0 });
                self.step = Step::Closing;
            }
            Step::Closing => {}
            _ => self.step = Step::Closed,
        }
    }

    pub(super) fn run_timers(&mut self, now_ms: u64, is_reading: bool, awaits_response: bool) -> Result {
        let is_open = self.step == Step::Open;
        if self.liveness.check(now_ms, is_reading, awaits_response || !is_open)?
            && is_open
            && self.output.bytes() == 0
        {
            self.output.heartbeat();
        }
        Ok(())
    }

    /// Take frames off `input` up to the next event.
    pub(super) fn next<'a>(&mut self, input: &mut &'a [u8]) -> Result<Option<Event<'a>>> {
        if self.step == Step::AwaitsStart && input.first().is_some_and(|kind| *kind != Frame::METHOD) {
            return Err("the response is not AMQP 0-9-1; check the port, and amqp:// or amqps://".to_owned());
        }
        let malformed = |error| format!("the broker has sent a malformed frame: {error}");
        while let Some(frame) = Frame::read(input, FRAME_MAX).map_err(malformed)? {
            let event = match (frame.kind, frame.channel, self.step) {
                (Frame::METHOD, 0, _) => {
                    self.on_connection(Method::decode(frame.payload).map_err(malformed)?).map(|()| None)?
                }
                (Frame::HEARTBEAT, ..) | (_, _, Step::Closing | Step::Closed) => None,
                (Frame::METHOD, CHANNEL, Step::Open) if self.arriving.is_none() => {
                    self.on_channel(Method::decode(frame.payload).map_err(malformed)?)
                }
                _ => self.on_content(&frame).ok_or("the broker has sent frames out of order")?,
            };
            if event.is_some() {
                return Ok(event);
            }
        }
        Ok(None)
    }

    fn on_connection(&mut self, method: Method<'_>) -> Result {
        match (self.step, method) {
            (Step::Closing, Method::ConnectionCloseOk) => self.step = Step::Closed,
            (_, Method::ConnectionClose { code, text, .. }) => return Err(describe(code, text)),
            (_, Method::ConnectionBlocked { reason }) => self.blocked = Some(reason.to_owned()),
            (_, Method::ConnectionUnblocked) => self.blocked = None,
            (Step::AwaitsStart, Method::ConnectionStart { .. }) => self.log_in(),
            (Step::AwaitsTune, Method::ConnectionTune { frame_max, .. }) => {
                let frame_max =
                    if frame_max == 0 { FRAME_MAX } else { frame_max.clamp(FRAME_MIN, FRAME_MAX) };
                self.output.set_frame_max(frame_max);
                self.output.method(
                    0,
                    &Method::ConnectionTuneOk {
                        channel_max: CHANNEL,
                        frame_max,
                        heartbeat: self.endpoint.heartbeat_s,
                    },
                );
                self.output.method(0, &Method::ConnectionOpen { vhost: &self.endpoint.vhost });
                self.step = Step::AwaitsOpen;
            }
            (Step::AwaitsOpen, Method::ConnectionOpenOk) => {
                self.send(&Method::ChannelOpen);
                self.step = Step::Open;
            }
            _ => return Err(unexpected(&method)),
        }
        Ok(())
    }

    fn log_in(&mut self) {
        let capabilities = [
            "authentication_failure_close",
            "basic.nack",
            "connection.blocked",
            "consumer_cancel_notify",
            "publisher_confirms",
        ];
        let properties = Table::new()
            .with("capabilities", Table::from_iter(capabilities.map(|name| (name, Value::Bool(true)))))
            .with("connection_name", &*self.name)
            .with("product", "Millrace")
            .with("version", env!("CARGO_PKG_VERSION"));
        let [user, password] =
            [&self.endpoint.user, &self.endpoint.password].map(|it| it.as_deref().unwrap_or("guest"));
        let (mechanism, response) = if self.endpoint.is_external {
            ("EXTERNAL", String::new())
        } else {
            ("PLAIN", format!("\0{user}\0{password}"))
        };
        let (properties, response) = (TableBuf::new(&properties), LongString(response.as_bytes()));
        self.output.method(
            0,
            &Method::ConnectionStartOk {
                properties: properties.view(),
                mechanism,
                response,
                locale: "en_US",
            },
        );
        self.step = Step::AwaitsTune;
    }

    fn on_channel<'a>(&mut self, method: Method<'a>) -> Option<Event<'a>> {
        let (tag, exchange, key) = match method {
            Method::BasicDeliver { tag, exchange, routing_key, .. } => (Some(tag), exchange, routing_key),
            Method::BasicReturn { exchange, routing_key, .. } => (None, exchange, routing_key),
            Method::ChannelClose { code, text, .. } => {
                return Some(Event::Refused(code, describe(code, text)));
            }
            other => return Some(Event::Method(other)),
        };
        let message = Message { exchange: exchange.to_vec(), key: key.to_vec(), ..Message::default() };
        self.arriving = Some(Arriving { tag, message, ..Arriving::default() });
        None
    }

    /// `None` if the frame does not continue a message.
    fn on_content(&mut self, frame: &Frame<'_>) -> Option<Option<Event<'static>>> {
        let arriving = self.arriving.as_mut().filter(|_| frame.channel == CHANNEL)?;
        match (frame.kind, arriving.missing_bytes) {
            (Frame::HEADER, None) => {
                let header = ContentHeader::decode(frame.payload)?;
                (arriving.message.properties, arriving.missing_bytes) =
                    (header.properties.to_vec(), Some(header.body_bytes));
                arriving.body = usize::try_from(header.body_bytes)
                    .ok()
                    .filter(|it| *it <= self.message_bytes_max)
                    .map(Vec::with_capacity);
                if arriving.body.is_none() {
                    return Some(Some(Event::Oversized(header.body_bytes)));
                }
            }
            (Frame::BODY, Some(missing)) => {
                arriving.missing_bytes = Some(missing.checked_sub(frame.payload.len() as u64)?);
                arriving.body.iter_mut().for_each(|body| body.extend_from_slice(frame.payload));
            }
            _ => return None,
        }
        let complete = self.arriving.take_if(|it| it.missing_bytes == Some(0));
        Some(
            complete
                .and_then(|it| Some(Event::Message(it.tag, Message { body: it.body?.into(), ..it.message }))),
        )
    }
}

impl Event<'_> {
    /// The error for an event that the channel's state does not allow.
    pub(super) fn into_error(self) -> String {
        match self {
            Self::Refused(_, text) => text,
            Self::Method(method) => unexpected(&method),
            Self::Message(..) | Self::Oversized(_) => "the broker has sent an unexpected message".to_owned(),
        }
    }
}

fn unexpected(method: &Method<'_>) -> String {
    format!("the broker has sent the unexpected method {:?}", method.id())
}

fn describe(code: u16, text: &[u8]) -> String {
    format!("{} ({code})", String::from_utf8_lossy(text))
}
