//! Authorization and auditing on a shard, for any protocol. The rules are in the crate `security`.

mod decisions;

use std::cell::RefCell;
use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, UNIX_EPOCH};

use runtime::Clock;
use security::Principal;
use security::acl::{Acls, Action, Authorizer, Operation, ResourceType};
use security::sasl::ScramUsers;
use serde_json::{Map, Value, json};

pub(crate) use self::decisions::Decisions;
use crate::config::Security;
use crate::logging::{LineLimit, escape_json};

/// Each shard logs and audits so many denials and failed logins in a period, and counts the rest.
const REFUSALS_MAX: u32 = 1_000;
const REFUSALS_PERIOD: Duration = Duration::from_secs(10);
/// Each shard remembers this many different denials for the console.
const RECENT_DENIALS_MAX: usize = 32;

/// Lives on every shard.
pub(crate) struct Guard {
    pub(crate) security: Arc<Security>,
    acls: RefCell<Arc<Acls>>,
    /// The stored users, for checks on each message that should not touch the shared image.
    pub(crate) users: RefCell<Arc<ScramUsers>>,
    denials: LineLimit,
    failed_logins: LineLimit,
    recent: RefCell<VecDeque<(i64, Denied)>>,
}

/// An action that was denied.
#[derive(Clone)]
pub(crate) struct Denied {
    pub(crate) principal: Principal,
    pub(crate) resource_type: ResourceType,
    pub(crate) name: Arc<str>,
    address: IpAddr,
    operation: Operation,
}

impl Denied {
    pub(crate) fn action(&self) -> Action<'_> {
        let Self { ref principal, resource_type, ref name, address, operation } = *self;
        Action { principal, address, operation, resource_type, name }
    }
}

/// Who acts.
#[derive(Clone, Copy)]
pub(crate) struct Client<'a> {
    pub(crate) principal: &'a Principal,
    pub(crate) address: SocketAddr,
}

/// A resource by its type and name.
pub(crate) type Resource<'a> = (ResourceType, &'a str);

impl<'a> Client<'a> {
    fn action(self, operation: Operation, (resource_type, name): Resource<'a>) -> Action<'a> {
        Action { principal: self.principal, address: self.address.ip(), operation, resource_type, name }
    }
}

impl Guard {
    pub(crate) fn new(security: Arc<Security>) -> Self {
        let [denials, failed_logins] = [(); 2].map(|()| LineLimit::new(REFUSALS_MAX, REFUSALS_PERIOD));
        Self {
            security,
            acls: RefCell::default(),
            users: RefCell::default(),
            denials,
            failed_logins,
            recent: RefCell::default(),
        }
    }

    pub(crate) fn replace_acls(&self, acls: &Arc<Acls>) {
        self.acls.replace(Arc::clone(acls));
    }

    /// The authorizer, unless there is none or the principal is a super user.
    pub(crate) fn restriction(&self, principal: &Principal) -> Option<&Authorizer> {
        self.security.authorizer.as_ref().filter(|authorizer| !authorizer.is_super_user(principal))
    }

    /// Whether a client may do something. `decisions` must belong to that client.
    pub(crate) fn allows(
        &self,
        client: Client<'_>,
        decisions: &mut Decisions,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        self.allows_with_id((client, None), decisions, operation, resource)
    }

    /// The same for a client that may have an MQTT client id.
    pub(crate) fn allows_with_id(
        &self,
        (client, client_id): (Client<'_>, Option<&str>),
        decisions: &mut Decisions,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        let Some(authorizer) = &self.security.authorizer else { return true };
        let acls = self.acls.borrow();
        decisions.get(&acls, operation, resource, || {
            authorizer.decide_for_client(&acls, client.action(operation, resource), client_id).is_allowed()
        })
    }

    /// Whether a client may do something to at least one resource of a type.
    pub(crate) fn allows_any(
        &self,
        client: Client<'_>,
        operation: Operation,
        resource_type: ResourceType,
    ) -> bool {
        let action = client.action(operation, (resource_type, ""));
        self.security
            .authorizer
            .as_ref()
            .is_none_or(|authorizer| authorizer.allows_any(&self.acls.borrow(), action))
    }

    /// Count, log and audit that a `request` was denied, with the rule that denies it or is missing.
    pub(crate) fn note_denial(
        &self,
        clock: &impl Clock,
        client: Client<'_>,
        request: &str,
        operation: Operation,
        (resource_type, name): Resource<'_>,
    ) {
        self.security.denials.fetch_add(1, Ordering::Relaxed);
        let (Some(authorizer), Some(left_out)) = (&self.security.authorizer, self.denials.next(clock.now()))
        else {
            return;
        };
        let (acls, name) = (self.acls.borrow(), &name[..name.floor_char_boundary(NAME_BYTES_MAX)]);
        let action = client.action(operation, (resource_type, name));
        self.remember(clock.unix_ms(), action);
        let reason = action.explain(authorizer.decide(&acls, action));
        tracing::info!(principal = %client.principal, peer = %client.address, request, %action, reason, left_out, "access denied");
        self.audit(clock, client, "denied", || {
            json!({"request": request, "operation": operation.to_string(), "resource_type": resource_type.to_string(), "resource": name, "reason": reason, "left_out": left_out})
        });
    }

    /// The same for a denial by a topic permission.
    pub(crate) fn note_key_denial(
        &self,
        clock: &impl Clock,
        client: Client<'_>,
        request: &str,
        reason: &str,
    ) {
        self.security.denials.fetch_add(1, Ordering::Relaxed);
        let Some(left_out) = self.denials.next(clock.now()) else { return };
        tracing::info!(principal = %client.principal, peer = %client.address, request, reason, left_out, "access denied");
        self.audit(
            clock,
            client,
            "routing_key_denied",
            || json!({"request": request, "reason": reason, "left_out": left_out}),
        );
    }

    fn remember(&self, time_ms: i64, action: Action<'_>) {
        let Action { principal, address, operation, resource_type, name } = action;
        let mut recent = self.recent.borrow_mut();
        recent.retain(|it| it.1.action() != action);
        recent.truncate(RECENT_DENIALS_MAX - 1);
        let denied =
            Denied { principal: principal.clone(), resource_type, name: name.into(), address, operation };
        recent.push_front((time_ms, denied));
    }

    /// The latest denials on this shard, each with its time.
    pub(crate) fn recent_denials(&self) -> VecDeque<(i64, Denied)> {
        self.recent.borrow().clone()
    }

    /// Count, log and audit a failed TLS handshake or SASL login. The client is the user that it claimed to be, if that one exists.
    pub(crate) fn note_failed_login(
        &self,
        clock: &impl Clock,
        client: Client<'_>,
        listener: &str,
        mechanism: &str,
        reason: &str,
    ) {
        self.security.failed_logins.fetch_add(1, Ordering::Relaxed);
        let Some(left_out) = self.failed_logins.next(clock.now()) else { return };
        tracing::info!(principal = %client.principal, peer = %client.address, listener, mechanism, reason, left_out, "login failed");
        self.audit(
            clock,
            client,
            "login_failed",
            || json!({"listener": listener, "mechanism": mechanism, "reason": reason, "left_out": left_out}),
        );
    }

    pub(crate) fn note_login(&self, clock: &impl Clock, client: Client<'_>, listener: &str, mechanism: &str) {
        self.audit(clock, client, "login", || json!({"listener": listener, "mechanism": mechanism}));
    }

    pub(crate) fn note_token_login(
        &self,
        clock: &impl Clock,
        client: Client<'_>,
        listener: &str,
        mechanism: &str,
        token_id: &str,
    ) {
        self.audit(
            clock,
            client,
            "login",
            || json!({"listener": listener, "mechanism": mechanism, "token_id": token_id}),
        );
    }

    /// Add an event to the audit log, if there is one. `details` makes a JSON object.
    pub(crate) fn audit(
        &self,
        clock: &impl Clock,
        client: Client<'_>,
        event: &str,
        details: impl FnOnce() -> Value,
    ) {
        let Some(log) = &self.security.audit else { return };
        let time = UNIX_EPOCH + Duration::from_millis(clock.unix_ms().try_into().unwrap_or(0));
        let mut line = if let Value::Object(details) = details() { details } else { Map::new() };
        let common = [
            ("time", humantime::format_rfc3339_millis(time).to_string()),
            ("event", event.to_owned()),
            ("principal", client.principal.to_string()),
            ("address", client.address.ip().to_canonical().to_string()),
        ];
        line.extend(common.map(|(key, value)| (key.to_owned(), value.into())));
        log.record(&escape_json(&Value::Object(line).to_string()));
    }
}

/// Longer names of resources are cut in the logs.
const NAME_BYTES_MAX: usize = 512;

/// The details of the audit event for a reset in one topic, unless no offset was set.
pub(crate) fn offsets_set(
    group: &str,
    topic: &str,
    offsets: impl Iterator<Item = (i32, i64)>,
) -> Option<Value> {
    let offsets = Map::from_iter(offsets.map(|(partition, offset)| (partition.to_string(), offset.into())));
    (!offsets.is_empty()).then(|| json!({"group": group, "topic": topic, "offsets": offsets}))
}
