//! A non-blocking AMQP connection with one channel.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rustix::event::{PollFd, PollFlags, poll};

use super::Target;
use super::frame::Field::{Long, Octet, Short, Sized, Text};
use super::frame::{self, EMPTY_TABLE, FRAME_MAX, Field, Frame, Method};

/// How long the broker may be silent while a reply is due.
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Connection {
    socket: TcpStream,
    /// Frames that are not sent yet.
    pub(super) output: Vec<u8>,
    input: Box<[u8]>,
    parsed: usize,
    filled: usize,
}

impl Connection {
    /// Connect, log in and open the channel.
    pub(super) fn open(target: &Target) -> Result<Self> {
        ensure!(
            !crate::client_config::is_secured(),
            "the AMQP loads have no TLS or SASL: remove --command-config"
        );
        let socket = TcpStream::connect(&target.address)
            .with_context(|| format!("connecting to {}", target.address))?;
        socket.set_nodelay(true)?;
        socket.set_nonblocking(true)?;
        let input = vec![0; 2 * FRAME_MAX as usize].into();
        let mut this = Self { socket, output: b"AMQP\0\0\x09\x01".to_vec(), input, parsed: 0, filled: 0 };
        this.skip_to(frame::START)?;
        this.send(frame::START_OK, &[EMPTY_TABLE, Text("PLAIN"), Sized(b"\0guest\0guest"), Text("en_US")])?;
        this.skip_to(frame::TUNE)?;
        this.send(frame::TUNE_OK, &[Short(frame::CHANNEL), Long(FRAME_MAX), Short(0)])?;
        this.call(frame::OPEN, &[Text(&target.vhost), Text(""), Octet(0)])?;
        this.call(frame::CHANNEL_OPEN, &[Text("")])?;
        Ok(this)
    }

    /// Queue a method for the next exchange.
    pub(super) fn send(&mut self, method: Method, fields: &[Field<'_>]) -> Result<()> {
        frame::put_method(&mut self.output, method, fields)
    }

    /// Send a method and wait for its reply, which has the next method id.
    pub(super) fn call(&mut self, (class, id): Method, fields: &[Field<'_>]) -> Result<()> {
        self.send((class, id), fields)?;
        self.skip_to((class, id + 1))
    }

    pub(super) fn close(&mut self) -> Result<()> {
        self.call(frame::CLOSE, &[Short(200), Text(""), Short(0), Short(0)])
    }

    fn skip_to(&mut self, wanted: Method) -> Result<()> {
        loop {
            match self.next_frame()? {
                Some(Frame::Method(method, _)) if method == wanted => return Ok(()),
                Some(_) => {}
                None => {
                    ensure!(exchange(std::slice::from_mut(self), TIMEOUT)?, "no reply within {TIMEOUT:?}")
                }
            }
        }
    }

    /// The next frame that has arrived completely.
    pub(super) fn next_frame(&mut self) -> Result<Option<Frame<'_>>> {
        let Some((frame, length)) = frame::parse(&self.input[self.parsed..self.filled])? else {
            return Ok(None);
        };
        self.parsed += length;
        Ok(Some(frame))
    }

    /// Send as much as the socket takes.
    pub(super) fn flush(&mut self) -> Result<()> {
        if !self.output.is_empty() {
            match self.socket.write(&self.output) {
                Ok(sent) => drop(self.output.drain(..sent)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => return Err(error).context("sending to the broker"),
            }
        }
        Ok(())
    }

    fn receive(&mut self) -> Result<()> {
        self.input.copy_within(self.parsed..self.filled, 0);
        self.filled -= std::mem::take(&mut self.parsed);
        match self.socket.read(&mut self.input[self.filled..]) {
            Ok(0) => bail!("the broker closed the connection"),
            Ok(received) => self.filled += received,
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) => return Err(error).context("receiving from the broker"),
        }
        Ok(())
    }

    fn interest(&self) -> PollFd<'_> {
        let flags = if self.output.is_empty() { PollFlags::IN } else { PollFlags::IN | PollFlags::OUT };
        PollFd::new(&self.socket, flags)
    }
}

/// Send what is queued, wait for any socket, and read. Returns false if the timeout passed.
pub(super) fn exchange(connections: &mut [Connection], timeout: Duration) -> Result<bool> {
    connections.iter_mut().try_for_each(Connection::flush)?;
    let mut interests: Vec<_> = connections.iter().map(Connection::interest).collect();
    let timeout = timeout.try_into()?;
    let ready = rustix::io::retry_on_intr(|| poll(&mut interests, Some(&timeout)))?;
    let events: Vec<_> = interests.iter().map(PollFd::revents).collect();
    for (connection, events) in connections.iter_mut().zip(events) {
        if !(events - PollFlags::OUT).is_empty() {
            connection.receive()?;
        }
    }
    Ok(ready > 0)
}
