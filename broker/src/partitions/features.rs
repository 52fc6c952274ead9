//! Raises `millrace.version` at the first use of a feature that needs it, unless `millrace.version.hold` is set.

use std::rc::Rc;
use std::time::Duration;

use model::ErrorCode;
use runtime::{Clock, Effects};

use crate::metadata::decide::{FeatureUpdate, UpdateFeatures};
use crate::metadata::{BRIDGES_LEVEL, ControllerError};
use crate::shard::controller_requests::{across_elections, upgrade_elsewhere};
use crate::shard::services::ShardServices;

const TIMEOUT: Duration = Duration::from_secs(10);

/// Raise `millrace.version` to 3, unless the cluster has that level. Afterwards this shard's metadata has it.
///
/// # Errors
/// A broker is too old, the level is held, or there is no controller. The message is meant for the client.
pub(crate) async fn ensure_bridges<E: Effects>(shard: &Rc<ShardServices<E>>) -> Result<(), ControllerError> {
    ensure_level(shard, BRIDGES_LEVEL).await
}

/// Like [`ensure_bridges`], for any level from 3 on.
pub(crate) async fn ensure_level<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    level: i16,
) -> Result<(), ControllerError> {
    if shard.image().has_level(level) {
        Ok(())
    } else {
        across_elections(shard, || Box::pin(raise(shard, level))).await
    }
}

async fn raise<E: Effects>(shard: &Rc<ShardServices<E>>, level: i16) -> Result<(), ControllerError> {
    let (update, clock) = (FeatureUpdate::to_level(level), shard.effects.clock());
    let too_old = || update.refused("a broker or controller runs an older release");
    if !shard.image().supports_level(level) {
        return Err(too_old());
    }
    shard.image().check_not_held(&shard.config(), level)?;
    let raised = match upgrade_elsewhere(shard, &update.name, update.level).await {
        Some(raised) => raised,
        None => {
            let command = UpdateFeatures(vec![update.clone()]);
            let changed = shard.call_controller(move |shard, controller| async move {
                controller.change(&shard, command, false, Some(shard.effects.clock().now() + TIMEOUT)).await
            });
            changed.await
        }
    };
    raised.map_err(|error| if error.code == ErrorCode::InvalidUpdateVersion { too_old() } else { error })?;
    let deadline = clock.now() + TIMEOUT;
    while !shard.image().has_level(level) {
        let changed = clock.finish_by(deadline, Box::pin(shard.current.image_changed())).await;
        changed.ok_or_else(ControllerError::timed_out)?;
    }
    Ok(())
}
