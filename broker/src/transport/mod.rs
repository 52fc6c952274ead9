//! What a connection's bytes go through between the protocol and the socket. Connections know no socket, and handlers no transport:
//! what a response is made of, ranges of files among it, is the same for every kind.

mod channel;
pub(crate) mod connection_end;
mod in_process;
pub(crate) mod outgoing;
pub mod request_memory;
pub mod slow_arrivals;
mod tls;

use std::io;

use bytes::{Bytes, BytesMut};
use runtime::{DetachedStream, Disk, Effects};

pub use self::channel::Channel;
pub(crate) use self::in_process::{IN_PROCESS, InProcess};
pub use self::tls::Encryption;

/// The name of [`Channel`] in earlier releases.
pub type Plain<E> = Channel<E>;

/// One client's connection, from the bytes of requests and responses down to the socket. Kinds differ in what they make of the
/// bytes on the wire; which kind a connection has is settled when it is accepted.
///
/// One task may receive while another sends; each does one thing at a time.
pub trait Transport<E: Effects>: 'static {
    /// Receive into the spare capacity of `buffer` (which must not be empty) and append; 0 bytes: the client has closed its
    /// side. What was received beyond the capacity is kept for the next call.
    fn recv(&self, buffer: BytesMut) -> impl Future<Output = (io::Result<usize>, BytesMut)>;

    /// Send all parts, one behind the other, but end when nothing is taken until the future that `patience` makes completes.
    /// Yield how many bytes were taken: the next call must go on with the first byte that was not. The parts are dropped.
    ///
    /// # Errors
    /// The connection is gone.
    fn send_while<F: Future<Output = ()>>(
        &self,
        parts: Vec<Bytes>,
        patience: impl FnMut() -> F,
    ) -> impl Future<Output = io::Result<usize>>;

    /// Wait until more is taken, or the connection has ended.
    ///
    /// # Errors
    /// The connection is gone.
    fn writable(&self) -> impl Future<Output = io::Result<()>>;

    /// Send a range of a file, by sendfile where the bytes go out as they are.
    ///
    /// # Errors
    /// The connection is gone, or the file has no such range.
    fn send_file(
        &self,
        file: &<E::Disk as Disk>::File,
        position: u64,
        length: u64,
    ) -> impl Future<Output = io::Result<()>>;

    /// Tell the client that nothing more will be sent; it may go on sending.
    fn end_sending(&self) -> impl Future<Output = ()>;

    /// End both directions at once; what is under way completes.
    fn abort(&self);

    /// Make the socket ready to go on at another shard, if this kind can; see [`runtime::Net::detach`].
    fn detach(&self) -> Option<DetachedStream> {
        None
    }

    /// Give up the TLS state, if there is any, after [`Transport::detach`].
    fn detach_encryption(&self) -> Option<Box<Encryption>> {
        None
    }
}
