//! Reads the PROXY protocol header of a connection, and not a byte more.

use std::net::SocketAddr;

use bytes::BytesMut;
use runtime::Stream;
use security::proxy::{Header, parse};

/// The address of the client, which is the proxy's own for a request of the proxy. `None` if the connection ends first.
pub(super) async fn read(stream: &impl Stream) -> Result<Option<SocketAddr>, String> {
    let mut header = Vec::new();
    loop {
        let missing = match parse(&header).map_err(|error| error.to_string())? {
            Header { missing_bytes: 0, client, .. } => {
                return Ok(Some(client.unwrap_or_else(|| stream.peer_addr())));
            }
            Header { missing_bytes, .. } => missing_bytes,
        };
        let (Ok(1..), received) = stream.recv(BytesMut::with_capacity(missing)).await else {
            return Ok(None);
        };
        header.extend_from_slice(&received);
    }
}
