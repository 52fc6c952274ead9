//! A connection between two tasks of one shard. It has no socket, so the broker can be its own client without a listener.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io;
use std::pin::pin;
use std::rc::Rc;

use bytes::{Buf, Bytes, BytesMut};
use futures_util::future::{Either, select};
use runtime::sync::Notify;
use runtime::{Disk, Effects};

use super::Transport;

/// The name that stands for a listener in such a connection's session.
pub(crate) const IN_PROCESS: &str = "in-process";

/// One direction. It holds one send at most.
#[derive(Default)]
struct Pipe {
    parts: RefCell<VecDeque<Bytes>>,
    is_closed: Cell<bool>,
    changed: Notify,
}

/// One end of the connection. Dropping it closes both directions.
pub(crate) struct InProcess {
    input: Rc<Pipe>,
    output: Rc<Pipe>,
}

impl InProcess {
    pub(crate) fn pair() -> (Self, Self) {
        let (there, back) = (Rc::<Pipe>::default(), Rc::<Pipe>::default());
        (Self { input: Rc::clone(&back), output: Rc::clone(&there) }, Self { input: there, output: back })
    }
}

impl<E: Effects> Transport<E> for InProcess {
    async fn recv(&self, mut buffer: BytesMut) -> (io::Result<usize>, BytesMut) {
        let (pipe, start) = (&self.input, buffer.len());
        while pipe.parts.borrow().is_empty() && !pipe.is_closed.get() {
            pipe.changed.notified().await;
        }
        let mut parts = pipe.parts.borrow_mut();
        while let Some(part) = parts.front_mut().filter(|_| buffer.len() < buffer.capacity()) {
            let count = part.len().min(buffer.capacity() - buffer.len());
            buffer.extend_from_slice(&part[..count]);
            part.advance(count);
            parts.pop_front_if(|it| it.is_empty());
        }
        pipe.changed.notify_all();
        (Ok(buffer.len() - start), buffer)
    }

    async fn send_while<F: Future<Output = ()>>(
        &self,
        parts: Vec<Bytes>,
        mut timeout: impl FnMut() -> F,
    ) -> io::Result<usize> {
        let (emptied, timeout) = (pin!(self.output.emptied()), pin!(timeout()));
        let Either::Left((emptied, _)) = select(emptied, timeout).await else { return Ok(0) };
        emptied?;
        let bytes = parts.iter().map(Bytes::len).sum();
        self.output.parts.borrow_mut().extend(parts.into_iter().filter(|part| !part.is_empty()));
        self.output.changed.notify_all();
        Ok(bytes)
    }

    async fn writable(&self) -> io::Result<()> {
        self.output.emptied().await
    }

    async fn send_file(&self, _: &<E::Disk as Disk>::File, _: u64, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    async fn end_sending(&self) {
        self.output.close();
    }

    fn abort(&self) {
        self.input.close();
        self.output.close();
    }
}

impl Drop for InProcess {
    fn drop(&mut self) {
        self.input.close();
        self.output.close();
    }
}

impl Pipe {
    fn close(&self) {
        self.is_closed.set(true);
        self.changed.notify_all();
    }

    async fn emptied(&self) -> io::Result<()> {
        while !self.is_closed.get() {
            if self.parts.borrow().is_empty() {
                return Ok(());
            }
            self.changed.notified().await;
        }
        Err(io::ErrorKind::BrokenPipe.into())
    }
}
