//! Logins, permissions and quotas of the clients of queues, for any protocol.

mod imported;
mod login;
mod mqtt;
mod needs;
mod quotas;
mod routing_keys;

use std::cell::{Cell, OnceCell, RefCell};
use std::net::SocketAddr;
use std::sync::Arc;

use ::topology::{Author, Change, Destination, Name, Queue, Rights, RoutingTable};
use queue_types::Target;
use runtime::Effects;
use security::Principal;
use security::acl::{Acl, CLUSTER, Operation, QueueResource, ResourceType, revocation};
use serde_json::json;

use self::login::Validity;
pub(crate) use self::login::{Credentials, LoginError, log_in, may_log_in};
use self::needs::{Need, Request};
use crate::access::{Client, Decisions, Guard, Resource};
use crate::queues::routes::{self, Verdicts};
use crate::quotas::ClientLimits;
use crate::shard::services::ShardServices;

/// A permission on a queue or an exchange.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Right {
    Configure,
    Write,
    Read,
    /// Any of the three.
    Any,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Queue,
    Exchange,
}

/// A permission on a vhost or on the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role<'a> {
    /// May use this vhost.
    Member(&'a str),
    /// May change the policies of this vhost.
    PolicyMaker(&'a str),
    Monitor,
    Administrator,
}

/// The text for the client. The denial has been counted, logged and audited.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Denied(pub(crate) String);

/// A client that has logged in.
#[derive(Debug)]
pub(crate) struct User {
    principal: Principal,
    /// For quotas. AMQP has none.
    client_id: Option<Arc<str>>,
    listener: Arc<str>,
    address: SocketAddr,
    /// There is no authorizer, or it is a super user.
    is_unrestricted: bool,
    /// It is the broker itself, which owns no routes.
    is_broker: bool,
    validity: Cell<Validity>,
    caches: OnceCell<Box<Caches>>,
}

/// Only needed with ACLs or quotas.
#[derive(Debug, Default)]
struct Caches {
    decisions: RefCell<Decisions>,
    /// The ACL name of the last check, kept for its allocation.
    acl_name: RefCell<String>,
    limits: RefCell<Option<Box<ClientLimits>>>,
}

impl Right {
    const fn operation(self) -> Operation {
        match self {
            Self::Configure => Operation::Alter,
            Self::Write => Operation::Write,
            Self::Read => Operation::Read,
            Self::Any => Operation::Describe,
        }
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Configure | Self::Any => "configure",
            Self::Write => "write",
            Self::Read => "read",
        }
    }
}

impl Kind {
    const fn resource(self, name: &str) -> (QueueResource, &str) {
        match self {
            Self::Queue => (QueueResource::Queue, name),
            Self::Exchange if name.is_empty() => (QueueResource::Exchange, "amq.default"),
            Self::Exchange => (QueueResource::Exchange, name),
        }
    }
}

impl Role<'_> {
    fn acl(self) -> (Operation, String) {
        match self {
            Self::Member(vhost) => (Operation::Describe, QueueResource::Vhost.name(vhost, "")),
            Self::PolicyMaker(vhost) => (Operation::Alter, QueueResource::Vhost.name(vhost, "")),
            Self::Monitor => (Operation::Describe, CLUSTER.to_owned()),
            Self::Administrator => (Operation::Alter, CLUSTER.to_owned()),
        }
    }
}

impl User {
    fn new(
        guard: &Guard,
        principal: Principal,
        listener: &Arc<str>,
        address: SocketAddr,
        validity: Validity,
    ) -> Self {
        Self {
            is_unrestricted: guard.restriction(&principal).is_none(),
            is_broker: false,
            principal,
            client_id: None,
            listener: Arc::clone(listener),
            address,
            validity: Cell::new(validity),
            caches: OnceCell::new(),
        }
    }

    pub(crate) fn name(&self) -> &str {
        self.principal.name()
    }

    pub(crate) fn with_client_id(self, client_id: Arc<str>) -> Self {
        Self { client_id: Some(client_id), ..self }
    }

    pub(crate) fn client_id(&self) -> &str {
        self.client_id.as_deref().unwrap_or_default()
    }

    pub(crate) const fn is_unrestricted(&self) -> bool {
        self.is_unrestricted
    }

    /// As [`Self::check`], but a denial is not recorded.
    pub(crate) fn may<E: Effects>(
        &self,
        shard: &ShardServices<E>,
        right: Right,
        kind: Kind,
        vhost: &str,
        name: &str,
    ) -> bool {
        self.is_unrestricted || {
            let ((resource, name), mut acl_name) = (kind.resource(name), self.caches().acl_name.borrow_mut());
            resource.write_name(vhost, name, &mut acl_name);
            self.allows(&shard.current.guard, right.operation(), (ResourceType::Cluster, &acl_name))
        }
    }

    /// Check a permission on a queue or an exchange.
    pub(crate) fn check<E: Effects>(
        &self,
        shard: &ShardServices<E>,
        right: Right,
        kind: Kind,
        vhost: &str,
        name: &str,
    ) -> Result<(), Denied> {
        if self.may(shard, right, kind, vhost, name) {
            return Ok(());
        }
        let (resource, name) = kind.resource(name);
        let what = format!("{} access to {} '{name}' in vhost '{vhost}'", right.name(), resource.kind());
        Err(self.deny(shard, right.operation(), (ResourceType::Cluster, &resource.name(vhost, name)), &what))
    }

    /// As [`Self::check_role`], but a denial is not recorded.
    pub(crate) fn has_role<E: Effects>(&self, shard: &ShardServices<E>, role: Role<'_>) -> bool {
        if let (Role::Member(vhost), None) = (role, &shard.current.guard.security.authorizer) {
            let image = shard.image();
            let acls = &image.access().acls;
            return acls.count() == 0 || !acls.contains(&revocation(self.name(), vhost));
        }
        let has = |role: Role<'_>| {
            let (operation, name) = role.acl();
            self.allows(&shard.current.guard, operation, (ResourceType::Cluster, &name))
        };
        self.is_unrestricted
            || has(role)
            || (matches!(role, Role::PolicyMaker(_)) && has(Role::Administrator))
    }

    pub(crate) fn check_role<E: Effects>(
        &self,
        shard: &ShardServices<E>,
        role: Role<'_>,
    ) -> Result<(), Denied> {
        if self.has_role(shard, role) {
            return Ok(());
        }
        let what = match role {
            Role::Member(vhost) => format!("access to vhost '{vhost}'"),
            Role::PolicyMaker(vhost) => format!("access to the policies of vhost '{vhost}'"),
            Role::Monitor => "monitoring access".to_owned(),
            Role::Administrator => "administrator access".to_owned(),
        };
        let (operation, name) = role.acl();
        Err(self.deny(shard, operation, (ResourceType::Cluster, &name), &what))
    }

    /// Check a publish before it is routed.
    #[inline]
    pub(crate) fn check_publish<E: Effects>(
        &self,
        shard: &ShardServices<E>,
        vhost: &str,
        exchange: &[u8],
    ) -> Result<(), Denied> {
        if self.is_unrestricted {
            return Ok(());
        }
        self.check(shard, Right::Write, Kind::Exchange, vhost, &String::from_utf8_lossy(exchange))
    }

    /// Route a publish with `route`, along the routes whose owners have their rights. A stream that the message reaches on no owner's
    /// authority takes it only if this user may write to its topic.
    #[inline]
    pub(crate) fn route<E: Effects, F: From<Denied>>(
        &self,
        (shard, table): (&ShardServices<E>, &RoutingTable),
        targets: &mut Vec<Target>,
        route: impl FnOnce(Option<&dyn Rights>, &mut Vec<Target>) -> Result<(), F>,
    ) -> Result<(), F> {
        let Some(verdicts) = Verdicts::new(shard, table) else { return route(None, targets) };
        route(Some(&verdicts), targets)?;
        // Routing may have been repeated, with another result.
        let is_reached = |topic: &&Name| targets.binary_search(&Target::Topic(Arc::clone(topic))).is_ok();
        let topics = verdicts.into_unowned_topics();
        Ok(topics
            .iter()
            .filter(is_reached)
            .try_for_each(|topic| self.check_topic(shard, Operation::Write, topic))?)
    }

    /// Check a request that reads or removes the messages of a queue.
    pub(crate) fn check_read<E: Effects>(
        &self,
        shard: &ShardServices<E>,
        queue: &Queue,
    ) -> Result<(), Denied> {
        self.check(shard, Right::Read, Kind::Queue, &queue.vhost, &queue.name)?;
        let Target::Topic(topic) = &queue.target else { return Ok(()) };
        self.check_topic(shard, Operation::Read, topic)
    }

    /// As [`Self::check_change`]. With ACLs, this user is to own the change's routes, also those that it only repeats.
    pub(crate) fn author_of<E: Effects>(
        &self,
        shard: &ShardServices<E>,
        table: &RoutingTable,
        change: &Change,
    ) -> Result<Option<Author>, Denied> {
        self.check_change(shard, table, change)?;
        Ok(Verdicts::new(shard, table).filter(|_| !self.is_broker).map(|verdicts| {
            let maker = routes::maker(&shard.image(), self.client());
            let replaced = verdicts.replaced_by(&maker, change);
            Author::new(maker, replaced)
        }))
    }

    /// Check all that a change of the topology needs, and audit the request.
    pub(crate) fn check_change<E: Effects>(
        &self,
        shard: &ShardServices<E>,
        table: &RoutingTable,
        change: &Change,
    ) -> Result<(), Denied> {
        if let Change::Bind { vhost, binding, .. } | Change::Unbind { vhost, binding, .. } = change {
            self.check_routing_key(
                (shard, table),
                Right::Read,
                (vhost, binding.source.as_bytes()),
                (binding.key.as_bytes(), None),
            )?;
        }
        let guard = &shard.current.guard;
        if self.is_unrestricted && guard.security.audit.is_none() {
            return Ok(());
        }
        let Some(Request { action, vhost, name, needs }) = Request::of(change, table, &shard.image()) else {
            return Ok(());
        };
        needs.into_iter().try_for_each(|need| match need {
            Need::Role(role) => self.check_role(shard, role),
            Need::Right(right, kind, name) => self.check(shard, right, kind, vhost, name),
            Need::Topic(operation, topic) => self.check_topic(shard, operation, &topic),
        })?;
        if let Change::Bind { binding, .. } | Change::Unbind { binding, .. } = change {
            let kind =
                if matches!(binding.destination, Destination::Queue(_)) { "queue" } else { "exchange" };
            guard.audit(shard.effects.clock(), self.client(), AUDIT_EVENT, || {
                json!({"request": format!("{kind}.{action}"), "vhost": vhost, "name": name, "source": &*binding.source, "routing_key": &*binding.key})
            });
        } else if !needs::is_routine(change, table) {
            self.audit(shard, action, vhost, name);
        }
        Ok(())
    }

    /// Add an authorized request to the audit log, if there is one.
    pub(crate) fn audit<E: Effects>(&self, shard: &ShardServices<E>, request: &str, vhost: &str, name: &str) {
        let details = || json!({"request": request, "vhost": vhost, "name": name});
        shard.current.guard.audit(shard.effects.clock(), self.client(), AUDIT_EVENT, details);
    }

    /// Add the creation or deletion of an ACL to the audit log. One that is not confirmed may still take effect.
    pub(crate) fn audit_acl<E: Effects>(
        &self,
        shard: &ShardServices<E>,
        event: &str,
        acl: &Acl,
        is_confirmed: bool,
    ) {
        shard.current.guard.audit(shard.effects.clock(), self.client(), event, || match is_confirmed {
            true => json!({"acl": acl.to_string()}),
            false => json!({"acl": acl.to_string(), "outcome": "unknown"}),
        });
    }

    pub(crate) fn may_describe_topic<E: Effects>(&self, shard: &ShardServices<E>, topic: &str) -> bool {
        self.allows(&shard.current.guard, Operation::Describe, (ResourceType::Topic, topic))
    }

    fn check_topic<E: Effects>(
        &self,
        shard: &ShardServices<E>,
        operation: Operation,
        topic: &str,
    ) -> Result<(), Denied> {
        let allows = |resource| self.allows(&shard.current.guard, operation, resource);
        // As for Kafka clients.
        let by_cluster = matches!(operation, Operation::Create | Operation::Delete);
        if allows((ResourceType::Topic, topic)) || (by_cluster && allows((ResourceType::Cluster, CLUSTER))) {
            return Ok(());
        }
        let what = format!("{} access to topic '{topic}'", operation.to_string().to_lowercase());
        Err(self.deny(shard, operation, (ResourceType::Topic, topic), &what))
    }

    fn caches(&self) -> &Caches {
        self.caches.get_or_init(Box::default)
    }

    const fn client(&self) -> Client<'_> {
        Client { principal: &self.principal, address: self.address }
    }

    fn allows(&self, guard: &Guard, operation: Operation, resource: Resource<'_>) -> bool {
        self.is_unrestricted
            || guard.allows_with_id(
                (self.client(), self.client_id.as_deref()),
                &mut self.caches().decisions.borrow_mut(),
                operation,
                resource,
            )
    }

    #[cold]
    fn deny<E: Effects>(
        &self,
        shard: &ShardServices<E>,
        operation: Operation,
        resource: Resource<'_>,
        what: &str,
    ) -> Denied {
        shard.current.guard.note_denial(
            shard.effects.clock(),
            self.client(),
            &self.listener,
            operation,
            resource,
        );
        Denied(format!("{what} refused for user '{}'", self.name()))
    }
}

const AUDIT_EVENT: &str = "queue_request";
