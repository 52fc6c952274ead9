//! Pins the encoding of packets. Postcard encodes variants and fields by position, so reordering them breaks rolling upgrades.

use bytes::Bytes;
use queue_types::{
    BlockReason, Command, ConsumerId, Delivery, EntryId, Envelope, FromStore, GatewayId, Message, Outcome,
    PipeId, QueueId, QueueRef, Sender, Settlement, StoreId, TableVersion, ToStore,
};

use super::calls::Service;
use super::packet::{Addressee, LinkName, PREFACE, Packet, Request, Response, decode, encode};

fn message(size: usize) -> Message {
    let envelope = Envelope {
        exchange: b"e",
        routing_key: b"key",
        properties: &[0, 0],
        priority: Some(4),
        ttl_ms: Some(5),
    };
    Message::new(&envelope, &vec![7; size])
}

fn frames() -> Vec<ToStore> {
    let (pipe, queue, consumer) = (PipeId(1), QueueId(2), ConsumerId(3));
    let mut commands =
        vec![Command::Publish { queues: vec![queue].into(), message: message(3), delay_ms: 4 }];
    for how in
        [Settlement::Ack, Settlement::Reject, Settlement::Fail, Settlement::Requeue, Settlement::Unseen]
    {
        commands.push(Command::Settle { queue, first: EntryId(4), last: EntryId(5), how });
    }
    commands.extend([
        Command::Transaction(commands.clone()),
        Command::Attach { queue, consumer, prefetch: 4, priority: -5, exclusive: true },
        Command::SetPrefetch { queue, consumer, prefetch: 4 },
        Command::Detach { queue, consumer },
        Command::Get { queue },
        Command::Count { queue, touch: true },
        Command::Purge { queue },
        Command::Delete { queue, if_unused: true, if_empty: false },
        Command::Redrive { queue, limit: 4 },
    ]);
    vec![
        ToStore::Open { attempt: 4 },
        ToStore::Resume { pipe, received: vec![(queue, consumer, 4)] },
        ToStore::Commands { pipe, first: 5, seen: 4, table: TableVersion(6), commands },
        ToStore::Sent { pipe, bytes: vec![(queue, consumer, 4)] },
        ToStore::Close { pipe },
    ]
}

fn events() -> Vec<FromStore> {
    let (pipe, consumer) = (PipeId(1), ConsumerId(2));
    let delivery = Delivery { entry: EntryId(3), redelivered: true, failures: 4, message: message(3) };
    let outcomes = [
        Outcome::Refused(vec![QueueId(5)]),
        Outcome::Closed,
        Outcome::InUse,
        Outcome::NotEmpty,
        Outcome::Empty,
        Outcome::Got(Box::new(delivery.clone()), 5),
        Outcome::Counts { ready: 5, consumers: 6 },
        Outcome::Removed(5),
    ];
    vec![
        FromStore::Opened { attempt: 5, pipe },
        FromStore::Resumed { pipe },
        FromStore::Answered { through: 9, outcomes: (1..).zip(outcomes).collect() },
        FromStore::Deliver { consumer, number: 5, delivery },
        FromStore::Cancelled { consumer },
        FromStore::Blocked(None),
        FromStore::Blocked(Some(BlockReason::Disk)),
        FromStore::Blocked(Some(BlockReason::Memory)),
        FromStore::Blocked(Some(BlockReason::Replicas)),
        FromStore::Closed { pipe },
    ]
}

fn packets() -> Vec<Packet> {
    let (gateway, body) = (GatewayId { node: 1, incarnation: 300, shard: 3 }, Bytes::from_static(b"body"));
    let link = LinkName { store: StoreId::Shared(4), from: Sender::Gateway(gateway), id: 5 };
    let transfers = LinkName { from: Sender::Store(StoreId::Shared(6)), ..link };
    let to = QueueRef { store: StoreId::Local(gateway), id: QueueId(6) };
    let mut packets = vec![
        Packet::Request(Addressee::Store(link.store), Request::Connect { link, epoch: 6 }),
        Packet::Request(Addressee::Shard(7), Request::Frames { link, frames: frames() }),
        Packet::Request(Addressee::Shard(7), Request::Disconnect { link: transfers }),
        Packet::Request(Addressee::Shard(7), Request::Reply { to, message: message(5_000) }),
        Packet::Response(5, Response::Connected { shard: 7 }),
        Packet::Response(5, Response::Events(events())),
        Packet::Response(5, Response::Returned(body.clone())),
        Packet::Response(5, Response::Broken),
    ];
    for service in
        [Service::Topology, Service::Management, Service::Store, Service::Gateway, Service::Streams]
    {
        let call = Request::Call { id: 5, service, body: body.clone() };
        packets.push(Packet::Request(Addressee::Partition([8; 16], 9), call));
    }
    packets
}

#[test]
fn the_encoding_changes_only_with_the_preface() {
    let frame = encode(&mut packets().into()).concat();
    assert_eq!(
        (PREFACE, frame.len(), crc32c::crc32c(&frame)),
        (&b"MRQ\x01"[..], 5_516, 3_316_947_124),
        "a new encoding needs a new preface, and brokers must still accept that of the previous release"
    );
    assert_eq!(decode(frame.into()), Ok(packets()));
}
