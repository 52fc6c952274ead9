//! The leader's end of a lane.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::pin::pin;
use std::rc::Rc;

use bytes::Bytes;
use futures_util::future::{Either, FutureExt, join_all, select};
use replication::lane::{
    Deferral, FollowerFrame, Greeting, LeaderFrame, PartitionKey, Piece, Read, Sender, decode, encode,
};
use replication::{Input, MalformedFrame};
use runtime::sync::Notify;
use runtime::{Clock, Effects, Monotonic};

use super::connection::{PING_INTERVAL, receive};
use super::{LaneEnd, producers};
use crate::mesh::calls::{Callee, Calls};
use crate::mesh::placement::Placement;
use crate::peers::PeerConnection;
use crate::replicas::{Attach, Batches, LaneId, News, ReplicaManager, Throttle};
use crate::transport::Transport;

/// Room that a follower may offer: records that are on their way are kept in memory here.
const ROOM_BYTES_MAX: u32 = 64 << 20;

/// Bytes of records in one frame; one batch more where the last is larger.
const FRAME_BYTES: usize = 1 << 20;
/// Logs that are read for one frame.
const READS_MAX: usize = 256;

/// A shard whose partitions are copied to other brokers.
pub trait Replicates: Callee {
    /// Its effects.
    type Effects: Effects;

    /// Its partitions.
    fn replicas(&self) -> &Rc<ReplicaManager<Self::Effects>>;

    /// Which shard owns which partition.
    fn placement(&self) -> &Placement;
}

/// Send the broker at the other end the records of what this one leads, until the connection ends; say why it does.
pub async fn lead<T: Replicates, C: Transport<T::Effects>>(
    shard: &Rc<T>,
    connection: &PeerConnection<T::Effects, C>,
) -> LaneEnd {
    match greeted(shard.replicas(), connection).await {
        Ok((greeting, features)) => lead_greeted(shard, connection, greeting, &features).await,
        Err(ended) => ended,
    }
}

async fn greeted<E: Effects, C: Transport<E>>(
    replicas: &ReplicaManager<E>,
    connection: &PeerConnection<E, C>,
) -> Result<(Greeting, Bytes), LaneEnd> {
    let (greeting, features) = decode::<Greeting>(receive(replicas.effects(), connection).await?)?;
    let (image, peer) = (replicas.image(), connection.peer());
    if !image
        .broker(peer.node_id)
        .is_some_and(|it| it.epoch == greeting.broker_epoch && it.directories.contains(&peer.directory))
    {
        return Err(LaneEnd::NotOnRecord);
    }
    if greeting.room > ROOM_BYTES_MAX {
        return Err(MalformedFrame("the follower offers more credit than allowed").into());
    }
    Ok((greeting, features))
}

async fn lead_greeted<T: Replicates, C: Transport<T::Effects>>(
    shard: &Rc<T>,
    connection: &PeerConnection<T::Effects, C>,
    Greeting { broker_epoch, room, is_throttled }: Greeting,
    features: &[u8],
) -> LaneEnd {
    let lane = (shard.calls().index(), shard.replicas().next_lane());
    let lead = Lead {
        shard: Rc::clone(shard),
        connection,
        lane,
        sender: RefCell::new(Sender::new(connection.peer().node_id, broker_epoch, room)),
        is_throttled,
        sends_producers: producers::is_accepted(features),
        answers: RefCell::default(),
        wake: Notify::new(),
        is_woken: Cell::new(false),
    };
    let shards = 0..shard.placement().shards();
    let news = join_all(shards.clone().map(|owner| lead.learn(owner)));
    let talk = select(Box::pin(lead.hear().map(end_of)), Box::pin(lead.speak().map(end_of)));
    let ended = select(talk, news).await;
    connection.end();
    for owner in shards {
        Calls::tell(shard, owner, move |shard| shard.replicas().end_lane(lane)).await;
    }
    match ended {
        Either::Left((talk, _)) => talk.factor_first().0,
        Either::Right(_) => LaneEnd::Done,
    }
}

fn without_body(frame: LeaderFrame) -> (LeaderFrame, Bytes) {
    (frame, Bytes::new())
}

fn end_of(ended: Result<Infallible, LaneEnd>) -> LaneEnd {
    let Err(ended) = ended;
    ended
}

struct Lead<'a, T: Replicates, C> {
    shard: Rc<T>,
    connection: &'a PeerConnection<T::Effects, C>,
    lane: LaneId,
    sender: RefCell<Sender>,
    is_throttled: bool,
    sends_producers: bool,
    /// Frames that wait to be sent, each with its body.
    answers: RefCell<Vec<(LeaderFrame, Bytes)>>,
    wake: Notify,
    is_woken: Cell<bool>,
}

impl<T: Replicates, C: Transport<T::Effects>> Lead<'_, T, C> {
    /// Take in what the follower says.
    async fn hear(&self) -> Result<Infallible, LaneEnd> {
        loop {
            let (frame, rest) = decode(receive(self.shard.replicas().effects(), self.connection).await?)?;
            if !rest.is_empty() {
                return Err(MalformedFrame("a follower sent records").into());
            }
            match frame {
                FollowerFrame::Attach { handle, key, epoch, log } => {
                    let attach = Attach { follower: self.connection.peer().node_id, handle, key, epoch, log };
                    self.tell(key, |replicas, lane| replicas.attach_follower(lane, attach)).await;
                }
                FollowerFrame::Ping => {
                    self.answers.borrow_mut().push(without_body(LeaderFrame::Pong));
                    self.wake();
                }
                FollowerFrame::Progress { room, acked } => {
                    let inputs = self.sender.borrow_mut().progress(room, &acked)?;
                    self.hand_out(inputs).await;
                    self.wake();
                }
                FollowerFrame::Deleted { key, log_start } => {
                    let follower = self.connection.peer().node_id;
                    self.tell(key, move |replicas, lane| {
                        replicas.follower_deleted(lane, follower, key, log_start)
                    })
                    .await;
                }
                FollowerFrame::Detach { handle } => {
                    let detached = self.sender.borrow_mut().detach(handle);
                    if let Some(key) = detached {
                        self.tell(key, move |replicas, lane| replicas.detach_follower(lane, key)).await;
                    }
                }
            }
        }
    }

    /// Tell partitions how far their follower is, those of a shard together.
    async fn hand_out(&self, inputs: Vec<(PartitionKey, Input)>) {
        let mut by_owner: BTreeMap<usize, Vec<_>> = BTreeMap::new();
        for (key, input) in inputs {
            by_owner.entry(self.owner(key)).or_default().push((key, input));
        }
        for (owner, inputs) in by_owner {
            let hear = move |shard: &Rc<T>| {
                for (key, input) in inputs {
                    let Some(partition) = shard.replicas().hosted(key.topic, key.partition) else { continue };
                    if let Err(error) = partition.hear(input) {
                        tracing::debug!(partition = %partition.name, %error, "ignored a follower's progress report");
                    }
                }
            };
            Calls::tell(&self.shard, owner, hear).await;
        }
    }

    /// Keep up with the partitions of a shard.
    async fn learn(&self, owner: usize) {
        let (lane, sends_producers) = (self.lane, self.sends_producers);
        loop {
            let news = Calls::call(&self.shard, owner, move |shard: Rc<T>| async move {
                let news = Rc::clone(shard.replicas()).lane_news(lane).await;
                let mut with_state = Vec::with_capacity(news.len());
                for news in news {
                    let state = if sends_producers {
                        producers::export(shard.replicas(), &news).await
                    } else {
                        Bytes::new()
                    };
                    with_state.push((news, state));
                }
                with_state
            });
            let news = news.await;
            if news.is_empty() {
                return;
            }
            for (news, state) in news {
                // The shard that a partition has left may be slower to report than the one that it went to.
                match news {
                    News::Moved(key, ..) if self.owner(key) != owner => {}
                    News::Attached(Attach { handle, key, .. }, _) if self.owner(key) != owner => {
                        let refused = LeaderFrame::Refused { handle, epoch: model::LeaderEpoch::NONE };
                        self.answers.borrow_mut().push(without_body(refused));
                    }
                    news => self.take(news, state),
                }
            }
            self.wake();
        }
    }

    fn take(&self, news: News, producer_state: Bytes) {
        let mut sender = self.sender.borrow_mut();
        let answer = match news {
            News::Attached(Attach { handle, key, epoch, log, .. }, led) => {
                match sender.attach(handle, key, epoch, &log, led.as_ref()) {
                    Ok(answer) => Some(answer),
                    Err(error) => {
                        tracing::warn!(%error, "invalid request from a follower; closing its replication connection");
                        self.connection.end();
                        None
                    }
                }
            }
            News::Moved(key, log_end, watermarks) => {
                sender.appended(key, log_end);
                sender.committed(key, watermarks);
                None
            }
            News::Resigned(key, epoch) => sender.resign(key, epoch),
        };
        self.answers.borrow_mut().extend(answer.map(|frame| match frame {
            LeaderFrame::Attached { .. } => (frame, producer_state),
            _ => without_body(frame),
        }));
    }

    /// Send what there is to send, for as long as there is something.
    async fn speak(&self) -> Result<Infallible, LaneEnd> {
        let replicas = self.shard.replicas();
        let (clock, mut throttled_until) = (replicas.effects().clock(), None);
        let mut deferral = Deferral::WATERMARKS;
        loop {
            self.is_woken.set(false);
            throttled_until = throttled_until.filter(|until| clock.now() < *until);
            let (pieces, batches) = if throttled_until.is_none() {
                self.audibly(self.gather()).await?
            } else {
                Default::default()
            };
            let mut frames = Vec::new();
            if !pieces.is_empty() {
                let bytes = batches.iter().map(Bytes::len).sum();
                throttled_until =
                    self.is_throttled.then(|| clock.now() + replicas.charge(Throttle::Leader, bytes));
                frames.push([vec![encode(&LeaderFrame::Records(pieces))], batches].concat());
            }
            // Behind the records: a follower believes no high watermark beyond the end of its log.
            let mut others = self.answers.take();
            let can_wait = frames.is_empty()
                && others.is_empty()
                && self.sender.borrow().can_defer_watermarks()
                && !replicas.config().reads_from_racks();
            let deferred_until = deferral.hold(can_wait, clock.recently().0).map(Monotonic);
            if deferred_until.is_none() {
                others.extend(self.sender.borrow_mut().take_watermarks().map(without_body));
            }
            frames.extend(others.into_iter().map(|(frame, body)| {
                if body.is_empty() { vec![encode(&frame)] } else { vec![encode(&frame), body] }
            }));
            self.connection.send_all(frames).await?;
            let woken = pin!(async {
                while !self.is_woken.get() {
                    self.wake.notified().await;
                }
            });
            match throttled_until.into_iter().chain(deferred_until).min() {
                Some(until) => drop(clock.finish_by(until, woken).await),
                None => woken.await,
            }
        }
    }

    /// Do `work`, and tell the follower meanwhile that this end is there.
    async fn audibly<R>(&self, work: impl Future<Output = R>) -> Result<R, LaneEnd> {
        let (clock, mut work) = (self.shard.replicas().effects().clock(), pin!(work));
        loop {
            match clock.finish_by(clock.recently() + PING_INTERVAL, work.as_mut()).await {
                Some(done) => return Ok(done),
                None => self.connection.send(vec![encode(&LeaderFrame::Pong)]).await?,
            }
        }
    }

    /// Read what fits into a frame, with one call to each shard that has something.
    async fn gather(&self) -> (Vec<Piece>, Vec<Bytes>) {
        let (mut pieces, mut batches, mut postponed) = (Vec::new(), Vec::new(), Vec::new());
        let mut reads = self.sender.borrow_mut().next_reads(READS_MAX);
        let mut room = reads.first().map_or(0, |read| FRAME_BYTES.min(read.bytes_max as usize));
        // A shard that got only the end of a frame could be left with that each time. It comes first in the next frame instead.
        let room_min = room / 2;
        while let Some(owner) = reads.first().filter(|_| room > room_min).map(|read| self.owner(read.key)) {
            // There may be more.
            self.is_woken.set(true);
            let there: Vec<Read> = reads.extract_if(.., |read| self.owner(read.key) == owner).collect();
            let found = Calls::call(&self.shard, owner, move |shard: Rc<T>| {
                Rc::clone(shard.replicas()).read_for_follower(there, room)
            });
            for (read, found) in found.await {
                let mut sender = self.sender.borrow_mut();
                match found {
                    Batches::Found(parts, end) => {
                        let length: usize = parts.iter().map(Bytes::len).sum();
                        room = room.saturating_sub(length);
                        if let Some(piece) = sender.read(read, length, end) {
                            pieces.push(piece);
                            batches.extend(parts);
                        }
                    }
                    Batches::Refused(epoch) => {
                        self.answers.borrow_mut().extend(sender.refuse(read, epoch).map(without_body))
                    }
                    Batches::Postponed => postponed.push(read),
                }
            }
        }
        // Shards that were not asked come first next time.
        reads.into_iter().chain(postponed).rev().for_each(|read| self.sender.borrow_mut().postpone(read));
        (pieces, batches)
    }

    async fn tell(
        &self,
        key: PartitionKey,
        what: impl FnOnce(&ReplicaManager<T::Effects>, LaneId) + Send + 'static,
    ) {
        let lane = self.lane;
        Calls::tell(&self.shard, self.owner(key), move |shard| what(shard.replicas(), lane)).await;
    }

    fn owner(&self, key: PartitionKey) -> usize {
        self.shard.placement().owner(key.topic, key.partition)
    }

    fn wake(&self) {
        if !self.is_woken.replace(true) {
            self.wake.notify_one();
        }
    }
}
