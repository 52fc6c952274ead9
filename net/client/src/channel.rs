//! What carries requests: a socket with its TLS and SASL login, or a relay.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::{Duration, Instant};

use net::protocol::sasl_authenticate::SaslAuthenticateRequest;
use net::protocol::sasl_handshake::SaslHandshakeRequest;
use net::protocol::{ApiKey, ErrorCode};
use rustls::{ClientConnection, Stream};
use security::sasl::SaslClient;
use security::tls::TlsClient;

use crate::{Client, Error, Result, check};

/// Carries requests to the brokers of a cluster in place of sockets. The relay decides which user makes them.
pub trait Relay: std::fmt::Debug + Send + Sync {
    /// Send a request to the broker `node`, and return the response. Both frames include their size.
    ///
    /// # Errors
    /// What went wrong, as the rest of a sentence that begins with the broker's name.
    fn exchange(&self, node: i32, request: &[u8], timeout: Duration) -> Result<Vec<u8>, String>;

    /// Whether the broker `node` is this process. Then it supports every request, and is not asked for its versions.
    fn is_local(&self, node: i32) -> bool;
}

#[derive(Debug)]
pub(crate) enum Transport {
    Direct(Channel),
    Relayed(Arc<dyn Relay>, i32),
}

/// A socket, with or without TLS.
#[derive(Debug)]
pub(crate) struct Channel {
    pub(crate) socket: TcpStream,
    tls: Option<Box<ClientConnection>>,
}

impl Channel {
    /// The handshake is part of the first request. `address` is `HOST:PORT`.
    pub(crate) fn new(socket: TcpStream, address: &str, tls: Option<&TlsClient>) -> Result<Self, String> {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let tls =
            tls.map(|tls| tls.connect(host).map(Box::new)).transpose().map_err(|error| error.to_string())?;
        Ok(Self { socket, tls })
    }

    pub(crate) fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Some(tls) = &mut self.tls else { return self.socket.write_all(bytes) };
        let mut stream = Stream::new(&mut **tls, &mut self.socket);
        stream.write_all(bytes).and_then(|()| stream.flush()).map_err(explained)
    }
}

impl Read for Channel {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match &mut self.tls {
            Some(tls) => Stream::new(&mut **tls, &mut self.socket).read(buffer).map_err(explained),
            None => self.socket.read(buffer),
        }
    }
}

fn explained(error: io::Error) -> io::Error {
    if error.kind() != io::ErrorKind::InvalidData {
        return error;
    }
    let text = security::tls::describe(&error);
    let advice = match &text {
        text if text.contains("a CA in the trust store") => {
            "; set ssl.truststore.location to the CA that signed it"
        }
        text if text.contains("CertificateRequired") => {
            "; set ssl.keystore.location to your key and certificate"
        }
        text if text.contains("CertificateUnknown") => {
            "; the broker refuses your certificate, and its log says why"
        }
        _ => "",
    };
    io::Error::new(error.kind(), format!("could not be used over TLS: {text}{advice}"))
}

impl Client {
    pub(crate) fn log_in(&mut self, sasl: &SaslClient) -> Result<()> {
        let mechanism = sasl.mechanism().name();
        let handshake = self
            .offers(ApiKey::SaslHandshake, 1)
            .then(|| self.call(1, &SaslHandshakeRequest { mechanism }))
            .transpose()?;
        let Some(handshake) = handshake.filter(|it| it.error_code != ErrorCode::IllegalSaslState.code())
        else {
            return Err(Error::Invalid(format!(
                "{} does not use SASL: check security.protocol",
                self.address()
            )));
        };
        check(
            handshake.error_code,
            Some(&format!("the broker offers {}, but not {mechanism}", handshake.mechanisms.join(", "))),
        )?;
        let (mut login, first) = sasl.begin();
        let (mut next, mut lifetime_ms) = (Some(first), 0);
        while let Some(message) = next {
            let reply = self.call(1, &SaslAuthenticateRequest { auth_bytes: &message })?;
            check(reply.error_code, reply.error_message.as_deref())?;
            next = login.step(&reply.auth_bytes).map_err(|error| Error::Invalid(error.to_string()))?;
            lifetime_ms = reply.session_lifetime_ms.try_into().unwrap_or(0);
        }
        if lifetime_ms > 0 {
            self.renew_at = Instant::now().checked_add(Duration::from_millis(lifetime_ms / 2));
        }
        Ok(())
    }
}
