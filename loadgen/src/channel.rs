//! A socket with or without TLS, blocking or not.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::ops::Range;

use rustls::ClientConnection;

/// Encrypted bytes for each system call. rustls alone would read 4 KiB at a time.
const PIECE_BYTES_MAX: usize = 128 << 10;
const PIECE_BYTES_MIN: usize = 4 << 10;

/// A read that does not fill its buffer leaves no complete record behind, so the caller can wait for the socket.
/// Written bytes are with the socket only after a successful flush.
#[derive(Debug)]
pub(crate) struct Channel {
    pub(crate) socket: TcpStream,
    tls: Option<Box<Tls>>,
}

#[derive(Debug)]
struct Tls {
    session: ClientConnection,
    inbound: Vec<u8>,
    /// The part of `inbound` that rustls has not taken yet.
    unread: Range<usize>,
}

impl Channel {
    /// The bytes of `socket` as they are.
    pub(crate) const fn plain(socket: TcpStream) -> Self {
        Self { socket, tls: None }
    }

    /// Complete a TLS handshake on a blocking socket.
    pub(crate) fn encrypted(mut socket: TcpStream, mut session: ClientConnection) -> io::Result<Self> {
        session.set_buffer_limit(None);
        while session.is_handshaking() {
            session.complete_io(&mut socket)?;
        }
        Ok(Self {
            socket,
            tls: Some(Box::new(Tls { session, inbound: vec![0; PIECE_BYTES_MIN], unread: 0..0 })),
        })
    }
}

impl Read for Channel {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else { return self.socket.read(buffer) };
        let mut filled = 0;
        while filled < buffer.len() {
            match tls.session.reader().read(&mut buffer[filled..]) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error),
                Err(_) if !tls.unread.is_empty() => tls.decrypt()?,
                Err(_) if filled > 0 || tls.receive(&mut self.socket)? == 0 => break,
                Err(_) => {}
            }
        }
        Ok(filled)
    }
}

impl Tls {
    fn receive(&mut self, socket: &mut TcpStream) -> io::Result<usize> {
        if self.unread.end == self.inbound.len() {
            self.inbound.resize(PIECE_BYTES_MAX, 0);
        }
        self.unread = 0..socket.read(&mut self.inbound)?;
        Ok(self.unread.end)
    }

    fn decrypt(&mut self) -> io::Result<()> {
        self.unread.start += self.session.read_tls(&mut &self.inbound[self.unread.clone()])?;
        self.session.process_new_packets().map(drop).map_err(io::Error::other)
    }
}

impl Write for Channel {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.flush()?;
        match &mut self.tls {
            None => self.socket.write(bytes),
            Some(tls) => tls.session.writer().write(&bytes[..bytes.len().min(PIECE_BYTES_MAX)]),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        while let Some(tls) = self.tls.as_mut().filter(|tls| tls.session.wants_write()) {
            tls.session.write_tls(&mut self.socket)?;
        }
        Ok(())
    }
}
