//! Share groups in queue stores (ADR 0016). The partition's leader reads the records, and a store keeps their state.

mod calls;
mod dead_letters;
mod delivery;
mod direct;
mod feeding;
mod ledger;
mod lifecycle;
mod owner;
mod placement;
mod recent;
mod rewind;
mod runs;
mod selection;
mod sweep;
#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use model::{Offset, PartitionId, Uuid};
use queue_types::{
    Command, Outcome, ShareCommand, ShareKey, StoreId, TopicCommand, TopicOutcome, TopicPartition,
};
use replication::lane::PartitionKey;
use runtime::sync::oneshot;
use runtime::{Clock, Effects};

pub(crate) use self::calls::{announce_reset, progress, redrive};
pub(super) use self::delivery::{PendingTake, Taken, Wanted};
pub(super) use self::feeding::Fed;
pub(super) use self::owner::Owner;
pub(super) use self::placement::{Placement, place};
pub(super) use self::rewind::rewind_coordinator;
use super::gateway::{self, Client};
use super::pipes::{self, Service};
use super::topology;
use crate::metadata::MetadataImage;
use crate::partitions::brokers::PATIENCE;
use crate::shard::services::ShardServices;

/// The most commands of [`ask_store`] that a shard has in flight to one store.
const UNANSWERED_MAX: usize = 256;

/// Each of those commands holds a reference, which counts them.
#[derive(Default)]
struct Unanswered(RefCell<BTreeMap<StoreId, Rc<()>>>);

/// Call it once on every shard.
pub(crate) fn start<E: Effects>(shard: &Rc<ShardServices<E>>) {
    pipes::register(shard, Service::Shares, |shard, _, request| Box::pin(calls::serve(shard, request)));
    shard.effects.spawn(sweep::run(Rc::clone(shard)));
}

fn share_key(group: &str, key: PartitionKey) -> ShareKey {
    ShareKey { group: group.into(), partition: TopicPartition { topic: key.topic.0, index: key.partition.0 } }
}

const fn partition_key(key: &ShareKey) -> PartitionKey {
    PartitionKey { topic: Uuid(key.partition.topic), partition: PartitionId(key.partition.index) }
}

/// The store of a share-partition. Stored data depends on this choice.
fn store_of(image: &MetadataImage, key: &ShareKey) -> Option<StoreId> {
    let TopicPartition { topic, index } = key.partition;
    gateway::store_for(image, &[key.group.as_bytes(), &topic, &index.to_be_bytes()].concat())
}

fn command(key: &ShareKey, command: ShareCommand) -> Command {
    Command::Topic(Box::new(TopicCommand::Share(key.clone(), command)))
}

fn topic_outcome(outcome: Option<Outcome>) -> Option<TopicOutcome> {
    if let Outcome::Topic(outcome) = outcome? { Some(*outcome) } else { None }
}

/// Send a command that needs no ownership. `None` if the store does not respond in time.
async fn ask_store<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    key: &ShareKey,
    asked: ShareCommand,
) -> Option<TopicOutcome> {
    let (store, clock) = (store_of(&shard.image(), key)?, shard.effects.clock());
    let deadline = clock.now() + PATIENCE;
    clock.finish_by(deadline, Box::pin(topology::current(shard))).await?.ok()?;
    let slot = Rc::clone(shard.extension(Unanswered::default).0.borrow_mut().entry(store).or_default());
    if Rc::strong_count(&slot) > UNANSWERED_MAX {
        return None;
    }
    let (client, (sender, outcome)) = (Client::new(shard), oneshot::channel());
    let answer = client.call(store, command(key, asked));
    // The command stays in the gateway until the store answers, so it keeps its slot for as long.
    shard.effects.spawn(async move {
        let _timed_out = sender.send(answer.await);
        drop((client, slot));
    });
    topic_outcome(clock.finish_by(deadline, outcome).await?.ok()?.ok()?)
}

/// Stores count offsets without a sign.
fn unsigned(offset: Offset) -> u64 {
    offset.0.max(0).cast_unsigned()
}

const fn signed(offset: u64) -> Offset {
    Offset(offset.cast_signed())
}
