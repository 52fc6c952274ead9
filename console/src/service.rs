//! From a request's head to its handler: guards, routing, login and read-only mode.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use admin::http::request::Parts;
use admin::http::{Method, Response, StatusCode};
use admin::rustls::ServerConfig;
use admin::{Admission, Api, Caller};

use crate::guard::{self, Guard};
use crate::login::Logins;
use crate::relay::Cluster;
use crate::route::{self, wrong_method};
use crate::shared::lock;
use crate::{Call, Console, Error, Listener, Reply, Result, assets, prefix, url};

/// Parsed JSON can take many times the size of its text.
const BODY_BYTES_MAX: usize = 8 << 20;

/// Everything that one management listener serves: the console, and RabbitMQ's API.
pub struct Service {
    console: Arc<Console>,
    guard: Guard,
    logins: Arc<Logins>,
    management: Box<dyn Api>,
}

/// The parts of the listener's URL space, with the rest of the path.
enum Target<'a> {
    Api(&'a str),
    Management(&'a str),
    Provider(&'a str),
    File(&'a str),
}

impl<'a> Target<'a> {
    fn of(path: &'a str) -> Self {
        match path.trim_start_matches('/').split_once('/') {
            Some(("api", rest)) => rest.strip_prefix("console/").map_or(Self::Management(rest), Self::Api),
            Some(("auth", rest)) => Self::Provider(rest),
            Some(("assets", rest)) => Self::File(rest),
            // A probe or a scraper at the wrong port must not get the page with status 200.
            _ if matches!(path, "/api" | "/metrics" | "/health" | "/ready" | "/favicon.ico") => {
                Self::File(path)
            }
            _ => Self::File(assets::PAGE),
        }
    }
}

impl Service {
    /// `management` has the listener's TLS settings, and gets the requests under `/api/` that are not the console's.
    #[must_use]
    pub fn new(console: Arc<Console>, listener: Listener, management: Box<dyn Api>) -> Self {
        let guard = Guard::new(&console.settings, listener);
        Self { logins: Arc::new(Logins::new(Arc::clone(&console), listener)), console, guard, management }
    }

    fn try_admit(&self, mut head: Parts, caller: Caller) -> Result<Admission> {
        prefix::strip(&mut head, &self.console.settings);
        let uri = head.uri.clone();
        match Target::of(uri.path()) {
            Target::Api("session") => self.admit_session(head, caller),
            Target::Api(path) => self.admit_call(path, &head, &caller),
            Target::Management(path) => self.admit_management(path, head, caller),
            _ if method(&head) != "GET" => Err(wrong_method("GET")),
            Target::Provider(path) => {
                self.guard.check_host(&head)?;
                match path {
                    "login" => Ok(self.public(move |logins, _| logins.go_to_provider(&head))),
                    "callback" => {
                        Ok(self.public(move |logins, _| logins.return_from_provider(&head, &caller)))
                    }
                    _ => Err(Error::not_found("the console has no such page")),
                }
            }
            Target::File(path) => {
                self.guard.check_host(&head)?;
                let prefix = prefix::of(&head, &self.console.settings);
                Ok(Admission::Respond(assets::serve(path, prefix, &head.headers)?.0))
            }
        }
    }

    fn public(&self, handle: impl FnOnce(&Logins, &[u8]) -> Result<Reply> + Send + 'static) -> Admission {
        let logins = Arc::clone(&self.logins);
        Admission::HandleLogin(Box::new(move |body| {
            handle(&logins, body).unwrap_or_else(Error::into_reply).0
        }))
    }

    fn admit_session(&self, head: Parts, caller: Caller) -> Result<Admission> {
        self.guard.check(&head)?;
        match method(&head) {
            "GET" => Ok(Admission::Respond(self.logins.show(&head, &caller)?.0)),
            "POST" => Ok(self.public(move |logins, body| logins.log_in(&head, &caller, body))),
            "DELETE" => Ok(Admission::Respond(self.logins.log_out(&head, &caller)?.0)),
            _ => Err(wrong_method("DELETE, GET, POST")),
        }
    }

    fn admit_call(&self, path: &str, head: &Parts, caller: &Caller) -> Result<Admission> {
        self.guard.check(head)?;
        let rules = self.console.backend.rules()?;
        let user = self.logins.authenticate(head, caller, &rules)?;
        let (route, in_path) = route::find(method(head), &url::segments(path)?)?;
        if route.is_change && self.console.settings.read_only {
            return Err(Error::read_only());
        }
        let (mut parameters, origin) = (url::query(&head.uri)?, self.logins.origin(head));
        parameters.extend(in_path);
        *lock(&self.console.last_request) = Some(Instant::now());
        let cluster = Cluster::new(Arc::clone(&self.console), Some(user.clone()), route.is_change);
        Ok(Admission::Handle(Box::new(move |body| {
            if body.len() > BODY_BYTES_MAX {
                return Error::new(StatusCode::PAYLOAD_TOO_LARGE, "the request body is larger than 8 MiB")
                    .into_reply()
                    .0;
            }
            let call = Call { cluster, user, rules, parameters, origin, body };
            let reply = (route.handler)(&call).unwrap_or_else(Error::into_reply);
            if route.is_change && !call.is_preview() {
                call.console.cache.clear();
            }
            reply.0
        })))
    }

    fn admit_management(&self, path: &str, mut head: Parts, mut caller: Caller) -> Result<Admission> {
        let is_change = is_management_change(method(&head), path);
        if is_change && self.console.settings.read_only {
            return Err(Error::read_only());
        }
        let is_from_console = guard::is_from_console(&head);
        if is_from_console {
            self.guard.check(&head)?;
            let user = self.logins.authenticate(&head, &caller, &self.console.backend.rules()?)?;
            guard::mark_checked(&mut head);
            (caller.authenticated, caller.authorization) = (Some(user.principal.name().to_owned()), None);
        }
        let console = Arc::clone(&self.console);
        Ok(match self.management.admit(head, &caller) {
            Admission::Handle(handler) => Admission::Handle(Box::new(move |body| {
                let mut response = handler(body);
                if is_change {
                    console.cache.clear();
                }
                // RabbitMQ reports a missing permission with 401, which to the page means that the session has ended.
                if is_from_console && response.status() == StatusCode::UNAUTHORIZED {
                    *response.status_mut() = StatusCode::FORBIDDEN;
                }
                response
            })),
            other => other,
        })
    }
}

fn method(head: &Parts) -> &str {
    if head.method == Method::HEAD { "GET" } else { head.method.as_str() }
}

fn is_management_change(method: &str, path: &str) -> bool {
    let segments = url::segments(path).unwrap_or_default();
    let segments = Vec::from_iter(segments.iter().map(String::as_str));
    let is_peek =
        matches!(segments[..], ["queues", _, _, "peek"] | ["queues" | "exchanges", _, _, "delayed", "peek"]);
    !(method == "GET" || (method == "POST" && is_peek))
}

impl Api for Service {
    fn tls(&self) -> Option<Arc<ServerConfig>> {
        self.management.tls()
    }

    fn handshake_failed(&self, address: SocketAddr, error: &io::Error) {
        self.management.handshake_failed(address, error);
    }

    fn keeps_alive(&self, head: &Parts) -> bool {
        guard::is_from_console(head) || !matches!(Target::of(head.uri.path()), Target::Management(_))
    }

    fn admit(&self, head: Parts, caller: &Caller) -> Admission {
        self.try_admit(head, caller.clone()).unwrap_or_else(|error| Admission::Respond(error.into_reply().0))
    }

    fn refuse(&self, status: StatusCode, reason: &str) -> Response<Vec<u8>> {
        self.management.refuse(status, reason)
    }
}
