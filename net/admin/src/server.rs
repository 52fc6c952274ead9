//! The listener: one thread serves all connections, and a few worker threads render pages.
//!
//! A connection carries one request, unless an API keeps it alive. The number of connections, the size of a request and
//! the time that it may take are limited by the constants below.

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{
    ALLOW, AUTHORIZATION, CONNECTION, CONTENT_TYPE, HeaderValue, WWW_AUTHENTICATE, X_CONTENT_TYPE_OPTIONS,
};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use security::proxy::Proxies;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio_rustls::TlsAcceptor;

use crate::api::LimitedApi;
use crate::gate::{Entrance, View};
use crate::{Api, Caller, Gate, Page, Refusal, Site};

/// A running server. Dropping it closes its port and stops its threads.
#[derive(Debug)]
pub struct Server {
    address: SocketAddr,
    running: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

/// What all connections share.
enum Service {
    Pages(Arc<Pages>),
    Api(LimitedApi),
}

struct Pages {
    site: Arc<dyn Site>,
    entrance: Option<Entrance>,
}

impl Service {
    fn tls(&self) -> Option<TlsAcceptor> {
        match self {
            Self::Pages(pages) => pages.entrance.as_ref()?.gate.tls(),
            Self::Api(limited) => limited.api.tls(),
        }
        .map(TlsAcceptor::from)
    }

    fn handshake_failed(&self, address: SocketAddr, error: &io::Error) {
        match self {
            Self::Pages(pages) => {
                pages.entrance.iter().for_each(|it| it.gate.handshake_failed(address, error))
            }
            Self::Api(limited) => limited.api.handshake_failed(address, error),
        }
    }
}

/// One of the connections that are served at the same time. Further ones wait in the listen queue.
struct Place {
    permit: OwnedSemaphorePermit,
    /// The number of all places.
    capacity: usize,
    opened: Instant,
    has_request: AtomicBool,
}

impl Place {
    fn new(permit: OwnedSemaphorePermit, capacity: usize) -> Arc<Self> {
        Arc::new(Self { permit, capacity, opened: Instant::now(), has_request: AtomicBool::new(false) })
    }

    /// Idle connections get at most half of the places, so open browsers never lock out another client.
    fn may_stay_open(&self) -> bool {
        self.permit.semaphore().available_permits() >= self.capacity / 2
            && self.opened.elapsed() < REUSE_PERIOD
    }
}

/// The places of a server for pages.
const CONNECTIONS_MAX: usize = 32;
/// Pages rendered at the same time.
const WORKERS_MAX: usize = 4;

/// tokio panics if it has no worker and the process is at its limit on threads. So the first one starts with the server, and none ends.
const WORKER_LIFETIME: Duration = Duration::from_secs(10 * 365 * 86_400);
/// A longer request head gets status 431.
const HEAD_BYTES_MAX: usize = 8 * 1024;
/// The same for an API. Browsers send it the cookies of all applications on its host.
const API_HEAD_BYTES_MAX: usize = 64 * 1024;
/// A connection that is kept alive is closed after this time without a request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
/// An older connection is closed after its next response.
const REUSE_PERIOD: Duration = Duration::from_secs(45);
/// A connection that has not completed its TLS handshake by then is closed.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
/// A connection that has not sent its request head by then is closed.
const HEAD_TIMEOUT: Duration = Duration::from_secs(2);
/// The time for both while all places are taken, so that silent connections cannot make health probes time out.
const CROWDED_TIMEOUT: Duration = Duration::from_millis(250);
/// A connection that has not taken its response by then is closed.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// The same for an API, where one request may make many changes.
const API_CONNECTION_TIMEOUT: Duration = Duration::from_mins(6);
/// The pause after an accept error, which mostly means that descriptors have run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

impl Server {
    /// Listen on `listen` (`host:port`) and serve `site` until dropped.
    ///
    /// # Errors
    /// The address cannot be listened on, or a thread cannot be started.
    pub fn start(listen: &str, site: Arc<dyn Site>) -> io::Result<Self> {
        Self::with_gate(listen, site, None)
    }

    /// The same with the TLS settings and the access decisions of `gate`, if there is one.
    ///
    /// # Errors
    /// As [`Server::start`].
    pub fn with_gate(listen: &str, site: Arc<dyn Site>, gate: Option<Arc<dyn Gate>>) -> io::Result<Self> {
        Self::with_proxied_gate(listen, site, gate, Proxies::default())
    }

    /// As [`Self::with_gate`]. The connections of these proxies begin with a PROXY protocol header.
    ///
    /// # Errors
    /// As [`Server::start`].
    pub fn with_proxied_gate(
        listen: &str,
        site: Arc<dyn Site>,
        gate: Option<Arc<dyn Gate>>,
        proxies: Proxies,
    ) -> io::Result<Self> {
        let pages = Arc::new(Pages { site, entrance: gate.map(Entrance::new) });
        Self::spawn(std::net::TcpListener::bind(listen)?, Service::Pages(pages), CONNECTIONS_MAX, proxies)
    }

    /// Serve `api` on up to `connections` at a time, until dropped.
    /// Dropping does not wait for running handlers, which may be waiting for the dropping thread.
    ///
    /// # Errors
    /// A thread cannot be started.
    pub fn with_api(
        listener: std::net::TcpListener,
        api: Arc<dyn Api>,
        connections: usize,
    ) -> io::Result<Self> {
        Self::with_proxied_api(listener, api, connections, Proxies::default())
    }

    /// As [`Self::with_api`]. The connections of these proxies begin with a PROXY protocol header.
    ///
    /// # Errors
    /// A thread cannot be started.
    pub fn with_proxied_api(
        listener: std::net::TcpListener,
        api: Arc<dyn Api>,
        connections: usize,
        proxies: Proxies,
    ) -> io::Result<Self> {
        Self::spawn(listener, Service::Api(LimitedApi::new(api)), connections, proxies)
    }

    fn spawn(
        listener: std::net::TcpListener,
        service: Service,
        connections: usize,
        proxies: Proxies,
    ) -> io::Result<Self> {
        let is_api = matches!(service, Service::Api(_));
        let (name, workers) = if is_api { ("api", crate::api::WORKERS_MAX) } else { ("admin", WORKERS_MAX) };
        listener.set_nonblocking(true)?;
        let address = listener.local_addr()?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .max_blocking_threads(workers)
            .thread_keep_alive(WORKER_LIFETIME)
            .thread_name(format!("{name}-worker"))
            .build()?;
        let listener = {
            let _context = runtime.enter();
            TcpListener::from_std(listener)?
        };
        runtime.spawn_blocking(|| ());
        let (stop, stopped) = oneshot::channel();
        let thread = std::thread::Builder::new().name(name.to_owned()).spawn(move || {
            runtime.spawn(accept(listener, Arc::new(service), connections, proxies));
            let _sender_dropped = runtime.block_on(stopped);
            if is_api {
                runtime.shutdown_background();
            }
        })?;
        Ok(Self { address, running: Some((stop, thread)) })
    }

    /// The address it listens on, with the port that the kernel chose if it was 0.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.running.take() {
            drop(stop);
            let _panicked = thread.join();
        }
    }
}

async fn accept(listener: TcpListener, service: Arc<Service>, capacity: usize, proxies: Proxies) {
    let places = Arc::new(Semaphore::new(capacity));
    while let Ok(permit) = Arc::clone(&places).acquire_owned().await {
        match listener.accept().await {
            Ok((stream, address)) => {
                let _only_slower = stream.set_nodelay(true);
                let place = Place::new(permit, capacity);
                let is_proxy = proxies.contains(address.ip());
                let connection = open(stream, (address, is_proxy), Arc::clone(&service), Arc::clone(&place));
                tokio::spawn(unless_crowded_out(connection, place));
            }
            Err(error) => {
                tracing::debug!(%error, "the admin listener cannot accept a connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

async fn unless_crowded_out(connection: impl Future<Output = ()>, place: Arc<Place>) {
    let mut connection = pin!(connection);
    let is_crowded = || place.permit.semaphore().available_permits() == 0;
    // Connections that give way free their places, which must not spare those that were just as silent.
    let mut was_crowded = is_crowded();
    while tokio::time::timeout(CROWDED_TIMEOUT, &mut connection).await.is_err() {
        if place.has_request.load(Ordering::Relaxed) {
            return connection.await;
        }
        was_crowded |= is_crowded();
        if was_crowded {
            return;
        }
    }
}

/// Serve a connection, after a TLS handshake if the gate requires one.
async fn open(
    mut stream: TcpStream,
    (mut address, is_proxy): (SocketAddr, bool),
    service: Arc<Service>,
    place: Arc<Place>,
) {
    if is_proxy {
        match crate::proxy::client_address(&mut stream, address).await {
            Some(client) => address = client,
            None => return,
        }
    }
    let caller = Caller { address, certificates: None, authorization: None, authenticated: None };
    let Some(tls) = service.tls() else {
        return serve(stream, caller, service, place).await;
    };
    let handshake = tokio::time::timeout(HANDSHAKE_TIMEOUT, tls.accept(stream));
    match handshake.await.map_err(io::Error::from).flatten() {
        Ok(stream) => {
            let certificates = stream.get_ref().1.peer_certificates().map(<[_]>::to_vec);
            serve(stream, Caller { certificates, ..caller }, service, place).await;
        }
        // TCP probes connect and leave.
        Err(error)
            if matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) => {}
        Err(error) => service.handshake_failed(address, &error),
    }
}

async fn serve(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    caller: Caller,
    service: Arc<Service>,
    place: Arc<Place>,
) {
    let is_api = matches!(*service, Service::Api(_));
    let (limit, head_bytes) = if is_api {
        (API_CONNECTION_TIMEOUT, API_HEAD_BYTES_MAX)
    } else {
        (CONNECTION_TIMEOUT, HEAD_BYTES_MAX)
    };
    let service =
        service_fn(|request| respond(request, caller.clone(), Arc::clone(&service), Arc::clone(&place)));
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(IDLE_TIMEOUT)
        .max_buf_size(head_bytes)
        .keep_alive(is_api)
        .half_close(true)
        .title_case_headers(true)
        .serve_connection(TokioIo::new(stream), service);
    let mut connection = pin!(connection);
    let mut outcome = tokio::time::timeout(HEAD_TIMEOUT, &mut connection).await;
    if outcome.is_err() && place.has_request.load(Ordering::Relaxed) {
        outcome = tokio::time::timeout(limit - HEAD_TIMEOUT, connection).await;
    }
    if let Ok(Err(error)) = outcome {
        tracing::debug!(%error, "an admin connection failed");
    }
}

async fn respond(
    request: Request<Incoming>,
    caller: Caller,
    service: Arc<Service>,
    place: Arc<Place>,
) -> Result<Response<Full<Bytes>>, hyper::http::Error> {
    place.has_request.store(true, Ordering::Relaxed);
    let authorization = request.headers().get(AUTHORIZATION).map(|value| value.as_bytes().to_vec());
    let caller = Caller { authorization, ..caller };
    let pages = match &*service {
        Service::Pages(pages) => Arc::clone(pages),
        Service::Api(limited) => {
            let (head, body) = request.into_parts();
            let keeps_alive = limited.api.keeps_alive(&head);
            let mut response = limited.respond(head, body, caller).await;
            if !keeps_alive || !place.may_stay_open() {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            return Ok(response);
        }
    };
    let mut response = Response::builder().header(X_CONTENT_TYPE_OPTIONS, "nosniff");
    let page = if matches!(*request.method(), Method::GET | Method::HEAD) {
        match render(request.uri().path().to_owned(), caller, pages, place).await {
            Ok(page) => page,
            Err(refusal) => {
                for challenge in refusal.challenges {
                    response = response.header(WWW_AUTHENTICATE, challenge);
                }
                refusal.page
            }
        }
    } else {
        response = response.header(ALLOW, "GET, HEAD");
        Page::text(405, "Only GET is served here.\n")
    };
    response.status(page.status).header(CONTENT_TYPE, page.content_type).body(Full::from(page.body))
}

/// The worker keeps the connection's `place`, so pages of closed connections cannot pile up.
async fn render(path: String, caller: Caller, pages: Arc<Pages>, place: Arc<Place>) -> Result<Page, Refusal> {
    let view = match &pages.entrance {
        Some(entrance) => entrance.check(caller, &path).await?,
        None => View::Whole,
    };
    let rendered = tokio::task::spawn_blocking(move || (pages.site.page(&path), place)).await;
    let mut page =
        rendered.map_or_else(|_| Page::text(500, "The page could not be rendered.\n"), |(page, _)| page);
    if view == View::FirstLine
        && let Some(end) = page.body.find('\n')
    {
        page.body.truncate(end + 1);
    }
    Ok(page)
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpStream;
    use std::sync::{Mutex, mpsc};

    use super::*;

    /// Echoes the path; `/slow` waits until the test lets it go on.
    struct Echo(Mutex<mpsc::Receiver<()>>);

    impl Site for Echo {
        fn page(&self, path: &str) -> Page {
            if path == "/slow" {
                self.0.lock().unwrap().recv().unwrap();
            }
            Page::text(200, path)
        }
    }

    fn start() -> (Server, mpsc::Sender<()>) {
        let (release, released) = mpsc::channel();
        (Server::start("127.0.0.1:0", Arc::new(Echo(Mutex::new(released)))).unwrap(), release)
    }

    fn send(server: &Server, request: &[u8]) -> TcpStream {
        let mut stream = TcpStream::connect(server.local_addr()).unwrap();
        stream.write_all(request).unwrap();
        stream
    }

    fn response(mut stream: TcpStream) -> String {
        let mut bytes = Vec::new();
        // The unread rest of a refused request may cause a reset after the response.
        let _reset = stream.read_to_end(&mut bytes);
        String::from_utf8(bytes).unwrap()
    }

    #[test]
    fn requests_get_their_status() {
        let (server, _release) = start();
        for (request, status, body) in [
            (&b"GET /a?b=c HTTP/1.1\r\nHost: x\r\n\r\n"[..], "200", "/a"),
            (b"GET /a HTTP/1.0\n\n", "200", "/a"),
            (b"HEAD /a HTTP/1.1\r\n\r\n", "200", ""),
            (b"POST /a HTTP/1.1\r\n\r\n", "405", "Only GET is served here.\n"),
            (b"GET /\r\n\r\n", "400", ""),
            (b"\x16\x03\x01\x02\x00", "400", ""),
            (&[b'a'; HEAD_BYTES_MAX], "431", ""),
        ] {
            let text = response(send(&server, request));
            assert_eq!(text.split(' ').nth(1), Some(status), "{text}");
            assert_eq!(text.split_once("\r\n\r\n").unwrap().1, body, "{text}");
        }
    }

    #[test]
    fn silent_clients_and_a_slow_page_hold_up_no_other_request() {
        let (server, release) = start();
        let silent: Vec<_> = (0..CONNECTIONS_MAX / 2).map(|_| send(&server, b"GET /")).collect();
        let slow = send(&server, b"GET /slow HTTP/1.1\r\n\r\n");
        assert!(response(send(&server, b"GET /quick HTTP/1.1\r\n\r\n")).ends_with("/quick"));
        release.send(()).unwrap();
        assert!(response(slow).ends_with("/slow"));
        drop(silent);
    }

    #[test]
    fn silent_clients_lose_their_places() {
        let (server, _release) = start();
        let silent: Vec<_> = (0..CONNECTIONS_MAX).map(|_| send(&server, b"")).collect();
        assert!(response(send(&server, b"GET /next HTTP/1.1\r\n\r\n")).ends_with("/next"));
        drop(silent);
    }

    #[test]
    fn only_a_silent_connection_of_a_full_server_is_closed_early() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        for (places, has_request, is_served) in [(1, false, false), (1, true, true), (2, false, true)] {
            let permit = Arc::new(Semaphore::new(places)).try_acquire_owned().unwrap();
            let place = Place::new(permit, places);
            place.has_request.store(has_request, Ordering::Relaxed);
            let mut has_ended = false;
            let connection = async {
                for _ in 0..3 {
                    tokio::time::sleep(CROWDED_TIMEOUT).await;
                }
                has_ended = true;
            };
            runtime.block_on(unless_crowded_out(connection, place));
            assert_eq!(has_ended, is_served);
        }
    }

    /// Refuses every caller with a delay that outlasts the test, and reports each check.
    struct Closed(mpsc::Sender<()>);

    impl Gate for Closed {
        fn tls(&self) -> Option<Arc<tokio_rustls::rustls::ServerConfig>> {
            None
        }

        fn handshake_failed(&self, _: SocketAddr, error: &io::Error) {
            panic!("{error}");
        }

        fn is_public(&self, path: &str) -> bool {
            path == "/health"
        }

        fn admit(&self, _: &Caller) -> Result<(), Refusal> {
            self.0.send(()).unwrap();
            Err(Refusal { delay: Duration::from_hours(1), ..Refusal::new(401, "") })
        }
    }

    struct TwoLines;

    impl Site for TwoLines {
        fn page(&self, _: &str) -> Page {
            Page::text(200, "summary\ndetails\n")
        }
    }

    #[test]
    fn failed_logins_keep_their_turns_while_probes_get_a_first_line() {
        let (checked, checks) = mpsc::channel();
        let server =
            Server::with_gate("127.0.0.1:0", Arc::new(TwoLines), Some(Arc::new(Closed(checked)))).unwrap();
        for _ in 0..crate::gate::TURNS {
            let _closed_after_its_check = send(&server, b"GET /a HTTP/1.1\r\n\r\n");
            checks.recv().unwrap();
        }
        assert!(response(send(&server, b"GET /a HTTP/1.1\r\n\r\n")).starts_with("HTTP/1.1 429 "));
        assert!(response(send(&server, b"GET /health HTTP/1.1\r\n\r\n")).ends_with("\r\n\r\nsummary\n"));
        assert!(checks.try_recv().is_err());
    }

    #[test]
    fn a_dropped_server_frees_its_port() {
        let (server, _release) = start();
        let address = server.local_addr();
        drop(server);
        std::net::TcpListener::bind(address).unwrap();
    }
}
