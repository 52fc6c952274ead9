//! The follower's end of lanes: one to each broker that leads partitions of this shard, for as long as it does. Replicas that are not in sync have
//! another one, so that no acknowledgement waits behind what they lack; and those that are throttled a third.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::mem;
use std::ops::RangeInclusive;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, join4, select};
use futures_util::stream::{FuturesUnordered, StreamExt};
use model::{LeaderEpoch, NodeId, Offset};
use replication::lane::{
    Deferral, FollowerFrame, Greeting, LeaderFrame, PartitionKey, Received, Receiver, Watermarks, decode,
    encode,
};
use replication::{Durability, Input, MalformedFrame};
use runtime::sync::Notify;
use runtime::{Clock, Effects, Monotonic};
use storage::AppendError;

use super::connection::{PING_INTERVAL, receive};
use super::disk_space::has_space;
use super::producers::{FEATURES, PendingProducers};
use super::{Dial, LaneEnd};
use crate::health::{Kind, Raised};
use crate::peers::PeerConnection;
use crate::replicas::{Changes, Partition, ReplicaManager, Throttle};

/// Bytes of record batches that may be on their way to a shard over one lane, or wait there to be appended: this part of the shard's
/// memory, within these bounds.
const ROOM_SHARE: usize = 64;
const ROOM_BYTES: RangeInclusive<u32> = 256 << 10..=4 << 20;
/// The same for replicas that are not in sync.
const CATCH_UP_ROOM_BYTES: u32 = 512 << 10;

/// The pause before a leader is dialled again; each is twice the one before, until a lane has held for longer than the longest.
const REDIAL_PAUSE_MIN: Duration = Duration::from_millis(20);
const REDIAL_PAUSE_MAX: Duration = Duration::from_secs(1);

const INVALID_DATA_WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The pause before a partition is attached again that was refused: its leader may not have heard yet that it leads.
const ATTACH_PAUSE: Duration = Duration::from_millis(20);

/// The same for one whose log takes nothing: its disk may be full.
const APPEND_PAUSE: Duration = Duration::from_secs(1);

/// A follower without disk space attaches again after that pause, plus this much for each partition of its lane.
const SPACE_PAUSE_PER_PARTITION: Duration = Duration::from_millis(1);

/// Which lane a partition is copied on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Route {
    leader: NodeId,
    is_in_sync: bool,
    is_throttled_there: bool,
    is_throttled_here: bool,
    is_for_balancer: bool,
}

/// One stay of a partition on a lane, in one epoch. What was sent for another does not go on where its log ends.
type Stay = (u64, LeaderEpoch);

/// Have the partitions of a shard follow their leaders until the broker stops.
pub async fn follow<E: Effects, D: Dial<E>>(replicas: Rc<ReplicaManager<E>>, dial: Rc<D>) {
    let mut lanes: BTreeMap<Route, Rc<Lane<E, D>>> = BTreeMap::new();
    let mut routes: BTreeMap<PartitionKey, Route> = BTreeMap::new();
    let mut turn = 0;
    while !replicas.is_stopping() {
        turn += 1;
        for key in replicas.roles.next().await {
            let route = route_of(&replicas, key);
            let former = match route {
                Some(route) => routes.insert(key, route),
                None => routes.remove(&key),
            };
            if let Some(former) = former.filter(|former| Some(*former) != route) {
                lanes[&former].drop_partition(key);
            }
            if let Some(route) = route {
                lanes
                    .entry(route)
                    .or_insert_with(|| Lane::begin(&replicas, &dial, route))
                    .add_partition(key, turn);
            }
        }
    }
    lanes.values().for_each(|lane| lane.changes.close());
}

fn route_of<E: Effects>(replicas: &ReplicaManager<E>, key: PartitionKey) -> Option<Route> {
    let partition = replicas.hosted(key.topic, key.partition)?;
    let ((leader, _), is_in_sync) = (partition.followed()?, partition.is_in_sync());
    let image = replicas.image();
    let config =
        image.topic_by_id(key.topic).filter(|_| !is_in_sync).map(|topic| replicas.topic_config(topic));
    Some(Route {
        leader,
        is_in_sync,
        is_throttled_there: config
            .as_ref()
            .is_some_and(|it| it.throttled_leaders.contains(key.partition, leader)),
        is_throttled_here: config
            .is_some_and(|it| it.throttled_followers.contains(key.partition, replicas.node)),
        is_for_balancer: !is_in_sync && replicas.is_added_by_balancer(&partition),
    })
}

/// A lane to one leader, connected or not.
struct Lane<E: Effects, D> {
    replicas: Rc<ReplicaManager<E>>,
    dial: Rc<D>,
    route: Route,
    /// What is copied on it, and since which turn of [`follow`].
    partitions: RefCell<BTreeMap<PartitionKey, u64>>,
    /// What there is something new of.
    changes: Rc<Changes>,
}

impl<E: Effects, D: Dial<E>> Lane<E, D> {
    fn begin(replicas: &Rc<ReplicaManager<E>>, dial: &Rc<D>, route: Route) -> Rc<Self> {
        let lane = Rc::new(Self {
            replicas: Rc::clone(replicas),
            dial: Rc::clone(dial),
            route,
            partitions: RefCell::default(),
            changes: Rc::default(),
        });
        replicas.effects().spawn(Rc::clone(&lane).run());
        lane
    }

    fn add_partition(&self, key: PartitionKey, turn: u64) {
        self.partitions.borrow_mut().entry(key).or_insert(turn);
        self.changes.note(key);
    }

    fn drop_partition(&self, key: PartitionKey) {
        self.partitions.borrow_mut().remove(&key);
        self.changes.note(key);
    }

    /// Keep a connection to the leader for as long as there is something to follow.
    async fn run(self: Rc<Self>) {
        let clock = self.replicas.effects().clock().clone();
        let mut pause = REDIAL_PAUSE_MIN;
        let (mut state, mut next_warning) = (None, clock.now());
        let mut note = |is_connected| {
            self.replicas.stats.note_lane(mem::replace(&mut state, is_connected), is_connected)
        };
        while !self.changes.is_closed() {
            if self.partitions.borrow().is_empty() {
                note(None);
                pause = REDIAL_PAUSE_MIN;
                self.changes.next().await;
                continue;
            }
            note(Some(false));
            let began = clock.now();
            let ended = match self.dial.dial(self.route.leader).await {
                Ok(connection) => {
                    note(Some(true));
                    Follower::run(&self, connection).await
                }
                Err(error) => error.into(),
            };
            note(Some(false));
            if self.changes.is_closed() || self.partitions.borrow().is_empty() {
                continue;
            }
            if matches!(ended, LaneEnd::Records(_) | LaneEnd::Malformed(_)) && clock.now() >= next_warning {
                next_warning = clock.now() + INVALID_DATA_WARNING_INTERVAL;
                tracing::warn!(leader = %self.route.leader, reason = %ended, "a leader sent invalid data; reconnecting");
            } else if pause == REDIAL_PAUSE_MIN {
                tracing::info!(leader = %self.route.leader, reason = %ended, "the replication connection to a leader ended; reconnecting");
            } else {
                tracing::debug!(leader = %self.route.leader, reason = %ended, "cannot replicate from the leader yet; retrying");
            }
            if clock.now() >= began + REDIAL_PAUSE_MAX {
                pause = REDIAL_PAUSE_MIN;
            }
            clock.sleep(pause).await;
            pause = (pause * 2).min(REDIAL_PAUSE_MAX);
        }
    }

    /// A partition that is copied on this lane.
    fn followed(&self, key: PartitionKey) -> Option<(Rc<Partition<E>>, Stay)> {
        let partition = self.replicas.hosted(key.topic, key.partition)?;
        let ((leader, epoch), turn) = (partition.followed()?, *self.partitions.borrow().get(&key)?);
        (leader == self.route.leader).then_some((partition, (turn, epoch)))
    }

    /// The same, if that stay goes on.
    fn staying(&self, key: PartitionKey, stay: Option<Stay>) -> Option<Rc<Partition<E>>> {
        self.followed(key).filter(|(_, current)| Some(*current) == stay).map(|(partition, _)| partition)
    }
}

/// One connection of a lane.
struct Follower<'a, E: Effects, D: Dial<E>> {
    lane: &'a Lane<E, D>,
    connection: PeerConnection<E, D::Transport>,
    receiver: RefCell<Receiver>,
    /// For which stay each partition was attached, and where its leader knows its log to start.
    attached: RefCell<BTreeMap<PartitionKey, (Stay, Offset)>>,
    /// Frames that wait to be sent.
    answers: RefCell<Vec<FollowerFrame>>,
    /// What the leader does not lead yet, or what could not take its records: in which epoch, and when to begin anew.
    refused: RefCell<BTreeMap<PartitionKey, (Stay, Monotonic)>>,
    /// The health problems of those that wait for disk space.
    out_of_space: RefCell<BTreeMap<PartitionKey, Raised>>,
    /// Logs of which the leader has deleted the beginning.
    deleted: RefCell<BTreeMap<PartitionKey, Offset>>,
    /// There is something in one of these two.
    upkeep: Notify,
    producers: PendingProducers,
}

impl<'a, E: Effects, D: Dial<E>> Follower<'a, E, D> {
    /// Copy from the leader until the connection ends, or nobody wants it any more.
    async fn run(lane: &'a Lane<E, D>, connection: PeerConnection<E, D::Transport>) -> LaneEnd {
        let share = lane.replicas.config().memory_per_shard_bytes() / ROOM_SHARE;
        let room = u32::try_from(share).unwrap_or(u32::MAX).clamp(*ROOM_BYTES.start(), *ROOM_BYTES.end());
        // What is written at once holds up the writes of others.
        let room = if lane.route.is_in_sync { room } else { room.min(CATCH_UP_ROOM_BYTES) };
        connection.reuse_buffer();
        let follower = Self {
            lane,
            connection,
            receiver: RefCell::new(Receiver::new(room)),
            attached: RefCell::default(),
            answers: RefCell::default(),
            refused: RefCell::default(),
            out_of_space: RefCell::default(),
            deleted: RefCell::default(),
            upkeep: Notify::new(),
            producers: PendingProducers::default(),
        };
        let greeting = Greeting {
            broker_epoch: lane.dial.broker_epoch(),
            room,
            is_throttled: lane.route.is_throttled_there,
        };
        let all = lane.partitions.borrow().clone();
        all.into_keys().for_each(|key| lane.changes.note(key));
        let talk = select(Box::pin(follower.hear()), Box::pin(follower.speak(greeting)));
        let upkeep =
            join4(follower.attach_again(), follower.delete(), follower.ping(), follower.store_producers());
        // With a waker of its own, it is not polled for every frame.
        let mut upkeep = FuturesUnordered::from_iter([upkeep]);
        let ended = select(talk, upkeep.next()).await;
        follower.connection.end();
        match ended {
            Either::Left((talk, _)) => talk.factor_first().0.err().unwrap_or(LaneEnd::Done),
            Either::Right(_) => LaneEnd::Done,
        }
    }

    /// Tell the leader what is new, for all partitions together.
    async fn speak(&self, greeting: Greeting) -> Result<(), LaneEnd> {
        self.connection.send(vec![encode(&greeting), Bytes::from_static(FEATURES)]).await?;
        let clock = self.lane.replicas.effects().clock();
        let (mut deferral, mut deferred_until) = (Deferral::PROGRESS, None);
        while !self.lane.partitions.borrow().is_empty() {
            let changed = pin!(self.lane.changes.next());
            let changed = match deferred_until {
                Some(until) => clock.finish_by(until, changed).await.unwrap_or_default(),
                None => changed.await,
            };
            if self.lane.changes.is_closed() {
                break;
            }
            let mut frames = mem::take(&mut *self.answers.borrow_mut());
            frames.extend(changed.iter().filter_map(|key| self.look_at(*key)));
            let can_wait = frames.is_empty()
                && self.receiver.borrow().can_defer_progress()
                && changed.iter().all(|key| self.acknowledges_after_sync(*key));
            deferred_until = deferral.hold(can_wait, clock.recently().0).map(Monotonic);
            if deferred_until.is_some() {
                continue;
            }
            frames.extend(self.receiver.borrow_mut().take_progress());
            self.connection.send_all(frames.iter().map(|frame| vec![encode(frame)])).await?;
        }
        Ok(())
    }

    fn acknowledges_after_sync(&self, key: PartitionKey) -> bool {
        self.lane.replicas.hosted(key.topic, key.partition).is_some_and(|partition| {
            partition.look_at_replica(|replica| replica.config().durability != Durability::Kafka)
        })
    }

    /// Attach or detach a partition if that is due; else note how far it is.
    fn look_at(&self, key: PartitionKey) -> Option<FollowerFrame> {
        let (mut receiver, mut attached) = (self.receiver.borrow_mut(), self.attached.borrow_mut());
        let Some((partition, stay)) = self.lane.followed(key) else {
            self.producers.forget(key);
            attached.remove(&key)?;
            return receiver.detach(key);
        };
        let log_start = partition.log.log_start_offset();
        if let Some((_, told)) = attached.get_mut(&key).filter(|(attached, _)| *attached == stay) {
            let (log_end, durable_end) = partition.follower_progress()?;
            if self.producers.withholds(key) {
                return None;
            }
            receiver.moved(key, log_end, durable_end);
            return (mem::replace(told, log_start) != log_start)
                .then_some(FollowerFrame::Deleted { key, log_start });
        }
        self.producers.forget(key);
        if partition.is_being_cut() {
            // For a former leader. The end of the cut is another change.
            attached.remove(&key)?;
            return receiver.detach(key);
        }
        if self.refused.borrow().get(&key).is_some_and(|(refused, _)| *refused == stay) {
            return None;
        }
        partition.watch(&self.lane.changes);
        attached.insert(key, (stay, log_start));
        Some(receiver.attach(key, stay.1, partition.offer_log()))
    }

    /// Take in what the leader says.
    async fn hear(&self) -> Result<(), LaneEnd> {
        loop {
            let (frame, mut batches) =
                decode(receive(self.lane.replicas.effects(), &self.connection).await?)?;
            let producers = match frame {
                LeaderFrame::Attached { at, .. } => Some((at, mem::take(&mut batches))),
                _ => None,
            };
            if self.lane.route.is_throttled_here && !batches.is_empty() {
                let replicas = &self.lane.replicas;
                replicas.effects().clock().sleep(replicas.charge(Throttle::Follower, batches.len())).await;
            }
            let (has_records, bytes) = (!batches.is_empty(), batches.len());
            let received = self.receiver.borrow_mut().receive(frame, batches)?;
            if has_records && received.is_empty() {
                // They were for detached partitions. The leader may be waiting for their credit.
                self.wake_speaker();
            }
            if let (Some((at, state)), Some((key, _))) = (producers, received.first()) {
                self.producers.receive(*key, at, state);
            }
            let stays: Vec<_> = received
                .iter()
                .map(|(key, _)| self.attached.borrow().get(key).map(|(stay, _)| *stay))
                .collect();
            for ((key, received), stay) in received.into_iter().zip(stays) {
                self.take(key, stay, received).await?;
            }
            // After the append: a replica that delays every batch would never reach the high watermark.
            if self.lane.route.is_for_balancer && has_records {
                let replicas = &self.lane.replicas;
                replicas.effects().clock().sleep(replicas.charge_balancer(bytes)).await;
            }
        }
    }

    async fn take(&self, key: PartitionKey, stay: Option<Stay>, received: Received) -> Result<(), LaneEnd> {
        match received {
            Received::Attached(input, watermarks) => {
                let Some(partition) = self.lane.staying(key, stay) else { return Ok(()) };
                partition.leader_log_start.set(watermarks.log_start);
                match partition.hear(input) {
                    Ok(()) => {
                        self.take_watermarks(&partition, watermarks);
                        if partition.log.log_end_offset() < watermarks.high_watermark
                            && !has_space(&partition)
                        {
                            self.wait_for_space(&partition);
                        }
                    }
                    Err(error) => {
                        tracing::debug!(partition = %partition.name, %error, "the replica is not ready to follow; retrying");
                        self.attach_later(key, ATTACH_PAUSE);
                    }
                }
            }
            Received::Records(batches, watermarks) => {
                let bytes = u32::try_from(batches.len()).unwrap_or(u32::MAX);
                let appended = self.append(key, stay, batches).await;
                self.receiver.borrow_mut().stored(bytes);
                // Has the leader hear of the room.
                self.lane.changes.note(key);
                if let Some(partition) = appended? {
                    self.take_watermarks(&partition, watermarks);
                }
            }
            Received::Watermarks(watermarks) => {
                if let Some(partition) = self.lane.staying(key, stay) {
                    self.take_watermarks(&partition, watermarks);
                }
            }
            Received::Refused(epoch) => {
                tracing::debug!(?key, %epoch, "the broker is not the leader in this epoch; retrying");
                self.attach_later(key, ATTACH_PAUSE);
            }
        }
        Ok(())
    }

    /// Append whole batches as there is memory for them, unless the partition follows another leader by now.
    async fn append(
        &self,
        key: PartitionKey,
        stay: Option<Stay>,
        batches: Bytes,
    ) -> Result<Option<Rc<Partition<E>>>, LaneEnd> {
        let replicas = &self.lane.replicas;
        let sizes: Vec<usize> =
            model::batches(&batches).map_while(Result::ok).map(|batch| batch.size()).collect();
        if sizes.iter().sum::<usize>() != batches.len() {
            return Err(MalformedFrame("a record batch is truncated").into());
        }
        let Some(manager) =
            self.lane.followed(key).and_then(|(partition, _)| replicas.manager_of(&partition))
        else {
            return Ok(None);
        };
        if let Some((partition, _)) = self.lane.followed(key).filter(|(it, _)| it.log.is_promotion_pending())
            && Box::pin(partition.log.store_promotion()).await.is_err()
        {
            self.attach_later(key, APPEND_PAUSE);
            return Ok(None);
        }
        let mut turn = manager.append_turn(manager.append_line(sizes.iter().copied())).await;
        let (mut sizes, mut rest) = (&sizes[..], batches);
        loop {
            let count = turn.admitted(sizes.iter().copied()).await;
            let Some(partition) = self.lane.staying(key, stay) else { return Ok(None) };
            if partition.follower_progress().is_none() {
                return Ok(None);
            }
            if !has_space(&partition) {
                self.wait_for_space(&partition);
                return Ok(Some(partition));
            }
            let some = rest.split_to(sizes[..count].iter().sum());
            sizes = &sizes[count..];
            let wanted = model::batches(&some).map_while(Result::ok).last().map(|last| last.next_offset());
            let now_ms = replicas.effects().clock().unix_ms();
            match partition.log.append_as_follower(&some, partition.leader_epoch(), now_ms) {
                Ok(end) => {
                    partition.note_work(some.len());
                    partition.appended();
                    if Some(end) != wanted {
                        // There was memory for some: the others are sent again.
                        self.attach_later(key, ATTACH_PAUSE);
                        return Ok(None);
                    }
                }
                Err(error @ (AppendError::Corrupt(_) | AppendError::InvalidRecord { .. })) => {
                    return Err(LaneEnd::Records(format!("{}: {error}", partition.name)));
                }
                Err(error) => {
                    tracing::warn!(partition = %partition.name, %error, "cannot append the leader's records; retrying");
                    self.attach_later(key, APPEND_PAUSE);
                    return Ok(None);
                }
            }
            if sizes.is_empty() {
                return Ok(Some(partition));
            }
        }
    }

    fn take_watermarks(&self, partition: &Partition<E>, watermarks: Watermarks) {
        let Watermarks { high_watermark, log_start } = watermarks;
        let input = Input::LeaderHighWatermark { epoch: partition.leader_epoch(), high_watermark };
        if partition.hear(input).is_err() {
            // Its log is being cut: the leader tells it again afterwards.
            return;
        }
        if log_start > partition.log.log_start_offset() && log_start <= partition.high_watermark() {
            self.deleted.borrow_mut().insert(partition.key(), log_start);
            self.upkeep.notify_all();
        }
    }

    /// Stop copying a partition, and leave its ISR if the other replicas are enough. Each new attachment brings the leader's watermarks,
    /// which let retention and the deletion of records free space here too.
    fn wait_for_space(&self, partition: &Partition<E>) {
        partition.step_down();
        self.out_of_space.borrow_mut().entry(partition.key()).or_insert_with(|| {
            let cause = "its disk has less free space than millrace.disk.reserve.bytes";
            self.lane.replicas.problems().raise_scoped(Kind::ReplicaOutOfSpace, &partition.name, cause)
        });
        let partitions = u32::try_from(self.lane.partitions.borrow().len()).unwrap_or(u32::MAX);
        self.attach_later(partition.key(), APPEND_PAUSE + SPACE_PAUSE_PER_PARTITION * partitions);
    }

    /// Begin anew with a partition, after a pause.
    fn attach_later(&self, key: PartitionKey, pause: Duration) {
        let Some((stay, _)) = self.attached.borrow_mut().remove(&key) else { return };
        self.answers.borrow_mut().extend(self.receiver.borrow_mut().detach(key));
        let now = self.lane.replicas.effects().clock().now();
        self.refused.borrow_mut().insert(key, (stay, now + pause));
        self.upkeep.notify_all();
        self.lane.changes.note(key);
    }

    /// Ask now and then whether the leader is there, with a word that says nothing else.
    async fn ping(&self) {
        let clock = self.lane.replicas.effects().clock();
        loop {
            clock.sleep(PING_INTERVAL).await;
            let still_waits =
                |key| self.lane.followed(key).is_some_and(|(partition, _)| !has_space(&partition));
            self.out_of_space.borrow_mut().retain(|key, _| still_waits(*key));
            self.answers.borrow_mut().push(FollowerFrame::Ping);
            self.wake_speaker();
        }
    }

    /// Have [`Self::speak`] send what is pending, although no partition has changed.
    fn wake_speaker(&self) {
        let any = self.lane.partitions.borrow().keys().next().copied();
        any.into_iter().for_each(|key| self.lane.changes.note(key));
    }

    /// Attach those again whose pause is over.
    async fn attach_again(&self) {
        let clock = self.lane.replicas.effects().clock();
        loop {
            let due = self.refused.borrow().values().map(|(_, due)| *due).min();
            let Some(due) = due else {
                self.upkeep.notified().await;
                continue;
            };
            clock.sleep_until(due).await;
            let now = clock.now();
            let over: Vec<_> = self.refused.borrow_mut().extract_if(.., |_, (_, due)| *due <= now).collect();
            over.into_iter().for_each(|(key, _)| self.lane.changes.note(key));
        }
    }

    /// Store the producer state that the leader sent for empty logs, then let their progress be reported.
    async fn store_producers(&self) {
        loop {
            let (key, start, state) = self.producers.next().await;
            let Some((partition, _)) = self.lane.followed(key) else { continue };
            if let Err(error) = partition.log.import_producers(start, &state).await {
                tracing::warn!(partition = %partition.name, %error, "cannot store the leader's producer state; retrying");
                self.attach_later(key, APPEND_PAUSE);
            }
            self.lane.changes.note(key);
        }
    }

    /// Delete what the leader has deleted.
    async fn delete(&self) {
        loop {
            let Some((key, log_start)) = self.deleted.borrow_mut().pop_first() else {
                self.upkeep.notified().await;
                continue;
            };
            let Some((partition, _)) = self.lane.followed(key) else { continue };
            if let Err(error) = partition.log.advance_log_start(log_start).await {
                tracing::debug!(partition = %partition.name, %error, "cannot advance the log start offset");
            }
        }
    }
}
