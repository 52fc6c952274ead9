//! Reads the start of a connection, just enough to tell a broker of this cluster from a client.

use bytes::{Bytes, BytesMut};
use replication::link::{Identity, is_hello};
use runtime::Stream;

/// The size prefix of a frame, and the bytes after it that mark a hello.
const SIZE_BYTES: usize = 4;
const MAGIC_BYTES: usize = 4;

/// The most that is read. A hello is much shorter.
const BYTES_MAX: usize = 512;

/// What has been read from a connection before it is served.
pub(crate) struct FirstBytes {
    pub(crate) bytes: BytesMut,
    pub(crate) is_broker: bool,
}

/// Read until it is clear what the other side is. `None` if the connection ends first.
pub(crate) async fn read(stream: &impl Stream, me: &Identity) -> Option<FirstBytes> {
    let mut bytes = BytesMut::with_capacity(BYTES_MAX);
    loop {
        if let Some(is_broker) = is_broker(&bytes, me) {
            return Some(FirstBytes { bytes, is_broker });
        }
        let (Ok(1..), filled) = stream.recv(bytes).await else { return None };
        bytes = filled;
    }
}

/// Whether the bytes begin with a hello that this broker accepts. `None` if more are needed.
fn is_broker(bytes: &[u8], me: &Identity) -> Option<bool> {
    let (size, frame) = bytes.split_first_chunk::<SIZE_BYTES>()?;
    let size = u32::from_be_bytes(*size) as usize;
    if !(MAGIC_BYTES..=BYTES_MAX - SIZE_BYTES).contains(&size) || !is_hello(frame.get(..MAGIC_BYTES)?) {
        return Some(false);
    }
    Some(me.greeted(None, Bytes::copy_from_slice(frame.get(..size)?)).is_ok())
}

#[cfg(test)]
mod tests {
    use model::{NodeId, Uuid};
    use replication::link::Purpose;

    use super::*;

    #[test]
    fn only_a_whole_hello_of_this_cluster_is_a_broker() {
        let broker = |cluster: &str, node: u8| Identity {
            cluster_id: cluster.to_owned(),
            node_id: NodeId(node.into()),
            directory: Uuid([node; 16]),
        };
        let framed = |hello: Bytes| [&u32::try_from(hello.len()).unwrap().to_be_bytes()[..], &hello].concat();
        let (me, hello) = (broker("ours", 1), framed(broker("ours", 2).hello(Purpose::Lane)));
        assert!((0..hello.len()).all(|length| is_broker(&hello[..length], &me).is_none()));
        assert_eq!(is_broker(&hello, &me), Some(true));
        let stranger = framed(broker("theirs", 2).hello(Purpose::Lane));
        for other in [&stranger[..], b"\0\0\0\x0e\0\x12\0\0", b"GET ", b"\0\0\0\0", b"\0\0\x10\0MRL1"] {
            assert_eq!(is_broker(other, &me), Some(false), "{other:?}");
        }
    }
}
