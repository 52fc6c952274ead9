//! A non-blocking AMQP connection with one channel.

use anyhow::{Result, ensure};

use super::Target;
use super::frame::Field::{Long, Octet, Short, Sized, Text};
use super::frame::{self, EMPTY_TABLE, FRAME_MAX, Field, Frame, Method};
use crate::messaging::socket::{Socket, TIMEOUT, exchange};

pub(super) struct Connection {
    pub(super) socket: Socket,
}

impl Connection {
    /// Connect, log in and open the channel.
    pub(super) fn open(target: &Target) -> Result<Self> {
        let mut this = Self { socket: Socket::connect(&target.address, 2 * FRAME_MAX as usize)? };
        this.socket.output.extend(b"AMQP\0\0\x09\x01");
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
        frame::put_method(&mut self.socket.output, method, fields)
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
        self.socket.parse(frame::parse)
    }
}

impl AsMut<Socket> for Connection {
    fn as_mut(&mut self) -> &mut Socket {
        &mut self.socket
    }
}
