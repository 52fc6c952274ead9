//! TCP sockets in the ring.

use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::io::{self, Error, ErrorKind};
use std::net::SocketAddr;
use std::os::fd::{AsRawFd, OwnedFd};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Poll, ready};

use bytes::{Bytes, BytesMut};

use super::address::{RawAddress, len_of};
use super::clock;
use super::fd::{Descriptor, check, own};
use super::features::Feature;
use super::file::is_transient;
use super::payload::{ACCEPT_FLAGS, Parts, Payload, SEND_FLAGS};
use super::reactor::{Operation, Outcome, Reactor, Sleep};
use crate::effects::{DetachedStream, ListenOptions, Listener, Net, Stream};
use crate::executor::others_are_ready;
use crate::time::Monotonic;

/// The network as a shard sees it.
#[derive(Debug, Clone)]
pub struct UringNet {
    pub(super) reactor: Rc<Reactor>,
}

pub(super) fn socket(address: SocketAddr) -> io::Result<OwnedFd> {
    let family = if address.is_ipv4() { libc::AF_INET } else { libc::AF_INET6 };
    let kind = libc::SOCK_STREAM | libc::SOCK_CLOEXEC | libc::SOCK_NONBLOCK;
    // SAFETY: no memory is involved.
    own(unsafe { libc::socket(family, kind, 0) })
}

pub(super) fn set_option(socket: &impl AsRawFd, level: libc::c_int, name: libc::c_int) -> io::Result<()> {
    let on: libc::c_int = 1;
    let len = len_of::<libc::c_int>();
    // SAFETY: the value is an int that lives across the call, and `len` is its size.
    check(unsafe { libc::setsockopt(socket.as_raw_fd(), level, name, (&raw const on).cast(), len) })?;
    Ok(())
}

/// No delay for small packets, and a probe for peers that vanish. Accepted connections inherit both.
fn set_connection_options(socket: &impl AsRawFd) -> io::Result<()> {
    set_option(socket, libc::IPPROTO_TCP, libc::TCP_NODELAY)?;
    set_option(socket, libc::SOL_SOCKET, libc::SO_KEEPALIVE)
}

fn bind(socket: &OwnedFd, address: SocketAddr, options: ListenOptions) -> io::Result<()> {
    set_option(socket, libc::SOL_SOCKET, libc::SO_REUSEADDR)?;
    if options.reuse_port {
        set_option(socket, libc::SOL_SOCKET, libc::SO_REUSEPORT)?;
    }
    if options.v6_only {
        set_option(socket, libc::IPPROTO_IPV6, libc::IPV6_V6ONLY)?;
    }
    set_connection_options(socket)?;
    let raw = RawAddress::new(address);
    let (name, len) = raw.filled();
    // SAFETY: `name` points to `len` bytes that live across the call.
    check(unsafe { libc::bind(socket.as_raw_fd(), name, len) })?;
    // SAFETY: no memory is involved.
    check(unsafe { libc::listen(socket.as_raw_fd(), options.backlog) })?;
    Ok(())
}

impl Net for UringNet {
    type Listener = UringListener;
    type Stream = UringStream;

    fn listen(&self, address: SocketAddr, options: ListenOptions) -> io::Result<UringListener> {
        let bound = socket(address).and_then(|socket| bind(&socket, address, options).map(|()| socket));
        let socket = bound
            .map_err(|error| Error::new(error.kind(), format!("cannot listen on {address}: {error}")))?;
        let local = RawAddress::of_socket(socket.as_raw_fd())?;
        Ok(UringListener {
            reactor: Rc::clone(&self.reactor),
            socket: Rc::new(Descriptor::new(socket)),
            local,
        })
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<UringStream> {
        let socket = socket(address)?;
        set_connection_options(&socket)?;
        let socket = Rc::new(Descriptor::new(socket));
        loop {
            let payload =
                Payload::Connect { socket: Rc::clone(&socket), address: Box::new(RawAddress::new(address)) };
            let Err(error) = self.reactor.submit(payload).await.result else { break };
            match error.raw_os_error() {
                // The kernel did not wait. Connecting again once the socket is writable returns the result.
                Some(libc::EINPROGRESS | libc::EALREADY) => {
                    self.reactor.ready(&socket, libc::POLLOUT).await?
                }
                Some(libc::EISCONN) => break,
                _ => return Err(error),
            }
        }
        let local = RawAddress::of_socket(socket.as_raw_fd())?;
        Ok(UringStream::new(&self.reactor, socket, local, address))
    }

    fn detach(&self, stream: &UringStream) -> Option<DetachedStream> {
        let Connection { socket, local, peer, .. } = &*stream.connection;
        // SAFETY: the descriptor is open; no memory is involved.
        let copy = own(unsafe { libc::fcntl(socket.as_raw_fd(), libc::F_DUPFD_CLOEXEC, 0) }).ok()?;
        Some(DetachedStream(Box::new((copy, *local, *peer))))
    }

    fn attach(&self, detached: DetachedStream) -> Option<UringStream> {
        let (socket, local, peer) = *detached.0.downcast::<(OwnedFd, SocketAddr, SocketAddr)>().ok()?;
        Some(UringStream::new(&self.reactor, Rc::new(Descriptor::new(socket)), local, peer))
    }
}

/// A listening socket.
#[derive(Debug)]
pub struct UringListener {
    reactor: Rc<Reactor>,
    socket: Rc<Descriptor>,
    local: SocketAddr,
}

impl Listener for UringListener {
    type Stream = UringStream;

    async fn accept(&self) -> io::Result<UringStream> {
        // Kernels that lack POLL_FIRST may also fail with EAGAIN here instead of waiting for a connection.
        let mut must_poll = !self.reactor.features.has(Feature::PollFirst);
        let outcome = loop {
            if must_poll {
                self.reactor.ready(&self.socket, libc::POLLIN).await?;
            }
            let payload =
                Payload::Accept { socket: Rc::clone(&self.socket), address: Box::new(RawAddress::empty()) };
            let outcome = self.reactor.submit(payload).await;
            if !outcome.result.as_ref().is_err_and(is_transient) {
                break outcome;
            }
            must_poll = true;
        };
        let fd = outcome.result?;
        let socket = own(i32::try_from(fd).expect("descriptors are ints"))?;
        let Payload::Accept { address, .. } = outcome.payload else {
            unreachable!("an operation keeps its kind")
        };
        let local = RawAddress::of_socket(socket.as_raw_fd())?;
        Ok(UringStream::new(&self.reactor, Rc::new(Descriptor::new(socket)), local, address.get()?))
    }

    fn try_accept(&self) -> Option<UringStream> {
        // A failed accept costs far more than a poll, because the kernel creates the socket first.
        let mut wanted = libc::pollfd { fd: self.socket.as_raw_fd(), events: libc::POLLIN, revents: 0 };
        // SAFETY: the pointer is valid for one entry.
        if unsafe { libc::poll(&raw mut wanted, 1, 0) } <= 0 {
            return None;
        }
        let mut peer = RawAddress::empty();
        let (name, len) = peer.room();
        // SAFETY: both pointers are valid for writes, and `len` holds the size of `name`.
        let socket = own(unsafe { libc::accept4(wanted.fd, name, len, ACCEPT_FLAGS) }).ok()?;
        let local = RawAddress::of_socket(socket.as_raw_fd()).ok()?;
        Some(UringStream::new(&self.reactor, Rc::new(Descriptor::new(socket)), local, peer.get().ok()?))
    }

    fn local_addr(&self) -> SocketAddr {
        self.local
    }
}

/// A connection.
#[derive(Debug, Clone)]
pub struct UringStream {
    pub(super) connection: Rc<Connection>,
}

#[derive(Debug)]
pub(super) struct Connection {
    pub(super) reactor: Rc<Reactor>,
    pub(super) socket: Rc<Descriptor>,
    local: SocketAddr,
    peer: SocketAddr,
    /// The last receive has emptied the socket: the next one need not try before it waits.
    drained: Cell<bool>,
    last_received: Cell<Monotonic>,
}

/// A larger send may need several pieces, and an extra turn matters little to it.
const DIRECT_SEND_BYTES_MAX: usize = 4 << 10;

impl Connection {
    /// Send a small part with a system call of its own, if the shard has nothing else to do. Returns the number of bytes sent.
    ///
    /// A queued send would complete at once, and cost the shard another turn. There is at most one direct send in a turn, so a task that
    /// keeps sending still yields.
    #[inline]
    fn send_directly(&self, parts: &[Bytes]) -> io::Result<usize> {
        let [part] = parts else { return Ok(0) };
        let is_small = (1..=DIRECT_SEND_BYTES_MAX).contains(&part.len());
        if !is_small || others_are_ready() || self.reactor.has_started.replace(true) {
            return Ok(0);
        }
        // SAFETY: the part lives across the call.
        let sent =
            unsafe { libc::send(self.socket.as_raw_fd(), part.as_ptr().cast(), part.len(), SEND_FLAGS) };
        usize::try_from(sent).or_else(|_| match Error::last_os_error() {
            error if is_transient(&error) => Ok(0),
            error => Err(error),
        })
    }

    fn note_received(&self, bytes: usize) {
        let now = clock::recently();
        self.reactor
            .naps
            .coalescing
            .borrow_mut()
            .note_received(bytes, now.since(self.last_received.replace(now)));
    }
}

impl UringStream {
    fn new(reactor: &Rc<Reactor>, socket: Rc<Descriptor>, local: SocketAddr, peer: SocketAddr) -> Self {
        let connection = Connection {
            reactor: Rc::clone(reactor),
            socket,
            local,
            peer,
            drained: Cell::new(false),
            last_received: Cell::new(clock::recently()),
        };
        Self { connection: Rc::new(connection) }
    }

    /// Wait until the socket is ready for one of `events`.
    pub(super) async fn ready(&self, events: libc::c_short) -> io::Result<()> {
        self.connection.reactor.ready(&self.connection.socket, events).await
    }
}

impl Stream for UringStream {
    /// Every idle connection holds this future. As an `async fn`, it would be several times as large.
    fn recv(&self, buffer: BytesMut) -> impl Future<Output = (io::Result<usize>, BytesMut)> {
        let connection = &*self.connection;
        // With both, the operation is a wait for input, after which the receive is repeated.
        let (mut held, mut operation) = (Some(buffer), None::<Operation>);
        poll_fn(move |context| {
            loop {
                if let Some(running) = &mut operation {
                    let Outcome { result, flags, payload } = ready!(Pin::new(running).poll(context));
                    match (payload, result) {
                        (Payload::Recv { mut buffer, .. }, Ok(count)) => {
                            connection.drained.set(!io_uring::cqueue::sock_nonempty(flags));
                            connection.note_received(count);
                            let len = buffer.len() + count;
                            // SAFETY: the kernel has written `count` bytes after the former end, within the capacity.
                            unsafe { buffer.set_len(len) };
                            return Poll::Ready((Ok(count), buffer));
                        }
                        (Payload::Recv { socket, buffer, .. }, Err(error)) if is_transient(&error) => {
                            let wait =
                                Payload::Poll { fd: socket, events: libc::POLLIN.unsigned_abs().into() };
                            (held, operation) = (Some(buffer), Some(connection.reactor.submit(wait)));
                            continue;
                        }
                        (Payload::Recv { buffer, .. }, Err(error)) => {
                            return Poll::Ready((Err(error), buffer));
                        }
                        (_, Err(error)) => return Poll::Ready((Err(error), held.take().unwrap_or_default())),
                        (_, Ok(_)) => {}
                    }
                }
                let buffer = held.take().unwrap_or_default();
                if buffer.len() == buffer.capacity() {
                    let error = Error::new(ErrorKind::InvalidInput, "the receive buffer is full");
                    return Poll::Ready((Err(error), buffer));
                }
                let Connection { reactor, socket, drained, .. } = connection;
                let poll_first = drained.get() && reactor.features.has(Feature::PollFirst);
                operation =
                    Some(reactor.submit(Payload::Recv { socket: Rc::clone(socket), buffer, poll_first }));
            }
        })
    }

    async fn send_while<F: Future<Output = ()>>(
        &self,
        parts: Vec<Bytes>,
        mut patience: impl FnMut() -> F,
    ) -> io::Result<usize> {
        let connection = &self.connection;
        let total: usize = parts.iter().map(Bytes::len).sum();
        connection.reactor.naps.coalescing.borrow_mut().note_sent(total);
        let mut sent = connection.send_directly(&parts)?;
        if sent == total {
            return Ok(sent);
        }
        let mut payload = Payload::Send {
            socket: Rc::clone(&connection.socket),
            slices: parts,
            done: 0,
            piece: connection.reactor.send_piece(total),
            parts: Parts::default(),
            header: None,
        };
        while sent < total {
            if sent > 0
                && let Some(end) = connection.reactor.head_start_end()
            {
                Sleep::new(&connection.reactor, end).await;
            }
            if let Payload::Send { done, .. } = &mut payload {
                *done = sent;
            }
            let outcome = connection.reactor.submit(payload).await;
            payload = outcome.payload;
            match outcome.result {
                Ok(count) => sent += count,
                Err(error) if is_transient(&error) => {
                    // A poll lends nothing to the kernel, so that giving it up says exactly what has been sent.
                    let (mut ready, mut over) = (pin!(self.ready(libc::POLLOUT)), pin!(patience()));
                    let first = poll_fn(|cx| match ready.as_mut().poll(cx) {
                        Poll::Ready(ready) => Poll::Ready(Some(ready)),
                        Poll::Pending => over.as_mut().poll(cx).map(|()| None),
                    });
                    match first.await {
                        Some(ready) => ready?,
                        None => break,
                    }
                }
                Err(error) => return Err(error),
            }
        }
        Ok(sent)
    }

    async fn writable(&self) -> io::Result<()> {
        self.ready(libc::POLLOUT).await
    }

    fn shutdown(&self) {
        // SAFETY: no memory is involved. It fails only if the connection is gone, which is what is wanted.
        let _gone = unsafe { libc::shutdown(self.connection.socket.as_raw_fd(), libc::SHUT_RDWR) };
    }

    fn shutdown_send(&self) {
        // SAFETY: no memory is involved. It fails only if the connection is gone.
        let _gone = unsafe { libc::shutdown(self.connection.socket.as_raw_fd(), libc::SHUT_WR) };
    }

    fn local_addr(&self) -> SocketAddr {
        self.connection.local
    }

    fn peer_addr(&self) -> SocketAddr {
        self.connection.peer
    }
}
