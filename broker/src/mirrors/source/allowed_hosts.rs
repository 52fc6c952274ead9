//! `millrace.link.allowed.hosts`.

use std::net::IpAddr;

use security::acl::AddressRange;

/// Whether a link may connect to `address`, which `host` has resolved to.
pub(super) fn allows(allowed: &[String], host: &str, address: IpAddr) -> bool {
    let (host, address) = (host.to_ascii_lowercase(), address.to_canonical());
    let matches = |entry: &String| {
        let entry = entry.to_ascii_lowercase();
        entry == host
            || entry.strip_prefix('*').is_some_and(|suffix| suffix.starts_with('.') && host.ends_with(suffix))
            || entry.parse() == Ok(address)
            || AddressRange::parse(&entry).is_some_and(|range| range.contains(address))
    };
    allowed.is_empty() || allowed.iter().any(matches)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_or_its_address_must_be_listed() {
        let allowed = ["Kafka", "*.example.com", "10.0.0.0/8", "::1"].map(str::to_owned);
        for (host, address, expected) in [
            ("kafka", "192.0.2.1", true),
            ("a.example.com", "192.0.2.1", true),
            ("badexample.com", "192.0.2.1", false),
            ("other", "::ffff:10.1.2.3", true),
            ("other", "::1", true),
            ("other", "127.0.0.1", false),
        ] {
            assert_eq!(allows(&allowed, host, address.parse().unwrap()), expected, "{host} {address}");
        }
    }
}
