//! What links and calls exchange, and its form on a connection between brokers.
//!
//! A frame is a sealed header (`replication::link::seal`), followed by large messages. The header holds packets in postcard's encoding, and
//! the position, length and CRC-32C of each large message. Those are not copied. A new last variant needs a new
//! `millrace.version`, and any other change to these types a new [`PREFACE`].

use std::collections::VecDeque;
use std::mem;

use bytes::Bytes;
use queue_types::{Command, Envelope, FromStore, Message, Outcome, QueueRef, Sender, StoreId, ToStore};
use replication::MalformedFrame;
use replication::link::{open, seal};
use serde::{Deserialize, Serialize};

use super::calls::Service;
use super::live::LiveBatch;

/// The first frame of a connection for queues, with the format's version. It is too short to be a request, so an older broker disconnects.
pub(crate) const PREFACE: &[u8] = b"MRQ\x01";

/// A smaller message is copied. That is cheaper than another part of a send, and it does not keep a whole receive buffer alive.
const LARGE_MESSAGE_BYTES: usize = 4 << 10;
/// A frame ends with the packet or event that reaches this size.
const FRAME_BYTES: usize = 1 << 20;

/// A shard, as the receiving broker has to find it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Addressee {
    Shard(usize),
    /// The owner of a partition, by topic id and index.
    Partition([u8; 16], i32),
    Store(StoreId),
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) enum Packet {
    Request(Addressee, Request),
    /// For the link or call with this number.
    Response(u64, Response),
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) enum Request {
    Connect {
        link: LinkName,
        epoch: i32,
    },
    Frames {
        link: LinkName,
        frames: Vec<ToStore>,
    },
    Disconnect {
        link: LinkName,
    },
    Call {
        id: u64,
        service: Service,
        body: Bytes,
    },
    /// A message for a direct reply-to consumer.
    Reply {
        to: QueueRef,
        message: Message,
    },
    Live {
        id: u64,
        batch: LiveBatch,
    },
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) enum Response {
    /// The link is accepted, and its frames go to this shard.
    Connected {
        shard: usize,
    },
    Events(Vec<FromStore>),
    Returned(Bytes),
    /// The link has ended, or the call was not served.
    Broken,
}

/// One attempt to link a sender to a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LinkName {
    pub(super) store: StoreId,
    pub(super) from: Sender,
    pub(super) id: u64,
}

#[derive(Default, Serialize, Deserialize)]
struct Header {
    packets: Vec<Packet>,
    large: Vec<LargeMessage>,
}

#[derive(Serialize, Deserialize)]
struct LargeMessage {
    /// Its index among all messages of the frame.
    position: usize,
    length: usize,
    checksum: u32,
}

impl Request {
    /// The number under which a response is awaited.
    pub(super) const fn id(&self) -> Option<u64> {
        match self {
            Self::Connect { link, .. } | Self::Frames { link, .. } => Some(link.id),
            Self::Call { id, .. } | Self::Live { id, .. } => Some(*id),
            Self::Disconnect { .. } | Self::Reply { .. } => None,
        }
    }

    /// Its size if no window or waiting caller limits such requests, and otherwise 0.
    pub(super) fn droppable_bytes(&self) -> usize {
        match self {
            Self::Reply { message, .. } => size_of::<Self>() + message.as_bytes().len(),
            _ => 0,
        }
    }
}

impl Packet {
    fn for_each_message(&mut self, visit: &mut impl FnMut(&mut Message)) {
        match self {
            Self::Request(_, Request::Frames { frames, .. }) => {
                for frame in frames {
                    if let ToStore::Commands { commands, .. } = frame {
                        messages_of_commands(commands, visit);
                    }
                }
            }
            Self::Request(_, Request::Reply { message, .. }) => visit(message),
            Self::Request(_, Request::Live { batch, .. }) => {
                batch.messages.iter_mut().map(|it| &mut it.1).for_each(visit)
            }
            Self::Response(_, Response::Events(events)) => {
                events.iter_mut().for_each(|event| messages_of_event(event, visit));
            }
            _ => {}
        }
    }
}

fn messages_of_commands(commands: &mut [Command], visit: &mut impl FnMut(&mut Message)) {
    for command in commands {
        match command {
            Command::Publish { message, .. } => visit(message),
            Command::Topic(command) => command.messages_mut(visit),
            Command::Mqtt(command) => command.messages_mut(visit),
            Command::Transaction(commands) => messages_of_commands(commands, visit),
            _ => {}
        }
    }
}

fn messages_of_event(event: &mut FromStore, visit: &mut impl FnMut(&mut Message)) {
    match event {
        FromStore::Deliver { delivery, .. } => visit(&mut delivery.message),
        FromStore::Answered { outcomes, .. } => {
            for (_, outcome) in outcomes {
                match outcome {
                    Outcome::Got(delivery, _) => visit(&mut delivery.message),
                    Outcome::Mqtt(outcome) => outcome.messages_mut(visit),
                    _ => {}
                }
            }
        }
        _ => {}
    }
}

/// Encode one frame from the first of `packets`, and remove those. Without packets, the frame is a heartbeat.
pub(super) fn encode(packets: &mut VecDeque<Packet>) -> Vec<Bytes> {
    let (mut header, mut parts) = (Header::default(), vec![Bytes::new()]);
    let (mut position, mut copied_bytes, mut large_bytes) = (0, 0, 0);
    let mut placeholder = None;
    while copied_bytes + large_bytes < FRAME_BYTES
        && let Some(mut packet) = packets.pop_front()
    {
        match &mut packet {
            Packet::Response(id, Response::Events(events)) => {
                if let Some(rest) = split_events(events) {
                    packets.push_front(Packet::Response(*id, Response::Events(rest)));
                }
            }
            Packet::Request(_, Request::Call { body, .. })
            | Packet::Response(_, Response::Returned(body)) => {
                copied_bytes += body.len();
            }
            _ => {}
        }
        packet.for_each_message(&mut |message| {
            let length = message.as_bytes().len();
            if length >= LARGE_MESSAGE_BYTES {
                let empty = placeholder.get_or_insert_with(|| Message::new(&Envelope::default(), &[]));
                let bytes = mem::replace(message, empty.clone()).as_bytes().clone();
                header.large.push(LargeMessage { position, length, checksum: crc32c::crc32c(&bytes) });
                parts.push(bytes);
                large_bytes += length;
            }
            copied_bytes += message.as_bytes().len() + 32;
            position += 1;
        });
        copied_bytes += 64;
        header.packets.push(packet);
    }
    let encoded = postcard::serialize_with_flavor(&header, Vec::with_capacity(copied_bytes));
    parts[0] = seal(&encoded.expect("writing to memory does not fail"));
    parts
}

/// Split off the events that do not fit into a frame.
fn split_events(events: &mut Vec<FromStore>) -> Option<Vec<FromStore>> {
    let mut bytes = 0;
    let first_beyond = events.iter_mut().position(|event| {
        let is_full = bytes >= FRAME_BYTES;
        messages_of_event(event, &mut |message| bytes += message.as_bytes().len());
        is_full
    });
    let mut rest = first_beyond.map_or_else(Vec::new, |index| events.split_off(index));
    if let Some(later) = events.last_mut().and_then(split_answer) {
        rest.insert(0, later);
    }
    (!rest.is_empty()).then_some(rest)
}

/// Split off the outcomes that do not fit into a frame. One answer can hold the messages and listings of any number of commands.
fn split_answer(event: &mut FromStore) -> Option<FromStore> {
    let FromStore::Answered { through, outcomes } = event else { return None };
    let mut bytes = 0;
    let first_beyond = outcomes.iter().position(|(_, outcome)| {
        let is_full = bytes >= FRAME_BYTES;
        bytes += postcard::serialized_size(outcome).unwrap_or(0);
        is_full
    })?;
    let outcomes = outcomes.split_off(first_beyond);
    Some(FromStore::Answered { through: mem::replace(through, outcomes[0].0 - 1), outcomes })
}

pub(super) fn decode(frame: Bytes) -> Result<Vec<Packet>, MalformedFrame> {
    let (header, mut rest) = open(frame)?;
    let Header { mut packets, large } =
        postcard::from_bytes(&header).map_err(|_| MalformedFrame("unknown queue packet"))?;
    let mut messages = Vec::with_capacity(large.len());
    for LargeMessage { position, length, checksum } in large {
        if rest.get(..length).is_none_or(|bytes| crc32c::crc32c(bytes) != checksum) {
            return Err(MalformedFrame("checksum mismatch"));
        }
        let message = Message::try_from(rest.split_to(length));
        messages.push((position, message.map_err(|_| MalformedFrame("malformed message"))?));
    }
    let (mut messages, mut position) = (messages.into_iter().peekable(), 0);
    for packet in &mut packets {
        packet.for_each_message(&mut |placeholder| {
            if let Some((_, message)) = messages.next_if(|(at, _)| *at == position) {
                *placeholder = message;
            }
            position += 1;
        });
    }
    if messages.next().is_some() || !rest.is_empty() {
        return Err(MalformedFrame("bytes that belong to no packet"));
    }
    Ok(packets)
}

#[cfg(test)]
mod tests {
    use queue_types::{ConsumerId, Delivery, EntryId, PipeId, QueueId, TableVersion};

    use super::*;

    fn message(size: usize) -> Message {
        Message::new(&Envelope::default(), &vec![7; size])
    }

    fn publishes(sizes: &[usize]) -> Packet {
        let publish = |size: &usize| Command::Publish {
            queues: vec![QueueId(5)].into(),
            message: message(*size),
            delay_ms: 0,
        };
        let mut commands: Vec<_> = sizes.iter().map(publish).collect();
        commands.push(Command::Transaction(commands.clone()));
        let frame =
            ToStore::Commands { pipe: PipeId(1), first: 3, seen: 2, table: TableVersion(9), commands };
        let link = LinkName { store: StoreId::Shared(1), from: Sender::Store(StoreId::Shared(2)), id: 4 };
        Packet::Request(Addressee::Shard(0), Request::Frames { link, frames: vec![frame] })
    }

    #[test]
    fn packets_survive_and_large_messages_are_not_copied() {
        let mut packets = vec![publishes(&[0, 5_000, 16]), publishes(&[9_000])];
        let parts = encode(&mut packets.clone().into());
        packets[1]
            .for_each_message(&mut |message| assert_eq!(message.as_bytes().as_ptr(), parts[3].as_ptr()));
        assert_eq!(decode(parts.concat().into()), Ok(packets));
    }

    #[test]
    fn many_deliveries_are_split_into_frames_in_order() {
        let deliver = |number| {
            let delivery = Delivery {
                entry: EntryId(number),
                redelivered: false,
                failures: 0,
                message: message(600_000),
            };
            FromStore::Deliver { consumer: ConsumerId(1), number, delivery }
        };
        let events: Vec<_> = (1..=5).map(deliver).collect();
        let mut packets = VecDeque::from([Packet::Response(8, Response::Events(events.clone()))]);
        for expected in events.chunks(2) {
            let decoded = decode(encode(&mut packets).concat().into()).unwrap();
            assert!(decoded == [Packet::Response(8, Response::Events(expected.to_vec()))]);
        }
        assert!(packets.is_empty());
    }

    #[test]
    fn an_answer_with_many_messages_is_split_between_outcomes() {
        let delivery =
            Delivery { entry: EntryId(1), redelivered: false, failures: 0, message: message(600_000) };
        let answer = |through, numbers: &[u64]| FromStore::Answered {
            through,
            outcomes: numbers.iter().map(|it| (*it, Outcome::Got(Box::new(delivery.clone()), 0))).collect(),
        };
        let (packet, after) =
            (|events| Packet::Response(8, Response::Events(events)), FromStore::Blocked(None));
        let mut packets = VecDeque::from([packet(vec![answer(9, &[1, 2, 5, 6, 7]), after.clone()])]);
        for expected in [vec![answer(4, &[1, 2])], vec![answer(6, &[5, 6])], vec![answer(9, &[7]), after]] {
            assert!(decode(encode(&mut packets).concat().into()).unwrap() == [packet(expected)]);
        }
        assert!(packets.is_empty());
    }

    #[test]
    fn a_damaged_or_truncated_frame_is_refused() {
        let frame = encode(&mut [publishes(&[3, 4_100])].into()).concat();
        for at in (0..150).chain((150..frame.len()).step_by(97)) {
            let mut damaged = frame.clone();
            damaged[at] ^= 0x10;
            assert!(decode(damaged.into()).is_err(), "byte {at} changed");
            assert!(decode(frame[..at].to_vec().into()).is_err(), "truncated at {at}");
        }
    }

    #[test]
    fn the_preface_is_not_a_request() {
        assert!(open(Bytes::from_static(PREFACE)).is_err());
    }
}
