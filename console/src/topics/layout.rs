//! A topic's partitions and their leaders.

use std::sync::Arc;
use std::time::Duration;

use model::Uuid;
use net::protocol::metadata::MetadataResponsePartition;

use crate::{Call, Result};

/// Metadata is cached only for topics with more partitions than this, for which it costs a shard noticeable time.
const UNCACHED_PARTITIONS_MAX: usize = 1000;
const MAX_AGE: Duration = Duration::from_secs(10);

pub(crate) struct Layout {
    pub(crate) id: Uuid,
    /// Sorted by index.
    pub(crate) partitions: Vec<MetadataResponsePartition>,
}

impl Layout {
    /// Fails if the topic does not exist, or if the user may not describe it.
    pub(crate) fn of(call: &Call<'_>, topic: &str) -> Result<Arc<Self>> {
        let mut fresh = None;
        let large = call.cached(&format!("layout {topic}"), MAX_AGE, || {
            let layout = fresh.insert(Self::load(call, topic)?);
            Ok((layout.partitions.len() > UNCACHED_PARTITIONS_MAX).then(|| Arc::clone(layout)))
        })?;
        fresh.or_else(|| (*large).clone()).map_or_else(|| Self::load(call, topic), Ok)
    }

    fn load(call: &Call<'_>, topic: &str) -> Result<Arc<Self>> {
        let brokers = call.brokers_for(&[topic])?;
        Ok(Arc::new(Self {
            partitions: brokers.partitions(topic)?.to_vec(),
            id: brokers.topic(topic)?.topic_id,
        }))
    }

    pub(crate) fn leader(&self, partition: i32) -> Option<i32> {
        Some(self.partitions.get(usize::try_from(partition).ok()?)?.leader_id).filter(|id| *id >= 0)
    }
}
