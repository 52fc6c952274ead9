//! Finds the user of a request, and starts and ends sessions.

mod cookie;
mod oidc;
mod owner;
mod provider;
mod sessions;

use std::sync::Arc;
use std::time::{Duration, Instant};

use ::security::Principal;
use admin::Caller;
use admin::http::StatusCode;
use admin::http::request::Parts;
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use ring::digest::{SHA256, digest};
use serde::Deserialize;
use serde_json::json;

use self::cookie::Cookie;
use self::oidc::{FLOW_LIFETIME, Failure, Oidc};
use self::owner::Owners;
pub use self::owner::{LOGIN_SUBJECT, LoginStore};
use crate::call::{command_options, queue_command_options};
use crate::guard::{header, is_from_console};
use crate::{Attempt, Console, Error, Event, Listener, Reply, Result, Rules, User, prefix, url};

/// The logins of one listener.
pub(crate) struct Logins {
    console: Arc<Console>,
    listener: Listener,
    owners: Owners,
    session_cookie: Cookie,
    oidc: Option<Oidc>,
    flow_cookie: Cookie,
}

#[derive(Deserialize)]
struct Form {
    user: String,
    password: String,
}

impl Logins {
    pub(crate) fn new(console: Arc<Console>, listener: Listener) -> Self {
        let settings = &console.settings;
        Self {
            listener,
            owners: Owners::new(Arc::clone(&console), listener.name),
            // Links from other sites still work, because only the page's own requests need this cookie.
            session_cookie: Cookie::new("session", "Strict", settings, listener),
            oidc: settings.oidc.clone().map(Oidc::new),
            // The provider's redirect comes from another site.
            flow_cookie: Cookie::new("oidc", "Lax", settings, listener),
            console,
        }
    }

    /// The console's URL with its path prefix, as the sender of a request reaches it.
    pub(crate) fn origin(&self, head: &Parts) -> String {
        let scheme = if self.listener.has_tls { "https" } else { "http" };
        let host = header(&head.headers, "host").unwrap_or("localhost");
        let prefix = self.prefix(head);
        self.console.settings.public_url.as_deref().map_or_else(
            || format!("{scheme}://{host}{prefix}"),
            |url| format!("{}{prefix}", prefix::split(url).0),
        )
    }

    fn prefix<'a>(&'a self, head: &'a Parts) -> &'a str {
        prefix::of(head, &self.console.settings)
    }

    /// The user of the session, the `Authorization` header or the certificate, in that order.
    pub(crate) fn authenticate(&self, head: &Parts, caller: &Caller, rules: &Rules) -> Result<User> {
        match self.session_user(head, rules).map_or_else(|| self.request_user(caller), Ok) {
            Ok(principal) => Ok(self.user(principal, caller)),
            // A challenge to the page would open the browser's own login dialog.
            Err(error) if error.status == StatusCode::UNAUTHORIZED && !is_from_console(head) => {
                Err(error.with_header("www-authenticate", r#"Basic realm="Millrace", charset="UTF-8""#))
            }
            Err(error) => Err(error),
        }
    }

    const fn user(&self, principal: Principal, caller: &Caller) -> User {
        User { principal, address: caller.address, listener: self.listener.name }
    }

    fn session_user(&self, head: &Parts, rules: &Rules) -> Option<Principal> {
        self.owners.find(self.session_cookie.get(head)?, &rules.users)
    }

    fn request_user(&self, caller: &Caller) -> Result<Principal> {
        let malformed = || Error::unauthorized("the Authorization header must use Basic or Bearer");
        let login = match &caller.authorization {
            Some(header) => Some(management::Login::parse(header).ok_or_else(malformed)?),
            None if caller.certificates.is_some() => None,
            None if self.listener.requires_login => return Err(Error::unauthorized("log in first")),
            None => return Ok(Principal::ANONYMOUS),
        };
        Ok(self.console.backend.log_in(self.listener.name, caller, Attempt::Request(login))?.0)
    }

    /// `GET session`.
    pub(crate) fn show(&self, head: &Parts, caller: &Caller) -> Result<Reply> {
        if let Some(user) = self.session_user(head, &self.console.backend.rules()?) {
            return self.describe(head, Some(&user), true);
        }
        match self.request_user(caller) {
            Err(error) if error.status != StatusCode::UNAUTHORIZED => Err(error),
            user => self.describe(head, user.ok().as_ref(), false),
        }
    }

    fn describe(&self, head: &Parts, user: Option<&Principal>, has_session: bool) -> Result<Reply> {
        let methods: &[&str] = if self.oidc.is_some() { &["password", "oidc"] } else { &["password"] };
        let settings = user.map(|_| &self.console.settings);
        Reply::json(&json!({
            "user": user.map(Principal::name),
            "login_required": self.listener.requires_login,
            "methods": methods,
            "can_log_out": has_session,
            "read_only": self.console.settings.read_only,
            "node": settings.map(|it| it.node),
            "cluster": settings.map(|it| &it.cluster),
            "version": settings.map(|it| it.version),
            "bootstrap": settings.map(|it| &it.bootstrap),
            "amqp": settings.map(|it| &it.amqp),
            "mqtt": settings.map(|it| &it.mqtt),
            "schema_registry": settings.map(|it| it.schema_registry.is_some()),
            "command_options": settings.map(command_options),
            "queue_command_options": settings.map(|_| queue_command_options(&self.origin(head))),
        }))
    }

    /// `POST session`.
    pub(crate) fn log_in(&self, head: &Parts, caller: &Caller, body: &[u8]) -> Result<Reply> {
        // The parser's message could quote the password.
        let Form { user, password } = serde_json::from_slice(body)
            .map_err(|_| Error::bad_request("send a JSON object with the strings user and password"))?;
        self.open(head, caller, Attempt::Form(user, password), |user| self.describe(head, Some(user), true))
    }

    fn open(
        &self,
        head: &Parts,
        caller: &Caller,
        attempt: Attempt,
        reply: impl FnOnce(&Principal) -> Result<Reply>,
    ) -> Result<Reply> {
        let Console { backend, settings, .. } = &*self.console;
        // Read first, so that a password change during the check ends the session.
        let users = backend.rules()?.users;
        let (principal, validity) = backend.log_in(self.listener.name, caller, attempt)?;
        let lifetime = settings.session_lifetime.min(validity.unwrap_or(Duration::MAX));
        let reply = reply(&principal)?;
        // A login must succeed even if the owner of the previous session is down.
        let _previous = self.close(head);
        let token = self.owners.open(principal, &users, Instant::now() + lifetime);
        Ok(self.session_cookie.set(reply, &token, lifetime))
    }

    fn close(&self, head: &Parts) -> Result<Option<Principal>> {
        self.session_cookie.get(head).map_or(Ok(None), |token| self.owners.close(token))
    }

    /// `DELETE session`.
    pub(crate) fn log_out(&self, head: &Parts, caller: &Caller) -> Result<Reply> {
        if let Some(principal) = self.close(head)? {
            self.console.backend.audit(&self.user(principal, caller), Event::Logout);
        }
        Ok(self.session_cookie.remove(self.describe(head, None, false)?))
    }

    fn oidc(&self) -> Result<&Oidc> {
        self.oidc.as_ref().ok_or_else(|| Error::not_found("millrace.console.oidc.issuer is not set"))
    }

    /// `GET /auth/login`.
    pub(crate) fn go_to_provider(&self, head: &Parts) -> Result<Reply> {
        let next = url::query(&head.uri)?.remove("next").unwrap_or_default();
        Ok(match self.oidc()?.begin(&self.owners, &self.origin(head), &next) {
            Ok((location, flow)) => self.flow_cookie.set(Reply::redirect(&location), &flow, FLOW_LIFETIME),
            Err(failure) => failure.reply(self.prefix(head)),
        })
    }

    /// `GET /auth/callback`.
    pub(crate) fn return_from_provider(&self, head: &Parts, caller: &Caller) -> Result<Reply> {
        let flow = self.flow_cookie.get(head).unwrap_or_default();
        let reply = match self.oidc()?.finish(&self.owners, &self.origin(head), flow, &url::query(&head.uri)?)
        {
            Ok((user, next)) => {
                let next = format!("{}{next}", self.prefix(head));
                self.open(head, caller, Attempt::Provider(Ok(user)), |_| Ok(Reply::redirect(&next)))?
            }
            Err(failure) => {
                let attempt = Attempt::Provider(Err(failure.cause()));
                let _audited = self.console.backend.log_in(self.listener.name, caller, attempt);
                if failure == Failure::Expired {
                    // The cookie may belong to a login that is still in progress.
                    return Ok(failure.reply(self.prefix(head)));
                }
                failure.reply(self.prefix(head))
            }
        };
        Ok(self.flow_cookie.remove(reply))
    }
}

/// SHA-256 in URL-safe base64.
fn hash(text: &str) -> String {
    BASE64.encode(digest(&SHA256, text.as_bytes()))
}
