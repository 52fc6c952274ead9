//! Carries the console's calls from its threads to shard 0.

use std::rc::Rc;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use ::console::{Attempt, Backend, Error, Event, Node, Result, Rules, User};
use ::management::{Login, Session};
use ::security::Principal;
use admin::Caller;
use bytes::Bytes;
use futures_util::future::join_all;
use model::NodeId;
use runtime::{Clock, Effects};
use serde_json::json;

use super::{Shard, questions};
use crate::access::Client;
use crate::config::BrokerConfig;
use crate::management::{Listener, Tasks};
use crate::queues::access::{self, Credentials, LoginError};

/// How long the shard may take beyond the timeouts that it enforces itself.
const SHARD_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Broker<E: Effects> {
    pub(super) tasks: Tasks<E>,
    pub(super) config: Arc<BrokerConfig>,
}

fn not_ready() -> Error {
    Error::unavailable("this broker does not have the cluster's current users and ACLs; try again")
}

/// The users and ACLs, unless they may be out of date on a secured broker.
pub(super) async fn current_rules<E: Effects>(shard: &Shard<E>) -> Result<Rules> {
    if shard.current.guard.security.is_restricted() {
        shard.replicas.up_to_date().await;
        if shard.replicas.may_lag() {
            return Err(not_ready());
        }
    }
    Ok(questions::rules(shard))
}

impl<E: Effects> Broker<E> {
    fn run<T: Send + 'static>(
        &self,
        timeout: Duration,
        work: impl AsyncFnOnce(Shard<E>) -> T + Send + 'static,
    ) -> Result<T> {
        let (sender, receiver) = mpsc::channel();
        let serve = async move |shard| drop(sender.send(work(shard).await));
        let sent = self.tasks.try_send(Box::new(|shard| shard.effects.spawn(serve(Rc::clone(shard)))));
        let result = sent.ok().and_then(|()| receiver.recv_timeout(timeout + SHARD_TIMEOUT).ok());
        result.ok_or_else(|| Error::unavailable("this broker is overloaded or stopping; try again"))
    }

    fn listener(&self, name: &'static str) -> Listener<E> {
        Listener::new(&self.tasks, &self.config, name)
    }
}

impl<E: Effects> Backend for Broker<E> {
    fn log_in(
        &self,
        listener: &'static str,
        caller: &Caller,
        attempt: Attempt,
    ) -> Result<(Principal, Option<Duration>)> {
        let refused = || Error::unauthorized("wrong user name, password or token");
        let presented = |login| self.listener(listener).credentials(caller, login).map_err(|_| refused());
        let (mechanism, credentials) = match attempt {
            Attempt::Request(login) => presented(login)?,
            Attempt::Form(user, password) => ("console", presented(Some(Login::Basic(user, password)))?.1),
            Attempt::Provider(user) => {
                ("OIDC", user.map_or_else(Credentials::Unacceptable, Credentials::Verified))
            }
        };
        let address = caller.address;
        let outcome = self.run(self.config.failed_login_delay(), async move |shard| {
            let user = Box::pin(access::log_in(&shard, listener, address, mechanism, credentials)).await?;
            Ok((
                Principal::user(user.name()),
                user.expires().map(|end| end.since(shard.effects.clock().now())),
            ))
        })?;
        outcome.map_err(|error| match error {
            LoginError::Refused => refused(),
            LoginError::NotReady => not_ready(),
        })
    }

    fn rules(&self) -> Result<Rules> {
        self.run(Duration::ZERO, async |shard| current_rules(&shard).await)?
    }

    fn audit(&self, user: &User, event: Event) {
        let User { principal, address, listener } = user.clone();
        let _stopping = self.run(Duration::ZERO, async move |shard| {
            let (guard, clock) = (&shard.current.guard, shard.effects.clock());
            let client = Client { principal: &principal, address };
            match event {
                Event::Denied(operation, kind, name) => {
                    guard.note_denial(clock, client, questions::REQUEST, operation, (kind, &name))
                }
                Event::Logout => guard.audit(clock, client, "logout", || json!({"listener": listener})),
            }
        });
    }

    fn nodes(&self) -> Result<Vec<Node>> {
        self.run(Duration::ZERO, async |shard| {
            shard.image().brokers().map(|it| Node { id: it.id.0, is_fenced: it.is_fenced }).collect()
        })
    }

    fn ask(
        &self,
        user: Option<&User>,
        nodes: &[i32],
        subject: &str,
        question: &[u8],
        timeout: Duration,
    ) -> Result<Vec<Result<Bytes>>> {
        let has_authorizer = self.config.security().authorizer.is_some();
        let (request, nodes) = (questions::request(user, has_authorizer, subject, question)?, nodes.to_vec());
        self.run(timeout, async move |shard| {
            join_all(nodes.into_iter().map(|id| questions::ask(&shard, NodeId(id), request.clone(), timeout)))
                .await
        })
    }

    fn queues(&self, user: &User) -> Result<Box<dyn Session>> {
        Ok(self.listener(user.listener).resume(user.principal.clone(), user.address)?)
    }
}
