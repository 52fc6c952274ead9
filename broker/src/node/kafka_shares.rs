//! Gives the group coordinators the progress that share groups have made under Apache Kafka, before any client can connect.
//!
//! The file is removed only when all of it is stored, and storing it twice changes nothing. So a start that is interrupted loses nothing.

use std::io::ErrorKind;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, bail};
use futures_util::{StreamExt, stream};
use model::{Offset, PartitionId, Uuid};
use replication::lane::PartitionKey;
use replication::link::ShareState;
use runtime::{Clock, Disk, Effects};

use crate::cli::kafka_directory::{InheritedShare, SHARE_STATE_TOPIC, SHARES_FILE};
use crate::coordination::groups::GroupError;
use crate::partitions::groups::{call, group_error_code};
use crate::shard::services::ShardServices;

const FILE_BYTES_MAX: u64 = 1 << 30;
/// Share-partitions whose records are committed together.
const AT_ONCE: usize = 128;
/// How long a coordinator may be unavailable, unless it is loading.
const TIMEOUT: Duration = Duration::from_secs(30);
const RETRY: Duration = Duration::from_millis(100);

/// Store what the first start has saved, if anything is left. Only a single broker can have such a file.
///
/// # Errors
/// The groups would skip their backlog.
pub(super) async fn import<E: Effects>(shard: &Rc<ShardServices<E>>) -> anyhow::Result<()> {
    if shard.image().topic(SHARE_STATE_TOPIC).is_none() {
        return Ok(());
    }
    let (disk, dir) = (shard.effects.disk(), shard.config().metadata_log_dir().to_owned());
    let file = dir.join(SHARES_FILE);
    let imported = async {
        let shares: Vec<InheritedShare> = match disk.read_file(&file, FILE_BYTES_MAX).await {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            read => serde_json::from_slice(&read?)?,
        };
        let mut stores = stream::iter(&shares).map(|share| store(shard, share)).buffer_unordered(AT_ONCE);
        while let Some(stored) = stores.next().await {
            stored?;
        }
        disk.remove_file(&file).await?;
        // If the file came back after a power cut, it would undo a later reset.
        disk.sync_dir(&dir).await?;
        tracing::info!(share_partitions = shares.len(), "share groups continue where they were in Kafka");
        anyhow::Ok(())
    };
    imported.await.with_context(|| {
        format!(
            "cannot carry over the progress of Kafka's share groups; to start without it, delete {}",
            file.display()
        )
    })
}

async fn store<E: Effects>(shard: &Rc<ShardServices<E>>, share: &InheritedShare) -> anyhow::Result<()> {
    let key = PartitionKey { topic: Uuid(share.topic_id), partition: PartitionId(share.partition) };
    let clock = shard.effects.clock();
    let mut deadline = clock.now() + TIMEOUT;
    loop {
        let group = share.group_id.clone();
        let state = ShareState { start: Offset(share.start), deliveries: share.deliveries.clone() };
        let called = call(shard, &share.group_id, move |groups, token| {
            groups.inherit_share_state(token, group, key, &state)
        });
        match called.await {
            Ok(()) => return Ok(()),
            Err(GroupError::CoordinatorLoadInProgress) => deadline = clock.now() + TIMEOUT,
            Err(GroupError::NoRoomForOffset) => {
                bail!("groups have reached their memory limit; raise millrace.memory.per.shard.bytes")
            }
            Err(error) if clock.now() >= deadline => {
                bail!("group {}: {}", share.group_id, group_error_code(error).name())
            }
            Err(_) => {}
        }
        clock.sleep(RETRY).await;
    }
}
