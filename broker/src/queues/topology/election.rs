//! Starts a leadership when this shard leads `__topology`, and ends it when it no longer does.

use std::cell::RefCell;
use std::rc::{Rc, Weak};
use std::time::Duration;

use ::topology::cluster::{Member, Reply, Report, Request, Term, recover};
use ::topology::{Record, RoutingTable};
use futures_util::future::join_all;
use model::{LeaderEpoch, NodeId, RecordBatch, RecordIter};
use queue_types::TableVersion;
use replication::lane::PartitionKey;
use runtime::{Clock, Effects};

use super::calls::{RETRY_PAUSE, call, log_key, unless_metadata};
use super::leadership::{Leadership, members};
use super::secrets;
use crate::coordination::runner::{CoordinatorLog, LoadError};
use crate::health::Kind;
use crate::metadata::MetadataImage;
use crate::queues::losses;
use crate::queues::pipes::Place;
use crate::replicas::Partition;
use crate::replicas::offline_partitions::OfflinePartition;
use crate::shard::services::ShardServices;

/// The pause after a read error that may pass.
const LOAD_PAUSE: Duration = Duration::from_millis(500);

type Elected<E> = RefCell<Weak<Leadership<E>>>;

/// This shard's leadership, if it serves in this epoch.
pub(super) fn leadership<E: Effects>(shard: &ShardServices<E>, epoch: i32) -> Option<Rc<Leadership<E>>> {
    let leadership = shard.existing_extension::<Elected<E>>()?.borrow().upgrade();
    leadership.filter(|it| it.term.epoch == epoch && it.is_active())
}

/// The partition and its epoch, if the metadata names this shard as its leader.
fn mandate<E: Effects>(shard: &ShardServices<E>) -> Option<(PartitionKey, LeaderEpoch)> {
    let image = shard.image();
    let key = log_key(&image)?;
    let partition = image.partition(key).filter(|partition| partition.leader == shard.identity.node_id)?;
    (shard.owner(key.topic, key.partition) == shard.index).then_some((key, partition.leader_epoch))
}

/// Lead whenever the metadata says so, until the broker stops.
pub(super) async fn lead_when_elected<E: Effects>(shard: Rc<ShardServices<E>>) {
    let (mut loads, mut used) = (0, TableVersion(0));
    while !shard.stopping() {
        let Some((key, epoch)) = mandate(&shard) else {
            shard.current.image_changed().await;
            continue;
        };
        let is_deposed = || mandate(&shard) != Some((key, epoch));
        if let Ok(log) = shard.replicas.led(key.topic, key.partition, epoch) {
            loads += 1;
            let term = Term { epoch: epoch.0, load: loads };
            let loading = Box::pin(load(&shard, &log, term, used.max(losses::version_to_skip(&log))));
            if let Some(table) = unless_metadata(&shard, is_deposed, loading).await.flatten() {
                let leadership = Leadership::new(&shard, log, term, table);
                shard.extension(Elected::<E>::default).replace(Rc::downgrade(&leadership));
                unless_metadata(&shard, is_deposed, Box::pin(leadership.run())).await;
                used = leadership.resign();
            }
        }
        shard.effects.clock().sleep(RETRY_PAUSE).await;
    }
}

/// Build the first table of a term. `None` if that should be tried again.
async fn load<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    log: &Rc<Partition<E>>,
    term: Term,
    used: TableVersion,
) -> Option<RoutingTable> {
    let table = match replay(log, &shard.image()).await {
        Ok(table) => table,
        Err(error) => {
            wait_after(shard, log, error).await;
            return None;
        }
    };
    let collecting = members(&shard.image()).into_iter().map(|member| {
        let is_fenced = move || !members(&shard.image()).contains(&member);
        unless_metadata(shard, is_fenced, Box::pin(collect(shard, member, term)))
    });
    let reports: Vec<_> = join_all(collecting).await.into_iter().flatten().flatten().collect();
    let table = shard.effects.compute(move || recover(table, &reports, term, used)).await.ok()?;
    // A replay that ended because of a leader change may have read records that are not committed.
    log.check_leads(LeaderEpoch(term.epoch)).is_ok().then_some(table)
}

/// Report a failed load, and wait until another attempt can succeed.
async fn wait_after<E: Effects>(shard: &ShardServices<E>, log: &Partition<E>, error: LoadError) {
    let clock = shard.effects.clock();
    if !log.leads() || matches!(&error, LoadError::Read(error) if error.is_passing()) {
        tracing::warn!(%error, "failed to load the queue topology; retrying");
        return clock.sleep(LOAD_PAUSE).await;
    }
    tracing::error!(partition = %log.name, %error, "failed to load the queue topology; it has no leader");
    let reason = format!("the queue topology cannot be loaded: {error}");
    let _problem = shard.replicas.problems().raise_scoped(Kind::TopologyUnavailable, &log.name, &error);
    let (offline, id) = (shard.replicas.offline(), log.name.partition);
    offline.note(log.topic_id, OfflinePartition { name: log.name.clone(), is_readable: true, reason });
    // A repair of the log removes the entry.
    while log.leads() && !shard.stopping() && offline.find(log.topic_id, id).is_some() {
        clock.sleep(LOAD_PAUSE).await;
    }
    if log.is_usable() {
        offline.forget(log.topic_id, id);
    }
}

async fn replay(log: &impl CoordinatorLog, image: &MetadataImage) -> Result<RoutingTable, LoadError> {
    let (mut table, mut result) = (RoutingTable::default(), Ok(()));
    let replayed = log.replay(|batch| {
        if result.is_ok() && !batch.is_control() {
            result = apply_batch(&mut table, &batch, image)
                .map_err(|error| LoadError::Record(batch.base_offset(), error.to_string()));
        }
    });
    replayed.await?;
    result.map(|()| table)
}

fn apply_batch(
    table: &mut RoutingTable,
    batch: &RecordBatch<'_>,
    image: &MetadataImage,
) -> anyhow::Result<()> {
    let bytes = storage::unpacked_records(batch)?;
    for record in RecordIter::new(&bytes, batch.record_count(), batch.base_offset(), batch.base_timestamp()) {
        let record = record?;
        let record = Record::from_log(record.key.unwrap_or_default(), record.value)?;
        table.apply(secrets::open(record, secrets::keys(image)));
    }
    Ok(())
}

/// Get all exclusive queues of one broker. From its first reply on, it ignores earlier leaders.
async fn collect<E: Effects>(shard: &Rc<ShardServices<E>>, member: Member, term: Term) -> Vec<Report> {
    let mut reports = Vec::<Report>::new();
    while reports.last().is_none_or(|last| last.next.is_some()) {
        let after = reports.last().and_then(|last| last.next.clone());
        match call(shard, Place::Broker(NodeId(member.node)), &Request::Collect { term, after }).await {
            Some(Reply::Collected(report)) => reports.push(report),
            _ => shard.effects.clock().sleep(RETRY_PAUSE).await,
        }
    }
    reports
}
