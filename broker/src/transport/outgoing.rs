//! Connects to the brokers of other systems, within `millrace.link.allowed.hosts`.

use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::time::Duration;

use anyhow::{Context, anyhow};
use runtime::{Clock, Effects, Net};
use security::acl::AddressRange;

/// For the lookup, and for each address of a name.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Connect to the first address of `host` that is allowed and accepts.
pub(crate) async fn connect<E: Effects>(
    effects: &E,
    allowed: &[String],
    host: &str,
    port: u16,
) -> anyhow::Result<<E::Net as Net>::Stream> {
    let (clock, net) = (effects.clock(), effects.net());
    let addresses = match host.parse::<IpAddr>() {
        Ok(ip) => vec![SocketAddr::new(ip, port)],
        Err(_) => clock
            .finish_by(clock.now() + TIMEOUT, pin!(net.resolve(host, port)))
            .await
            .context("the DNS lookup timed out")??,
    };
    let mut error = anyhow!("the host is not in millrace.link.allowed.hosts");
    for address in addresses.into_iter().filter(|it| allows(allowed, host, it.ip())) {
        error = match clock.finish_by(clock.now() + TIMEOUT, pin!(net.connect(address))).await {
            Some(Ok(stream)) => return Ok(stream),
            Some(Err(error)) => error.into(),
            None => anyhow!("the connection attempt timed out"),
        };
    }
    Err(error)
}

/// Whether `address`, which `host` has resolved to, is allowed.
fn allows(allowed: &[String], host: &str, address: IpAddr) -> bool {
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
