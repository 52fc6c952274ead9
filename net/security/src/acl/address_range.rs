//! A range of addresses in CIDR notation, as the host of an ACL (KIP-1276).

use std::net::IpAddr;

/// The addresses of one family that share a prefix.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AddressRange {
    network: IpAddr,
    prefix_bits: u32,
}

impl AddressRange {
    /// Read `10.0.0.0/8` or `2001:db8::/32`. As in Kafka, bits after the prefix are ignored.
    ///
    /// An IPv4-mapped network is refused: IPv4 clients are matched by their IPv4 address, so it would contain none of them.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (network, prefix) = text.split_once('/')?;
        let (network, prefix_bits): (IpAddr, u32) = (network.parse().ok()?, prefix.parse().ok()?);
        let is_valid = prefix.bytes().all(|byte| byte.is_ascii_digit())
            && prefix_bits <= if network.is_ipv4() { 32 } else { 128 }
            && network == network.to_canonical();
        is_valid.then_some(Self { network, prefix_bits })
    }

    /// Its first address, and the first one after it.
    pub(super) fn edges(self) -> [IpAddr; 2] {
        match self.network {
            IpAddr::V4(network) => {
                let hosts = u32::MAX.checked_shr(self.prefix_bits).unwrap_or(0);
                let bits = network.to_bits();
                [bits & !hosts, (bits | hosts).wrapping_add(1)].map(|it| IpAddr::V4(it.into()))
            }
            IpAddr::V6(network) => {
                let hosts = u128::MAX.checked_shr(self.prefix_bits).unwrap_or(0);
                let bits = network.to_bits();
                [bits & !hosts, (bits | hosts).wrapping_add(1)].map(|it| IpAddr::V6(it.into()))
            }
        }
    }

    pub(super) fn of_one(address: IpAddr) -> Self {
        let network = address.to_canonical();
        Self { network, prefix_bits: if network.is_ipv4() { 32 } else { 128 } }
    }

    /// Whether a client at `address` is in the range.
    #[must_use]
    pub fn contains(self, address: IpAddr) -> bool {
        let common_bits = match (self.network, address.to_canonical()) {
            (IpAddr::V4(network), IpAddr::V4(address)) => {
                (network.to_bits() ^ address.to_bits()).leading_zeros()
            }
            (IpAddr::V6(network), IpAddr::V6(address)) => {
                (network.to_bits() ^ address.to_bits()).leading_zeros()
            }
            _ => return false,
        };
        common_bits >= self.prefix_bits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_contains_the_addresses_of_its_family_with_its_prefix() {
        for (range, address, expected) in [
            ("10.0.0.0/8", "10.0.0.0", true),
            ("10.0.0.0/8", "10.255.255.255", true),
            ("10.0.0.0/8", "11.0.0.0", false),
            ("10.0.0.0/8", "::ffff:10.1.2.3", true),
            ("10.1.2.3/30", "10.1.2.0", true),
            ("10.1.2.3/30", "10.1.2.4", false),
            ("10.1.2.3/32", "10.1.2.3", true),
            ("10.1.2.3/32", "10.1.2.2", false),
            ("0.0.0.0/0", "255.0.0.1", true),
            ("0.0.0.0/0", "::1", false),
            ("2001:db8::/32", "2001:db8:ffff::1", true),
            ("2001:db8::/32", "2001:db9::", false),
            ("::/0", "10.0.0.1", false),
            ("::1/128", "::1", true),
        ] {
            let found = AddressRange::parse(range).unwrap().contains(address.parse().unwrap());
            assert_eq!(found, expected, "{address} in {range}");
        }
    }

    #[test]
    fn the_edges_are_the_first_addresses_inside_and_after() {
        for (range, expected) in [
            ("10.1.2.3/30", ["10.1.2.0", "10.1.2.4"]),
            ("10.1.2.3/32", ["10.1.2.3", "10.1.2.4"]),
            ("10.1.2.3/0", ["0.0.0.0"; 2]),
            ("2001:db8::1/32", ["2001:db8::", "2001:db9::"]),
        ] {
            assert_eq!(AddressRange::parse(range).unwrap().edges().map(|it| it.to_string()), expected);
        }
    }

    #[test]
    fn other_texts_are_no_ranges() {
        for text in [
            "*",
            "10.0.0.1",
            "10.0.0.0/",
            "10.0.0.0/33",
            "10.0.0.0/+8",
            "::/129",
            "a.example/8",
            "::ffff:10.0.0.0/104",
        ] {
            assert_eq!(AddressRange::parse(text), None, "{text}");
        }
    }
}
