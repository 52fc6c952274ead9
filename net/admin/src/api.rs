//! Requests of any method, with bodies. A body is read only after its sender has been admitted.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Incoming};
use hyper::http::request::Parts;
use hyper::{Response, StatusCode};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tokio_rustls::rustls::ServerConfig;

use crate::Caller;
use crate::gate::TURNS;

/// A longer request body gets status 413.
pub const BODY_BYTES_MAX: u32 = 32 << 20;
/// Memory for all request bodies. Further requests wait.
const BODIES_BYTES_MAX: usize = 2 * BODY_BYTES_MAX as usize;
/// Requests handled at the same time.
const HANDLERS_MAX: usize = 16;
/// The limit for the body of a caller that is not authenticated yet.
const LOGIN_BODY_BYTES_MAX: usize = 64 << 10;
pub(crate) const WORKERS_MAX: usize = 3 * TURNS + HANDLERS_MAX;
/// A longer response counts as a running handler until it is sent, which bounds the memory that slow readers hold.
const SMALL_RESPONSE_BYTES: usize = 1 << 20;
/// The longest wait for memory or a worker.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(30);
/// A body that stalls for this long gets status 408.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// The time for the whole body of a login.
const LOGIN_BODY_TIMEOUT: Duration = Duration::from_secs(2);
/// The time for discarding a refused body. Closing with unread input would destroy the response.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(1);

/// Turns the body of an admitted request into its response, on a worker thread.
pub type Handler = Box<dyn FnOnce(&[u8]) -> Response<Vec<u8>> + Send>;

/// What to do with a request, decided from its head.
pub enum Admission {
    /// Read the body and call the handler.
    Handle(Handler),
    /// The same for a caller that is logging in. It may only send a small body, and takes no worker from other requests.
    HandleLogin(Handler),
    /// Respond without the body.
    Respond(Response<Vec<u8>>),
}

/// An HTTP API that does its own routing and access control.
pub trait Api: Send + Sync + 'static {
    /// The TLS settings for a new connection, or `None` for plaintext.
    fn tls(&self) -> Option<Arc<ServerConfig>>;

    /// Record a failed TLS handshake, without blocking.
    fn handshake_failed(&self, address: SocketAddr, error: &io::Error);

    /// Whether the connection may stay open after this request.
    fn keeps_alive(&self, _head: &Parts) -> bool {
        false
    }

    /// Decide on a request. It may block: the server calls it on a worker thread.
    fn admit(&self, head: Parts, caller: &Caller) -> Admission;

    /// The response to a request that exceeds a limit of the server.
    fn refuse(&self, status: StatusCode, reason: &str) -> Response<Vec<u8>>;
}

/// An API with its limits on concurrency and memory.
pub(crate) struct LimitedApi {
    pub(crate) api: Arc<dyn Api>,
    /// For admitting requests with an `Authorization` header. A wrong password keeps its permit during its delay.
    logins: Arc<Semaphore>,
    /// For admitting all other requests.
    admissions: Arc<Semaphore>,
    login_handlers: Arc<Semaphore>,
    handlers: Arc<Semaphore>,
    body_bytes: Arc<Semaphore>,
}

type Failure = (StatusCode, &'static str);

const TOO_LARGE: Failure = (StatusCode::PAYLOAD_TOO_LARGE, "the request body is larger than 32 MiB");
const STALLED: Failure = (StatusCode::REQUEST_TIMEOUT, "timed out waiting for the request body");
const PANICKED: Failure = (StatusCode::INTERNAL_SERVER_ERROR, "the request could not be handled");

struct ResponseBody {
    bytes: Vec<u8>,
    _handler: Option<OwnedSemaphorePermit>,
}

impl AsRef<[u8]> for ResponseBody {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl LimitedApi {
    pub(crate) fn new(api: Arc<dyn Api>) -> Self {
        let [logins, admissions, login_handlers, handlers, body_bytes] =
            [TURNS, TURNS, TURNS, HANDLERS_MAX, BODIES_BYTES_MAX]
                .map(|permits| Arc::new(Semaphore::new(permits)));
        Self { api, logins, admissions, login_handlers, handlers, body_bytes }
    }

    pub(crate) async fn respond(
        &self,
        head: Parts,
        mut body: Incoming,
        caller: Caller,
    ) -> Response<Full<Bytes>> {
        let outcome = self.handle(head, &mut body, caller).await;
        let _stalled =
            timeout(DISCARD_TIMEOUT, async { while let Some(Ok(_)) = body.frame().await {} }).await;
        outcome
            .unwrap_or_else(|(status, reason)| self.api.refuse(status, reason).map(Bytes::from))
            .map(Full::new)
    }

    /// Permits move to the workers, so that a caller cannot free them by disconnecting.
    async fn handle(
        &self,
        head: Parts,
        body: &mut Incoming,
        caller: Caller,
    ) -> Result<Response<Bytes>, Failure> {
        let turns = if caller.authorization.is_some() { &self.logins } else { &self.admissions };
        let (api, login) = (Arc::clone(&self.api), acquire(turns, 1).await?);
        let (admission, _) =
            spawn_blocking(move || (api.admit(head, &caller), login)).await.map_err(|_| PANICKED)?;
        let handler = match admission {
            Admission::Handle(handler) => handler,
            Admission::HandleLogin(handler) => return self.handle_login(handler, body).await,
            Admission::Respond(response) => return Ok(response.map(Bytes::from)),
        };
        let announced = body.size_hint().upper().map_or(Ok(BODY_BYTES_MAX), u32::try_from);
        let length = announced.ok().filter(|length| *length <= BODY_BYTES_MAX).ok_or(TOO_LARGE)?;
        let mut reserved = acquire(&self.body_bytes, length).await?;
        let bytes = read(body, BODY_BYTES_MAX as usize, TOO_LARGE).await?;
        let memory = reserved.split(bytes.len());
        drop(reserved);
        let turn = acquire(&self.handlers, 1).await?;
        let (response, turn, _) =
            spawn_blocking(move || (handler(&bytes), turn, memory)).await.map_err(|_| PANICKED)?;
        let turn = (response.body().len() > SMALL_RESPONSE_BYTES).then_some(turn);
        Ok(response.map(|bytes| Bytes::from_owner(ResponseBody { bytes, _handler: turn })))
    }

    async fn handle_login(&self, handler: Handler, body: &mut Incoming) -> Result<Response<Bytes>, Failure> {
        let too_large = (StatusCode::PAYLOAD_TOO_LARGE, "the body of a login is larger than 32 KiB");
        let bytes = timeout(LOGIN_BODY_TIMEOUT, read(body, LOGIN_BODY_BYTES_MAX, too_large))
            .await
            .map_err(|_| STALLED)??;
        let turn = acquire(&self.login_handlers, 1).await?;
        let (response, _) = spawn_blocking(move || (handler(&bytes), turn)).await.map_err(|_| PANICKED)?;
        Ok(response.map(Bytes::from))
    }
}

async fn acquire(semaphore: &Arc<Semaphore>, permits: u32) -> Result<OwnedSemaphorePermit, Failure> {
    match timeout(QUEUE_TIMEOUT, Arc::clone(semaphore).acquire_many_owned(permits)).await {
        Ok(Ok(permit)) => Ok(permit),
        _ => Err((StatusCode::TOO_MANY_REQUESTS, "too many requests are in progress; try again")),
    }
}

async fn read(body: &mut Incoming, limit: usize, too_large: Failure) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    while let Some(frame) = timeout(BODY_TIMEOUT, body.frame()).await.map_err(|_| STALLED)? {
        let frame = frame.map_err(|_| (StatusCode::BAD_REQUEST, "the request body is incomplete"))?;
        let data = frame.into_data().unwrap_or_default();
        if bytes.len() + data.len() > limit {
            return Err(too_large);
        }
        bytes.extend_from_slice(&data);
    }
    Ok(bytes)
}
