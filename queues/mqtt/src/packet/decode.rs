//! Decodes packets, and checks all that does not depend on the state of a connection.

use super::kind::*;
use super::{Ack, Connect, Options, Packet, Publish, RetainHandling, Version, Will};
use crate::field::{Field, read, read_varint};
use crate::reason::require;
use crate::{Error, Properties, Reason, topic};

/// The most filters in one SUBSCRIBE or UNSUBSCRIBE.
const FILTERS_MAX: usize = 10_000;

const MALFORMED: Reason = Reason::MALFORMED_PACKET;

impl<'a> Packet<'a> {
    /// Take one packet off `input`, or nothing if it is incomplete. A CONNECT is read in the version that it names.
    ///
    /// # Errors
    /// It is invalid, or its header announces more than `bytes_max`.
    #[inline]
    pub fn read(input: &mut &'a [u8], version: Version, bytes_max: usize) -> Result<Option<Self>, Error> {
        let Some((&first, mut rest)) = input.split_first() else { return Ok(None) };
        let Some(length) = read_varint(&mut rest, version == Version::V5)? else { return Ok(None) };
        let bytes = input.len() - rest.len() + length;
        if bytes > bytes_max {
            let text = format!("the packet has {bytes} bytes, but the limit is {bytes_max}");
            return Err(Reason::PACKET_TOO_LARGE.because(text));
        }
        let Some(body) = rest.split_off(..length) else { return Ok(None) };
        *input = rest;
        if first >> 4 == PUBLISH {
            return Ok(Some(Self::Publish(read_publish(first, body, version)?)));
        }
        Self::decode(first, body, version).map(Some)
    }

    fn decode(first: u8, mut body: &'a [u8], version: Version) -> Result<Self, Error> {
        let (kind, rest) = (first >> 4, &mut body);
        // MQTT 3.1 sets DUP on a repeated PUBREL, SUBSCRIBE or UNSUBSCRIBE, and does not reserve the other flags.
        let has_valid_flags = first == first_byte(kind) || version == Version::V31;
        require(has_valid_flags, MALFORMED, "the reserved flags of the fixed header are wrong")?;
        let properties = |rest: &mut &'a [u8]| Properties::read(rest, version, kind);
        let ack = |rest: &mut &'a [u8]| {
            let id = read_id(rest)?;
            read_ending(rest, version, kind).map(|(reason, properties)| Ack { id, reason, properties })
        };
        // The standard names no code for this. Mosquitto's differs from that for other packets.
        let lacks_id = matches!(kind, SUBSCRIBE | UNSUBSCRIBE) && rest.starts_with(&[0, 0]);
        require(!lacks_id, MALFORMED, "the packet identifier is 0")?;
        let packet = match kind {
            CONNECT => Self::Connect(Box::new(read_connect(rest)?)),
            CONNACK => Self::ConnAck {
                session_present: read(rest)?,
                reason: Reason(read(rest)?),
                properties: properties(rest)?,
            },
            PUBACK => Self::PubAck(ack(rest)?),
            PUBREC => Self::PubRec(ack(rest)?),
            PUBREL => Self::PubRel(ack(rest)?),
            PUBCOMP => Self::PubComp(ack(rest)?),
            SUBSCRIBE => Self::Subscribe {
                id: read_id(rest)?,
                properties: properties(rest)?,
                filters: read_filters(rest, |filter, rest| {
                    Ok((filter, read_options(rest, filter, version)?))
                })?,
            },
            UNSUBSCRIBE => Self::Unsubscribe {
                id: read_id(rest)?,
                properties: properties(rest)?,
                filters: read_filters(rest, |filter, _| Ok(filter))?,
            },
            SUBACK => {
                return Ok(Self::SubAck { id: read_id(rest)?, properties: properties(rest)?, reasons: body });
            }
            UNSUBACK => {
                let (id, properties) = (read_id(rest)?, properties(rest)?);
                let reasons = if version == Version::V5 { std::mem::take(rest) } else { &[] };
                Self::UnsubAck { id, properties, reasons }
            }
            PINGREQ => Self::PingReq,
            PINGRESP => Self::PingResp,
            DISCONNECT => {
                let (reason, properties) = read_ending(rest, version, kind)?;
                Self::Disconnect { reason, properties }
            }
            AUTH if version == Version::V5 => {
                let (reason, properties) = read_ending(rest, version, kind)?;
                Self::Auth { reason, properties }
            }
            _ => return Err(Reason::PROTOCOL_ERROR.because(format!("packet type {kind} is reserved"))),
        };
        require(body.is_empty(), MALFORMED, "the packet has bytes after its last field")?;
        Ok(packet)
    }
}

impl Version {
    /// The version in the first bytes of a CONNECT, or `None` if they have not all arrived.
    pub(crate) fn of_connect(input: &[u8]) -> Result<Option<Self>, Error> {
        /// The name `MQIsdp` with its length, and the level. Every valid CONNECT is longer.
        const START_BYTES: usize = 9;
        let Some((&first, mut rest)) = input.split_first() else { return Ok(None) };
        require(first == first_byte(CONNECT), Reason::PROTOCOL_ERROR, "the first packet is not CONNECT")?;
        let start = read_varint(&mut rest, false)?.and_then(|length| rest.get(..length.min(START_BYTES)));
        start.map(|mut start| Ok(read_protocol(&mut start)?.0)).transpose()
    }
}

fn read_protocol(rest: &mut &[u8]) -> Result<(Version, bool), Error> {
    let (name, level): (&[u8], u8) = (read(rest)?, read(rest)?);
    let version = match (name, level) {
        (b"MQIsdp", 3 | 0x83) => Version::V31,
        (b"MQTT", 4 | 0x84) => Version::V311,
        (b"MQTT", 5) => Version::V5,
        (b"MQTT" | b"MQIsdp", _) => {
            return Err(Reason::UNSUPPORTED_VERSION.because(format!("protocol level {level} is unknown")));
        }
        _ => return Err(Reason::PROTOCOL_ERROR.because("the protocol name is not MQTT")),
    };
    Ok((version, level >= 0x80))
}

fn read_connect<'a>(rest: &mut &'a [u8]) -> Result<Connect<'a>, Error> {
    let (version, is_bridge) = read_protocol(rest)?;
    let flags = u8::read(rest)?;
    let [reserved, clean_start, has_will, retain, has_password, has_user] =
        [0x01, 0x02, 0x04, 0x20, 0x40, 0x80].map(|bit| flags & bit != 0);
    let qos = flags >> 3 & 3;
    require(qos < 3, MALFORMED, "the QoS of the will is 3")?;
    if version != Version::V31 {
        require(!reserved, MALFORMED, "the reserved flag of CONNECT is set")?;
        require(has_will || qos == 0 && !retain, MALFORMED, "Will QoS or Will Retain is set without a will")?;
    }
    require(has_user || !has_password || version == Version::V5, MALFORMED, "a password needs a user name")?;
    // MQTT 3.1 lets the packet end before credentials that its flags announce.
    let continues = |rest: &[u8]| version != Version::V31 || !rest.is_empty();
    let read_will = |rest: &mut &'a [u8]| {
        let properties = Properties::read(rest, version, WILL)?;
        let will = Will { qos, retain, properties, topic: read(rest)?, payload: read(rest)? };
        topic::check_name(will.topic).map(|()| will)
    };
    Ok(Connect {
        version,
        is_bridge,
        clean_start,
        keep_alive_s: read(rest)?,
        properties: Properties::read(rest, version, CONNECT)?,
        client_id: read(rest)?,
        will: has_will.then(|| read_will(rest)).transpose()?,
        user: (has_user && continues(rest)).then(|| read(rest)).transpose()?,
        password: (has_password && continues(rest)).then(|| read(rest)).transpose()?,
    })
}

#[inline]
fn read_publish(first: u8, mut rest: &[u8], version: Version) -> Result<Publish<'_>, Error> {
    let (dup, qos, retain) = (first & 8 != 0, first >> 1 & 3, first & 1 != 0);
    require(qos < 3, MALFORMED, "the QoS is 3")?;
    require(qos > 0 || !dup, MALFORMED, "DUP is set at QoS 0")?;
    let topic: &str = read(&mut rest)?;
    let id = if qos > 0 { read_id(&mut rest)? } else { 0 };
    let properties = Properties::read(&mut rest, version, PUBLISH)?;
    if !topic.is_empty() || !properties.iter().any(|it| matches!(it, crate::Property::TopicAlias(_))) {
        topic::check_name(topic)?;
    }
    Ok(Publish { dup, qos, retain, topic, id, properties, payload: rest })
}

#[inline]
fn read_id(rest: &mut &[u8]) -> Result<u16, Error> {
    let id = read(rest)?;
    require(id != 0, Reason::PROTOCOL_ERROR, "the packet identifier is 0").map(|()| id)
}

/// A reason code and properties, each of which may be left out.
#[inline]
fn read_ending<'a>(
    rest: &mut &'a [u8],
    version: Version,
    kind: u8,
) -> Result<(Reason, Properties<'a>), Error> {
    if version != Version::V5 || rest.is_empty() {
        return Ok((Reason::SUCCESS, Properties::NONE));
    }
    let reason = Reason(read(rest)?);
    require(
        reason.is_allowed_in(kind),
        Reason::PROTOCOL_ERROR,
        "the reason code is not allowed in this packet",
    )?;
    Ok((reason, if rest.is_empty() { Properties::NONE } else { Properties::read(rest, version, kind)? }))
}

fn read_filters<'a, T>(
    rest: &mut &'a [u8],
    finish: impl Fn(&'a str, &mut &'a [u8]) -> Result<T, Error>,
) -> Result<Vec<T>, Error> {
    require(!rest.is_empty(), Reason::PROTOCOL_ERROR, "the packet has no topic filter")?;
    let mut filters = Vec::new();
    while !rest.is_empty() {
        if filters.len() == FILTERS_MAX {
            return Err(
                Reason::QUOTA_EXCEEDED.because(format!("the packet has more than {FILTERS_MAX} filters"))
            );
        }
        let filter = read(rest)?;
        topic::check_filter(filter)?;
        filters.push(finish(filter, rest)?);
    }
    Ok(filters)
}

fn read_options(rest: &mut &[u8], filter: &str, version: Version) -> Result<Options, Error> {
    let byte = u8::read(rest)?;
    let reserved = if version == Version::V5 { 0xC0 } else { 0xFC };
    require(byte & reserved == 0, MALFORMED, "reserved bits of the subscription options are set")?;
    let (qos, no_local, retain_as_published) = (byte & 3, byte & 4 != 0, byte & 8 != 0);
    require(qos < 3, Reason::PROTOCOL_ERROR, "the QoS is 3")?;
    let is_shared = topic::split_share(filter).0.is_some();
    require(!(no_local && is_shared), Reason::PROTOCOL_ERROR, "a shared subscription cannot be No Local")?;
    let retain_handling = match byte >> 4 {
        0 => RetainHandling::Always,
        1 => RetainHandling::IfNew,
        2 => RetainHandling::Never,
        _ => return Err(Reason::PROTOCOL_ERROR.because("Retain Handling is 3")),
    };
    Ok(Options { qos, no_local, retain_as_published, retain_handling })
}
