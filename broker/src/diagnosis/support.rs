//! This node's part of a support bundle. Secrets are removed here, so they never leave the node.

use std::sync::Arc;

use bytes::Bytes;
use runtime::Effects;

use crate::config::{StaticSettings, effective_settings};
use crate::logging::{self, Escaped};
use crate::metrics::{Readiness, StatsBoard, metrics_page};
use crate::shard::services::ShardServices;

/// A longer part is truncated.
const PART_BYTES_MAX: usize = 4 << 20;

/// What the admin port reads. It is an extension of shard 0, whether or not that port is open.
pub(crate) struct MetricsSource(pub(crate) Arc<StatsBoard>, pub(crate) Readiness);

/// The release, and every setting in effect.
pub(super) async fn settings<E: Effects>(shard: &ShardServices<E>) -> Bytes {
    let config = shard.config();
    let render = move || {
        let lines = effective_settings(&config, &StaticSettings::default()).into_iter().map(|setting| {
            let note = if setting.is_default { "   [default]" } else { "" };
            format!("{} = {}{note}\n", setting.name, Escaped(setting.value))
        });
        std::iter::once(format!("# millrace {}\n", env!("MILLRACE_VERSION"))).chain(lines).collect()
    };
    finish(shard, Box::new(render)).await
}

pub(super) async fn metrics<E: Effects>(shard: &ShardServices<E>) -> Bytes {
    let Some(source) = shard.existing_extension::<MetricsSource>() else { return Bytes::new() };
    let (board, readiness, config) = (Arc::clone(&source.0), source.1.clone(), shard.config());
    finish(shard, Box::new(move || metrics_page(board, readiness, Arc::clone(config.security())))).await
}

/// The latest lines of the log.
pub(super) async fn log<E: Effects>(shard: &ShardServices<E>) -> Bytes {
    finish(shard, Box::new(logging::recent_lines)).await
}

async fn finish<E: Effects>(shard: &ShardServices<E>, render: Box<dyn FnOnce() -> String + Send>) -> Bytes {
    let work = move || {
        let mut text = logging::without_secrets(&render());
        if text.len() > PART_BYTES_MAX {
            let end = text.as_bytes()[..PART_BYTES_MAX].iter().rposition(|byte| *byte == b'\n');
            text.truncate(end.map_or(0, |end| end + 1));
            text.push_str("# truncated at 4 MiB\n");
        }
        text
    };
    shard.effects.compute(work).await.unwrap_or_else(|error| format!("# not available: {error}\n")).into()
}
