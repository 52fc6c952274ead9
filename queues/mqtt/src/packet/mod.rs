//! The control packets of both directions, as views of their bytes.
#![expect(missing_docs, reason = "variants and fields are named as in the standard")]

mod decode;
mod encode;
#[cfg(test)]
mod tests;

use crate::{Properties, Reason};

/// Packet types.
pub(crate) mod kind {
    /// Not a packet: the will inside a CONNECT, which has its own properties.
    pub(crate) const WILL: u8 = 0;
    pub(crate) const CONNECT: u8 = 1;
    pub(crate) const CONNACK: u8 = 2;
    pub(crate) const PUBLISH: u8 = 3;
    pub(crate) const PUBACK: u8 = 4;
    pub(crate) const PUBREC: u8 = 5;
    pub(crate) const PUBREL: u8 = 6;
    pub(crate) const PUBCOMP: u8 = 7;
    pub(crate) const SUBSCRIBE: u8 = 8;
    pub(crate) const SUBACK: u8 = 9;
    pub(crate) const UNSUBSCRIBE: u8 = 10;
    pub(crate) const UNSUBACK: u8 = 11;
    pub(crate) const PINGREQ: u8 = 12;
    pub(crate) const PINGRESP: u8 = 13;
    pub(crate) const DISCONNECT: u8 = 14;
    pub(crate) const AUTH: u8 = 15;

    /// The first byte of any packet but PUBLISH.
    pub(crate) const fn first_byte(kind: u8) -> u8 {
        kind << 4 | if matches!(kind, PUBREL | SUBSCRIBE | UNSUBSCRIBE) { 2 } else { 0 }
    }
}

/// A protocol version, with its level as the discriminant.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Version {
    V31 = 3,
    #[default]
    V311 = 4,
    V5 = 5,
}

impl Version {
    /// Its usual name, such as `3.1.1`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::V31 => "3.1",
            Self::V311 => "3.1.1",
            Self::V5 => "5",
        }
    }
}

/// A control packet. Fields that a version lacks are empty when decoded, and ignored when encoded.
///
/// ```
/// use mqtt::{Packet, Publish, Version};
///
/// let packet = Packet::Publish(Publish { topic: "a/b", payload: b"21.5", ..Publish::default() });
/// let mut bytes = Vec::new();
/// packet.encode(Version::V5, &mut bytes);
/// assert_eq!(Packet::read(&mut &bytes[..], Version::V5, 1 << 20), Ok(Some(packet)));
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Packet<'a> {
    Connect(Box<Connect<'a>>),
    ConnAck { session_present: bool, reason: Reason, properties: Properties<'a> },
    Publish(Publish<'a>),
    PubAck(Ack<'a>),
    PubRec(Ack<'a>),
    PubRel(Ack<'a>),
    PubComp(Ack<'a>),
    Subscribe { id: u16, properties: Properties<'a>, filters: Vec<(&'a str, Options)> },
    SubAck { id: u16, properties: Properties<'a>, reasons: &'a [u8] },
    Unsubscribe { id: u16, properties: Properties<'a>, filters: Vec<&'a str> },
    UnsubAck { id: u16, properties: Properties<'a>, reasons: &'a [u8] },
    PingReq,
    PingResp,
    Disconnect { reason: Reason, properties: Properties<'a> },
    Auth { reason: Reason, properties: Properties<'a> },
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Connect<'a> {
    pub version: Version,
    /// The high bit of the protocol level, which a Mosquitto bridge sets.
    pub is_bridge: bool,
    pub clean_start: bool,
    pub keep_alive_s: u16,
    pub properties: Properties<'a>,
    pub client_id: &'a str,
    pub will: Option<Will<'a>>,
    pub user: Option<&'a str>,
    pub password: Option<&'a [u8]>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Will<'a> {
    pub qos: u8,
    pub retain: bool,
    pub properties: Properties<'a>,
    pub topic: &'a str,
    pub payload: &'a [u8],
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Publish<'a> {
    pub dup: bool,
    pub qos: u8,
    pub retain: bool,
    pub topic: &'a str,
    /// 0 at QoS 0.
    pub id: u16,
    pub properties: Properties<'a>,
    pub payload: &'a [u8],
}

/// The body of PUBACK, PUBREC, PUBREL and PUBCOMP.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Ack<'a> {
    pub id: u16,
    pub reason: Reason,
    pub properties: Properties<'a>,
}

impl From<u16> for Ack<'_> {
    fn from(id: u16) -> Self {
        Self { id, ..Self::default() }
    }
}

/// The options of a subscription.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Options {
    pub qos: u8,
    pub no_local: bool,
    pub retain_as_published: bool,
    pub retain_handling: RetainHandling,
}

/// When a subscription gets the retained messages.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RetainHandling {
    #[default]
    Always,
    IfNew,
    Never,
}
