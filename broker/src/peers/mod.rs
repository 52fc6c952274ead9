//! Connections between brokers: dialled, or accepted by a listener for clients, which tells them by their hello
//! ([`replication::link`]).

use std::cell::{Cell, RefCell};
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use net::{FrameDecoder, FrameError};
use replication::link::{Identity, LinkError, Purpose, is_hello};
use runtime::{Clock, Effects};
use security::sasl::SaslServer;

use crate::transport::{Channel, Transport};

pub(crate) mod api_keys;
mod dial;
mod dialer;
mod login;
mod request_line;

pub use dial::dial;
pub(crate) use dialer::Dialer;
pub use request_line::RequestLine;
pub(crate) use request_line::Traffic;

/// A connection to another broker of the cluster. One task may receive while another sends.
pub struct PeerConnection<E: Effects, T> {
    effects: E,
    transport: Rc<T>,
    decoder: RefCell<FrameDecoder>,
    peer: Identity,
    receives: Cell<u64>,
    arriving_bytes: Cell<usize>,
}

/// Why there is no connection to a broker.
#[derive(Debug, thiserror::Error)]
pub enum PeerError {
    /// The network, or the other side has gone.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// What it sends is no frame.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// It is not who should be there.
    #[error(transparent)]
    Link(#[from] LinkError),
}

/// Frames larger than any that brokers send each other.
pub(crate) const FRAME_BYTES_MAX: usize = 1 << 30;

/// Frames larger than any of a broker that asks to be let in.
const SMALL_FRAME_BYTES_MAX: usize = 64 << 10;

/// Up to this size, frames are copied into one buffer, which is cheaper to send than a list.
const JOINED_BYTES_MAX: usize = 4 << 10;

/// How long a broker may take nothing of what it is sent.
const SEND_PATIENCE: Duration = Duration::from_secs(5);

/// What one receive takes at most of small frames.
const READ_BYTES: usize = 256 << 10;

impl<E: Effects> PeerConnection<E, Channel<E>> {
    /// Our end.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.transport.local_addr()
    }
}

impl<E: Effects, T: Transport<E>> PeerConnection<E, T> {
    /// Go on with a connection that has begun with a broker's `hello`, behind which `decoder` may have more; yield what it is
    /// for, too.
    ///
    /// # Errors
    /// [`PeerError`]. Who is refused is not told why: the log is.
    pub async fn accept(
        effects: E,
        transport: Rc<T>,
        decoder: FrameDecoder,
        me: &Identity,
        hello: Bytes,
    ) -> Result<(Self, Purpose), PeerError> {
        let (connection, purpose) = Self::identify(effects, transport, decoder, me, hello)?;
        connection.send(vec![me.hello(purpose)]).await?;
        Ok((connection, purpose))
    }

    /// As [`PeerConnection::accept`], but without responding to the hello.
    pub(crate) fn identify(
        effects: E,
        transport: Rc<T>,
        decoder: FrameDecoder,
        me: &Identity,
        hello: Bytes,
    ) -> Result<(Self, Purpose), PeerError> {
        let (peer, purpose) = me.greeted(None, hello)?;
        let decoder = RefCell::new(decoder);
        Ok((
            Self { effects, transport, decoder, peer, receives: Cell::new(0), arriving_bytes: Cell::new(0) },
            purpose,
        ))
    }

    /// Greet a broker that has just connected for this `purpose`, and hear who it is.
    ///
    /// # Errors
    /// [`PeerError`]: it is none, or not one that may.
    pub async fn greet(
        effects: E,
        transport: Rc<T>,
        me: &Identity,
        purpose: Purpose,
    ) -> Result<Self, PeerError> {
        Self::greet_after_login(effects, transport, me, purpose, None).await
    }

    /// The same on a listener that may require SASL. A failed login is delayed for the given time.
    pub(crate) async fn greet_after_login(
        effects: E,
        transport: Rc<T>,
        me: &Identity,
        purpose: Purpose,
        sasl: Option<(&SaslServer, Duration)>,
    ) -> Result<Self, PeerError> {
        let decoder = RefCell::new(FrameDecoder::new(SMALL_FRAME_BYTES_MAX, SMALL_FRAME_BYTES_MAX));
        let mut connection = Self {
            effects,
            transport,
            decoder,
            peer: me.clone(),
            receives: Cell::new(0),
            arriving_bytes: Cell::new(0),
        };
        if let Some((server, delay)) = sasl
            && !connection.accept_login(server).await?
        {
            connection.effects.clock().sleep(delay).await;
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, "its SASL login failed").into());
        }
        let hello = connection.recv().await?;
        if is_hello(&hello) {
            // Before anything is refused: who has dialled itself finds that out.
            connection.send(vec![me.hello(purpose)]).await?;
        }
        (connection.peer, _) = me.greeted(None, hello)?;
        Ok(connection)
    }

    /// Who is at the other end.
    #[must_use]
    pub const fn peer(&self) -> &Identity {
        &self.peer
    }

    /// How often bytes have come, whole frames or not.
    #[must_use]
    pub const fn receives(&self) -> u64 {
        self.receives.get()
    }

    /// Receive the next frame.
    ///
    /// # Errors
    /// [`PeerError`]: the connection is of no more use.
    pub async fn recv(&self) -> Result<Bytes, PeerError> {
        loop {
            if let Some(frame) = self.decoder.borrow_mut().next_frame()? {
                return Ok(frame);
            }
            self.receive_more().await?;
        }
    }

    /// Receive some bytes without taking a frame.
    pub(crate) async fn receive_more(&self) -> Result<(), PeerError> {
        let buffer = self.decoder.borrow_mut().take_buffer(usize::MAX);
        self.arriving_bytes.set(buffer.len());
        let (received, buffer) = self.transport.recv(buffer).await;
        self.decoder.borrow_mut().received(buffer);
        self.receives.set(self.receives.get() + 1);
        if received? == 0 {
            let closed =
                io::Error::new(io::ErrorKind::UnexpectedEof, "the other broker closed the connection");
            return Err(closed.into());
        }
        Ok(())
    }

    /// How many bytes of an incomplete frame have arrived.
    pub(crate) fn arriving_bytes(&self) -> usize {
        self.arriving_bytes.get()
    }

    /// A copy of the bytes that have been received but not taken as frames.
    pub(crate) fn unread(&self) -> Vec<u8> {
        self.decoder.borrow().buffered().to_vec()
    }

    /// Lift the limit on a client's request size from an accepted connection.
    pub(crate) fn allow_large_frames(&self) {
        let mut decoder = FrameDecoder::new(FRAME_BYTES_MAX, READ_BYTES);
        decoder.receive_copy(&self.unread());
        self.decoder.replace(decoder);
    }

    /// See [`FrameDecoder::reuse_buffer`].
    pub(crate) fn reuse_buffer(&self) {
        self.decoder.borrow_mut().reuse_buffer();
    }

    /// Send one frame. The parts of a large one are not copied.
    ///
    /// # Errors
    /// The connection is gone, or the other side takes nothing.
    pub async fn send(&self, parts: Vec<Bytes>) -> io::Result<()> {
        self.send_all([parts]).await
    }

    /// Send frames together.
    ///
    /// # Errors
    /// As [`PeerConnection::send`].
    ///
    /// # Panics
    /// If one has 2 GiB.
    pub async fn send_all(&self, frames: impl IntoIterator<Item = Vec<Bytes>>) -> io::Result<()> {
        let (mut parts, mut length) = (Vec::new(), 0);
        for frame in frames {
            let size: usize = frame.iter().map(Bytes::len).sum();
            parts.push(Bytes::copy_from_slice(
                &i32::try_from(size).expect("frames are shorter").to_be_bytes(),
            ));
            parts.extend(frame);
            length += size_of::<i32>() + size;
        }
        if parts.is_empty() {
            return Ok(());
        }
        if length <= JOINED_BYTES_MAX {
            parts = vec![parts.concat().into()];
        }
        let clock = self.effects.clock();
        let patience = || clock.sleep(SEND_PATIENCE);
        let sent = self.transport.send_while(parts, patience).await?;
        if sent == length {
            Ok(())
        } else {
            Err(io::Error::new(io::ErrorKind::TimedOut, "sending timed out: the other broker is not reading"))
        }
    }

    /// End both directions.
    pub fn end(&self) {
        self.transport.abort();
    }
}
