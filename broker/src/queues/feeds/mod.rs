//! Delivers the committed records of topics to other topics, exchanges and queues, exactly once.
//!
//! The leader of each partition sends copies to a store, which commits them together with a cursor. It accepts only copies that start at
//! that cursor, so a new leader or a repeated command adds nothing twice. The store holds each copy until it is due, and then transfers it.

mod copies;
mod epoch;
mod feeder;
mod retention;
mod statistics;
mod supervisor;

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use anyhow::Context;
use model::{ErrorCode, LeaderEpoch};
use queue_types::{
    Command, FeedCommand, FeedKey, Outcome, QueueRef, StoreId, TopicCommand, TopicOutcome, TopicPartition,
};
use replication::lane::PartitionKey;
use runtime::{Clock, Effects, Monotonic};

pub(crate) use self::statistics::metrics;
pub(crate) use self::supervisor::start;
use crate::config::delivery::DeliverTo;
use crate::metadata::{ControllerError, MetadataImage};
use crate::partitions::features::ensure_bridges;
use crate::queues::gateway::{self, Client, QueueError};
use crate::queues::streams;
use crate::shard::services::ShardServices;

const TOPICS_PER_TURN: usize = 2048;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);
/// How long a request waits for the store to get the records that were committed before it.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3);
const CATCH_UP_PAUSE: Duration = Duration::from_millis(10);

/// Asks only for the status.
const PROBE: FeedCommand = FeedCommand::List { from: 0, limit: 0 };

/// A connection to the state of one feed.
struct FeedClient<E: Effects> {
    client: Client<E>,
    store: StoreId,
    key: FeedKey,
}

/// How a feed differs from its partition.
#[derive(Default)]
struct Lag {
    /// Committed offsets that the store does not have yet.
    unread: u64,
    /// The partition may have lost records, and the store may still know their copies by offsets that other records have now.
    has_lost_offsets: bool,
}

fn store_of(image: &MetadataImage, key: PartitionKey) -> Option<StoreId> {
    let name = [&key.topic.0[..], &key.partition.0.to_be_bytes()].concat();
    gateway::store_for(image, &name).filter(|_| image.has_bridges())
}

impl<E: Effects> FeedClient<E> {
    /// The feed of a `queue` is in that queue's store.
    async fn connect(
        shard: &Rc<ShardServices<E>>,
        key: PartitionKey,
        queue: Option<QueueRef>,
    ) -> anyhow::Result<Self> {
        Box::pin(ensure_bridges(shard)).await?;
        Box::pin(gateway::ensure_stores(shard)).await?;
        let store = queue
            .map(|it| it.store)
            .or_else(|| store_of(&shard.image(), key))
            .context("there are no queue stores yet")?;
        let partition = TopicPartition { topic: key.topic.0, index: key.partition.0 };
        Ok(Self {
            client: Client::new(shard),
            store,
            key: FeedKey { partition, queue: queue.map(|it| it.id) },
        })
    }

    async fn call(&self, command: FeedCommand) -> Result<TopicOutcome, QueueError> {
        self.call_for(self.key, command).await
    }

    async fn call_for(&self, key: FeedKey, command: FeedCommand) -> Result<TopicOutcome, QueueError> {
        let command = Command::Topic(Box::new(TopicCommand::Feed(key, command)));
        Ok(match self.client.call(self.store, command).await? {
            Some(Outcome::Topic(outcome)) => *outcome,
            _ => TopicOutcome::Unknown,
        })
    }

    /// Send a command, and return the cursor after it, unless the feed has no state.
    async fn cursor_after(&self, command: FeedCommand) -> Result<Option<i64>, QueueError> {
        let TopicOutcome::Feed(status) = self.call(command).await? else { return Ok(None) };
        Ok(Some(status.cursor.cast_signed()))
    }

    /// Wait until the store has the records that are committed now, or until `deadline`.
    async fn catch_up(
        &self,
        shard: &Rc<ShardServices<E>>,
        key: PartitionKey,
        deadline: Monotonic,
    ) -> Result<Lag, QueueError> {
        let clock = shard.effects.clock();
        let mut committed = streams::committed_range(shard, key, None, deadline).await;
        loop {
            let unclean = shard.image().partition(key).map(|it| it.unclean_epoch);
            let is_unchecked = match unclean.filter(|it| *it > LeaderEpoch(0)) {
                Some(unclean) => self.epoch().await?.is_some_and(|it| it < unclean),
                None => false,
            };
            let mut lag = Lag { unread: 0, has_lost_offsets: is_unchecked };
            if let Some(range) = committed {
                let cursor = self.cursor_after(PROBE).await?.unwrap_or(0).max(range.start.0);
                lag.unread = u64::try_from(range.end.0 - cursor).unwrap_or(0);
                if cursor > range.end.0 {
                    // Either more records have been committed meanwhile, or the log has gone back.
                    committed = streams::committed_range(shard, key, None, deadline).await.or(committed);
                    lag.has_lost_offsets |= committed.as_ref().is_some_and(|it| cursor > it.end.0);
                }
            }
            if (lag.unread == 0 && !lag.has_lost_offsets) || clock.now() >= deadline {
                return Ok(lag);
            }
            clock.sleep(CATCH_UP_PAUSE).await;
        }
    }
}

/// List or cancel waiting records for an operator. Also returns the number of committed offsets that the store does not have yet.
pub(crate) async fn request<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    key: PartitionKey,
    command: FeedCommand,
) -> Result<(TopicOutcome, u64), ControllerError> {
    let (clock, image) = (shard.effects.clock(), shard.image());
    let is_fed = image.topic_by_id(key.topic).is_some_and(|topic| DeliverTo::of(&topic.configs).is_some());
    if !is_fed && store_of(&image, key).is_none() {
        return Ok((TopicOutcome::Unknown, 0));
    }
    let asking = pin!(async {
        let feed = FeedClient::connect(shard, key, None).await?;
        let deadline = clock.now() + CATCH_UP_TIMEOUT;
        let lag = if is_fed { feed.catch_up(shard, key, deadline).await? } else { Lag::default() };
        anyhow::ensure!(
            !lag.has_lost_offsets || !matches!(command, FeedCommand::Cancel(_)),
            "it is checking which records the partition has lost; try again in a few seconds"
        );
        anyhow::Ok((feed.call(command).await?, lag.unread))
    });
    let problem = match clock.finish_by(clock.now() + REQUEST_TIMEOUT, asking).await {
        Some(Ok(answer)) => return Ok(answer),
        Some(Err(error)) => error.to_string(),
        None => "it did not respond".to_owned(),
    };
    Err(ControllerError::new(
        ErrorCode::RequestTimedOut,
        format!("The store of the scheduled records is unavailable: {problem}."),
    ))
}
