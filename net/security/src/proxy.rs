//! The PROXY protocol, versions 1 and 2: which peers may name a client's address, and their header.

use std::net::{IpAddr, SocketAddr};

use proxy_header::{ParseConfig, ProxyHeader};

use crate::Error;
use crate::acl::AddressRange;

/// The shortest header is `PROXY UNKNOWN\r\n`.
const BYTES_MIN: usize = 15;
const TEXT_BYTES_MAX: usize = 107;
/// A binary header has this many bytes before its addresses. The last two give the length of the rest.
const FIXED_BYTES: usize = 16;
const TEXT_START: &[u8] = b"PROXY ";
const BINARY_START: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";

/// The peers whose connections begin with a header.
#[derive(Debug, Clone, Default)]
pub struct Proxies(Vec<AddressRange>);

impl Proxies {
    /// From IP addresses and ranges.
    ///
    /// # Errors
    /// An entry is neither.
    pub fn new(sources: &[String]) -> Result<Self, Error> {
        let range = |text: &String| {
            let range = match text.parse::<IpAddr>().map(|it| it.to_canonical()) {
                Ok(address) => {
                    AddressRange::parse(&format!("{address}/{}", if address.is_ipv4() { 32 } else { 128 }))
                }
                Err(_) => AddressRange::parse(text),
            };
            range.ok_or_else(|| {
                Error(format!("{text} is neither an IP address nor a range such as 10.0.0.0/8"))
            })
        };
        sources.iter().map(range).collect::<Result<_, _>>().map(Self)
    }

    /// Whether a peer is one of them.
    #[must_use]
    pub fn contains(&self, peer: IpAddr) -> bool {
        self.0.iter().any(|range| range.contains(peer))
    }
}

/// What the first bytes of a connection say.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Header {
    /// The header has at least this many more bytes. 0 if it is complete.
    pub missing_bytes: usize,
    /// The client's address. `None` if the connection is the proxy's own, such as a health check.
    pub client: Option<SocketAddr>,
}

/// Read the start of a header. A caller that receives only the bytes that are missing reads none of the client's.
///
/// # Errors
/// It is no valid header.
pub fn parse(bytes: &[u8]) -> Result<Header, Error> {
    let begins = |start: &[u8]| bytes.iter().zip(start).all(|(found, expected)| found == expected);
    let size = match bytes {
        _ if !begins(TEXT_START) && !begins(BINARY_START) => {
            return Err(Error(
                "the connection begins with other bytes; enable the PROXY protocol in the proxy".to_owned(),
            ));
        }
        _ if bytes.len() < BYTES_MIN => BYTES_MIN,
        [b'P', .., b'\n'] => bytes.len(),
        [b'P', ..] => TEXT_BYTES_MAX.min(bytes.len() + 1),
        _ => {
            FIXED_BYTES
                + bytes
                    .get(FIXED_BYTES - 2..FIXED_BYTES)
                    .map_or(0, |it| usize::from(it[0]) << 8 | usize::from(it[1]))
        }
    };
    if bytes.len() < size {
        return Ok(Header { missing_bytes: size - bytes.len(), client: None });
    }
    let (header, _) = ProxyHeader::parse(bytes, ParseConfig::default())
        .map_err(|_| Error("the header is malformed".to_owned()))?;
    Ok(Header { missing_bytes: 0, client: header.proxied_address().map(|it| it.source) })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The client, and the bytes that are left for its protocol.
    fn read(stream: &[u8]) -> Option<(Option<String>, &[u8])> {
        let mut taken = 0;
        loop {
            match parse(stream.get(..taken)?).ok()? {
                Header { missing_bytes: 0, client } => {
                    return Some((client.map(|it| it.to_string()), &stream[taken..]));
                }
                Header { missing_bytes, .. } => taken += missing_bytes,
            }
        }
    }

    #[test]
    fn a_header_is_read_exactly() {
        let binary = |rest: &[u8]| [BINARY_START, rest].concat();
        for (header, client) in [
            (b"PROXY TCP4 10.1.2.3 10.0.0.1 4000 9092\r\n".to_vec(), Some("10.1.2.3:4000")),
            (b"PROXY TCP6 2001:db8::1 ::1 4000 9092\r\n".to_vec(), Some("[2001:db8::1]:4000")),
            (b"PROXY UNKNOWN\r\n".to_vec(), None),
            (binary(b"\x21\x11\0\x0c\x0a\x01\x02\x03\x0a\0\0\x01\x0f\xa0\x23\x84"), Some("10.1.2.3:4000")),
            (
                binary(b"\x21\x11\0\x10\x0a\x01\x02\x03\x0a\0\0\x01\x0f\xa0\x23\x84\xea\0\x01x"),
                Some("10.1.2.3:4000"),
            ),
            (binary(b"\x20\0\0\0"), None),
        ] {
            assert_eq!(
                read(&[&header[..], b"AMQP"].concat()),
                Some((client.map(str::to_owned), &b"AMQP"[..]))
            );
        }
    }

    #[test]
    fn other_bytes_are_refused() {
        let endless = [TEXT_START, &[b'x'; 200]].concat();
        for bytes in [&b"AMQP"[..], b"PROXY TCP4 10.1.2 10.0.0.1 1 2\r\n", &endless[..TEXT_BYTES_MAX]] {
            assert!(parse(bytes).is_err(), "{bytes:?}");
        }
    }

    #[test]
    fn only_listed_peers_are_proxies() {
        let proxies = Proxies::new(&["10.0.0.0/24".to_owned(), "::1".to_owned()]).unwrap();
        let found = ["10.0.0.9", "::ffff:10.0.0.9", "::1", "10.0.1.9"]
            .map(|it| proxies.contains(it.parse().unwrap()));
        assert_eq!(found, [true, true, true, false]);
        assert!(Proxies::new(&["proxy.example".to_owned()]).is_err());
    }
}
