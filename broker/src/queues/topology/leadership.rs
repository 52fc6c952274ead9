//! Runs the topology leader for one term: appends its records, and sends committed ones to every unfenced broker.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ::topology::cluster::{Leader, Member, Next, Proposal, Push, Reply, Request, Term};
use ::topology::{Author, Capacity, Change, Record, RoutingTable};
use futures_util::future::select;
use model::{LeaderEpoch, NodeId};
use queue_types::{GatewayId, TableVersion};
use runtime::sync::Notify;
use runtime::{Clock, Effects, yield_now};

use super::calls::{CALL_TIMEOUT, RETRY_PAUSE, call, retry};
use super::{following, secrets};
use crate::coordination::runner::{CoordinatorLog, LogRecord};
use crate::metadata::MetadataImage;
use crate::mutant::{Mutant, planted};
use crate::queues::pipes::{self, Place};
use crate::queues::{store, streams};
use crate::replicas::Partition;
use crate::shard::services::ShardServices;

/// The leader replies before the caller gives up, so that the caller learns what the change is waiting for.
const SETTLE_TIMEOUT: Duration = CALL_TIMEOUT.saturating_sub(Duration::from_secs(1));

/// How often the leader looks for lost gateways while the metadata does not change.
const CLEAN_UP_INTERVAL: Duration = Duration::from_secs(1);

/// How often the leader checks whether the topics of streams may need new settings.
const RETENTION_INTERVAL: Duration = Duration::from_millis(500);

/// The unfenced brokers.
pub(super) fn members(image: &MetadataImage) -> Vec<Member> {
    image.brokers().filter(|it| !it.is_fenced).map(|it| Member { node: it.id.0, epoch: it.epoch.0 }).collect()
}

/// The leader of one term.
pub(super) struct Leadership<E: Effects> {
    pub(super) term: Term,
    shard: Rc<ShardServices<E>>,
    log: Rc<Partition<E>>,
    leader: RefCell<Leader>,
    /// The metadata that the members come from, and its end offset.
    metadata: RefCell<Arc<MetadataImage>>,
    metadata_end: Cell<i64>,
    /// The members that a task is sending to.
    sending: RefCell<BTreeSet<Member>>,
    appended: Notify,
    settled: Notify,
    has_resigned: Cell<bool>,
}

impl<E: Effects> Leadership<E> {
    pub(super) fn new(
        shard: &Rc<ShardServices<E>>,
        log: Rc<Partition<E>>,
        term: Term,
        table: RoutingTable,
    ) -> Rc<Self> {
        Rc::new(Self {
            term,
            shard: Rc::clone(shard),
            log,
            leader: RefCell::new(Leader::new(table)),
            metadata: RefCell::new(shard.image()),
            metadata_end: Cell::new(-1),
            sending: RefCell::default(),
            appended: Notify::new(),
            settled: Notify::new(),
            has_resigned: Cell::new(false),
        })
    }

    pub(super) fn is_active(&self) -> bool {
        !self.has_resigned.get()
            && !self.shard.stopping()
            && self.log.check_leads(LeaderEpoch(self.term.epoch)).is_ok()
    }

    /// Serve until the log is lost.
    pub(super) async fn run(self: &Rc<Self>) {
        select(pin!(self.commit_appends()), select(pin!(self.watch_brokers()), pin!(self.watch_streams())))
            .await;
    }

    /// Send away all waiting requests, and return the last version of this term.
    pub(super) fn resign(&self) -> TableVersion {
        self.has_resigned.set(true);
        self.settled.notify_all();
        self.leader.borrow().decided().version()
    }

    /// Serve a [`Request::Change`].
    pub(super) async fn change(
        self: &Rc<Self>,
        gateway: GatewayId,
        number: u64,
        change: &Change,
        author: Option<&Author>,
    ) -> Reply {
        if secrets::ensure_key(&self.shard, change).await.is_err() {
            return retry("the controller has not stored the key for the secrets of relays");
        }
        if !self.leader.borrow_mut().admit(gateway, number) {
            return retry("a later request has overtaken this one");
        }
        if store::count(&self.shard.image()) == 0 {
            return retry("topic __queues does not exist");
        }
        let result = match self.propose(change, author).await {
            Proposal::Decided(result) => result,
            Proposal::Unwritable => return retry("__topology has too few in-sync replicas or no disk space"),
            Proposal::Busy | Proposal::Partial => return self.delay_reason(),
        };
        let (version, clock) = (self.leader.borrow().decided().version(), self.shard.effects.clock());
        let deadline = clock.now() + SETTLE_TIMEOUT;
        while !self.may_answer(version, gateway) {
            if !self.is_active() || clock.finish_by(deadline, pin!(self.settled.notified())).await.is_none() {
                return self.delay_reason();
            }
        }
        if !self.shard.replicas.has_lease() {
            return retry("the leader of __topology cannot reach the controller");
        }
        Reply::Decided(result, version)
    }

    fn may_answer(&self, version: TableVersion, gateway: GatewayId) -> bool {
        let leader = self.leader.borrow();
        if planted(Mutant::BindsWithoutWaiting) {
            return leader.committed().version() >= version
                && leader.behind().all(|it| it.node != gateway.node);
        }
        leader.settled() >= version
    }

    fn delay_reason(&self) -> Reply {
        match self.leader.borrow().behind().next() {
            Some(member) => Reply::Retry(format!("broker {} has not applied the change", member.node)),
            None => retry("__topology has not committed the change"),
        }
    }

    /// Serve a [`Request::CatchUp`].
    pub(super) async fn catch_up(self: &Rc<Self>, metadata_end: i64) -> Reply {
        self.refresh_members().await;
        if self.metadata_end.get() < metadata_end {
            return retry("the leader of __topology has older metadata");
        }
        Reply::Committed(self.leader.borrow().committed().version())
    }

    /// Decide a change, one part in each turn of the shard.
    async fn propose(self: &Rc<Self>, change: &Change, author: Option<&Author>) -> Proposal {
        let stores = store::count(&self.shard.image());
        let capacity = Capacity { stores, bytes_max: self.shard.config().topology_memory_bytes() };
        // A gateway that is unfenced during a long clean-up may have new clients.
        let is_back = |gateway: &GatewayId| pipes::is_alive(&self.metadata.borrow(), *gateway);
        while self.is_active() && !matches!(change, Change::CleanUp { lost } if lost.iter().any(is_back)) {
            let proposal = self
                .leader
                .borrow_mut()
                .propose_for(change, author, capacity, |records| self.append(records));
            self.send_committed();
            if proposal != Proposal::Partial {
                return proposal;
            }
            yield_now().await;
        }
        Proposal::Partial
    }

    fn append(&self, records: &[Record]) -> bool {
        let image = self.shard.image();
        let encode = |record| {
            let (key, value) = secrets::seal(record, secrets::keys(&image))?.to_log();
            Some(LogRecord { key, value })
        };
        let Some(records) = records.iter().map(encode).collect::<Option<Vec<_>>>() else { return false };
        let (epoch, now_ms) = (LeaderEpoch(self.term.epoch), self.shard.effects.clock().unix_ms());
        self.appended.notify_one();
        CoordinatorLog::append(&self.log, &records, None, epoch, now_ms).is_ok()
    }

    async fn commit_appends(self: &Rc<Self>) {
        loop {
            let Some(table) = self.leader.borrow().uncommitted().cloned() else {
                self.appended.notified().await;
                continue;
            };
            if Partition::committed(&self.log, self.log.log.log_end_offset()).await.is_err()
                || !self.is_active()
            {
                return;
            }
            self.leader.borrow_mut().commit(table);
            self.send_committed();
        }
    }

    /// Keep the members current, and remove the exclusive queues of fenced and restarted brokers.
    async fn watch_brokers(self: &Rc<Self>) {
        let clock = self.shard.effects.clock();
        while self.is_active() {
            let seen = self.shard.image();
            self.refresh_members().await;
            let is_lost = |gateway: &GatewayId| !pipes::is_alive(&self.metadata.borrow(), *gateway);
            let lost = self.leader.borrow().decided().gateways().filter(is_lost).collect();
            self.propose(&Change::CleanUp { lost }, None).await;
            if Arc::ptr_eq(&seen, &self.shard.image()) {
                clock
                    .finish_by(clock.now() + CLEAN_UP_INTERVAL, pin!(self.shard.current.image_changed()))
                    .await;
            }
        }
    }

    /// Apply policies to the topics of streams, whenever the policies, the streams or the topics have changed.
    async fn watch_streams(&self) {
        let committed = || self.leader.borrow().committed().clone();
        let mut applied = None;
        while self.is_active() {
            let image = self.shard.image();
            let changes = committed().retention_changes();
            if applied.as_ref().is_none_or(|(seen, count)| !Arc::ptr_eq(seen, &image) || *count != changes) {
                applied = streams::apply_policies(&self.shard, committed).await.then_some((image, changes));
            }
            self.shard.effects.clock().sleep(RETENTION_INTERVAL).await;
        }
    }

    /// Take the members from the controller's image, because a shard does not know the offset of its own.
    async fn refresh_members(self: &Rc<Self>) {
        let (image, end) =
            self.shard.call_controller(|_, it| async move { (it.image(), it.committed_offset().0) }).await;
        if end >= self.metadata_end.get() {
            self.leader.borrow_mut().set_members(&members(&image));
            self.metadata.replace(image);
            self.metadata_end.set(end);
            self.send_committed();
            self.settled.notify_all();
        }
    }

    /// Make sure that a task is sending to each member that is behind.
    fn send_committed(self: &Rc<Self>) {
        for member in self.leader.borrow().behind() {
            if self.sending.borrow_mut().insert(member) {
                self.shard.effects.spawn(Rc::clone(self).send_until_current(member));
            }
        }
    }

    async fn send_until_current(self: Rc<Self>, member: Member) {
        while self.is_active() && self.leader.borrow().behind().any(|behind| behind == member) {
            let (reply, version) = self.send_next(member).await;
            let is_accepted = matches!(reply, Some(Reply::Accepted));
            if reply.is_some() {
                self.leader.borrow_mut().acknowledge(member, is_accepted.then_some(version));
                self.settled.notify_all();
            }
            if !is_accepted {
                self.shard.effects.clock().sleep(RETRY_PAUSE).await;
            }
        }
        self.sending.borrow_mut().remove(&member);
    }

    /// Send a member what it needs next. Returns its last reply, and the version that it has if it accepted.
    async fn send_next(&self, member: Member) -> (Option<Reply>, TableVersion) {
        let (term, node) = (self.term, NodeId(member.node));
        if node == self.shard.identity.node_id {
            let table = self.leader.borrow().committed().clone();
            let version = table.version();
            return (
                Some(self.shard.call(0, move |shard| following::adopt(shard, term, table)).await),
                version,
            );
        }
        let send = async |push| call(&self.shard, Place::Broker(node), &Request::Push { term, push }).await;
        let next = self.leader.borrow().next(member);
        match next {
            Next::Changes(push, version) => (send(push).await, version),
            Next::Snapshot(table) => {
                for part in Push::snapshot(&table) {
                    let reply = send(part).await;
                    if !matches!(reply, Some(Reply::Accepted)) {
                        return (reply, table.version());
                    }
                }
                (Some(Reply::Accepted), table.version())
            }
        }
    }
}
