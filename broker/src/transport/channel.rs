//! A socket, with or without TLS. One type for both keeps the code above it from being compiled twice.

use std::cell::RefCell;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::Either;
use runtime::sync::Semaphore;
use runtime::{Clock, DetachedStream, Disk, Effects, Net, Stream};
use security::Principal;
use security::tls::{TlsClient, TlsServer};

use super::Transport;
use super::tls::{Encryption, Tls};

/// How long the end of a TLS session waits for space in the socket.
const FAREWELL_TIMEOUT: Duration = Duration::from_millis(100);

/// The bytes of a socket, as they are or through TLS.
pub struct Channel<E: Effects> {
    effects: E,
    stream: <E::Net as Net>::Stream,
    tls: Option<Tls>,
}

impl<E: Effects> Channel<E> {
    /// The bytes of `stream` as they are.
    pub const fn new(effects: E, stream: <E::Net as Net>::Stream) -> Self {
        Self { effects, stream, tls: None }
    }

    /// A connection with the TLS state that it has, if any.
    pub(crate) fn resume(
        effects: E,
        stream: <E::Net as Net>::Stream,
        encryption: Option<Box<Encryption>>,
    ) -> Self {
        Self { effects, stream, tls: encryption.map(|state| Tls(RefCell::new(Some(state)))) }
    }

    /// Do the server's part of a TLS handshake. Its computations take turns with those of others.
    pub(crate) async fn accept(
        effects: E,
        stream: <E::Net as Net>::Stream,
        tls: &TlsServer,
        turns: &Semaphore,
    ) -> io::Result<Self> {
        let hello = Encryption::receive_flight(&stream).await?;
        let session = tls.accept_after(&hello).map_err(io::Error::other)?;
        let encryption = Encryption::handshake(&effects, &stream, session.into(), hello, turns).await?;
        Ok(Self::resume(effects, stream, Some(encryption)))
    }

    /// Do the client's part of a TLS handshake with `host`.
    pub(crate) async fn connect(
        effects: E,
        stream: <E::Net as Net>::Stream,
        tls: &TlsClient,
        host: &str,
    ) -> io::Result<Self> {
        let session = tls.connect(host).map_err(io::Error::other)?;
        let encryption =
            Encryption::handshake(&effects, &stream, session.into(), BytesMut::new(), &Semaphore::new(1))
                .await?;
        Ok(Self::resume(effects, stream, Some(encryption)))
    }

    /// Who the client is by its certificate.
    pub(crate) fn principal(&self, server: &TlsServer) -> Result<Principal, security::Error> {
        let state = self.tls.as_ref().map(|tls| tls.0.borrow());
        server.principal(state.as_ref().and_then(|state| state.as_ref()?.peer_certificates()))
    }

    /// Our end of the connection.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.stream.local_addr()
    }
}

impl<E: Effects> Transport<E> for Channel<E> {
    fn recv(&self, mut buffer: BytesMut) -> impl Future<Output = (io::Result<usize>, BytesMut)> {
        match &self.tls {
            None => Either::Left(self.stream.recv(buffer)),
            Some(tls) => {
                Either::Right(Box::pin(async move { (tls.recv(&self.stream, &mut buffer).await, buffer) }))
            }
        }
    }

    async fn send_while<F: Future<Output = ()>>(
        &self,
        parts: Vec<Bytes>,
        patience: impl FnMut() -> F,
    ) -> io::Result<usize> {
        match &self.tls {
            None => self.stream.send_while(parts, patience).await,
            Some(tls) => Box::pin(tls.send_while(&self.stream, parts, patience)).await,
        }
    }

    fn writable(&self) -> impl Future<Output = io::Result<()>> {
        self.stream.writable()
    }

    async fn send_file(&self, file: &<E::Disk as Disk>::File, position: u64, length: u64) -> io::Result<()> {
        if self.tls.is_some() {
            return Err(io::Error::new(
                io::ErrorKind::Unsupported,
                "a file range cannot be sent through TLS",
            ));
        }
        self.effects.send_file(&self.stream, file, position, length).await
    }

    async fn end_sending(&self) {
        if let Some(records) = self.tls.as_ref().and_then(Tls::farewell) {
            let _peer_may_be_gone = Box::pin(
                self.stream.send_while(vec![records], || self.effects.clock().sleep(FAREWELL_TIMEOUT)),
            )
            .await;
        }
        self.stream.shutdown_send();
    }

    fn abort(&self) {
        self.stream.shutdown();
    }

    fn detach(&self) -> Option<DetachedStream> {
        self.effects.net().detach(&self.stream)
    }

    fn detach_encryption(&self) -> Option<Box<Encryption>> {
        self.tls.as_ref()?.0.take()
    }
}
