//! Assembles, checks and publishes messages.

use bytes::{Bytes, BytesMut};
use queue_types::{Envelope, Message, Properties, QueueHeaders};

use super::channel::Channel;
use super::{Host, REPLY_TO, Shared};
use crate::frame::BASIC_CLASS;
use crate::{Code, ContentHeader, Exception, Frame, Method};

pub(super) const PUBLISH: (u16, u16) = (60, 40);

/// One message keeps its whole arena alive, so arenas are small.
const ARENA_BYTES: usize = 16 << 10;
/// The incomplete messages of a connection may be as large as this many of the largest.
const INCOMPLETE_MESSAGES_MAX: usize = 4;

/// The arguments of `basic.publish`.
#[derive(Clone, Copy)]
pub(super) struct Publish<'a> {
    pub(super) exchange: &'a [u8],
    pub(super) routing_key: &'a [u8],
    pub(super) mandatory: bool,
}

/// A message whose frames have not all arrived.
#[derive(Debug, Default)]
pub(super) struct Content {
    exchange: Vec<u8>,
    routing_key: Vec<u8>,
    mandatory: bool,
    /// The start of the encoded message. It is empty until the content header arrives.
    message: Vec<u8>,
    missing_bytes: usize,
}

impl Content {
    pub(super) const fn bytes(&self) -> usize {
        self.message.len()
    }

    fn append(&mut self, frame: Frame<'_>) -> Result<(), Exception> {
        let piece = frame.payload;
        if frame.kind != Frame::BODY {
            return Err(
                Code::UnexpectedFrame.because("expected content body, got non content body frame instead")
            );
        }
        if piece.len() > self.missing_bytes {
            return Err(Code::FrameError.because("content body frame exceeds remaining content size"));
        }
        if self.message.capacity() - self.bytes() < piece.len() {
            self.message.reserve_exact(self.missing_bytes.min(self.bytes() + 2 * piece.len()));
        }
        self.message.extend_from_slice(piece);
        self.missing_bytes -= piece.len();
        Ok(())
    }
}

impl Channel {
    pub(super) fn select_confirms(&mut self, shared: &mut Shared, nowait: bool) -> Result<(), Exception> {
        if self.transaction.is_some() {
            return Err(Code::PreconditionFailed.because("cannot switch from tx to confirm mode"));
        }
        self.confirms.get_or_insert_default();
        self.nowait = nowait;
        self.reply(shared, &Method::ConfirmSelectOk);
        Ok(())
    }

    /// Usually the whole content follows in `rest`, and is published without any intermediate state.
    pub(super) fn begin_publish(
        &mut self,
        shared: &mut Shared,
        host: &mut dyn Host,
        publish: Publish<'_>,
        rest: &mut &[u8],
    ) -> Result<(), Exception> {
        let available_bytes = rest.len();
        let Some((header, body)) = whole_content(rest, self.id.number(), shared.peer.frame_max) else {
            self.content = Some(Box::new(Content {
                exchange: publish.exchange.into(),
                routing_key: publish.routing_key.into(),
                mandatory: publish.mandatory,
                ..Content::default()
            }));
            return Ok(());
        };
        let (envelope, properties) = check(shared, publish, header)?;
        let bytes = envelope.bytes_max() + body.len();
        let message = if bytes > ARENA_BYTES / 4 || self.transaction.is_some() {
            Message::new(&envelope, body)
        } else {
            if shared.arena.capacity() < bytes {
                shared.arena = BytesMut::with_capacity(available_bytes.clamp(bytes, ARENA_BYTES));
            }
            envelope.encode(&mut shared.arena);
            shared.arena.extend_from_slice(body);
            encoded(shared.arena.split().freeze())?
        };
        self.publish(shared, host, message, (&envelope, &properties), publish.mandatory)
    }

    pub(super) fn continue_content(
        &mut self,
        shared: &mut Shared,
        host: &mut dyn Host,
        frame: Frame<'_>,
    ) -> Result<(), Exception> {
        let Some(mut content) = self.content.take() else { return Ok(()) };
        shared.content_bytes -= content.bytes();
        let mandatory = content.mandatory;
        if content.message.is_empty() {
            let header = content_header(frame)?;
            let publish =
                Publish { exchange: &content.exchange, routing_key: &content.routing_key, mandatory };
            let (envelope, _) = check(shared, publish, header)?;
            let mut start = BytesMut::with_capacity(envelope.bytes_max());
            envelope.encode(&mut start);
            content.message = start.into();
            content.missing_bytes = usize::try_from(header.body_bytes).unwrap_or(usize::MAX);
        } else {
            content.append(frame)?;
        }
        if content.missing_bytes == 0 {
            let message = encoded(content.message.into())?;
            return self.publish(
                shared,
                host,
                message.clone(),
                (&message.parts().0, &message.properties()),
                mandatory,
            );
        }
        let limit = INCOMPLETE_MESSAGES_MAX * shared.settings.message_bytes_max.max(1 << 20);
        if shared.content_bytes + content.bytes() > limit {
            let text = format!("incomplete messages on this connection exceed {limit} bytes");
            return Err(Code::ResourceError.because(text));
        }
        shared.content_bytes += content.bytes();
        self.content = Some(content);
        Ok(())
    }

    fn publish(
        &mut self,
        shared: &mut Shared,
        host: &mut dyn Host,
        mut message: Message,
        (envelope, properties): (&Envelope<'_>, &Properties<'_>),
        mandatory: bool,
    ) -> Result<(), Exception> {
        shared.route.targets.clear();
        host.route(envelope, properties.headers, &mut shared.route)?;
        if properties.reply_to == Some(REPLY_TO.as_bytes()) {
            let Some(address) = &self.reply_address else {
                return Err(Code::PreconditionFailed.because("fast reply consumer does not exist"));
            };
            let properties = Properties { reply_to: Some(address.as_bytes()), ..*properties }.to_vec();
            message = Message::new(&Envelope { properties: &properties, ..*envelope }, message.parts().1);
        }
        let is_returned = mandatory && shared.route.targets.is_empty();
        shared.publishers += usize::from(!std::mem::replace(&mut self.has_published, true));
        shared.traffic.routed += shared.route.targets.len() as u64;
        shared.traffic.returned += u64::from(is_returned);
        shared.traffic.awaiting_confirm += u64::from(self.confirms.is_some());
        if let Some(transaction) = &mut self.transaction {
            return transaction.publish(shared, message, is_returned);
        }
        if is_returned {
            self.send_return(shared, &message);
        }
        let confirm = self.confirms.as_mut().map(|confirms| (self.id, confirms.next_number()));
        self.used.add_route(&shared.route);
        self.credit_wait = host.publish(&shared.route, message, confirm).or(self.credit_wait);
        Ok(())
    }

    /// Whether a publish of this channel still waits for credit.
    pub(super) fn awaits_credit(&mut self, host: &dyn Host) -> bool {
        self.credit_wait.take_if(|wait| host.credit_wait() != Some(*wait));
        self.credit_wait.is_some()
    }

    pub(super) fn send_return(&self, shared: &mut Shared, message: &Message) {
        let (Envelope { exchange, routing_key, .. }, _) = message.parts();
        let number = self.id.number();
        shared
            .out
            .method(number, &Method::BasicReturn { code: 312, text: "NO_ROUTE", exchange, routing_key });
        self.send_content(shared, message, None);
    }
}

fn encoded(bytes: Bytes) -> Result<Message, Exception> {
    Message::try_from(bytes).map_err(|error| Code::InternalError.because(error.to_string()))
}

/// Take a content header and a body of at most one frame off `input`, if they are next.
fn whole_content<'a>(
    input: &mut &'a [u8],
    channel: u16,
    frame_max: u32,
) -> Option<(ContentHeader<'a>, &'a [u8])> {
    let mut rest = *input;
    let mut next = |kind| {
        let frame = Frame::read(&mut rest, frame_max).ok()??;
        (frame.kind == kind && frame.channel == channel).then_some(frame.payload)
    };
    let header = ContentHeader::decode(next(Frame::HEADER)?)?;
    let body = if header.body_bytes == 0 { &[] } else { next(Frame::BODY)? };
    if header.class != BASIC_CLASS || body.len() as u64 != header.body_bytes {
        return None;
    }
    *input = rest;
    Some((header, body))
}

fn content_header(frame: Frame<'_>) -> Result<ContentHeader<'_>, Exception> {
    let got = match ContentHeader::decode(frame.payload).filter(|_| frame.kind == Frame::HEADER) {
        Some(header) if header.class == BASIC_CLASS => return Ok(header),
        Some(header) => format!("one for class {}", header.class),
        None => "non content header frame".into(),
    };
    Err(Code::UnexpectedFrame.because(format!("expected content header for class 60, got {got} instead")))
}

/// Check all that can be checked before the body arrives.
#[inline]
fn check<'a>(
    shared: &Shared,
    publish: Publish<'a>,
    header: ContentHeader<'a>,
) -> Result<(Envelope<'a>, Properties<'a>), Exception> {
    let (size, limit) = (header.body_bytes, shared.settings.message_bytes_max);
    if size > limit as u64 {
        let text = format!("message size {size} is larger than configured max size {limit}");
        return Err(Code::PreconditionFailed.because(text));
    }
    let properties = Properties::parse(header.properties)
        .map_err(|error| Code::FrameError.because(format!("cannot decode message properties: {error}")))?;
    let ttl_ms = properties.expiration.map(parse_expiration).transpose()?;
    let user = &shared.peer.user;
    if let Some(claimed) =
        properties.user_id.filter(|claimed| *claimed != user.as_bytes() && !shared.trusts_user_ids)
    {
        let claimed = String::from_utf8_lossy(claimed);
        let text = format!("user_id property set to '{claimed}' but authenticated user was '{user}'");
        return Err(Code::PreconditionFailed.because(text));
    }
    let (Publish { exchange, routing_key, .. }, priority) = (publish, properties.priority);
    let mut envelope = Envelope { exchange, routing_key, properties: header.properties, priority, ttl_ms };
    if let Some(headers) = properties.headers {
        envelope
            .apply_queue_headers(headers)
            .map_err(|error| Code::PreconditionFailed.because(error.to_string()))?;
    }
    Ok((envelope, properties))
}

fn parse_expiration(bytes: &[u8]) -> Result<u64, Exception> {
    let text = String::from_utf8_lossy(bytes);
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(&text);
    let leftover = unsigned.trim_start_matches(|character: char| character.is_ascii_digit());
    let why = match unsigned.parse::<u64>() {
        _ if leftover.len() == unsigned.len() => "no_integer".into(),
        _ if !leftover.is_empty() => format!("{{leftover_string,{leftover:?}}}"),
        Ok(0) => return Ok(0),
        _ if text.starts_with('-') => format!("{{value_negative,{text}}}"),
        Ok(ttl_ms @ ..=QueueHeaders::TTL_MS_MAX) => return Ok(ttl_ms),
        _ => format!("{{value_too_large,{unsigned}}}"),
    };
    Err(Code::PreconditionFailed.because(format!("invalid expiration '{text}': {why}")))
}
