//! Encodes packets. It validates nothing, so tests can build invalid ones.

use super::kind::*;
use super::{Connect, Options, Packet, Publish, Version};
use crate::field::{Field, varint_bytes};
use crate::{Properties, Reason};

impl Packet<'_> {
    /// Append it to `out`. A CONNECT is written in the version that it names.
    pub fn encode(&self, version: Version, out: &mut Vec<u8>) {
        out.push(match self {
            Self::Publish(publish) => Publish::first_byte(publish.dup, publish.qos, publish.retain),
            _ => first_byte(self.kind()),
        });
        let start = out.len();
        self.write_body(version, out);
        let length = out.len() - start;
        length.write(out);
        out[start..].rotate_right(varint_bytes(length));
    }

    pub(crate) const fn kind(&self) -> u8 {
        match self {
            Self::Connect(_) => CONNECT,
            Self::ConnAck { .. } => CONNACK,
            Self::Publish(_) => PUBLISH,
            Self::PubAck(_) => PUBACK,
            Self::PubRec(_) => PUBREC,
            Self::PubRel(_) => PUBREL,
            Self::PubComp(_) => PUBCOMP,
            Self::Subscribe { .. } => SUBSCRIBE,
            Self::SubAck { .. } => SUBACK,
            Self::Unsubscribe { .. } => UNSUBSCRIBE,
            Self::UnsubAck { .. } => UNSUBACK,
            Self::PingReq => PINGREQ,
            Self::PingResp => PINGRESP,
            Self::Disconnect { .. } => DISCONNECT,
            Self::Auth { .. } => AUTH,
        }
    }

    fn write_body(&self, version: Version, out: &mut Vec<u8>) {
        match self {
            Self::Connect(connect) => write_connect(connect, out),
            Self::ConnAck { session_present, reason, properties } => {
                out.extend([u8::from(*session_present), reason.0]);
                properties.write(version, out);
            }
            Self::Publish(publish) => {
                publish.topic.write(out);
                if publish.qos > 0 {
                    publish.id.write(out);
                }
                publish.properties.write(version, out);
                out.extend_from_slice(publish.payload);
            }
            Self::PubAck(ack) | Self::PubRec(ack) | Self::PubRel(ack) | Self::PubComp(ack) => {
                ack.id.write(out);
                write_ending(ack.reason, ack.properties, version, out);
            }
            Self::Subscribe { id, properties, filters } => {
                id.write(out);
                properties.write(version, out);
                for &(filter, Options { qos, no_local, retain_as_published, retain_handling }) in filters {
                    filter.write(out);
                    let flags = u8::from(no_local) << 2 | u8::from(retain_as_published) << 3;
                    out.push(
                        qos | if version == Version::V5 { flags | (retain_handling as u8) << 4 } else { 0 },
                    );
                }
            }
            Self::Unsubscribe { id, properties, filters } => {
                id.write(out);
                properties.write(version, out);
                filters.iter().for_each(|filter| filter.write(out));
            }
            Self::UnsubAck { id, .. } if version != Version::V5 => id.write(out),
            Self::SubAck { id, properties, reasons } | Self::UnsubAck { id, properties, reasons } => {
                id.write(out);
                properties.write(version, out);
                out.extend_from_slice(reasons);
            }
            Self::PingReq | Self::PingResp => {}
            Self::Disconnect { reason, properties } | Self::Auth { reason, properties } => {
                write_ending(*reason, *properties, version, out);
            }
        }
    }
}

impl Publish<'_> {
    pub(crate) fn first_byte(dup: bool, qos: u8, retain: bool) -> u8 {
        PUBLISH << 4 | u8::from(dup) << 3 | qos << 1 | u8::from(retain)
    }
}

fn write_ending(reason: Reason, properties: Properties<'_>, version: Version, out: &mut Vec<u8>) {
    if version == Version::V5 && (reason != Reason::SUCCESS || !properties.0.is_empty()) {
        out.push(reason.0);
        if !properties.0.is_empty() {
            properties.write(version, out);
        }
    }
}

fn write_connect(connect: &Connect<'_>, out: &mut Vec<u8>) {
    let version = connect.version;
    let name = if version == Version::V31 { "MQIsdp" } else { "MQTT" };
    name.write(out);
    out.push(version as u8 | u8::from(connect.is_bridge) << 7);
    out.push(
        u8::from(connect.clean_start) << 1
            | connect.will.map_or(0, |will| 4 | will.qos << 3 | u8::from(will.retain) << 5)
            | u8::from(connect.password.is_some()) << 6
            | u8::from(connect.user.is_some()) << 7,
    );
    connect.keep_alive_s.write(out);
    connect.properties.write(version, out);
    connect.client_id.write(out);
    if let Some(will) = connect.will {
        will.properties.write(version, out);
        will.topic.write(out);
        will.payload.write(out);
    }
    for field in connect.user.map(str::as_bytes).into_iter().chain(connect.password) {
        field.write(out);
    }
}
