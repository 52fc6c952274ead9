//! The SASL login of a connection, and what may be sent before and after it (KIP-43, KIP-152, KIP-368).

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::{BufMut, Bytes};
use futures_util::future::{Either, select};
use net::protocol::metadata::{MetadataRequest, MetadataResponse};
use net::protocol::sasl_authenticate::{SaslAuthenticateRequest, SaslAuthenticateResponse};
use net::protocol::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};
use net::protocol::{ApiKey, ErrorCode, RepairedText, Request, RequestHeader, Response, decode_message};
use runtime::sync::oneshot;
use runtime::{Clock, Effects};
use security::Principal;
use security::sasl::delegation::TokenLogins;
use security::sasl::{INVALID_TOKEN, Mechanism, SaslServer, ScramCredential, ServerLogin};

use super::Connection;
use crate::access::Client;
use crate::config::{SecuredListener, millis};
use crate::kafka::handlers::security::{sasl_authenticate, sasl_handshake};
use crate::kafka::handlers::topics::metadata;
use crate::kafka::reply::Reply;
use crate::kafka::request::{CloseReason, RequestContext};
use crate::listeners::connections::OpenConnection;
use crate::transport::Transport;

/// How often the connection of another broker is checked for a [revoked login](Connection::is_revoked).
const REVOCATION_POLL: Duration = Duration::from_millis(100);

/// What becomes of a frame on a SASL listener.
pub(super) enum Screened<E: Effects> {
    /// It is handled as on any other listener.
    Passed,
    /// It was part of a login. The connection is closed after the reply if there is a reason.
    Handled(Option<Reply<E>>, Option<CloseReason>),
}

const fn closed<E: Effects>(reason: &'static str) -> Screened<E> {
    Screened::Handled(None, Some(CloseReason::Login(reason)))
}

impl<E: Effects, T: Transport<E>> Connection<E, T> {
    /// Close the connection unless it logs in soon.
    pub(super) fn await_login(self: &Rc<Self>) {
        let ((pending, done), this) = (oneshot::channel(), Rc::clone(self));
        self.pending_login.replace(Some(pending));
        self.shard.effects.spawn(async move {
            if let Err(reason) = this
                .connections
                .logins(&this.shard, &this.session.listener)
                .supervise(&this.shard, this.session.connection_id, done)
                .await
            {
                this.note_closing(&format_args!("it has not logged in: {reason}"));
                this.abort();
            }
        });
    }

    /// Refuse a frame of this size if the connection has not logged in, or is logging in again.
    pub(super) fn check_size(&self, listener: &SecuredListener, bytes: usize) -> Result<(), CloseReason> {
        if bytes > listener.login_frame_bytes_max && !self.is_logged_in() {
            return Err(CloseReason::Login("a request before the SASL login is too large"));
        }
        Ok(())
    }

    /// Whether the connection has logged in, and is not logging in again.
    pub(super) fn is_logged_in(&self) -> bool {
        let login = self.session.login.borrow();
        login.mechanism.is_some() && login.exchange.is_none()
    }

    /// Whether a frame is an ordinary request of a valid session. It decides nearly all frames without [`Self::screen`].
    pub(super) fn is_in_session(&self, frame: &[u8]) -> bool {
        self.is_logged_in()
            && !self.has_expired()
            && !self.is_revoked()
            && !frame.starts_with(&ApiKey::SaslHandshake.code().to_be_bytes())
    }

    fn has_expired(&self) -> bool {
        self.session.login.borrow().lifetime.is_some_and(|(_, end)| self.shard.effects.clock().now() >= end)
    }

    fn stored_credential(&self) -> Option<Box<ScramCredential>> {
        let login = self.session.login.borrow();
        let Some(Mechanism::Scram(hash)) = login.mechanism else { return None };
        self.shard.image().access().users.get(login.principal.name(), hash).cloned().map(Box::new)
    }

    /// Whether it logged in before this broker had caught up, with a password that has turned out to be changed or deleted.
    fn is_revoked(&self) -> bool {
        if self.session.login.borrow().unconfirmed.is_none() {
            return false;
        }
        let (stored, mut login) = (self.stored_credential(), self.session.login.borrow_mut());
        let is_revoked = stored != login.unconfirmed;
        if !is_revoked && !self.shard.replicas.may_lag() {
            login.unconfirmed = None;
        }
        is_revoked
    }

    /// Complete if the login [is revoked](Self::is_revoked). For the connection of a broker, whose frames are not screened.
    pub(super) async fn revocation(&self) {
        while !self.is_revoked() {
            if self.session.login.borrow().unconfirmed.is_none() {
                return std::future::pending().await;
            }
            self.shard.effects.clock().sleep(REVOCATION_POLL).await;
        }
        self.note_closing(&REVOKED);
    }

    /// Decide on a frame that is not [in a session](Self::is_in_session).
    pub(super) async fn screen(
        &self,
        listener: &SecuredListener,
        frame: &Bytes,
    ) -> Result<Screened<E>, CloseReason> {
        let Some(server) = &listener.server.sasl else { return Ok(Screened::Passed) };
        self.check_size(listener, frame.len())?;
        if self.is_revoked() {
            return Ok(closed(REVOKED));
        }
        // A login before the catch-up is good only for a hello, and a stream that moves to another shard repeats its hello.
        let is_for_hello = self.session.login.borrow().lifetime.is_some_and(|(length, _)| length.is_zero());
        if self.is_logged_in()
            && replication::link::is_hello(frame)
            && (is_for_hello || self.session.is_greeted.get())
        {
            return Ok(Screened::Passed);
        }
        let (exchange, has_logged_in, expires) = {
            let mut login = self.session.login.borrow_mut();
            (login.exchange.take(), login.mechanism.is_some(), login.lifetime.is_some())
        };
        if let Some((login, true)) = exchange {
            return Ok(match self.step(listener, server, (login, true), frame).await {
                Ok(token) => Screened::Handled(Some(Reply::forwarded(sized(&token))), None),
                Err(_) => closed(FAILED),
            });
        }
        let Ok((header, body)) = RequestHeader::decode(frame) else { return Ok(closed(NOT_LOGGED_IN)) };
        let (context, version) = (RequestContext::new(&self.session, &header), header.api_version);
        match (header.api_key, exchange) {
            (ApiKey::SaslAuthenticate, Some(exchange)) if sasl_authenticate::VERSIONS.contains(&version) => {
                let request: SaslAuthenticateRequest<'_> = decode_message(version, body)?;
                let (mut response, mut closing) = (SaslAuthenticateResponse::default(), None);
                match self.step(listener, server, exchange, request.auth_bytes).await {
                    Ok(token) => response.auth_bytes = token.into(),
                    Err(None) if self.session.is_ending() => return Ok(closed(NOT_LOGGED_IN)),
                    Err(None) => return Err(CloseReason::AclsUnknown),
                    Err(message) => {
                        (response.error_code, response.error_message) =
                            (ErrorCode::SaslAuthenticationFailed.code(), message);
                        closing = Some(FAILED);
                    }
                }
                if closing.is_none() && self.is_logged_in() {
                    response.session_lifetime_ms = self
                        .session
                        .login
                        .borrow()
                        .lifetime
                        .map_or(0, |(lifetime, _)| millis(lifetime).max((!lifetime.is_zero()).into()))
                        .cast_signed();
                }
                answered(&context, &response, closing)
            }
            // Its handler refuses it, as Kafka does.
            (ApiKey::SaslHandshake, None) if has_logged_in && (version == 0 || !expires) => {
                Ok(Screened::Passed)
            }
            (ApiKey::SaslHandshake, None) if sasl_handshake::VERSIONS.contains(&version) => {
                let request: SaslHandshakeRequest<'_> = decode_message(version, body)?;
                self.begin(server, &context, request.mechanism)
            }
            (ApiKey::Metadata, Some(_)) if metadata::VERSIONS.contains(&version) => {
                refuse_metadata(&context, body)
            }
            (ApiKey::ApiVersions, None) if !has_logged_in => Ok(Screened::Passed),
            (_, None) if has_logged_in && self.shard.replicas.may_lag() => Err(CloseReason::AclsUnknown),
            (_, None) if has_logged_in => Ok(closed("its SASL session has expired")),
            _ => Ok(closed(NOT_LOGGED_IN)),
        }
    }

    /// Respond to SaslHandshake. A connection keeps its mechanism when it logs in again.
    fn begin(
        &self,
        server: &SaslServer,
        context: &RequestContext,
        mechanism: &str,
    ) -> Result<Screened<E>, CloseReason> {
        let mut state = self.session.login.borrow_mut();
        let login =
            server.begin(mechanism).filter(|login| state.mechanism.is_none_or(|it| it == login.mechanism()));
        let code = if login.is_some() { ErrorCode::None } else { ErrorCode::UnsupportedSaslMechanism };
        let closing = login.is_none().then_some("its SASL mechanism is not enabled on this listener");
        state.saw_old_users = false;
        state.exchange = login.map(|login| (Box::new(login), context.api_version == 0));
        let mechanisms = server.mechanisms().iter().map(ToString::to_string).collect();
        answered(context, &SaslHandshakeResponse { error_code: code.code(), mechanisms }, closing)
    }

    /// Take one message of a login. Returns the reply, or after a delay what the client may know of the failure.
    /// That is nothing if the stored users may be out of date: clients retry after a disconnect, but not after a refusal.
    async fn step(
        &self,
        listener: &SecuredListener,
        server: &SaslServer,
        (login, is_raw): (Box<ServerLogin>, bool),
        message: &[u8],
    ) -> Result<Vec<u8>, Option<String>> {
        let (shard, session, mechanism) = (&self.shard, &self.session, login.mechanism());
        let (guard, clock, address) = (&shard.current.guard, shard.effects.clock(), session.peer_addr);
        // A connection that is closed while it waits for a worker leaves the queue.
        let deriving = self.connections.logins(shard, &session.listener).derive_keys(&shard.effects, login);
        let Either::Left((Some(mut login), _)) = select(pin!(deriving), pin!(session.end_begun())).await
        else {
            return Err(None);
        };
        // Other nodes must be able to log in before this one has caught up, because they bring it the metadata.
        let is_stored = matches!(mechanism, Mechanism::Scram(_));
        if is_stored && !shard.config().is_for_nodes(&session.listener) {
            shard.replicas.up_to_date().await;
        }
        session.login.borrow_mut().saw_old_users |=
            is_stored && (shard.replicas.may_lag() || shard.replicas.is_restoring());
        let may_become = |principal: &Principal| {
            session.login.borrow().mechanism.is_none() || *principal == *session.user()
        };
        let fail = async |principal: &Principal, cause| {
            guard.note_failed_login(
                clock,
                Client { principal, address },
                &session.listener,
                mechanism.name(),
                cause,
            );
            clock.sleep(shard.config().failed_login_delay()).await;
        };
        let (stored, issuer) = (shard.image().access().clone(), guard.security.token_issuer.as_deref());
        let tokens =
            issuer.map(|issuer| TokenLogins { issuer, tokens: &stored.tokens, now_ms: clock.unix_ms() });
        let (principal, cause) = match login
            .step_with_tokens(server, &stored.users, tokens, message)
            .map(|step| (step.principal, step.reply, step.lifetime))
        {
            Ok((None, reply, _)) => {
                // The client need not acknowledge a refused token, so the failure is recorded now.
                if let Some(cause) = login.refusal() {
                    fail(&Principal::default(), cause).await;
                }
                session.login.borrow_mut().exchange = Some((login, is_raw));
                return Ok(reply);
            }
            Ok((Some(principal), reply, valid_for)) if may_become(&principal) => {
                self.start_session(listener, &login, principal, valid_for);
                return Ok(reply);
            }
            Ok((Some(principal), ..)) => (principal, "the connection belongs to another user"),
            Err(failure) => (failure.user.as_deref().map(Principal::user).unwrap_or_default(), failure.cause),
        };
        if login.refusal().is_none() {
            fail(&principal, cause).await;
        }
        Err((!session.login.borrow().saw_old_users).then(|| failure_message(mechanism)))
    }

    /// Record a completed login, whose credential is `valid_for` so long.
    fn start_session(
        &self,
        listener: &SecuredListener,
        login: &ServerLogin,
        principal: Principal,
        valid_for: Option<Duration>,
    ) {
        let (shard, session, mechanism) = (&self.shard, &self.session, login.mechanism());
        let (guard, clock) = (&shard.current.guard, shard.effects.clock());
        let client = Client { principal: &principal, address: session.peer_addr };
        match login.token_id() {
            Some(id) => guard.note_token_login(clock, client, &session.listener, mechanism.name(), id),
            None => guard.note_login(clock, client, &session.listener, mechanism.name()),
        }
        // The stored credential may have been removed while this broker was away. Such a login is good only for a hello.
        let is_exempt = login.token_id().is_none()
            && guard.security.authorizer.as_ref().is_some_and(|it| it.is_super_user(&principal));
        let is_stale = matches!(mechanism, Mechanism::Scram(_)) && shard.replicas.may_lag() && !is_exempt;
        let limits = [is_stale.then_some(Duration::ZERO), listener.session_lifetime(mechanism), valid_for];
        let lifetime = limits.into_iter().flatten().min();
        let has_password = matches!(mechanism, Mechanism::Scram(_)) && login.token_id().is_none();
        session.login.borrow_mut().stored =
            shard.image().access().stored_user(principal.name()).filter(|_| has_password);
        session.log_in(principal, login, lifetime.map(|lifetime| (lifetime, clock.now() + lifetime)));
        let unconfirmed = self.stored_credential().filter(|_| shard.replicas.may_lag());
        session.login.borrow_mut().unconfirmed = unconfirmed;
        self.pending_login.take();
    }
}

/// Kafka's response to Metadata during a login. It is how KafkaJS learns that its OAuth token was refused.
fn refuse_metadata<E: Effects>(context: &RequestContext, body: &[u8]) -> Result<Screened<E>, CloseReason> {
    const TOPICS_MAX: usize = 1_000;
    let (repaired, code) = (RepairedText::default(), ErrorCode::IllegalSaslState);
    let (request, _) = MetadataRequest::decode_within(context.api_version, body, TOPICS_MAX, &repaired)?;
    let response = metadata::refused(&request.topics.unwrap_or_default(), code);
    answered(context, &MetadataResponse { error_code: code.code(), ..response }, Some(NOT_LOGGED_IN))
}

fn failure_message(mechanism: Mechanism) -> String {
    match mechanism {
        Mechanism::OAuthBearer => INVALID_TOKEN.to_owned(),
        Mechanism::Plain => "Authentication failed: Invalid username or password".to_owned(),
        _ => format!(
            "Authentication failed during authentication due to invalid credentials with SASL mechanism {mechanism}"
        ),
    }
}

const REVOKED: &str = "its password was changed while this broker was down";
const FAILED: &str = "its SASL login failed";
const NOT_LOGGED_IN: &str = "this listener requires a SASL login first";

fn answered<E: Effects>(
    context: &RequestContext,
    response: &impl Response,
    closing: Option<&'static str>,
) -> Result<Screened<E>, CloseReason> {
    Ok(Screened::Handled(Some(Reply::encode(context, response)?), closing.map(CloseReason::Login)))
}

/// A frame with nothing but a SASL message.
fn sized(token: &[u8]) -> Bytes {
    let mut frame = Vec::new();
    frame.put_u32(u32::try_from(token.len()).expect("a reply is about as short as the request"));
    frame.put_slice(token);
    frame.into()
}
