//! Authorizes the settings by which the broker copies a topic's records on a client's behalf.

use model::ErrorCode;
use runtime::Effects;

use super::Access;
use crate::config::delivery::{DELIVERY_OWNER, DeliverTo};
use crate::metadata::ControllerError;
use crate::queues::routes;

impl<E: Effects> Access<'_, E> {
    /// A client that gives `topic` a target must be allowed to read the topic and to write to the target. With ACLs, it becomes the
    /// owner of that route, and the result is the value for [`DELIVERY_OWNER`]. A setting that is deleted has no value.
    pub(in crate::kafka) fn deliveries<'s>(
        &self,
        topic: &str,
        settings: impl Iterator<Item = (&'s str, Option<&'s str>)>,
    ) -> Result<Option<String>, ControllerError> {
        let mut owner = None;
        for (key, value) in settings {
            if key == DELIVERY_OWNER {
                return Err(ControllerError::new(
                    ErrorCode::InvalidConfig,
                    format!("Unknown topic config name: {key}"),
                ));
            }
            let Some(target) = value.and_then(|value| DeliverTo::parse(key, value)) else { continue };
            for (operation, kind, name) in routes::delivery_needs(topic, target) {
                self.require(operation, (kind, &name)).map_err(|code| {
                    ControllerError::new(
                        code,
                        format!("Setting {key} requires the permission {operation} on {kind} '{name}'."),
                    )
                })?;
            }
            owner = self.is_checked().then(|| {
                let maker =
                    self.context.session.as_client(|client| routes::maker(&self.shard.image(), client));
                routes::delivery_owner(target, maker)
            });
        }
        Ok(owner)
    }
}
