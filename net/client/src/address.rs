//! Broker addresses as people write them.

use std::net::Ipv6Addr;

use crate::{Error, Result};

const DEFAULT_PORT: u16 = 9092;

/// Read `HOST:PORT`, `HOST` or `PLAINTEXT://HOST:PORT` as `HOST:PORT`.
pub(crate) fn parse(text: &str) -> Result<String> {
    let invalid =
        |problem: &str| Err(Error::Invalid(format!("cannot use the broker address {text}: {problem}")));
    let (scheme, rest) = text.split_once("://").unwrap_or(("", text));
    if ["SSL", "SASL", "TLS"].iter().any(|word| scheme.to_ascii_uppercase().contains(word)) {
        return invalid("set security.protocol in a file for --command-config");
    }
    if rest.parse::<Ipv6Addr>().is_ok() && rest.rsplit(':').next().is_some_and(|last| last.len() < 4) {
        return Ok(join(rest, DEFAULT_PORT.into()));
    }
    let (host, port) = match rest.rsplit_once(':').filter(|_| !rest.ends_with(']')) {
        Some((host, port)) => (host, port.parse().ok().filter(|port| *port != 0)),
        None => (rest, Some(DEFAULT_PORT)),
    };
    let is_host = !host.is_empty() && host.chars().all(|it| it.is_alphanumeric() || "._-:[]%".contains(it));
    match port {
        Some(port) if is_host => Ok(join(host, port.into())),
        _ => invalid("write HOST:PORT, without quotes or comments, and put commas between brokers"),
    }
}

/// `HOST:PORT`, with brackets around an IPv6 address.
pub(crate) fn join(host: &str, port: i32) -> String {
    if host.contains(':') && !host.starts_with('[') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read_or_refused_with_the_cause() {
        for (text, expected) in [
            ("kafka-1:19092", Ok("kafka-1:19092")),
            ("localhost", Ok("localhost:9092")),
            ("PLAINTEXT://10.0.0.1:1", Ok("10.0.0.1:1")),
            ("[::1]:1", Ok("[::1]:1")),
            ("[::1]", Ok("[::1]:9092")),
            ("::1", Ok("[::1]:9092")),
            ("::1:9093", Ok("[::1]:9093")),
            ("sasl_ssl://h:1", Err("set security.protocol")),
            ("\"h:1\"", Err("without quotes")),
            ("h:1 # test", Err("without quotes or comments")),
            ("a:1;b:1", Err("commas")),
            ("h:99999", Err("HOST:PORT")),
            (":1", Err("HOST:PORT")),
        ] {
            match (parse(text), expected) {
                (Ok(found), Ok(expected)) => assert_eq!(found, expected),
                (Err(found), Err(expected)) => assert!(found.to_string().contains(expected), "{found}"),
                (found, _) => panic!("{text}: {found:?}"),
            }
        }
    }
}
