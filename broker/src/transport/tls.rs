//! TLS over a socket. rustls only transforms bytes, and the shard moves them.

use std::cell::{RefCell, RefMut};
use std::io::{self, BufRead, IoSlice, Write};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use runtime::sync::Semaphore;
use runtime::{Effects, Stream};
use rustls::pki_types::CertificateDer;

/// How much is encrypted before it is sent. A peer that does not read makes the broker keep this much.
const SEND_BYTES_MAX: usize = 128 << 10;
/// The bounds of one receive. Within them it follows the buffer of the caller.
const RECEIVE_BYTES_MIN: usize = 2 << 10;
const RECEIVE_BYTES_MAX: usize = 256 << 10;

/// The state of an encrypted connection, which can go to another shard with its socket.
pub struct Encryption {
    session: rustls::Connection,
    /// Received, and not yet given to rustls.
    inbound: BytesMut,
    /// Encrypted, and not yet taken by the socket.
    outbound: Bytes,
    /// Plaintext that is encrypted already, but was reported as not taken. The caller offers it again, and it is skipped then.
    ahead: usize,
    /// Records are with the socket. If the next send finds this set, the last one was cancelled, and some may be lost.
    is_sending: bool,
}

impl Encryption {
    /// Complete a handshake, of which `inbound` has been received. Its computations run on worker threads, one for each permit of `turns`.
    pub(super) async fn handshake<E: Effects>(
        effects: &E,
        stream: &impl Stream,
        mut session: rustls::Connection,
        inbound: BytesMut,
        turns: &Semaphore,
    ) -> io::Result<Box<Self>> {
        session.set_buffer_limit(None);
        let mut this =
            Box::new(Self { session, inbound, outbound: Bytes::new(), ahead: 0, is_sending: false });
        let mut outcome = Ok(());
        loop {
            // After an error, this is the alert that tells the peer why.
            let flight = this.take_records();
            let sent = if flight.is_empty() { Ok(()) } else { stream.send(vec![flight]).await };
            outcome.and(sent)?;
            if !this.session.is_handshaking() {
                return Ok(this);
            }
            if this.inbound.is_empty() {
                this.inbound = Self::receive_flight(stream).await?;
            }
            let _turn = turns.acquire(1).await;
            (outcome, this) = effects.compute(move || (this.advance_handshake(), this)).await?;
        }
    }

    /// The next bytes of a handshake.
    pub(super) async fn receive_flight(stream: &impl Stream) -> io::Result<BytesMut> {
        let (received, bytes) = stream.recv(BytesMut::with_capacity(4 * RECEIVE_BYTES_MIN)).await;
        if received? == 0 {
            return Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                "the connection was closed during the TLS handshake",
            ));
        }
        Ok(bytes)
    }

    fn advance_handshake(&mut self) -> io::Result<()> {
        while self.session.is_handshaking() && !self.inbound.is_empty() {
            self.feed()?;
        }
        Ok(())
    }

    /// The verified certificates of the peer.
    pub(super) fn peer_certificates(&self) -> Option<&[CertificateDer<'static>]> {
        self.session.peer_certificates()
    }

    /// Give rustls some of what was received.
    fn feed(&mut self) -> io::Result<()> {
        match self.session.read_tls(&mut &self.inbound[..])? {
            // The peer has ended the session.
            0 => self.inbound.clear(),
            taken => self.inbound.advance(taken),
        }
        self.session.process_new_packets().map(drop).map_err(|error| {
            let is_foreign =
                matches!(error, rustls::Error::InvalidMessage(_)) && self.session.is_handshaking();
            let hint = if is_foreign { "; the other side may not be using TLS" } else { "" };
            io::Error::new(
                io::ErrorKind::InvalidData,
                format!("TLS: {}{hint}", security::tls::describe(&error)),
            )
        })
    }

    /// Fill the spare capacity of `buffer` as far as the received bytes go. `None` if more must be received first.
    fn decrypt(&mut self, buffer: &mut BytesMut) -> io::Result<Option<usize>> {
        let before = buffer.len();
        while buffer.len() < buffer.capacity() {
            let mut reader = self.session.reader();
            match reader.fill_buf() {
                Ok([]) => break,
                Ok(plaintext) => {
                    let length = plaintext.len().min(buffer.capacity() - buffer.len());
                    buffer.extend_from_slice(&plaintext[..length]);
                    reader.consume(length);
                }
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
                Err(_) if !self.inbound.is_empty() => self.feed()?,
                Err(_) if buffer.len() == before => return Ok(None),
                Err(_) => break,
            }
        }
        Ok(Some(buffer.len() - before))
    }

    /// Encrypt the start of `parts`.
    fn encrypt(&mut self, parts: &[IoSlice<'_>]) -> io::Result<()> {
        let (mut piece, mut left) = (Vec::new(), SEND_BYTES_MAX);
        for part in parts {
            let length = part.len().min(left);
            piece.push(IoSlice::new(&part[..length]));
            left -= length;
            if left == 0 {
                break;
            }
        }
        self.ahead = self.session.writer().write_vectored(&piece)?;
        self.outbound = self.take_records();
        if self.ahead == 0 { Err(io::ErrorKind::WriteZero.into()) } else { Ok(()) }
    }

    fn take_records(&mut self) -> Bytes {
        // With the overhead of the records.
        let mut records = BytesMut::with_capacity(self.ahead + self.ahead / 64 + 64).writer();
        while self.session.write_tls(&mut records).is_ok_and(|written| written > 0) {}
        records.into_inner().freeze()
    }
}

/// An [`Encryption`] that a receiving and a sending task share. It is empty once the connection has moved.
pub(super) struct Tls(pub(super) RefCell<Option<Box<Encryption>>>);

impl Tls {
    fn state(&self) -> io::Result<RefMut<'_, Encryption>> {
        RefMut::filter_map(self.0.borrow_mut(), Option::as_deref_mut)
            .map_err(|_| io::ErrorKind::NotConnected.into())
    }

    /// As [`super::Transport::recv`]. Every protocol above has its own framing, so an end without `close_notify` is an ordinary one.
    pub(super) async fn recv(&self, stream: &impl Stream, buffer: &mut BytesMut) -> io::Result<usize> {
        let mut wanted = (buffer.capacity() - buffer.len()).clamp(RECEIVE_BYTES_MIN, RECEIVE_BYTES_MAX);
        loop {
            if let Some(length) = self.state()?.decrypt(buffer)? {
                return Ok(length);
            }
            // With the overhead of the records.
            let (received, inbound) = stream.recv(BytesMut::with_capacity(wanted + wanted / 64)).await;
            match received? {
                0 => return Ok(0),
                // A record of up to 16 KiB may have to be completed.
                length if length >= wanted => wanted = wanted.max(8 * RECEIVE_BYTES_MIN),
                _ => {}
            }
            self.state()?.inbound = inbound;
        }
    }

    /// As [`super::Transport::send_while`].
    pub(super) async fn send_while<F: Future<Output = ()>>(
        &self,
        stream: &impl Stream,
        parts: Vec<Bytes>,
        mut patience: impl FnMut() -> F,
    ) -> io::Result<usize> {
        let total: usize = parts.iter().map(Bytes::len).sum();
        let mut slices: Vec<IoSlice<'_>> = parts.iter().map(|part| IoSlice::new(part)).collect();
        let (mut rest, mut taken) = (&mut slices[..], 0);
        while taken < total {
            let records = {
                let mut state = self.state()?;
                if std::mem::replace(&mut state.is_sending, true) {
                    return Err(io::Error::new(io::ErrorKind::BrokenPipe, "an earlier send was cancelled"));
                }
                if state.ahead == 0 {
                    state.encrypt(rest)?;
                }
                std::mem::take(&mut state.outbound)
            };
            let sent = if records.is_empty() {
                0
            } else {
                stream.send_while(vec![records.clone()], &mut patience).await?
            };
            let mut state = self.state()?;
            state.is_sending = false;
            if sent < records.len() {
                state.outbound = records.slice(sent..);
                break;
            }
            let confirmed = state.ahead.min(total - taken);
            state.ahead -= confirmed;
            taken += confirmed;
            IoSlice::advance_slices(&mut rest, confirmed);
        }
        Ok(taken)
    }

    /// The records that end the session, unless others are stuck before them.
    pub(super) fn farewell(&self) -> Option<Bytes> {
        let mut state = self.state().ok().filter(|state| state.outbound.is_empty() && !state.is_sending)?;
        state.session.send_close_notify();
        Some(state.take_records())
    }
}
