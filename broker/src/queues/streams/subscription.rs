//! A consumer of a stream. It reads only when the consumer asks for a message and none is waiting.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use ::topology::{Error, ErrorKind};
use futures_util::future::{Either, select};
use futures_util::stream::{self, FuturesUnordered, StreamExt};
use futures_util::task::AtomicWaker;
use model::{ErrorCode, LeaderEpoch, Offset, TopicId, TopicPartition};
use queue_types::{Message, Table};
use replication::lane::PartitionKey;
use runtime::sync::{Notify, Semaphore, oneshot};
use runtime::{Clock, Effects, yield_now};

use super::arguments::{PARTITION, Selection, Start, invalid};
use super::decode::{Chunk, Decoded, weight};
use super::reads::read_shared;
use super::{LOOKUPS_MAX, offsets, topics};
use crate::partitions::{ReadFrom, ReadRecords};
use crate::queues::losses;
use crate::shard::services::ShardServices;

/// What a consumer reads at a time from all its partitions, unless a batch is larger.
const READ_BYTES: usize = 256 << 10;
/// The messages that are made from one read: usually, and when the shard's memory for them is used up.
const DECODED_BYTES_MAX: usize = 2 << 20;
const DECODED_BYTES_MIN: usize = 8 << 10;
/// The part of a shard's memory that waiting messages take before reads shrink.
const MEMORY_SHARE: usize = 16;
/// The reads of a shard that are on worker threads at once.
const DECODERS_MAX: usize = 2;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// What the consumers of a shard share.
struct Budget {
    waiting_bytes: Cell<usize>,
    decoders: Semaphore,
}

struct Inbox {
    messages: RefCell<VecDeque<Message>>,
    budget: Rc<Budget>,
    /// The consumer has found no message.
    is_wanted: Cell<bool>,
    wanted: Notify,
    has_ended: Cell<bool>,
    consumer: AtomicWaker,
}

impl Inbox {
    fn clear(&self) {
        let bytes: usize = self.messages.take().iter().map(weight).sum();
        self.budget.waiting_bytes.update(|all| all - bytes);
    }
}

impl Drop for Inbox {
    fn drop(&mut self) {
        self.clear();
    }
}

/// The messages of a stream from some offset on. Dropping it ends the reading.
pub(crate) struct Subscription {
    inbox: Rc<Inbox>,
    _open: oneshot::Sender<()>,
}

impl Subscription {
    /// Whether [`Self::poll_next`] would return `None`. It lets a consumer without credit learn of the end.
    pub(crate) fn has_ended(&self, context: &Context<'_>) -> bool {
        self.inbox.consumer.register(context.waker());
        self.inbox.has_ended.get() && self.inbox.messages.borrow().is_empty()
    }

    /// `None` if the topic was deleted or cannot be read.
    pub(crate) fn poll_next(&self, context: &Context<'_>) -> Poll<Option<Message>> {
        let inbox = &self.inbox;
        if let Some(message) = inbox.messages.borrow_mut().pop_front() {
            inbox.budget.waiting_bytes.update(|all| all - weight(&message));
            return Poll::Ready(Some(message));
        }
        if inbox.has_ended.get() {
            return Poll::Ready(None);
        }
        inbox.consumer.register(context.waker());
        if !inbox.is_wanted.replace(true) {
            inbox.messages.take();
            inbox.wanted.notify_all();
        }
        Poll::Pending
    }
}

/// Start to consume the stream `queue`. The offsets are fixed when it returns, so `next` misses nothing that is published later.
pub(crate) async fn subscribe<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    topic: &str,
    queue: &str,
    arguments: &Table,
) -> Result<Subscription, Error> {
    let clock = shard.effects.clock();
    let selection = Arc::new(Selection::parse(queue, arguments, clock.unix_ms())?);
    let failure =
        |kind, what| Error::new(kind, format!("the topic '{topic}' of stream queue '{queue}' {what}"));
    let found =
        topics::wait_for(shard, topic).await.ok_or_else(|| failure(ErrorKind::NotFound, "does not exist"))?;
    if selection.partition.is_some_and(|id| !found.has_partition(id)) {
        return Err(invalid(PARTITION, &format!("a partition number below {}", found.partitions.len())));
    }
    let keys = topics::keys(&found).filter(|key| selection.partition.is_none_or(|id| id == key.partition));
    let deadline = clock.now() + LOOKUP_TIMEOUT;
    let starts = stream::iter(keys)
        .map(async |key| Some((key, offsets::resolve(shard, key, selection.start, deadline).await?)));
    let starts: Option<Vec<_>> = starts.buffered(LOOKUPS_MAX).collect::<Vec<_>>().await.into_iter().collect();
    let starts = starts.ok_or_else(|| failure(ErrorKind::Unavailable, "has no leader"))?;
    let inbox = Rc::new(Inbox {
        messages: RefCell::default(),
        budget: shard
            .extension(|| Budget { waiting_bytes: Cell::new(0), decoders: Semaphore::new(DECODERS_MAX) }),
        is_wanted: Cell::new(false),
        wanted: Notify::new(),
        has_ended: Cell::new(false),
        consumer: AtomicWaker::new(),
    });
    let ((open, closed), partitions) = (oneshot::channel(), Cell::new(starts.len()));
    let reader =
        Reader { shard: Rc::clone(shard), inbox: Rc::clone(&inbox), selection, topic: found.id, partitions };
    shard.effects.spawn(async move {
        select(closed, pin!(reader.run(starts))).await;
        reader.inbox.has_ended.set(true);
        reader.inbox.consumer.wake();
    });
    Ok(Subscription { inbox, _open: open })
}

struct Reader<E: Effects> {
    shard: Rc<ShardServices<E>>,
    inbox: Rc<Inbox>,
    selection: Arc<Selection>,
    topic: TopicId,
    /// How many it reads.
    partitions: Cell<usize>,
}

impl<E: Effects> Reader<E> {
    /// Read these partitions, and those that the topic gets later, until it is deleted or one of them fails.
    async fn run(&self, starts: Vec<(PartitionKey, Offset)>) {
        let mut reads: FuturesUnordered<_> =
            starts.into_iter().map(|(key, from)| self.follow(key, from)).collect();
        loop {
            let Some(topic) = self.shard.image().topic_by_id(self.topic).cloned() else {
                return self.inbox.clear();
            };
            if self.selection.partition.is_none() {
                let added = topics::keys(&topic).skip(self.partitions.replace(topic.partitions.len()));
                reads.extend(added.map(|key| self.follow(key, Offset::ZERO)));
            }
            if let Either::Right((ended, _)) =
                select(pin!(self.shard.current.image_changed()), reads.next()).await
            {
                if let Some(Err(error)) = ended {
                    tracing::warn!(topic = &*topic.name, error, "cancelling a consumer of a stream queue");
                }
                return;
            }
        }
    }

    async fn follow(&self, key: PartitionKey, mut offset: Offset) -> Result<(), String> {
        let (shard, clock) = (&self.shard, self.shard.effects.clock());
        let unclean_epoch = || shard.image().partition(key).map(|it| it.unclean_epoch);
        let mut known = unclean_epoch();
        while !shard.stopping() {
            while !self.inbox.is_wanted.get() {
                self.inbox.wanted.notified().await;
            }
            if let Some(epoch) = unclean_epoch().filter(|it| Some(*it) > known) {
                (known, offset) = (Some(epoch), self.rewind(key, offset, epoch).await?);
            }
            let max_bytes = (self.allowance().min(READ_BYTES) / self.partitions.get()).max(DECODED_BYTES_MIN);
            let wanted = ReadFrom {
                key,
                offset,
                max_bytes: max_bytes.try_into().unwrap_or(u32::MAX),
                committed_only: true,
            };
            let failure =
                move |cause: String| format!("partition {} at offset {}: {cause}", key.partition.0, offset.0);
            match read_shared(shard, wanted).await {
                Ok(found) => {
                    offset = self.deliver(wanted, found).await.map_err(|error| failure(error.to_string()))?
                }
                Err(code @ ErrorCode::CorruptMessage) => return Err(failure(code.to_string())),
                Err(code) => {
                    clock.sleep(RETRY_PAUSE).await;
                    // Retention has overtaken the consumer.
                    if code == ErrorCode::OffsetOutOfRange {
                        let within = offsets::resolve(
                            shard,
                            key,
                            Start::Offset(offset.0),
                            clock.now() + LOOKUP_TIMEOUT,
                        );
                        offset = within.await.unwrap_or(offset);
                    }
                }
            }
        }
        Ok(())
    }

    /// Where to continue after the unclean election of this epoch. New records take the offsets of the lost ones.
    async fn rewind(&self, key: PartitionKey, offset: Offset, epoch: LeaderEpoch) -> Result<Offset, String> {
        let deadline = self.shard.effects.clock().now() + LOOKUP_TIMEOUT;
        let end = offsets::end_of_epoch(&self.shard, key, LeaderEpoch(epoch.0 - 1), deadline).await;
        let end = end.ok_or_else(|| {
            format!("partition {} may have lost records in an unclean election", key.partition.0)
        })?;
        if let Some(topic) = self.shard.image().topic_by_id(key.topic).filter(|_| end < offset) {
            let effect =
                format!("a consumer of its stream queue continues at offset {end} instead of {offset}");
            losses::report(&self.shard, &TopicPartition::new(topic.name.clone(), key.partition), &effect);
        }
        Ok(offset.min(end))
    }

    fn allowance(&self) -> usize {
        let share = self.shard.config().memory_per_shard_bytes() / MEMORY_SHARE;
        (share.saturating_sub(self.inbox.budget.waiting_bytes.get()) / 2)
            .clamp(DECODED_BYTES_MIN, DECODED_BYTES_MAX)
    }

    /// Put the messages of a read into the inbox, and return where the next read starts.
    async fn deliver(
        &self,
        wanted: ReadFrom,
        ReadRecords { batches, aborted, .. }: ReadRecords,
    ) -> std::io::Result<Offset> {
        let (inbox, selection) = (&self.inbox, Arc::clone(&self.selection));
        let partition =
            selection.partition.or_else(|| (self.partitions.get() > 1).then_some(wanted.key.partition));
        let mut chunk = Chunk {
            batches,
            aborted,
            from: wanted.offset,
            partition,
            selection,
            bytes_max: self.allowance(),
        };
        let Decoded { messages, bytes, next } = if chunk.is_cheap() {
            chunk.decode()?
        } else {
            let _turn = inbox.budget.decoders.acquire(1).await;
            chunk.bytes_max = self.allowance();
            self.shard.effects.compute(move || chunk.decode()).await??
        };
        if messages.is_empty() {
            // A filter can skip a whole log whose reads never wait.
            yield_now().await;
        } else {
            inbox.budget.waiting_bytes.update(|all| all + bytes);
            inbox.messages.borrow_mut().extend(messages);
            inbox.is_wanted.set(false);
            inbox.consumer.wake();
        }
        Ok(next)
    }
}
