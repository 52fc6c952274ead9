//! Who may see the pages.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::CertificateDer;

use crate::Page;

/// Callers checked at the same time. One that fails keeps its turn during its delay, which limits the rate of guesses.
pub(crate) const TURNS: usize = 4;
/// A caller that has no turn by then gets status 429.
const TURN_TIMEOUT: Duration = Duration::from_secs(1);

/// The security of a server.
pub trait Gate: Send + Sync + 'static {
    /// The TLS settings for a new connection, or `None` for plaintext.
    fn tls(&self) -> Option<Arc<ServerConfig>>;

    /// Take note of a failed TLS handshake.
    fn handshake_failed(&self, address: SocketAddr, error: &io::Error);

    /// Whether a caller without credentials may see the status and the first line of this page.
    fn is_public(&self, path: &str) -> bool;

    /// Decide on any other request. It may block: the server calls it on a worker thread.
    ///
    /// # Errors
    /// The caller must not see the page.
    fn admit(&self, caller: &Caller) -> Result<(), Refusal>;
}

/// What a client has presented.
#[derive(Clone)]
#[non_exhaustive]
pub struct Caller {
    /// Where it connects from.
    pub address: SocketAddr,
    /// Its verified certificate chain.
    pub certificates: Option<Vec<CertificateDer<'static>>>,
    /// The value of its `Authorization` header.
    pub authorization: Option<Vec<u8>>,
    /// Its user name, if an API has authenticated it and passes the request on to another. The server never sets it.
    pub authenticated: Option<String>,
}

/// The response to a caller that is not admitted.
#[derive(Debug)]
#[non_exhaustive]
pub struct Refusal {
    /// Its status and body.
    pub page: Page,
    /// The values of its `WWW-Authenticate` headers.
    pub challenges: Vec<&'static str>,
    /// How long it is held back.
    pub delay: Duration,
}

impl Refusal {
    /// An immediate response without challenges.
    #[must_use]
    pub fn new(status: u16, body: &str) -> Self {
        Self { page: Page::text(status, body), challenges: Vec::new(), delay: Duration::ZERO }
    }
}

/// A gate with its limit on concurrent checks.
pub(crate) struct Entrance {
    pub(crate) gate: Arc<dyn Gate>,
    turns: Arc<Semaphore>,
}

/// How much of a page a caller sees.
#[derive(PartialEq, Eq)]
pub(crate) enum View {
    Whole,
    FirstLine,
}

impl Entrance {
    pub(crate) fn new(gate: Arc<dyn Gate>) -> Self {
        Self { gate, turns: Arc::new(Semaphore::new(TURNS)) }
    }

    pub(crate) async fn check(&self, caller: Caller, path: &str) -> Result<View, Refusal> {
        if caller.authorization.is_none() && caller.certificates.is_none() && self.gate.is_public(path) {
            return Ok(View::FirstLine);
        }
        let Ok(Ok(turn)) = tokio::time::timeout(TURN_TIMEOUT, Arc::clone(&self.turns).acquire_owned()).await
        else {
            return Err(Refusal::new(429, "Too many logins at once; try again.\n"));
        };
        let gate = Arc::clone(&self.gate);
        let broken = |_| Err(Refusal::new(500, "The credentials could not be checked.\n"));
        // A separate task, so that a caller cannot free its turn by disconnecting.
        let checked = tokio::spawn(async move {
            let outcome =
                tokio::task::spawn_blocking(move || gate.admit(&caller)).await.unwrap_or_else(broken);
            if let Err(refusal) = &outcome {
                tokio::time::sleep(refusal.delay).await;
            }
            drop(turn);
            outcome
        });
        checked.await.unwrap_or_else(broken).map(|()| View::Whole)
    }
}
