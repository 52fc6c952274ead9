//! Kafka's UUID: 16 bytes, printed in base64url without padding (`org.apache.kafka.common.Uuid`).

use std::fmt;
use std::str::FromStr;

use base64::Engine;
use base64::alphabet::URL_SAFE;
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};

/// A 128-bit identifier of a topic, a directory or a cluster.
#[derive(
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Default,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
pub struct Uuid(pub [u8; 16]);

/// A log directory's identity (KIP-858): another disk has another, even in the same broker.
pub type DirectoryId = Uuid;

impl Uuid {
    /// Kafka's "no id".
    pub const ZERO: Self = Self([0; 16]);

    /// Whether this is [`Uuid::ZERO`].
    #[must_use]
    pub fn is_zero(self) -> bool {
        self == Self::ZERO
    }

    /// A version 4 identifier out of a source of random numbers.
    #[must_use]
    pub fn random(mut source: impl FnMut() -> u64) -> Self {
        let bits = (u128::from(source()) << 64) | u128::from(source());
        Self::from_random(bits.to_be_bytes())
    }

    /// A version 4 identifier from 128 random bits. Never one that prints with a leading dash, as
    /// Kafka avoids those too: command-line tools would take it for an option.
    #[must_use]
    pub fn from_random(mut bits: [u8; 16]) -> Self {
        bits[6] = (bits[6] & 0x0f) | 0x40;
        bits[8] = (bits[8] & 0x3f) | 0x80;
        // The first printed character is the top six bits; 62 prints as '-'.
        if bits[0] >> 2 == 62 {
            bits[0] &= 0x7f;
        }
        Self(bits)
    }
}

/// Like Java's decoder, it ignores the four spare bits of the last character.
const BASE64: GeneralPurpose = GeneralPurpose::new(&URL_SAFE, NO_PAD.with_decode_allow_trailing_bits(true));

impl fmt::Display for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&BASE64.encode(self.0))
    }
}

impl fmt::Debug for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Uuid({self})")
    }
}

/// The text is not a base64url UUID of 22 characters.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("not a base64url UUID of 22 characters: {0:?}")]
pub struct ParseUuidError(pub String);

impl FromStr for Uuid {
    type Err = ParseUuidError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let bad = || ParseUuidError(text.to_owned());
        let bytes = BASE64.decode(text.trim_end_matches('=')).map_err(|_| bad())?;
        bytes.try_into().map(Self).map_err(|_| bad())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_kafkas() {
        // Printed by org.apache.kafka.common.Uuid for the same bytes.
        for (bytes, text) in [
            ([0; 16], "AAAAAAAAAAAAAAAAAAAAAA"),
            ([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1], "AAAAAAAAAAAAAAAAAAAAAQ"),
            (*b"0123456789abcdef", "MDEyMzQ1Njc4OWFiY2RlZg"),
            ([255; 16], "_____________________w"),
        ] {
            assert_eq!(Uuid(bytes).to_string(), text);
            assert_eq!(text.parse(), Ok(Uuid(bytes)));
        }
        assert!("short".parse::<Uuid>().is_err());
        assert!("MDEyMzQ1Njc4OWFiY2Rl!g".parse::<Uuid>().is_err());
    }

    #[test]
    fn padding_and_spare_bits_are_ignored_and_nothing_else() {
        for (end, is_valid) in [
            ("Zg=", true),
            ("Zg===", true),
            ("Zv", true),
            ("Z", false),
            ("Z=", false),
            ("=g", false),
            ("ZgA", false),
            ("Zg\n", false),
            ("+g", false),
            ("/g", false),
            ("\u{fc}", false),
        ] {
            let parsed = format!("MDEyMzQ1Njc4OWFiY2Rl{end}").parse().ok();
            assert_eq!(parsed, is_valid.then_some(Uuid(*b"0123456789abcdef")), "{end}");
        }
    }

    #[test]
    fn random_ids_never_print_a_leading_dash() {
        for first in 0..=255u8 {
            let id = Uuid::from_random([first; 16]);
            assert!(!id.to_string().starts_with('-'), "{id}");
        }
    }
}
