//! From a request's head to its handler: browser checks, routing and login.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use admin::http::request::Parts;
use admin::http::{HeaderValue, Method, StatusCode, header};
use admin::rustls::ServerConfig;
use admin::{Admission, Api, Caller};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use crate::call::Call;
use crate::rates::Rates;
use crate::reply::Reply;
use crate::{Backend, BrowserGuard, Error, Login, Result, routes, url};

/// The API of one listener.
pub struct Management {
    backend: Box<dyn Backend>,
    guard: BrowserGuard,
    rates: Arc<Rates>,
}

impl Management {
    /// The API over `backend`, for [`admin::Server::with_api`].
    #[must_use]
    pub fn new(backend: Box<dyn Backend>, guard: BrowserGuard) -> Self {
        Self { backend, guard, rates: Arc::default() }
    }

    fn try_admit(&self, head: Parts, caller: &Caller) -> Result<Admission> {
        let outside = || {
            Error::new(
                StatusCode::NOT_FOUND,
                "not_found",
                "the management API is under /api/, such as /api/overview",
            )
        };
        let path = head.uri.path().trim_start_matches('/').strip_prefix("api/").ok_or_else(outside)?;
        self.guard.check(&head.headers)?;
        let segments = url::segments(path)?;
        let method = if head.method == Method::HEAD { "GET" } else { head.method.as_str() };
        let Some((&(_, _, handler), parameters)) =
            routes::matching(&segments).find(|(route, _)| route.0 == method)
        else {
            return unrouted(&segments).map(Admission::Respond);
        };
        let query = url::query(head.uri.query().unwrap_or_default())?;
        let login = caller
            .authorization
            .as_deref()
            .map(|header| Login::parse(header).ok_or_else(Error::login_failed));
        let session = self.backend.log_in(caller, login.transpose()?)?;
        let rates = Arc::clone(&self.rates);
        Ok(Admission::Handle(Box::new(move |body| {
            let call = Call {
                session: &*session,
                rates: rates.for_request(),
                parameters,
                query,
                headers: head.headers,
                body,
            };
            handler(&call).unwrap_or_else(Error::into_reply)
        })))
    }
}

fn unrouted(segments: &[String]) -> Result<Reply> {
    if let Some(reason) = routes::unsupported(segments) {
        return Err(Error::not_implemented(reason));
    }
    let allowed = routes::matching(segments).map(|(route, _)| route.0).collect::<Vec<_>>().join(", ");
    if allowed.is_empty() {
        return Err(Error::not_found());
    }
    let mut reply =
        Error::new(StatusCode::METHOD_NOT_ALLOWED, "method_not_allowed", format!("use {allowed}"))
            .into_reply();
    reply.headers_mut().insert(header::ALLOW, HeaderValue::try_from(allowed).expect("methods are ASCII"));
    Ok(reply)
}

impl Login {
    /// Read the value of an `Authorization` header.
    #[must_use]
    pub fn parse(header: &[u8]) -> Option<Self> {
        let (scheme, value) = str::from_utf8(header).ok()?.split_once(' ')?;
        match &*scheme.to_ascii_lowercase() {
            "basic" => {
                let decoded = BASE64_STANDARD.decode(value.trim()).ok()?;
                let (user, password) = str::from_utf8(&decoded).ok()?.split_once(':')?;
                Some(Self::Basic(user.to_owned(), password.to_owned()))
            }
            "bearer" => Some(Self::Bearer(value.trim().to_owned())),
            _ => None,
        }
    }
}

impl Api for Management {
    fn tls(&self) -> Option<Arc<ServerConfig>> {
        self.backend.tls()
    }

    fn handshake_failed(&self, address: SocketAddr, error: &io::Error) {
        self.backend.handshake_failed(address, error);
    }

    fn admit(&self, head: Parts, caller: &Caller) -> Admission {
        self.try_admit(head, caller).unwrap_or_else(|error| Admission::Respond(error.into_reply()))
    }

    fn refuse(&self, status: StatusCode, reason: &str) -> Reply {
        Error::new(status, status.canonical_reason().unwrap_or_default(), reason).into_reply()
    }
}
