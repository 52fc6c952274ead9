//! How IncrementalAlterConfigs and AlterConfigs change the settings of a resource.

use std::rc::Rc;

use model::NodeId;
use net::protocol::ErrorCode;
use runtime::Effects;
use serde_json::json;

use super::config_resources::{
    Resource, TYPE_BROKER, TYPE_BROKER_LOGGER, TYPE_GROUP, TYPE_TOPIC, authorize, resource,
};
use super::{loggers, store_trial};
use crate::config::delivery::DELIVERY_OWNER;
use crate::config::{AlterOp, Alteration, is_secret};
use crate::kafka::access::Access;
use crate::kafka::request::RequestContext;
use crate::metadata::ControllerError;
use crate::metadata::decide::{
    AlterBrokerConfigs, AlterNamedConfigs, AlterTopicConfigs, Command, ConfigChange,
};
use crate::shard::controller_requests::authoritative_image;
use crate::shard::services::ShardServices;

/// Change the settings of one resource, which the request names `times` times.
///
/// # Errors
/// What is wrong with the resource or the values.
pub(crate) async fn alter<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    (kind, name): (i8, &str),
    times: usize,
    mut change: ConfigChange,
    validate_only: bool,
) -> Result<(), ControllerError> {
    let access = Access::of(shard, context);
    authorize(&access, kind, name)?;
    let (ConfigChange::Incremental(changes) | ConfigChange::Replace(changes)) = &change;
    let set = changes.iter().map(|it| (&*it.name, it.value.as_deref().filter(|_| it.op != AlterOp::Delete)));
    let owner = if kind == TYPE_TOPIC { access.deliveries(name, set)? } else { None };
    let is_shown =
        |it: &Alteration| it.op != AlterOp::Delete && !(kind == TYPE_BROKER && is_secret(&it.name));
    let audited = changes.iter().map(|it| json!({"name": it.name, "operation": it.op.name(), "value": it.value.as_ref().filter(|_| is_shown(it))}));
    let details = json!({"resource_type": type_name(kind), "resource": name, "changes": Vec::from_iter(audited), "replaces_all": matches!(change, ConfigChange::Replace(_))});
    let (ConfigChange::Incremental(changes) | ConfigChange::Replace(changes)) = &mut change;
    changes.extend(owner.map(|it| Alteration {
        name: DELIVERY_OWNER.to_owned(),
        op: AlterOp::Set,
        value: Some(it),
    }));
    apply(shard, (kind, name), times, change, validate_only).await?;
    if !validate_only {
        access.audit("settings_changed", || details);
    }
    Ok(())
}

const fn type_name(kind: i8) -> &'static str {
    match kind {
        TYPE_TOPIC => "Topic",
        TYPE_BROKER => "Broker",
        TYPE_GROUP => "Group",
        TYPE_BROKER_LOGGER => "BrokerLogger",
        _ => "ClientMetrics",
    }
}

async fn apply<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    (kind, name): (i8, &str),
    times: usize,
    change: ConfigChange,
    validate_only: bool,
) -> Result<(), ControllerError> {
    let invalid = |message: &str| Err(ControllerError::new(ErrorCode::InvalidRequest, message));
    if times > 1 {
        return invalid("Each resource must appear at most once.");
    }
    let node = shard.identity.node_id;
    // Each broker is asked about itself, and has the active controller change it.
    let named = name.parse().ok().map(NodeId).filter(|id| shard.image().broker(*id).is_some());
    if kind == TYPE_BROKER && named.is_none() {
        // It may have joined since this broker last heard from the controller.
        authoritative_image(shard).await?;
    }
    let of = match (kind, name) {
        (TYPE_TOPIC, "") => return invalid("Default topic resources are not allowed."),
        (TYPE_BROKER, _) if named.is_some() => named,
        _ => match resource(kind, name, node)? {
            Resource::Topic(name) => return alter_topic_configs(shard, name, change, validate_only).await,
            Resource::ThisBroker => Some(node),
            Resource::AllBrokers => None,
            Resource::Loggers => {
                return match change {
                    ConfigChange::Incremental(changes) => {
                        loggers::alter(&shard.loggers, &changes, validate_only)
                    }
                    ConfigChange::Replace(_) => invalid(&format!("Unknown resource type {kind}")),
                };
            }
            Resource::Named(resource) => {
                return change_metadata(shard, AlterNamedConfigs { resource, change }, validate_only).await;
            }
        },
    };
    if let Some(node) = of {
        Box::pin(store_trial::check(shard, node, &change)).await?;
    }
    let command = AlterBrokerConfigs { node: of, change };
    change_metadata(shard, command, validate_only).await
}

async fn alter_topic_configs<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    name: String,
    change: ConfigChange,
    validate_only: bool,
) -> Result<(), ControllerError> {
    let command = AlterTopicConfigs { name, change };
    change_metadata(shard, command, validate_only).await
}

async fn change_metadata<E: Effects, C: Command<Outcome = ()> + Send + 'static>(
    shard: &Rc<ShardServices<E>>,
    command: C,
    validate_only: bool,
) -> Result<(), ControllerError> {
    shard
        .call_controller(move |shard, controller| async move {
            controller.check_active()?;
            controller.change(&shard, command, validate_only, None).await
        })
        .await
}
