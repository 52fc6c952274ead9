//! MQTT packets: valid ones decode to what was encoded, and whatever else decodes survives another round trip.

use mqtt::testing::{decoded, encoded};
use mqtt::{Ack, Connect, Options, Packet, Properties, Property, Publish, Reason, Version, Will};

use crate::Mutator;

pub(super) const VERSIONS: [Version; 4] = [Version::V31, Version::V311, Version::V5, Version::V5];
pub(super) const TOPICS: [&str; 6] = ["a", "a/é.b", "denied", "unsubscribed", "$delayed/5/a", "$SYS/a"];

pub(crate) fn case(mutator: &mut Mutator) {
    let version = *mutator.pick(&VERSIONS);
    let mut bytes = if mutator.below(4) == 0 { connect(mutator, version) } else { packet(mutator, version) };
    assert_eq!(encoded(&decoded(&bytes, version)[0], version), bytes);
    assert_eq!(Packet::read(&mut &bytes[..mutator.below(bytes.len())], version, 1000), Ok(None));
    mutator.mutate(&mut bytes);
    if let Ok(Some(packet)) = Packet::read(&mut &bytes[..], version, 1000) {
        assert_eq!(decoded(&encoded(&packet, version), version), [packet]);
    }
}

fn some_of(mutator: &mut Mutator, properties: &[Property<'_>]) -> Vec<u8> {
    Property::list(&properties.iter().copied().filter(|_| mutator.below(3) == 0).collect::<Vec<_>>())
}

fn message_properties(mutator: &mut Mutator, extra: Property<'_>) -> Vec<u8> {
    use Property::*;
    let name = *mutator.pick(&[
        "",
        "CC",
        "reply-to",
        "millrace-ttl-ms",
        "millrace-priority",
        "millrace-amqp",
        "millrace-path",
    ]);
    some_of(
        mutator,
        &[
            PayloadIsUtf8(true),
            MessageExpiry(1),
            ContentType("text"),
            extra,
            ResponseTopic("r/1.0"),
            CorrelationData(b"\xff"),
            User((name, "7")),
        ],
    )
}

pub(super) fn connect(mutator: &mut Mutator, version: Version) -> Vec<u8> {
    use Property::*;
    let properties = some_of(
        mutator,
        &[SessionExpiry(9), ReceiveMaximum(2), MaximumPacketSize(40), RequestProblemInformation(false)],
    );
    let will_properties = message_properties(mutator, WillDelay(3));
    let [clean_start, has_will, has_user] = [(); 3].map(|()| mutator.below(2) == 0);
    let connect = Connect {
        version,
        is_bridge: false,
        clean_start,
        keep_alive_s: 5,
        properties: Properties(&properties),
        client_id: if clean_start && has_user { "" } else { "c" },
        will: has_will.then_some(Will {
            qos: 1,
            retain: true,
            properties: Properties(&will_properties),
            topic: "w",
            payload: b"gone",
        }),
        user: has_user.then_some("user"),
        password: has_user.then_some(b"secret"),
    };
    encoded(&Packet::Connect(connect.into()), version)
}

pub(super) fn publish(mutator: &mut Mutator, version: Version) -> Vec<u8> {
    let properties = message_properties(mutator, Property::TopicAlias(2));
    let publish = Publish {
        dup: false,
        qos: *mutator.pick(&[0, 1, 2]),
        retain: mutator.below(3) == 0,
        topic: TOPICS[mutator.below(TOPICS.len()) * mutator.below(2)],
        id: *mutator.pick(&[1, 2, 3]),
        properties: Properties(&properties),
        payload: &[7; 150][..mutator.below(150)],
    };
    encoded(&Packet::Publish(publish), version)
}

/// A packet that a client may send on an open connection.
pub(super) fn packet(mutator: &mut Mutator, version: Version) -> Vec<u8> {
    let id = *mutator.pick(&[1, 2, 3, 32_769, 32_770]);
    let filter = *mutator.pick(&["#", "+/b", "a", "denied", "$share/g/#"]);
    let options = Options { qos: *mutator.pick(&[0, 1, 2]), ..Options::default() };
    let identifier = some_of(mutator, &[Property::SubscriptionId(200)]);
    let packet = match mutator.below(16) {
        0 => Packet::PubAck(id.into()),
        1 => Packet::PubRec(Ack { reason: Reason(*mutator.pick(&[0, 0, 0x80])), ..id.into() }),
        2 | 3 => Packet::PubRel(id.into()),
        4 => Packet::PubComp(id.into()),
        5..=7 => {
            Packet::Subscribe { id, properties: Properties(&identifier), filters: vec![(filter, options); 2] }
        }
        8 => Packet::Unsubscribe { id, properties: Properties::NONE, filters: vec![filter] },
        9 if id == 1 => {
            Packet::Disconnect { reason: Reason::DISCONNECT_WITH_WILL, properties: Properties::NONE }
        }
        9 => Packet::PingReq,
        _ => return publish(mutator, version),
    };
    encoded(&packet, version)
}
