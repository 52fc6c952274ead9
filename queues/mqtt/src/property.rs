//! The properties of MQTT 5.

use std::{fmt, iter};

use crate::field::{Field, read, read_bytes};
use crate::packet::kind::*;
use crate::{Error, Reason, Version, topic};

/// An encoded list of properties, without its length.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Properties<'a>(pub &'a [u8]);

macro_rules! properties {
    ($($id:literal $name:ident($value:ty) in $packets:pat,)*) => {
        /// One property.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Property<'a> {
            $(#[doc = concat!("Identifier ", $id, ".")] $name($value),)*
        }

        impl<'a> Property<'a> {
            fn read(rest: &mut &'a [u8]) -> Result<Self, Error> {
                match u8::read(rest)? {
                    $($id => read(rest).map(Self::$name),)*
                    id => Err(Reason::MALFORMED_PACKET.because(format!("property 0x{id:02X} is unknown"))),
                }
            }

            /// Append it to a list.
            #[inline]
            pub fn encode(self, out: &mut Vec<u8>) {
                match self {
                    $(Self::$name(value) => {
                        out.push($id);
                        value.write(out);
                    })*
                }
            }

            const fn name(self) -> &'static str {
                match self {
                    $(Self::$name(_) => stringify!($name),)*
                }
            }

            const fn is_allowed_in(self, kind: u8) -> bool {
                matches!((self, kind), $((Self::$name(_), $packets))|*)
            }
        }
    };
}

properties! {
    0x01 PayloadIsUtf8(bool) in PUBLISH | WILL,
    0x02 MessageExpiry(u32) in PUBLISH | WILL,
    0x03 ContentType(&'a str) in PUBLISH | WILL,
    0x08 ResponseTopic(&'a str) in PUBLISH | WILL,
    0x09 CorrelationData(&'a [u8]) in PUBLISH | WILL,
    0x0B SubscriptionId(usize) in PUBLISH | SUBSCRIBE,
    0x11 SessionExpiry(u32) in CONNECT | CONNACK | DISCONNECT,
    0x12 AssignedClientId(&'a str) in CONNACK,
    0x13 ServerKeepAlive(u16) in CONNACK,
    0x15 AuthenticationMethod(&'a str) in CONNECT | CONNACK | AUTH,
    0x16 AuthenticationData(&'a [u8]) in CONNECT | CONNACK | AUTH,
    0x17 RequestProblemInformation(bool) in CONNECT,
    0x18 WillDelay(u32) in WILL,
    0x19 RequestResponseInformation(bool) in CONNECT,
    0x1A ResponseInformation(&'a str) in CONNACK,
    0x1C ServerReference(&'a str) in CONNACK | DISCONNECT,
    0x1F ReasonString(&'a str) in CONNACK | PUBACK..=PUBCOMP | SUBACK | UNSUBACK | DISCONNECT | AUTH,
    0x21 ReceiveMaximum(u16) in CONNECT | CONNACK,
    0x22 TopicAliasMaximum(u16) in CONNECT | CONNACK,
    0x23 TopicAlias(u16) in PUBLISH,
    0x24 MaximumQos(u8) in CONNACK,
    0x25 RetainAvailable(bool) in CONNACK,
    0x26 User((&'a str, &'a str)) in _,
    0x27 MaximumPacketSize(u32) in CONNECT | CONNACK,
    0x28 WildcardsAvailable(bool) in CONNACK,
    0x29 SubscriptionIdsAvailable(bool) in CONNACK,
    0x2A SharedSubscriptionsAvailable(bool) in CONNACK,
}

impl Property<'_> {
    /// Encode a list, for use in [`Properties`].
    #[must_use]
    pub fn list(properties: &[Self]) -> Vec<u8> {
        let mut out = Vec::new();
        properties.iter().for_each(|property| property.encode(&mut out));
        out
    }

    fn check(self, kind: u8, is_repeated: bool) -> Result<(), Error> {
        let (reason, problem) = match self {
            _ if !self.is_allowed_in(kind) => (Reason::MALFORMED_PACKET, "is not allowed in this packet"),
            Self::SubscriptionId(0) | Self::ReceiveMaximum(0) | Self::MaximumPacketSize(0) => {
                (Reason::PROTOCOL_ERROR, "must not be 0")
            }
            Self::ResponseTopic(name) if topic::check_name(name).is_err() => {
                (Reason::PROTOCOL_ERROR, "must not be empty or contain a wildcard")
            }
            Self::User(_) => return Ok(()),
            Self::SubscriptionId(_) if kind == PUBLISH => return Ok(()),
            _ if is_repeated => (Reason::PROTOCOL_ERROR, "occurs twice"),
            _ => return Ok(()),
        };
        Err(reason.because(format!("property {} {problem}", self.name())))
    }
}

impl<'a> Properties<'a> {
    /// The empty list.
    pub const NONE: Self = Self(&[]);

    /// Read and validate the list in a packet of type `kind`. Older versions have none.
    #[inline]
    pub(crate) fn read(rest: &mut &'a [u8], version: Version, kind: u8) -> Result<Self, Error> {
        let length = if version == Version::V5 { read(rest)? } else { 0 };
        let list = read_bytes(rest, length)?;
        let (mut unread, mut seen) = (list, 0_u64);
        while let Some(id) = unread.first() {
            let property = Property::read(&mut unread)?;
            property.check(kind, seen & 1 << id != 0)?;
            seen |= 1 << id;
        }
        Ok(Self(list))
    }

    pub(crate) fn write(self, version: Version, out: &mut Vec<u8>) {
        if version == Version::V5 {
            self.0.len().write(out);
            out.extend_from_slice(self.0);
        }
    }

    /// The properties in their order, up to the first malformed one.
    pub fn iter(mut self) -> impl Iterator<Item = Property<'a>> {
        iter::from_fn(move || if self.0.is_empty() { None } else { Property::read(&mut self.0).ok() })
    }
}

impl fmt::Debug for Properties<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}
