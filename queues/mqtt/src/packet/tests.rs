use super::*;
use crate::field::{Field, varint_bytes};
use crate::testing::encoded;
use crate::topic;

#[test]
fn variable_byte_integers_at_their_boundaries() {
    let examples: [(usize, &[u8]); 6] = [
        (0, &[0]),
        (127, &[0x7F]),
        (128, &[0x80, 1]),
        (16_383, &[0xFF, 0x7F]),
        (16_384, &[0x80, 0x80, 1]),
        (268_435_455, &[0xFF, 0xFF, 0xFF, 0x7F]),
    ];
    for (value, mut bytes) in examples {
        let mut out = Vec::new();
        value.write(&mut out);
        assert_eq!((&out[..], varint_bytes(value)), (bytes, bytes.len()));
        assert_eq!(usize::read(&mut bytes), Ok(value));
    }
}

#[test]
fn older_versions_are_more_lenient() {
    let is_valid = |mut bytes: &[u8], version| Packet::read(&mut bytes, version, 100).is_ok();
    let versions = [Version::V31, Version::V311, Version::V5];
    assert_eq!(
        versions.map(|version| is_valid(b"\xc0\x80\0", version)),
        [true, true, false],
        "padded length"
    );
    assert_eq!(
        versions.map(|version| is_valid(b"\x6a\x02\0\x01", version)),
        [true, false, false],
        "PUBREL with DUP"
    );
}

#[test]
fn filter_count_is_bounded() {
    for (count, expected) in [(10_000, None), (10_001, Some(Reason::QUOTA_EXCEEDED))] {
        let bytes = encoded(
            &Packet::Unsubscribe { id: 1, properties: Properties::NONE, filters: vec!["a"; count] },
            Version::V5,
        );
        assert_eq!(
            Packet::read(&mut &bytes[..], Version::V5, 1 << 20).err().map(|error| error.reason),
            expected
        );
    }
}

#[test]
fn delayed_prefix() {
    assert_eq!(topic::split_delay("$delayed/15/a/b"), Ok((15_000, "a/b")));
    for name in
        ["$delayed/1", "$delayed/1/", "$delayed//a", "$delayed/-1/a", "$delayed/1.5/a", "$delayed/31622401/a"]
    {
        assert!(topic::split_delay(name).is_err(), "{name}");
    }
}
