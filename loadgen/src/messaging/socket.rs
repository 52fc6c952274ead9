//! A non-blocking socket with a buffer in each direction.

use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddrV4, TcpStream};
use std::os::fd::{AsFd, BorrowedFd};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::net;

/// How long the broker may be silent while a reply is due.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
/// A publisher stops filling its buffer at this size.
pub(crate) const SEND_BYTES: usize = 128 * 1024;

pub(crate) struct Socket {
    stream: TcpStream,
    /// Bytes that are not sent yet.
    pub(crate) output: Vec<u8>,
    input: Box<[u8]>,
    parsed: usize,
    filled: usize,
}

impl Socket {
    /// The largest frame must fit into `input_bytes`.
    pub(crate) fn connect(address: &str, input_bytes: usize) -> Result<Self> {
        Self::open(input_bytes, || {
            TcpStream::connect(address).with_context(|| format!("connecting to {address}"))
        })
    }

    /// As [`Self::connect`], from a chosen local address.
    pub(crate) fn connect_from(source: Ipv4Addr, address: SocketAddrV4, input_bytes: usize) -> Result<Self> {
        Self::open(input_bytes, || {
            let socket = net::socket(net::AddressFamily::INET, net::SocketType::STREAM, None)?;
            net::bind(&socket, &SocketAddrV4::new(source, 0))?;
            net::connect(&socket, &address)?;
            Ok(socket.into())
        })
        .with_context(|| format!("connecting to {address} from {source}"))
    }

    pub(crate) fn open(input_bytes: usize, connect: impl FnOnce() -> Result<TcpStream>) -> Result<Self> {
        ensure!(
            !crate::client_config::is_secured(),
            "the AMQP and MQTT loads have no TLS or SASL: remove --command-config"
        );
        let stream = connect()?;
        stream.set_nodelay(true)?;
        stream.set_nonblocking(true)?;
        Ok(Self { stream, output: Vec::new(), input: vec![0; input_bytes].into(), parsed: 0, filled: 0 })
    }

    /// Take the next frame, if `parser` finds a whole one and its length.
    pub(crate) fn parse<'a, T>(
        &'a mut self,
        parser: impl FnOnce(&'a [u8]) -> Result<Option<(T, usize)>>,
    ) -> Result<Option<T>> {
        let Some((frame, length)) = parser(&self.input[self.parsed..self.filled])? else { return Ok(None) };
        self.parsed += length;
        Ok(Some(frame))
    }

    /// Send as much as the socket takes.
    pub(crate) fn flush(&mut self) -> Result<()> {
        if !self.output.is_empty() {
            match self.stream.write(&self.output) {
                Ok(sent) => drop(self.output.drain(..sent)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => return Err(error).context("sending to the broker"),
            }
        }
        Ok(())
    }

    pub(crate) fn receive(&mut self) -> Result<()> {
        self.input.copy_within(self.parsed..self.filled, 0);
        self.filled -= std::mem::take(&mut self.parsed);
        match self.stream.read(&mut self.input[self.filled..]) {
            Ok(0) => bail!("the broker closed the connection"),
            Ok(received) => self.filled += received,
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) => return Err(error).context("receiving from the broker"),
        }
        Ok(())
    }

    fn interest(&self) -> PollFd<'_> {
        let flags = if self.output.is_empty() { PollFlags::IN } else { PollFlags::IN | PollFlags::OUT };
        PollFd::new(&self.stream, flags)
    }
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.stream.as_fd()
    }
}

impl AsMut<Self> for Socket {
    fn as_mut(&mut self) -> &mut Self {
        self
    }
}

/// Send what is queued, wait for any socket, and read. Returns false if the timeout passed.
pub(crate) fn exchange(sockets: &mut [impl AsMut<Socket>], timeout: Duration) -> Result<bool> {
    sockets.iter_mut().try_for_each(|it| it.as_mut().flush())?;
    let mut interests: Vec<_> = sockets.iter_mut().map(|it| it.as_mut().interest()).collect();
    let timeout = timeout.try_into()?;
    let ready = rustix::io::retry_on_intr(|| poll(&mut interests, Some(&timeout)))?;
    let events: Vec<_> = interests.iter().map(PollFd::revents).collect();
    for (socket, events) in sockets.iter_mut().zip(events) {
        if !(events - PollFlags::OUT).is_empty() {
            socket.as_mut().receive()?;
        }
    }
    Ok(ready > 0)
}

/// Allow this process as many sockets as it may have.
pub(crate) fn raise_file_limit() {
    let mut files = rustix::process::getrlimit(rustix::process::Resource::Nofile);
    files.current = files.maximum;
    // If this is refused, a later connect reports the limit.
    let _ = rustix::process::setrlimit(rustix::process::Resource::Nofile, files);
}
