//! Authorizes the settings by which the broker copies a topic's records on a client's behalf.

use runtime::Effects;
use security::acl::{Operation, QueueResource, ResourceType};

use super::Access;
use crate::config::delivery::DeliverTo;
use crate::metadata::ControllerError;

impl<E: Effects> Access<'_, E> {
    /// A client that gives `topic` a target must be allowed to read the topic and to write to the target.
    pub(in crate::kafka) fn deliveries<'s>(
        &self,
        topic: &str,
        settings: impl Iterator<Item = (&'s str, Option<&'s str>)>,
    ) -> Result<(), ControllerError> {
        for (key, target) in settings.filter_map(|(key, value)| Some((key, DeliverTo::parse(key, value?)?))) {
            let mut needs = vec![(Operation::Read, ResourceType::Topic, topic.to_owned())];
            match target {
                DeliverTo::Topic(name) => {
                    needs.push((Operation::Write, ResourceType::Topic, name.to_owned()))
                }
                DeliverTo::Exchange { vhost, name } => needs.extend([
                    (Operation::Describe, ResourceType::Cluster, QueueResource::Vhost.name(vhost, "")),
                    (Operation::Write, ResourceType::Cluster, QueueResource::Exchange.name(vhost, name)),
                ]),
            }
            for (operation, kind, name) in needs {
                self.require(operation, (kind, &name)).map_err(|code| {
                    ControllerError::new(
                        code,
                        format!("Setting {key} requires the permission {operation} on {kind} '{name}'."),
                    )
                })?;
            }
        }
        Ok(())
    }
}
