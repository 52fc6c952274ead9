//! Reads the PROXY protocol header of a connection, and not a byte more.

use std::net::SocketAddr;
use std::time::Duration;

use security::proxy::{Header, parse};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

const TIMEOUT: Duration = Duration::from_secs(10);

/// The address of the client, which is the proxy's own for a request of the proxy. `None` if no valid header arrives in time.
pub(crate) async fn client_address(stream: &mut TcpStream, proxy: SocketAddr) -> Option<SocketAddr> {
    let reading = async {
        let mut header = Vec::new();
        loop {
            let parsed = parse(&header).inspect_err(|reason| {
                tracing::warn!(%proxy, %reason, "closing an HTTP connection from a proxy that sent no valid PROXY header");
            });
            let (Header { missing_bytes, client, .. }, known) = (parsed.ok()?, header.len());
            if missing_bytes == 0 {
                return Some(client.unwrap_or(proxy));
            }
            header.resize(known + missing_bytes, 0);
            stream.read_exact(&mut header[known..]).await.ok()?;
        }
    };
    tokio::time::timeout(TIMEOUT, reading).await.ok()?
}
