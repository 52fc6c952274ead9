//! Reason codes, and the error that carries one.

use std::borrow::Cow;
use std::fmt;

use crate::packet::kind::*;

/// A reason code of MQTT 5. In a decoded CONNACK of an older version, it is the return code.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Reason(pub u8);

macro_rules! reasons {
    ($($code:literal $name:ident $text:literal)*) => {
        impl Reason {
            $(#[doc = $text] pub const $name: Self = Self($code);)*

            /// Its name in the standard.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self.0 {
                    $($code => $text,)*
                    _ => "Other",
                }
            }
        }
    };
}

reasons! {
    0x00 SUCCESS "Success"
    0x04 DISCONNECT_WITH_WILL "Disconnect with Will Message"
    0x10 NO_MATCHING_SUBSCRIBERS "No matching subscribers"
    0x11 NO_SUBSCRIPTION_EXISTED "No subscription existed"
    0x80 UNSPECIFIED "Unspecified error"
    0x81 MALFORMED_PACKET "Malformed Packet"
    0x82 PROTOCOL_ERROR "Protocol Error"
    0x83 IMPLEMENTATION_SPECIFIC "Implementation specific error"
    0x84 UNSUPPORTED_VERSION "Unsupported Protocol Version"
    0x85 CLIENT_ID_INVALID "Client Identifier not valid"
    0x86 BAD_CREDENTIALS "Bad User Name or Password"
    0x87 NOT_AUTHORIZED "Not authorized"
    0x88 SERVER_UNAVAILABLE "Server unavailable"
    0x89 SERVER_BUSY "Server busy"
    0x8B SHUTTING_DOWN "Server shutting down"
    0x8C BAD_AUTHENTICATION_METHOD "Bad authentication method"
    0x8D KEEP_ALIVE_TIMEOUT "Keep Alive timeout"
    0x8E SESSION_TAKEN_OVER "Session taken over"
    0x8F TOPIC_FILTER_INVALID "Topic Filter invalid"
    0x90 TOPIC_NAME_INVALID "Topic Name invalid"
    0x91 PACKET_ID_IN_USE "Packet Identifier in use"
    0x92 PACKET_ID_NOT_FOUND "Packet Identifier not found"
    0x93 RECEIVE_MAXIMUM_EXCEEDED "Receive Maximum exceeded"
    0x94 TOPIC_ALIAS_INVALID "Topic Alias invalid"
    0x95 PACKET_TOO_LARGE "Packet too large"
    0x97 QUOTA_EXCEEDED "Quota exceeded"
    0x98 ADMINISTRATIVE_ACTION "Administrative action"
    0x99 PAYLOAD_FORMAT_INVALID "Payload format invalid"
    0x9F CONNECTION_RATE_EXCEEDED "Connection rate exceeded"
    0xA0 MAXIMUM_CONNECT_TIME "Maximum connect time"
}

impl Reason {
    /// Whether it reports a failure.
    #[must_use]
    pub const fn is_error(self) -> bool {
        self.0 >= 0x80
    }

    /// Whether the standard lists it for a packet type.
    pub(crate) const fn is_allowed_in(self, kind: u8) -> bool {
        matches!(
            (kind, self.0),
            (_, 0)
                | (CONNACK, 0x80..=0x8A | 0x8C | 0x90 | 0x95 | 0x97 | 0x99..=0x9D | 0x9F)
                | (PUBACK | PUBREC, 0x10 | 0x80 | 0x83 | 0x87 | 0x90 | 0x91 | 0x97 | 0x99)
                | (PUBREL | PUBCOMP, 0x92)
                | (SUBACK, 1 | 2 | 0x80 | 0x83 | 0x87 | 0x8F | 0x91 | 0x97 | 0x9E | 0xA1 | 0xA2)
                | (UNSUBACK, 0x11 | 0x80 | 0x83 | 0x87 | 0x8F | 0x91)
                | (DISCONNECT, 0x04 | 0x80..=0x83 | 0x87 | 0x89 | 0x8B | 0x8D..=0x90 | 0x93..=0xA2)
                | (AUTH, 0x18 | 0x19)
        )
    }

    /// This error code, or Unspecified error if the packet type does not have it.
    pub(crate) const fn for_packet(self, kind: u8) -> Self {
        if self.is_allowed_in(kind) { self } else { Self::UNSPECIFIED }
    }

    /// An error with this code and an explanation for the client.
    #[cold]
    pub fn because(self, text: impl Into<Cow<'static, str>>) -> Error {
        Error { reason: self, text: text.into() }
    }
}

impl fmt::Debug for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (0x{:02X})", self.name(), self.0)
    }
}

/// Why a packet is refused or a connection is closed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason:?}: {text}")]
pub struct Error {
    /// The code for the client.
    pub reason: Reason,
    /// The Reason String.
    pub text: Cow<'static, str>,
}

#[inline]
pub(crate) fn require(holds: bool, reason: Reason, text: &'static str) -> Result<(), Error> {
    if holds { Ok(()) } else { Err(reason.because(text)) }
}
