//! The MQTT 3.1.1 packets that the loads use.

use anyhow::{Result, ensure};

use crate::wire::{len_u32, put_uvarint};

pub(super) const CONNECT: u8 = 0x10;
pub(super) const CONNACK: u8 = 0x20;
pub(super) const PUBLISH: u8 = 0x30;
pub(super) const PUBACK: u8 = 0x40;
pub(super) const PUBREC: u8 = 0x50;
pub(super) const PUBREL: u8 = 0x62;
pub(super) const PUBCOMP: u8 = 0x70;
pub(super) const SUBSCRIBE: u8 = 0x82;
pub(super) const SUBACK: u8 = 0x90;
pub(super) const PINGREQ: u8 = 0xc0;
pub(super) const PINGRESP: u8 = 0xd0;

const CLEAN_SESSION: u8 = 2;
const KEEP_ALIVE_S: u16 = 3600;

/// The first byte, and what follows the length.
pub(super) type Packet<'a> = (u8, &'a [u8]);

pub(super) fn put(out: &mut Vec<u8>, kind: u8, parts: &[&[u8]]) {
    out.push(kind);
    put_uvarint(out, len_u32(parts.iter().map(|it| it.len()).sum()));
    parts.iter().for_each(|it| out.extend_from_slice(it));
}

/// The packet id of the message with this number.
pub(super) fn id(number: u64) -> [u8; 2] {
    let [.., high, low] = (number % u64::from(u16::MAX) + 1).to_be_bytes();
    [high, low]
}

pub(super) fn string(text: &str) -> Result<Vec<u8>> {
    Ok([&u16::try_from(text.len())?.to_be_bytes(), text.as_bytes()].concat())
}

pub(super) fn put_connect(out: &mut Vec<u8>, client_id: &str, is_persistent: bool) -> Result<()> {
    let flags = if is_persistent { 0 } else { CLEAN_SESSION };
    put(out, CONNECT, &[&string("MQTT")?, &[4, flags], &KEEP_ALIVE_S.to_be_bytes(), &string(client_id)?]);
    Ok(())
}

/// Its packet id is 1.
pub(super) fn put_subscribe(out: &mut Vec<u8>, filter: &str, qos: u8) -> Result<()> {
    put(out, SUBSCRIBE, &[&[0, 1], &string(filter)?, &[qos]]);
    Ok(())
}

/// The first packet and its length, if all of it has arrived.
pub(super) fn parse(bytes: &[u8]) -> Result<Option<(Packet<'_>, usize)>> {
    let mut length = 0;
    for (index, byte) in bytes.iter().skip(1).enumerate() {
        ensure!(index < 4, "a packet's length has more than four bytes");
        length |= usize::from(byte & 0x7f) << (7 * index);
        if byte & 0x80 == 0 {
            let start = index + 2;
            return Ok(bytes.get(start..start + length).map(|body| ((bytes[0], body), start + length)));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_packet_is_parsed() {
        for (size, header) in [(0, 2), (127, 2), (128, 3), (16_384, 4)] {
            let (body, mut bytes) = (vec![7; size], Vec::new());
            put(&mut bytes, PUBLISH, &[&body]);
            assert_eq!(parse(&bytes).unwrap(), Some(((PUBLISH, &body[..]), header + size)));
            assert!((0..bytes.len()).all(|end| parse(&bytes[..end]).unwrap().is_none()));
        }
        assert!(parse(&[0xff; 6]).is_err());
    }
}
