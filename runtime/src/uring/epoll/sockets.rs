//! Socket operations as non-blocking calls, which are repeated when epoll reports a change.

use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::sync::Arc;
use std::time::Duration;

use super::{Epoll, poll, result_of};
use crate::uring::fd::Descriptor;
use crate::uring::payload::{ACCEPT_FLAGS, BYTES_MAX, Header, Parts, Payload, SEND_FLAGS};
use crate::uring::queue::Completion;

/// After one of these events, a short read does not mean that the next read would block.
const EXCEPTIONAL: libc::c_int = libc::EPOLLRDHUP | libc::EPOLLHUP | libc::EPOLLERR | libc::EPOLLPRI;

/// A call whose descriptor and memory are valid until its completion, by the contract of [`super::Poller::push`].
pub(super) struct SocketCall {
    fd: RawFd,
    kind: Kind,
}

#[derive(Clone, Copy)]
enum Kind {
    Wake(*mut u64),
    Recv(*mut u8, usize),
    Send(libc::iovec),
    SendSeveral(*const libc::msghdr),
    Accept((*mut libc::sockaddr, *mut libc::socklen_t)),
    Connect((*const libc::sockaddr, libc::socklen_t)),
    Poll(libc::c_short),
}

/// What is known about a socket's input.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Input {
    #[default]
    Possible,
    /// Nothing can be read before the next event.
    Drained,
    /// See [`EXCEPTIONAL`].
    AlwaysPossible,
}

impl SocketCall {
    /// The result, or `None` if the call must wait for the next event.
    fn attempt(&self, input: &mut Input) -> Option<i32> {
        let fd = self.fd;
        let result = match self.kind {
            Kind::Wake(_) | Kind::Recv(..) if *input == Input::Drained => return None,
            Kind::Wake(counter) => {
                *input = Input::Drained;
                // SAFETY: the payload owns the counter's eight bytes.
                result_of(|| unsafe { libc::read(fd, counter.cast(), 8) })
            }
            Kind::Recv(into, length) => {
                // SAFETY: the payload owns `length` bytes at `into`.
                let result = result_of(|| unsafe { libc::recv(fd, into.cast(), length, libc::MSG_DONTWAIT) });
                let is_short = usize::try_from(result).is_ok_and(|count| (1..length).contains(&count));
                if *input == Input::Possible && (is_short || result == -libc::EAGAIN) {
                    *input = Input::Drained;
                }
                result
            }
            Kind::Accept((name, length)) => {
                // SAFETY: the payload owns the address and its length.
                result_of(|| unsafe { libc::accept4(fd, name, length, ACCEPT_FLAGS) })
            }
            Kind::Poll(events) => {
                return Some(result_of(|| poll(fd, events, Duration::ZERO))).filter(|ready| *ready != 0);
            }
            // The callers of these three decide whether to wait.
            Kind::Send(part) => {
                // SAFETY: the payload owns the memory that the part names.
                return Some(result_of(|| unsafe {
                    libc::send(fd, part.iov_base, part.iov_len, SEND_FLAGS)
                }));
            }
            Kind::SendSeveral(header) => {
                // SAFETY: the payload owns the header and the memory that it names.
                return Some(result_of(|| unsafe { libc::sendmsg(fd, header, SEND_FLAGS) }));
            }
            Kind::Connect((name, length)) => {
                // SAFETY: the payload owns the address.
                return Some(result_of(|| unsafe { libc::connect(fd, name, length) }));
            }
        };
        (result != -libc::EAGAIN).then_some(result)
    }
}

/// The socket operations of one shard.
pub(super) struct Sockets {
    epoll: Arc<Epoll>,
    /// By descriptor.
    states: Vec<SocketState>,
}

#[derive(Default)]
struct SocketState {
    /// It is reset when the descriptor's number is used again.
    input: Input,
    /// With their keys. There is rarely more than one for each direction.
    waiting: Vec<(u64, SocketCall)>,
}

impl Sockets {
    pub(super) const fn new(epoll: Arc<Epoll>) -> Self {
        Self { epoll, states: Vec::new() }
    }

    /// Make the call for `payload`, and have epoll watch its descriptor if the call can wait.
    #[inline]
    pub(super) fn prepare(&mut self, payload: &mut Payload) -> io::Result<SocketCall> {
        let (socket, kind): (&Descriptor, _) = match payload {
            Payload::Wake { eventfd, counter } => (eventfd, Kind::Wake(&raw mut **counter)),
            Payload::Recv { socket, buffer, .. } => {
                let spare = buffer.spare_capacity_mut();
                (socket, Kind::Recv(spare.as_mut_ptr().cast(), spare.len().min(BYTES_MAX)))
            }
            Payload::Send { socket, parts: Parts::One(part), .. } => (socket, Kind::Send(*part)),
            Payload::Send { socket, parts: Parts::Several(parts), header, .. } => {
                (socket, Kind::SendSeveral(Header::listing(header, parts)))
            }
            Payload::Accept { socket, address } => (socket, Kind::Accept(address.room())),
            Payload::Connect { socket, address } => (socket, Kind::Connect(address.filled())),
            Payload::Poll { fd, events } => (fd, Kind::Poll((*events).try_into().expect("flags of poll"))),
            Payload::Read { .. } | Payload::Write { .. } | Payload::Sync { .. } => {
                unreachable!("a file operation is a FileCall")
            }
        };
        let is_new = match kind {
            Kind::Send(_) | Kind::SendSeveral(_) | Kind::Connect(_) => false,
            Kind::Wake(_) => socket.watch(&self.epoll, libc::EPOLLIN)?,
            _ => socket.watch(&self.epoll, libc::EPOLLIN | libc::EPOLLOUT | EXCEPTIONAL)?,
        };
        let fd = socket.as_raw_fd();
        if is_new {
            self.state(fd).input = Input::Possible;
        }
        Ok(SocketCall { fd, kind })
    }

    #[inline]
    pub(super) fn start(&mut self, key: u64, call: SocketCall, completed: &mut Vec<Completion>) {
        let SocketState { input, waiting } = self.state(call.fd);
        if let Some(result) = call.attempt(input) {
            completed.push((key, result, 0));
        } else {
            // Every idle connection keeps this memory.
            waiting.reserve_exact(1);
            waiting.push((key, call));
        }
    }

    /// Repeat the calls that wait for `fd`.
    #[inline]
    pub(super) fn resume(&mut self, fd: RawFd, events: libc::c_int, completed: &mut Vec<Completion>) {
        let SocketState { input, waiting } = self.state(fd);
        if events & EXCEPTIONAL != 0 {
            *input = Input::AlwaysPossible;
        } else if events & libc::EPOLLIN != 0 && *input == Input::Drained {
            *input = Input::Possible;
        }
        waiting.retain(|(key, call)| {
            call.attempt(input).map(|result| completed.push((*key, result, 0))).is_none()
        });
    }

    pub(super) fn cancel(&mut self, key: u64, fd: RawFd, completed: &mut Vec<Completion>) {
        let waiting = &mut self.state(fd).waiting;
        if let Some(at) = waiting.iter().position(|(waiting, _)| *waiting == key) {
            waiting.remove(at);
            completed.push((key, -libc::ECANCELED, 0));
        }
    }

    fn state(&mut self, fd: RawFd) -> &mut SocketState {
        let index = fd.unsigned_abs() as usize;
        if index >= self.states.len() {
            self.states.resize_with(index + 1, SocketState::default);
        }
        &mut self.states[index]
    }
}
