//! Authorization of Kafka requests. [`table`] says what each API needs. Dispatch refuses whole requests ([`Guarded`]), and handlers check the
//! resources that have a result of their own.

mod deliveries;
mod refusals;
// The feature alone is not enough: `cargo build --release --workspace` enables it for the simulator's sake.
#[cfg(all(feature = "mutants", debug_assertions))]
mod removed_checks;
mod table;

use std::sync::Arc;

use model::TopicId;
use net::protocol::ErrorCode;
use runtime::Effects;
use security::acl::{CLUSTER, Operation, ResourceType};
use serde_json::Value;

pub(super) use self::refusals::Guarded;
use crate::access::{Guard, Resource};
use crate::kafka::named_topic::named_topic;
use crate::kafka::request::RequestContext;
use crate::metadata::{ControllerError, MetadataImage, QUEUE_TOPIC, TOPOLOGY_TOPIC, TopicImage};
use crate::shard::services::ShardServices;

/// What the client of one request may do.
pub(super) struct Access<'a, E: Effects> {
    shard: &'a ShardServices<E>,
    context: &'a RequestContext,
}

pub(super) const THE_CLUSTER: Resource<'static> = (ResourceType::Cluster, CLUSTER);

impl<'a, E: Effects> Access<'a, E> {
    pub(super) const fn of(shard: &'a ShardServices<E>, context: &'a RequestContext) -> Self {
        Self { shard, context }
    }

    const fn guard(&self) -> &Guard {
        &self.shard.current.guard
    }

    /// Whether ACLs apply. What a broker asks on its own has been authorized where it began.
    pub(super) fn is_checked(&self) -> bool {
        self.guard().security.authorizer.is_some() && !self.context.is_of_broker
    }

    /// Whether something may be denied to this client.
    pub(super) fn is_restricted(&self) -> bool {
        self.is_checked() && self.guard().restriction(&self.context.session.user()).is_some()
    }

    /// Whether the client may do something. A denial is not logged.
    #[cfg_attr(feature = "mutants", track_caller)]
    pub(super) fn may(&self, operation: Operation, resource: Resource<'_>) -> bool {
        if !self.is_checked() {
            return true;
        }
        let (operation, guarding) = self.guarding(operation, resource);
        self.context.session.may(self.guard(), operation, guarding) || self.is_removed(resource.0)
    }

    /// The permission that decides an action. The topics behind queues hold the messages of every virtual host, so no topic ACL allows reading them.
    fn guarding<'r>(&self, operation: Operation, resource: Resource<'r>) -> (Operation, Resource<'r>) {
        match (operation, resource) {
            (Operation::Read, (ResourceType::Topic, name @ (QUEUE_TOPIC | TOPOLOGY_TOPIC)))
                if self.shard.image().queue_topic(name).is_some() =>
            {
                (Operation::ClusterAction, THE_CLUSTER)
            }
            action => action,
        }
    }

    /// Other builds have no way to remove a check.
    #[cfg(not(all(feature = "mutants", debug_assertions)))]
    const fn is_removed(&self, _: ResourceType) -> bool {
        false
    }

    /// Whether the client has what this API needs on a resource. A denial is not logged, because it only hides something or has an alternative.
    #[cfg_attr(feature = "mutants", track_caller)]
    pub(super) fn has(&self, resource: Resource<'_>) -> bool {
        !self.is_checked()
            || matches!(self.needed(resource.0), Some(operation) if self.may(operation, resource))
    }

    /// [`Access::has`] for a topic.
    #[cfg_attr(feature = "mutants", track_caller)]
    pub(super) fn has_topic(&self, name: &str) -> bool {
        self.has((ResourceType::Topic, name))
    }

    /// Require an operation that is not in the table.
    #[cfg_attr(feature = "mutants", track_caller)]
    pub(super) fn require(&self, operation: Operation, resource: Resource<'_>) -> Result<(), ErrorCode> {
        if self.may(operation, resource) {
            return Ok(());
        }
        let (clock, api) = (self.shard.effects.clock(), self.context.api_key.name());
        let (operation, guarding) = self.guarding(operation, resource);
        self.context
            .session
            .as_client(|client| self.guard().note_denial(clock, client, api, operation, guarding));
        Err(denial(resource.0))
    }

    /// Require what this API needs on a resource.
    #[cfg_attr(feature = "mutants", track_caller)]
    pub(super) fn check(&self, resource: Resource<'_>) -> Result<(), ErrorCode> {
        if !self.is_checked() {
            return Ok(());
        }
        self.require(self.needed(resource.0).ok_or_else(|| denial(resource.0))?, resource)
    }

    #[cfg_attr(feature = "mutants", track_caller)]
    pub(super) fn cluster(&self) -> Result<(), ErrorCode> {
        self.check(THE_CLUSTER)
    }

    #[cfg_attr(feature = "mutants", track_caller)]
    pub(super) fn topic(&self, name: &str) -> Result<(), ErrorCode> {
        self.check((ResourceType::Topic, name))
    }

    #[cfg_attr(feature = "mutants", track_caller)]
    pub(super) fn group(&self, id: &str) -> Result<(), ErrorCode> {
        self.check((ResourceType::Group, id))
    }

    #[cfg_attr(feature = "mutants", track_caller)]
    pub(super) fn transactional_id(&self, id: &str) -> Result<(), ErrorCode> {
        self.check((ResourceType::TransactionalId, id))
    }

    /// As [`named_topic`], if the client has what this API needs. A denied name does not show whether its topic exists.
    #[cfg_attr(feature = "mutants", track_caller)]
    pub(super) fn named_topic<'i>(
        &self,
        image: &'i MetadataImage,
        by_id: bool,
        (name, id): (&str, TopicId),
    ) -> Result<&'i Arc<TopicImage>, ErrorCode> {
        let found = named_topic(image, by_id, (name, id));
        self.topic(if by_id { &found?.name } else { name })?;
        found
    }

    /// Whether the client may write to at least one topic.
    #[cfg_attr(feature = "mutants", track_caller)]
    fn may_write_any_topic(&self) -> bool {
        self.context
            .session
            .as_client(|client| self.guard().allows_any(client, Operation::Write, ResourceType::Topic))
            || self.is_removed(ResourceType::Topic)
    }

    /// Those of the `supported` operations on a resource that the client may do, as a bit for each.
    #[cfg_attr(feature = "mutants", track_caller)]
    pub(super) fn operations(&self, resource: Resource<'_>, supported: i32) -> i32 {
        if !self.is_checked() {
            return supported;
        }
        let bits = Operation::VALUES.iter().map(|operation| (*operation, 1 << *operation as u8));
        let mut allowed = 0;
        for (operation, bit) in bits {
            if supported & bit != 0 && self.may(operation, resource) {
                allowed |= bit;
            }
        }
        allowed
    }

    /// Add a change that the client has made to the audit log.
    pub(super) fn audit(&self, event: &str, details: impl FnOnce() -> Value) {
        if !self.context.is_of_broker {
            self.context
                .session
                .as_client(|client| self.guard().audit(self.shard.effects.clock(), client, event, details));
        }
    }

    /// The same for a change that ended with this error code. One that has timed out or lost its controller may still take effect.
    pub(super) fn audit_attempt(&self, event: &str, code: i16, details: impl FnOnce() -> Value) {
        if code == 0 {
            self.audit(event, details);
        } else if [ErrorCode::RequestTimedOut, ErrorCode::NotController].iter().any(|it| it.code() == code) {
            self.audit(event, || {
                let mut details = details();
                details["outcome"] = "unknown".into();
                details
            });
        }
    }

    fn needed(&self, resource_type: ResourceType) -> Option<Operation> {
        let row = table::needs(self.context.api_key).unwrap_or_default();
        let found = row.iter().find(|(known, _)| *known == resource_type);
        debug_assert!(found.is_some(), "the row of {:?} has no {resource_type}", self.context.api_key);
        found.map(|(_, operation)| *operation)
    }
}

const fn denial(resource_type: ResourceType) -> ErrorCode {
    match resource_type {
        ResourceType::Topic => ErrorCode::TopicAuthorizationFailed,
        ResourceType::Group => ErrorCode::GroupAuthorizationFailed,
        ResourceType::TransactionalId => ErrorCode::TransactionalIdAuthorizationFailed,
        ResourceType::User | ResourceType::DelegationToken => ErrorCode::DelegationTokenAuthorizationFailed,
        _ => ErrorCode::ClusterAuthorizationFailed,
    }
}

/// A denial with Kafka's message for it.
pub(super) fn denied(code: ErrorCode) -> ControllerError {
    let what = match code {
        ErrorCode::TopicAuthorizationFailed => "Topic",
        ErrorCode::GroupAuthorizationFailed => "Group",
        ErrorCode::TransactionalIdAuthorizationFailed => "Transactional Id",
        _ => "Cluster",
    };
    ControllerError::new(code, format!("{what} authorization failed."))
}
