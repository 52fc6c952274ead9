//! A blocking HTTP client for the command line, with the caller's own TLS settings. It follows no redirects and uses no proxy.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::ServerName;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_BYTES_MAX: usize = 256 << 20;

/// Send one request on a new connection, and wait up to `limit` for the whole response.
///
/// # Errors
/// The server cannot be reached, is not trusted, or does not respond with HTTP in time.
pub fn send(
    (host, port): (&str, u16),
    tls: Option<Arc<ClientConfig>>,
    request: Request<Vec<u8>>,
    limit: Duration,
) -> io::Result<Response<Bytes>> {
    let host = host.trim_matches(['[', ']']);
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect((host, port))).await??;
        stream.set_nodelay(true)?;
        let Some(tls) = tls else { return timeout(limit, exchange(stream, request)).await? };
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let stream = timeout(CONNECT_TIMEOUT, TlsConnector::from(tls).connect(name, stream)).await??;
        timeout(limit, exchange(stream, request)).await?
    })
}

async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    request: Request<Vec<u8>>,
) -> io::Result<Response<Bytes>> {
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
    tokio::spawn(connection);
    let response = sender.send_request(request.map(Full::<Bytes>::from)).await.map_err(io::Error::other)?;
    let (head, body) = response.into_parts();
    let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await.map_err(io::Error::other)?;
    Ok(Response::from_parts(head, body.to_bytes()))
}
