//! What a session does to a share-partition, on the shard that owns the partition.

use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use model::{ErrorCode, LeaderEpoch, Offset};
use replication::lane::PartitionKey;
use replication::link::{LeaderReply, LeaderRequest, ShareState, ShareWrite};
use runtime::{Clock, Effects, Monotonic};

use super::shares::{Owner, Placement, place, rewind_coordinator};
use crate::config::{OffsetReset, millis};
use crate::coordination::shares::{
    Acknowledgement, Acquirer, DeliveryLimits, Lock, SharePartition, ShareWindow, StoreMark,
};
use crate::metadata::GROUP_TOPIC;
use crate::partitions::brokers::{PATIENCE, ask_broker};
use crate::partitions::errors::partition_error_code;
use crate::partitions::internal_topics::coordinator_of;
use crate::replicas::Partition;
use crate::shard::services::ShardServices;

/// A session, with the settings of its group.
#[derive(Debug, Clone)]
pub(crate) struct Sharer {
    pub(super) id: Acquirer,
    group_id: Arc<str>,
    reset: OffsetReset,
    pub(crate) limits: DeliveryLimits,
    pub(crate) committed_only: bool,
    pub(crate) lock_ms: u32,
    pub(crate) may_renew: bool,
    /// The group has dead letters or backoff, which a window lacks.
    pub(super) needs_store: bool,
}

/// Where the state of a share-partition is.
pub(super) enum Entered<E: Effects> {
    Window(Rc<SharePartition>),
    Store(Rc<Owner<E>>),
}

/// How often a session checks whether the stores have been created.
const CREATION_POLL: Duration = Duration::from_millis(10);

impl Sharer {
    pub(crate) fn new<E: Effects>(shard: &ShardServices<E>, id: Acquirer, group_id: &Arc<str>) -> Self {
        let config = shard.config();
        let settings = shard.image().group_settings(&config, group_id);
        Self {
            id,
            group_id: Arc::clone(group_id),
            reset: settings.offset_reset().unwrap_or(OffsetReset::Latest),
            limits: DeliveryLimits {
                count: settings.number("share.delivery.count.limit").try_into().unwrap_or(u8::MAX),
                // No broker allows more, and the stored state has no room for much more.
                in_flight: settings.number("share.partition.max.record.locks").min(10_000),
            },
            committed_only: settings.is("share.isolation.level", "read_committed"),
            lock_ms: settings.number("share.record.lock.duration.ms"),
            may_renew: !settings.is("share.renew.acknowledge.enable", "false"),
            needs_store: settings.dead_letter_topic().is_some() || settings.retry_backoff_ms().0 > 0,
        }
    }

    /// The share-partition, loaded and with its changes stored; `None` if that cannot be had now.
    pub(super) async fn enter<E: Effects>(
        &self,
        shard: &Rc<ShardServices<E>>,
        partition: &Partition<E>,
    ) -> Option<Entered<E>> {
        let (key, all) = (partition.key(), &shard.coordinators);
        let life = (partition.leader_epoch(), shard.effects.random());
        let shared = all.shares.enter(self.id, (Arc::clone(&self.group_id), key), life, &all.group_memory)?;
        if !is_loaded(shard, &shared) {
            Box::pin(self.load(shard, partition, &shared)).await?;
        }
        if let Some(owner) = Owner::find(shard, &shared) {
            return owner.ready().await.map(|()| Entered::Store(owner));
        }
        match place(shard, self, key, false) {
            Placement::Window => {}
            // As after a leader change, the next attempt takes over what the coordinator has.
            Placement::Store => {
                shared.is_fenced.set(true);
                return None;
            }
            Placement::Soon | Placement::Unavailable => return None,
        }
        self.expire(shard, &shared);
        shared.with_window(|window| window.skip(0..partition.log_start().0, self.limits));
        self.store(shard, key, &shared).await.ok()?;
        Some(Entered::Window(shared))
    }

    /// Take over the coordinator's state, as a window or in a store. Other sessions may be doing the same.
    async fn load<E: Effects>(
        &self,
        shard: &Rc<ShardServices<E>>,
        partition: &Partition<E>,
        shared: &Rc<SharePartition>,
    ) -> Option<()> {
        let (name, clock) = ((&*self.group_id, partition.key()), shard.effects.clock());
        let first = ShareState {
            start: self.first_offset(partition, clock.unix_ms()).await?,
            deliveries: if shard.image().supports_bridges() {
                StoreMark::NEW.join("")
            } else {
                String::new()
            },
        };
        rewind_coordinator(shard, (name.0, partition), shared, &first).await?;
        let state = write_state(shard, name, shared, (0, first)).await.ok()?;
        while !is_loaded(shard, shared) && !shared.is_fenced.get() {
            let placement = match StoreMark::split(&state.deliveries).0 {
                Some(mark) if mark != StoreMark::NEW => Placement::Store,
                mark => place(shard, self, name.1, mark.is_some()),
            };
            match placement {
                Placement::Store => return Owner::start(shard, name, shared, state),
                Placement::Window => shared.load(ShareWindow::from_state(&state)),
                Placement::Soon => clock.sleep(CREATION_POLL).await,
                Placement::Unavailable => return None,
            }
        }
        (!shared.is_fenced.get()).then_some(())
    }

    /// Enter a partition that is new to the session, or back in it: the group may have been reset meanwhile.
    pub(crate) async fn add<E: Effects>(
        &self,
        shard: &Rc<ShardServices<E>>,
        key: PartitionKey,
        deadline: Monotonic,
    ) {
        if let Some(shared) = shard.coordinators.shares.used(self.id, key) {
            shared.touch();
        }
        if let Ok(partition) = led(shard, key)
            && shard.effects.clock().now() < deadline
        {
            self.enter(shard, &partition).await;
        }
    }

    /// Where the group begins if it has never read the partition.
    async fn first_offset<E: Effects>(&self, partition: &Partition<E>, now_ms: i64) -> Option<Offset> {
        let end = partition.known_high_watermark()?;
        match self.reset {
            OffsetReset::Earliest => Some(partition.log_start()),
            OffsetReset::Latest => Some(end),
            OffsetReset::ByDuration(age) => {
                let found = partition
                    .offset_for_timestamp(now_ms.saturating_sub_unsigned(millis(age)).max(0), end)
                    .await;
                Some(found.ok()?.map_or(end, |found| found.offset))
            }
        }
    }

    /// Take acknowledgements and store them. If that fails, the session has its records as before and may retry.
    pub(crate) async fn acknowledge<E: Effects>(
        &self,
        shard: &Rc<ShardServices<E>>,
        key: PartitionKey,
        said: &[Acknowledgement],
    ) -> Result<(), ErrorCode> {
        let epoch = led(shard, key)?.leader_epoch();
        if said.is_empty() {
            return Ok(());
        }
        let shared = shard
            .coordinators
            .shares
            .used(self.id, key)
            .filter(|it| it.leader_epoch == epoch)
            .ok_or(ErrorCode::InvalidRecordState)?;
        if shared.is_fenced.get() {
            return Err(ErrorCode::NotLeaderOrFollower);
        } else if let Some(owner) = Owner::find(shard, &shared) {
            return owner.acknowledge(self.id, said).await;
        }
        self.expire(shard, &shared);
        if shared.with_window(|window| window.acknowledge(self.lock(shard), said, self.limits)) != Some(true)
        {
            return Err(ErrorCode::InvalidRecordState);
        }
        let stored = self.store(shard, key, &shared).await;
        shared.with_window(|window| window.settle(said, stored.is_ok()));
        shared.waiters.wake();
        stored
    }

    /// Release what the session still has.
    pub(crate) async fn leave<E: Effects>(&self, shard: &Rc<ShardServices<E>>, key: PartitionKey) {
        if let Some(shared) = shard.coordinators.shares.used(self.id, key) {
            if let Some(owner) = Owner::find(shard, &shared) {
                owner.leave(self.id);
            }
            self.release(&shared, |lock| lock.by == self.id);
            if !shard.stopping() {
                // If not, these deliveries are not counted.
                let _stored = self.store(shard, key, &shared).await;
            }
        }
        shard.coordinators.shares.leave(self.id, &(Arc::clone(&self.group_id), key));
    }

    /// On what it acquires now.
    pub(crate) fn lock<E: Effects>(&self, shard: &ShardServices<E>) -> Lock {
        Lock { by: self.id, until_ms: shard.effects.clock().now().as_millis() + u64::from(self.lock_ms) }
    }

    fn expire<E: Effects>(&self, shard: &ShardServices<E>, shared: &SharePartition) {
        let now_ms = shard.effects.clock().now().as_millis();
        self.release(shared, |lock| lock.until_ms <= now_ms);
    }

    fn release(&self, shared: &SharePartition, is_over: impl Fn(Lock) -> bool) {
        if shared.with_window(|window| window.release(is_over, self.limits)) == Some(true) {
            shared.waiters.wake();
        }
    }

    async fn store<E: Effects>(
        &self,
        shard: &Rc<ShardServices<E>>,
        key: PartitionKey,
        shared: &SharePartition,
    ) -> Result<(), ErrorCode> {
        let (clock, version) = (shard.effects.clock(), shared.with_window(|window| window.version()));
        let is_due = || version > Some(shared.stored.get());
        if !is_due() {
            return Ok(());
        }
        let _turn = clock
            .finish_by(clock.now() + PATIENCE, pin!(shared.writing.acquire(1)))
            .await
            .ok_or(ErrorCode::CoordinatorNotAvailable)?;
        let newer = shared.with_window(|window| is_due().then(|| (window.version(), window.state())));
        let Some(newer) = newer.flatten() else { return Ok(()) };
        write_state(shard, (&self.group_id, key), shared, newer).await.map(drop)
    }
}

fn is_loaded<E: Effects>(shard: &ShardServices<E>, shared: &SharePartition) -> bool {
    shared.with_window(|_| ()).is_some() || Owner::find(shard, shared).is_some()
}

/// Write to the group's coordinator, and return what it has afterwards.
pub(super) async fn write_state<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    (group_id, key): (&str, PartitionKey),
    shared: &SharePartition,
    (sequence, state): (u64, ShareState),
) -> Result<ShareState, ErrorCode> {
    let SharePartition { leader_epoch, holder, .. } = *shared;
    let write = ShareWrite { group_id: group_id.to_owned(), key, leader_epoch, holder, sequence, state };
    let Ok(state) = send_write(shard, write).await.ok_or(ErrorCode::CoordinatorNotAvailable)? else {
        shared.is_fenced.set(true);
        return Err(ErrorCode::NotLeaderOrFollower);
    };
    shared.stored.update(|stored| stored.max(sequence));
    Ok(state)
}

/// The coordinator has a state of another holder or of a later leader epoch, or the group has no members.
pub(super) struct Fenced;

/// `None` if the coordinator is not available.
pub(super) async fn send_write<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    write: ShareWrite,
) -> Option<Result<ShareState, Fenced>> {
    let coordinator = coordinator_of(shard, GROUP_TOPIC, &write.group_id)?;
    match Box::pin(ask_broker(shard, coordinator, LeaderRequest::Share { write: Box::new(write) })).await? {
        LeaderReply::Shared { state: Ok(state) } => Some(Ok(state)),
        LeaderReply::Shared { state: Err(code) } if code == ErrorCode::FencedStateEpoch.code() => {
            Some(Err(Fenced))
        }
        _ => None,
    }
}

pub(crate) fn led<E: Effects>(
    shard: &ShardServices<E>,
    key: PartitionKey,
) -> Result<Rc<Partition<E>>, ErrorCode> {
    shard
        .replicas
        .led_with_lease(key.topic, key.partition, LeaderEpoch::NONE)
        .map_err(|error| partition_error_code(&error))
}
