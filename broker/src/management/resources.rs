//! The disk space and file descriptors of a broker, under RabbitMQ's field names.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use runtime::{Clock, Disk, Effects};

use super::Shard;
use crate::metrics::descriptors;

/// A disk that hangs must not hold up the list of nodes.
const DISK_TIMEOUT: Duration = Duration::from_secs(1);

/// What cannot be measured is left out.
pub(super) async fn measure<E: Effects>(shard: &Shard<E>) -> BTreeMap<&'static str, u64> {
    let (config, effects, clock) = (shard.config(), &shard.effects, shard.effects.clock());
    let spaces = join_all(config.log_dirs().iter().map(|dir| effects.disk().space(dir)));
    let spaces = clock.finish_by(clock.now() + DISK_TIMEOUT, Box::pin(spaces)).await.unwrap_or_default();
    let (used, total) = effects.compute(descriptors).await.ok().flatten().unzip();
    let fields = [
        ("disk_free", spaces.into_iter().flatten().map(|it| it.available).min()),
        ("disk_free_limit", Some(config.disk_reserve_bytes())),
        ("fd_used", used),
        ("fd_total", total),
    ];
    fields.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
}
