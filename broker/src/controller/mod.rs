//! What acts for the metadata: the controller has commands decided, proposes the records to the metadata log and publishes
//! what is committed. Lives on shard 0, the one writer.
//!
//! A change is decided on the image that all changes before it will make, whether they are committed or not; so many are
//! under way at a time. They are published in the order of the log. When a proposal fails, everything that was decided
//! behind it fails with it.
//!
//! Every broker of the quorum has a controller, which publishes what is committed. Only the one that leads the quorum decides.

mod availability;
pub(crate) mod balancing;
mod brokers;
mod departures;
mod expired_tokens;
pub(crate) mod generations;
mod in_flight;
mod instants;
mod leases;
mod logged_settings;
mod membership;
mod metadata_log;
mod observers;
mod outboxes;
pub mod producer_ids;
mod quorum_runner;
mod quorum_state;
mod report;
mod requests;
mod reused_names;
pub(crate) mod roles;
mod small_file;
mod snapshots;
mod voters;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use futures_util::lock::{Mutex, MutexGuard};
use model::{DirectoryId, NodeId, Offset, RecordBatch, TopicId, Uuid};
use net::protocol::ErrorCode;
use replication::link::Identity;
use replication::quorum::{Role, Standing};
use runtime::sync::{Notify, Permit, Semaphore, oneshot};
use runtime::{Clock, Effects, Monotonic, yield_now};
use storage::Log;

use crate::metadata::decide::access::AccessDecision;
use crate::metadata::{AccessChange, AccessImage};
use crate::peers::Dialer;
use crate::peers::RequestLine;
use brokers::{Heard, Reports};
pub use membership::{Admission, Admitted};
pub use metadata_log::LogProgress;
use metadata_log::{MetadataLog, Taken};

use crate::config::BrokerConfig;
use crate::config::memory_plan::BESIDE_SHARE;
use crate::logging::LineLimit;
use crate::metadata::decide::{
    Command, CreatedTopic, Decision, Facts, NewTopic, OwnDirectories, RoleChange, TopicCreation, check_total,
};
use crate::metadata::{
    ControllerError, ImageBuilder, MetadataDelta, MetadataImage, MetadataRecord, QuorumMember, is_internal,
    is_queue_topic,
};
use crate::mutant::{Mutant, planted};
use crate::peers::PeerError;
use generations::Generations;
use in_flight::{ChangeEnd, InFlight, Place, Proposed};
use quorum_runner::Decided;
pub use requests::Asked;

/// What the controller needs of the node that it runs on.
pub trait ControllerHost<E: Effects>: Clone + 'static {
    /// The clock and the source of ids.
    fn effects(&self) -> &E;

    /// The broker that it is.
    fn node_id(&self) -> NodeId;

    /// Its log directories that take new replicas, in the order of the settings.
    fn directories(&self) -> Vec<DirectoryId>;

    /// The broker's settings, with the dynamic ones of the image that was published last.
    fn config(&self) -> Arc<BrokerConfig>;

    /// Hand an image and what is new in it to all shards, which take it over in the order of these calls. The future that
    /// it yields completes when all of them have followed.
    fn publish(
        &self,
        image: &Arc<MetadataImage>,
        delta: &Arc<MetadataDelta>,
    ) -> impl Future<Output = LocalBoxFuture<'static, ()>>;
}

/// Decides, proposes and publishes every change of the metadata.
pub struct Controller<E: Effects> {
    effects: E,
    log: MetadataLog<E>,
    me: Arc<Identity>,
    in_flight: RefCell<InFlight<Waiting>>,
    /// Whoever has it decides next.
    deciding: Mutex<()>,
    /// Changes that are under way, until all shards have followed.
    changes: Semaphore,
    /// Names of removed topics that a shard may still have logs of: they are not free yet.
    going: RefCell<BTreeSet<Arc<str>>>,
    gone: Notify,
    /// The term in which this node leads, having applied everything that earlier leaders have left.
    leads_in: Cell<Option<u64>>,
    /// Something was applied, or `leads_in` may have changed.
    applied: Notify,
    /// One broker is let in at a time.
    admitting: Mutex<()>,
    /// Keeps requests in order of arrival while they wait for contact with the quorum.
    contact_queue: Semaphore,
    /// For what clients and partitions want, and for heartbeats, which must not wait behind that.
    leader_line: RequestLine<E>,
    heartbeat_line: RequestLine<E>,
    pub(crate) dialer: Rc<Dialer>,
    /// Roles that brokers are to get, by what was heard of them.
    due_roles: RefCell<BTreeMap<NodeId, RoleChange>>,
    /// There are some, or a broker has died.
    has_due_roles: Notify,
    /// A partition has lost its leader, and the shards have the image that says so.
    pub(crate) has_unled: Notify,
    heard: RefCell<Option<Heard>>,
    reports: RefCell<Reports>,
    lost_leaderships: RefCell<leases::LostLeaderships>,
    /// When it is time to look whether a broker should lead again.
    settled: RefCell<BTreeMap<NodeId, Monotonic>>,
    /// This broker is about to stop.
    is_leaving: Cell<bool>,
    /// `process.roles` is `broker`, and this node does not vote.
    is_broker_only: Cell<bool>,
    availability: availability::Availability,
    balancing: balancing::Balancing,
    /// Images up to there are on their way to all shards.
    published: Cell<Offset>,
    /// About changes for which there is no room.
    refusal_lines: LineLimit,
    generations: Option<Rc<Generations>>,
    watched: instants::Watched,
}

/// Changes that are under way while shards still follow earlier ones; more wait.
const CHANGES_MAX: usize = 32;

/// How often the log says that there is no room for a change.
const REFUSAL_LINES_PERIOD: Duration = Duration::from_secs(60);

/// Records of one batch that a start writes.
const UNPUBLISHED_AT_ONCE: usize = 10_000;

/// New topics between two yields.
const CREATED_AT_ONCE: usize = 64;

/// The right to decide on the next change.
struct Turn<'a> {
    /// With all changes before this one.
    image: Arc<MetadataImage>,
    deciding: MutexGuard<'a, ()>,
    /// None for what is [`Command::IS_URGENT`].
    change: Option<Permit>,
}

/// What is committed and not published yet.
struct Committed {
    before: Arc<MetadataImage>,
    image: Arc<MetadataImage>,
    delta: MetadataDelta,
    /// Of a change; a snapshot has none.
    records: Vec<MetadataRecord>,
    waiting: Option<Waiting>,
}

/// Who hears what became of a proposal.
struct Waiting {
    answer: oneshot::Sender<Result<(), ControllerError>>,
    /// Names that are free when all shards have followed.
    removed: Vec<Arc<str>>,
    /// Who has one waits until all shards have followed.
    change: Option<Permit>,
}

impl<E: Effects> Controller<E> {
    /// Load what is known to be committed, and take part in the quorum. A node that was `admitted` just now goes on behind the snapshot
    /// that it was given.
    ///
    /// # Errors
    /// A record that cannot be read, or a log that cannot.
    pub async fn load(
        effects: E,
        me: Arc<Identity>,
        log: Rc<Log<E>>,
        admitted: Option<Admitted>,
    ) -> anyhow::Result<Rc<Self>> {
        Self::load_checked(effects, me, Rc::default(), log, admitted, None).await
    }

    /// The same for a node whose connections to others may be secured. With `generations`, a member of a cluster takes no part in the
    /// quorum until the rollback check admits it.
    pub(crate) async fn load_checked(
        effects: E,
        me: Arc<Identity>,
        dialer: Rc<Dialer>,
        log: Rc<Log<E>>,
        admitted: Option<Admitted>,
        generations: Option<Rc<Generations>>,
    ) -> anyhow::Result<Rc<Self>> {
        let [leader_line, heartbeat_line] =
            [(); 2].map(|()| RequestLine::with_dialer(effects.clone(), Arc::clone(&me), Rc::clone(&dialer)));
        let (log, image, end) = MetadataLog::load(
            effects.clone(),
            Arc::clone(&me),
            Rc::clone(&dialer),
            log,
            admitted,
            generations.as_deref(),
        )
        .await?;
        Ok(Rc::new(Self {
            effects,
            log,
            in_flight: RefCell::new(InFlight::new(image, end)),
            deciding: Mutex::new(()),
            changes: Semaphore::new(CHANGES_MAX),
            going: RefCell::default(),
            gone: Notify::new(),
            leads_in: Cell::new(None),
            applied: Notify::new(),
            admitting: Mutex::new(()),
            me,
            leader_line,
            heartbeat_line,
            contact_queue: Semaphore::new(1),
            dialer,
            due_roles: RefCell::default(),
            has_due_roles: Notify::new(),
            has_unled: Notify::new(),
            heard: RefCell::default(),
            reports: RefCell::default(),
            lost_leaderships: RefCell::default(),
            settled: RefCell::default(),
            is_leaving: Cell::new(false),
            is_broker_only: Cell::new(false),
            availability: availability::Availability::default(),
            balancing: balancing::Balancing::default(),
            published: Cell::new(Offset::ZERO),
            refusal_lines: LineLimit::new(1, REFUSAL_LINES_PERIOD),
            generations,
            watched: RefCell::default(),
        }))
    }

    /// Make a change before any image is published. What is about partitions is on stable storage when this returns. A mere
    /// registration is only known here, until it is asked for again while the broker runs: on a full disk only a broker that
    /// runs can make room, and nobody else goes by it yet.
    ///
    /// # Errors
    /// It does not fit the metadata, or could not be recorded.
    pub async fn change_at_start<C: Command>(
        &self,
        here: OwnDirectories,
        config: &Arc<BrokerConfig>,
        command: C,
        now_ms: i64,
    ) -> Result<C::Outcome, ControllerError> {
        let image = self.image();
        let config = with_dynamic(config, &image, here.node);
        let facts = Facts { next_offset: self.log.progress().log_end, here, config };
        let Decision { records, outcome } = command.decide(&image, &facts)?;
        if records.iter().all(|record| matches!(record, MetadataRecord::Broker(_))) {
            let end = self.in_flight.borrow().committed_end();
            self.in_flight.replace(InFlight::new(image.with(&records), end));
        } else {
            while !self.leads() {
                self.next_committed().await?;
            }
            let end = self.log.propose(&records, &[], now_ms)?;
            self.committed_unpublished(end).await?;
        }
        Ok(outcome)
    }

    /// Take up everything up to a change that was proposed.
    async fn committed_unpublished(&self, end: ChangeEnd) -> Result<(), ControllerError> {
        while self.in_flight.borrow().committed_end().place != end.place {
            self.next_committed().await?;
        }
        Ok(())
    }

    /// Make changes of which nobody needs to be told, since no image was published yet: the start has found out something. Each
    /// record is a change of its own.
    ///
    /// # Errors
    /// It could not be recorded.
    pub async fn change_unpublished(
        &self,
        records: &[MetadataRecord],
        now_ms: i64,
    ) -> Result<(), ControllerError> {
        while !self.leads() {
            self.next_committed().await?;
        }
        for records in records.chunks(UNPUBLISHED_AT_ONCE) {
            let end = self.log.propose(records, &[], now_ms)?;
            self.committed_unpublished(end).await?;
        }
        Ok(())
    }

    /// Whether this node is the only one in the quorum, and so may decide by itself before anything is published.
    #[must_use]
    pub fn is_alone(&self) -> bool {
        self.log.is_alone()
    }

    /// Complete when the metadata log has failed, and there are other brokers: this one would tell clients for ever of what is past.
    pub async fn left_behind(&self) {
        while !self.log.has_failed() || self.is_alone() {
            self.applied.notified().await;
        }
    }

    /// The newest committed image.
    #[must_use]
    pub fn image(&self) -> Arc<MetadataImage> {
        Arc::clone(self.in_flight.borrow().committed())
    }

    /// Take in what another member of the quorum sends.
    ///
    /// # Errors
    /// What no member sends.
    pub async fn receive(&self, from: &Identity, frame: Bytes) -> Result<(), PeerError> {
        self.log.quorum().receive(Some(from), frame).await
    }

    /// The active controller, as far as is known.
    #[must_use]
    pub fn leader(&self) -> Option<QuorumMember> {
        self.log.leader()
    }

    /// How far the metadata log is.
    #[must_use]
    pub fn log_progress(&self) -> LogProgress {
        let mut progress = self.log.progress();
        let with_end = |observer: QuorumMember| {
            let end = self.reported_end(observer.node_id);
            (observer, end)
        };
        progress.learners.iter_mut().filter(|(learner, _)| learner.endpoint.is_none()).for_each(
            |(placeholder, end)| {
                *end = self.reported_end(placeholder.node_id).or(*end);
            },
        );
        progress.learners.extend(self.observers().into_iter().map(with_end));
        progress
    }

    /// Create topics, each on its own merits; yield what became of them in their order. With `validate_only` nothing is
    /// created. Begin until `deadline` or never.
    pub async fn create_topics<H: ControllerHost<E>>(
        self: &Rc<Self>,
        host: &H,
        topics: Vec<NewTopic>,
        validate_only: bool,
        deadline: Option<Monotonic>,
    ) -> Vec<Result<CreatedTopic, ControllerError>> {
        let count = topics.len();
        let refused = |error: ControllerError| vec![Err(error); count];
        let names: Vec<&str> = topics.iter().map(|topic| topic.name.as_str()).collect();
        self.wait_for_active_broker().await;
        let turn = match self.turn(host, deadline, &names, false).await {
            Ok(turn) => turn,
            Err(error) => return refused(error),
        };
        let facts = self.facts(host, &turn.image);
        if let Err(error) = check_total(&facts, &topics) {
            return refused(error);
        }
        let image = Arc::clone(&turn.image);
        let mut creation = TopicCreation::new(&image, &facts);
        let mut created = Vec::with_capacity(count);
        for topic in topics {
            created.push(creation.create(topic, random_id(host)));
            if created.len() % CREATED_AT_ONCE == 0 {
                yield_now().await;
            }
        }
        let records = if validate_only { Vec::new() } else { creation.into_records() };
        match self.commit(host, turn, records).await {
            Ok(()) => created,
            Err(error) => refused(error),
        }
    }

    /// Make a change; with `validate_only` just say whether it could be made. Begin until `deadline` or never.
    ///
    /// # Errors
    /// The command does not fit the metadata, or it, or a change before it, failed to be recorded.
    pub async fn change<H: ControllerHost<E>, C: Command>(
        self: &Rc<Self>,
        host: &H,
        command: C,
        validate_only: bool,
        deadline: Option<Monotonic>,
    ) -> Result<C::Outcome, ControllerError> {
        let turn =
            self.turn(host, deadline, &[], C::IS_URGENT && !planted(Mutant::FailsOverBehindQueue)).await?;
        let (outcome, records) = match command.decide(&turn.image, &self.facts(host, &turn.image)) {
            Ok(decision) if validate_only => (Ok(decision.outcome), Vec::new()),
            Ok(decision) => (Ok(decision.outcome), decision.records),
            Err(refusal) => (Err(refusal), Vec::new()),
        };
        self.commit(host, turn, records).await?;
        outcome
    }

    /// Change ACLs, users or tokens as `decide` says, on the image that has all changes before this one.
    pub(crate) async fn change_access<H: ControllerHost<E>, T>(
        self: &Rc<Self>,
        host: &H,
        decide: impl FnOnce(&AccessImage) -> AccessDecision<T>,
    ) -> Result<T, ControllerError> {
        self.change_all(host, &[], |image, _| {
            decide(image.access()).map(|(changes, outcome)| (Vec::new(), changes, outcome))
        })
        .await
    }

    /// The same for a change that has other records too. It may create topics with the `new_names`.
    pub(crate) async fn change_all<H: ControllerHost<E>, T>(
        self: &Rc<Self>,
        host: &H,
        new_names: &[&str],
        decide: impl FnOnce(
            &MetadataImage,
            &Facts,
        ) -> Result<(Vec<MetadataRecord>, Vec<AccessChange>, T), ControllerError>,
    ) -> Result<T, ControllerError> {
        self.check_active()?;
        let turn = self.turn(host, None, new_names, false).await?;
        let (records, changes, outcome) = decide(&turn.image, &self.facts(host, &turn.image))?;
        self.commit_with_access(host, turn, records, changes).await.map(|()| outcome)
    }

    /// Wait for the right to make a change and for names that new topics need, at most until `deadline`: then nothing
    /// will have been done.
    async fn turn<H: ControllerHost<E>>(
        &self,
        host: &H,
        deadline: Option<Monotonic>,
        names: &[&str],
        is_urgent: bool,
    ) -> Result<Turn<'_>, ControllerError> {
        let turn = async {
            self.leading().await?;
            loop {
                let change = if is_urgent { None } else { Some(self.changes.acquire(1).await) };
                let deciding = self.deciding.lock().await;
                if !names.iter().any(|name| self.going.borrow().contains(*name)) {
                    let image = Arc::clone(self.in_flight.borrow().newest());
                    return Ok(Turn { image, deciding, change });
                }
                drop((change, deciding));
                self.gone.notified().await;
            }
        };
        let Some(deadline) = deadline else { return turn.await };
        let turn = host.effects().clock().finish_by(deadline, pin!(turn)).await;
        turn.unwrap_or_else(|| Err(ControllerError::timed_out()))
    }

    /// Whether this node is the active controller.
    #[must_use]
    pub fn leads(&self) -> bool {
        self.leads_in.get().is_some()
    }

    /// Complete when this node leads, and so may decide.
    ///
    /// # Errors
    /// Another one does, or the log has failed.
    async fn leading(&self) -> Result<(), ControllerError> {
        while !self.leads() {
            if self.log.has_failed() {
                return Err(metadata_log::failed());
            }
            if let Role::Follower { .. } = self.log.standing().role {
                return Err(self.log.not_controller());
            }
            self.applied.notified().await;
        }
        Ok(())
    }

    /// What decisions on an image go by, until something else is proposed.
    fn facts<H: ControllerHost<E>>(&self, host: &H, image: &MetadataImage) -> Facts {
        let here = OwnDirectories { node: host.node_id(), working: host.directories() };
        let committed = self.image();
        let is_other = |node: Option<NodeId>| image.broker_configs(node) != committed.broker_configs(node);
        let config = match is_other(None) || is_other(Some(here.node)) {
            true => with_dynamic(&host.config(), image, here.node),
            false => host.config(),
        };
        Facts { next_offset: self.log.progress().log_end, here, config }
    }

    /// Propose a change; complete when it is committed and all shards have followed, which others do not wait for.
    /// Without records, what was decided counts when the changes that it was decided on are committed.
    async fn commit<H: ControllerHost<E>>(
        self: &Rc<Self>,
        host: &H,
        turn: Turn<'_>,
        records: Vec<MetadataRecord>,
    ) -> Result<(), ControllerError> {
        self.commit_with_access(host, turn, records, Vec::new()).await
    }

    async fn commit_with_access<H: ControllerHost<E>>(
        self: &Rc<Self>,
        host: &H,
        turn: Turn<'_>,
        records: Vec<MetadataRecord>,
        access: Vec<AccessChange>,
    ) -> Result<(), ControllerError> {
        let answer = {
            let mut in_flight = self.in_flight.borrow_mut();
            if !Arc::ptr_eq(&turn.image, in_flight.newest()) {
                // While this was decided, what it was decided on has failed.
                return Err(metadata_log::failed());
            }
            let (image, end) = match (records.is_empty() && access.is_empty(), in_flight.newest_end()) {
                (true, None) => return Ok(()),
                (true, Some(end)) => (Arc::clone(&turn.image), end),
                // Lost, and perhaps won again, since this was decided.
                (false, _) if self.leads_in.get() != Some(self.log.standing().term) => {
                    let has_failed = self.log.has_failed();
                    return Err(if has_failed { metadata_log::failed() } else { self.log.not_controller() });
                }
                (false, _) => {
                    let (image, encoded) = turn.image.with(&records).with_access(access)?;
                    let image = Arc::new(image);
                    let bytes_max = host.config().memory_per_shard_bytes() / BESIDE_SHARE;
                    if !has_room(&turn.image, &image, &records, bytes_max) {
                        return Err(self.no_room(host.effects().clock().now(), image.bytes(), bytes_max));
                    }
                    self.note_proposal(&turn.image);
                    (image, self.log.propose(&records, &encoded, host.effects().clock().unix_ms())?)
                }
            };
            let removed = removed_names(&turn.image, &records);
            self.going.borrow_mut().extend(removed.iter().cloned());
            let (sender, answer) = oneshot::channel();
            let waiting = Waiting { answer: sender, removed, change: turn.change };
            in_flight.push(Proposed { end, image, records, waiting });
            answer
        };
        drop(turn.deciding);
        if planted(Mutant::PublishesEarly) {
            let image = Arc::clone(self.in_flight.borrow().newest());
            let everything = Arc::new(MetadataDelta::everything(&image));
            host.publish(&image, &everything).await.await;
            return Ok(());
        }
        answer.await.expect("a proposal is answered when it is committed, or fails")
    }

    /// Publish what is committed, whoever has decided it, as long as the log can be written.
    pub async fn run<H: ControllerHost<E>>(self: Rc<Self>, host: H) {
        self.effects.spawn(Rc::clone(&self).run_balancer(host.clone()));
        if host.config().security().token_issuer.is_some() {
            self.effects.spawn(Rc::clone(&self).remove_expired_tokens(host.clone()));
        }
        loop {
            let committed = match self.next_committed().await {
                Ok(Some(committed)) => committed,
                Ok(None) => {
                    self.note_published();
                    self.take_snapshot_if_due(&host);
                    continue;
                }
                Err(error) => return self.resign(&error),
            };
            let Committed { before, image, delta, records, waiting } = committed;
            for record in &records {
                report::report(&before, record);
                if let MetadataRecord::Broker(broker) = record {
                    // Who refused connections was an earlier incarnation; this node may lead only later.
                    self.log.note_alive(broker.id);
                }
            }
            if delta.brokers().next().is_some() {
                learn_listeners(&self.dialer, &image);
            }
            let removes = delta.removed_topics().next().is_some();
            if waiting.is_none() {
                self.free_names(&host, &before, &image, &delta).await;
            }
            let has_unled = records.iter().any(|record| {
                matches!(record, MetadataRecord::Partition { image, .. } if image.leader == crate::metadata::PartitionImage::NO_LEADER)
            });
            let followed = host.publish(&image, &Arc::new(delta)).await;
            if has_unled {
                self.has_unled.notify_one();
            }
            self.note_published();
            self.take_snapshot_if_due(&host);
            match waiting {
                Some(waiting) if waiting.change.is_none() => self.answer(waiting, Ok(())),
                Some(waiting) => {
                    let controller = Rc::clone(&self);
                    host.effects().spawn(async move {
                        followed.await;
                        controller.answer(waiting, Ok(()));
                    });
                }
                // Whoever has decided it knows when the names are free there, not here: one shard may still delete what another creates
                // anew.
                None if removes => followed.await,
                None => {}
            }
        }
    }

    fn note_published(&self) {
        self.published.set(self.committed_offset());
        self.applied.notify_all();
    }

    /// Where the metadata ends that is committed.
    #[must_use]
    pub fn committed_offset(&self) -> Offset {
        self.in_flight.borrow().committed_end().place.end
    }

    /// Take up what the quorum has decided next; yield what of it has to be published.
    ///
    /// # Errors
    /// The log has failed, or says what this version does not understand.
    async fn next_committed(&self) -> Result<Option<Committed>, ControllerError> {
        let committed = match self.log.decided().await? {
            Decided::Standing(Standing { role, term }) => {
                // Whoever waits for a former leader's answer asks the next one.
                self.leader_line.end();
                self.heartbeat_line.end();
                let leads_in = (role == Role::Leader).then_some(term);
                if let Some(former) =
                    self.leads_in.replace(leads_in).filter(|former| Some(*former) != leads_in)
                {
                    tracing::info!(epoch = former, "this node is no longer the active controller");
                    self.discard(&ControllerError::new(
                        ErrorCode::NotController,
                        "The active controller changed during the request, which may still take effect.",
                    ));
                }
                None
            }
            Decided::Committed { place, batch } => self.commit_batch(place, &batch).map_err(|error| {
                let error = format!("{error:#}");
                tracing::error!(end = %place.end, error, "a record of the metadata log cannot be read");
                metadata_log::failed()
            })?,
            Decided::Installed { place, snapshot } => {
                let (before, image) = (self.image(), Arc::new(snapshot.image.clone()));
                let end = ChangeEnd { place, timestamp: snapshot.last_timestamp };
                self.in_flight.borrow_mut().replace_committed(Arc::clone(&image), end);
                let delta = MetadataDelta::between(&before, &image);
                Some(Committed { before, image, delta, records: Vec::new(), waiting: None })
            }
        };
        if let Some(change) = &committed {
            self.lost_leaderships.borrow_mut().note(change, self.committed_offset());
        }
        self.applied.notify_all();
        Ok(committed)
    }

    fn commit_batch(&self, place: Place, batch: &[u8]) -> anyhow::Result<Option<Committed>> {
        if place.index <= self.in_flight.borrow().committed_end().place.index {
            // The start has not waited for it.
            return Ok(None);
        }
        let batch = RecordBatch::parse(batch)?;
        let (before, end) = (self.image(), ChangeEnd { place, timestamp: batch.max_timestamp() });
        if batch.is_control() {
            self.log.apply_control(&batch)?;
            self.in_flight.borrow_mut().replace_committed(before, end);
            return Ok(None);
        }
        let own = self.in_flight.borrow_mut().commit_at(place);
        let (image, records, waiting) = match own {
            Some(Proposed { image, records, waiting, .. }) => (image, records, Some(waiting)),
            None => {
                let mut builder = ImageBuilder::from_image(&before);
                let records = builder.apply_batch(&batch)?;
                let image = Arc::new(builder.build());
                self.in_flight.borrow_mut().replace_committed(Arc::clone(&image), end);
                (image, records, None)
            }
        };
        // What has changed nothing was only to wait for this.
        loop {
            let next = self.in_flight.borrow_mut().commit_at(place);
            let Some(change) = next else { break };
            self.answer(change.waiting, Ok(()));
        }
        let delta = MetadataDelta::of(&before, &records);
        Ok(Some(Committed { before, image, delta, records, waiting }))
    }

    /// Tell everybody whose change is under way that it is not known what becomes of it.
    fn discard(&self, error: &ControllerError) {
        let discarded = self.in_flight.borrow_mut().discard();
        discarded.into_iter().for_each(|change| self.answer(change.waiting, Err(error.clone())));
    }

    /// Nothing more will be decided.
    fn resign(&self, error: &ControllerError) {
        self.leads_in.set(None);
        self.discard(error);
        self.applied.notify_all();
    }

    /// Have a snapshot of all that is committed written in the background, if enough has come since the last one.
    fn take_snapshot_if_due<H: ControllerHost<E>>(self: &Rc<Self>, host: &H) {
        let config = host.config();
        if !self.log.begin_snapshot_if_due(&config, host.effects().clock().now()) {
            return;
        }
        let (controller, taken) = (Rc::clone(self), self.taken());
        host.effects().spawn(async move { controller.log.take_snapshot(taken, &config).await });
    }

    /// Write a new snapshot if the newest one was found damaged, since members that lag need it.
    pub(crate) fn replace_damaged_snapshot<H: ControllerHost<E>>(self: &Rc<Self>, host: &H) {
        if self.log.expire_damaged_snapshot() {
            self.take_snapshot_if_due(host);
        }
    }

    /// Write a snapshot and remove the `damaged` ones. With `None`, remove all older snapshots and the log that the new one covers.
    pub(crate) async fn replace_snapshots(
        &self,
        config: &BrokerConfig,
        damaged: Option<&[crate::metadata::SnapshotId]>,
    ) -> anyhow::Result<()> {
        self.log.replace_snapshots(self.taken(), config, damaged).await
    }

    /// What a snapshot taken now is of.
    fn taken(&self) -> Taken {
        let in_flight = self.in_flight.borrow();
        let (image, end) = (Arc::clone(in_flight.committed()), in_flight.committed_end());
        Taken { image, voters: self.log.voters(), end }
    }

    /// Refuse a change for which there is no room; the log says now and then what helps.
    fn no_room(&self, now: Monotonic, bytes: usize, bytes_max: usize) -> ControllerError {
        if let Some(left_out) = self.refusal_lines.next(now) {
            tracing::warn!(
                bytes,
                bytes_max,
                left_out,
                "metadata memory limit reached, so a change was refused: delete unused topics, or raise millrace.memory.per.shard.bytes"
            );
        }
        let message = "The metadata memory limit is reached, so topics, partitions and settings cannot be added; see the broker's log.";
        ControllerError::new(ErrorCode::PolicyViolation, message)
    }

    fn answer(&self, waiting: Waiting, outcome: Result<(), ControllerError>) {
        if !waiting.removed.is_empty() {
            let mut going = self.going.borrow_mut();
            for name in &waiting.removed {
                going.remove(name);
            }
            drop(going);
            self.gone.notify_all();
        }
        // A caller that has gone away no longer wants it.
        let _gone = waiting.answer.send(outcome);
    }
}

/// The settings with the dynamic ones of an image.
fn with_dynamic(config: &Arc<BrokerConfig>, image: &MetadataImage, node: NodeId) -> Arc<BrokerConfig> {
    let [all, own] = [None, Some(node)].map(|node| image.broker_configs(node));
    BrokerConfig::with_dynamic(config, &all, &own).map_or_else(|| Arc::clone(config), Arc::new)
}

/// Whether there is memory for the metadata behind a change. Always for the topics that the broker needs itself: without them
/// no consumer would have a group. And for what becomes of brokers and of the partitions that there are.
fn has_room(
    before: &MetadataImage,
    after: &MetadataImage,
    records: &[MetadataRecord],
    bytes_max: usize,
) -> bool {
    let is_needed = |record: &MetadataRecord| match record {
        MetadataRecord::Topic { name, id } => is_internal(name) || is_queue_topic(name, *id),
        MetadataRecord::Partition { topic_id, partition, .. } => {
            before.topic_by_id(*topic_id).is_some_and(|topic| topic.has_partition(*partition))
        }
        MetadataRecord::Broker(_) => true,
        _ => false,
    };
    after.bytes() <= before.bytes().max(bytes_max) || records.iter().any(is_needed)
}

fn random_id<E: Effects>(host: &impl ControllerHost<E>) -> TopicId {
    Uuid::random(|| host.effects().random())
}

/// The names that these records set free.
fn removed_names(before: &MetadataImage, records: &[MetadataRecord]) -> Vec<Arc<str>> {
    let removed = records.iter().filter_map(|record| match record {
        MetadataRecord::RemoveTopic { topic_id } => before.topic_by_id(*topic_id),
        _ => None,
    });
    removed.map(|topic| Arc::clone(&topic.name)).collect()
}

fn learn_listeners(dialer: &Dialer, image: &MetadataImage) {
    image
        .brokers()
        .flat_map(|broker| &broker.endpoints)
        .for_each(|it| dialer.learn(&it.listener, &it.host, it.port));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_makes_the_metadata_too_large_is_refused() {
        let topics = |count: usize| {
            let topic = |topic: usize| MetadataRecord::Topic {
                name: topic.to_string(),
                id: Uuid((topic as u128).to_be_bytes()),
            };
            MetadataImage::default().with(&(0..count).map(topic).collect::<Vec<_>>())
        };
        let fits = |before, after| has_room(&topics(before), &topics(after), &[], 5_000_000);
        let many = 10_000;
        assert!(fits(0, 1_000) && !fits(0, many));
        assert!(fits(many, many - 1), "it may always shrink");
        let full = topics(many);
        let needed = [MetadataRecord::Topic { name: "__consumer_offsets".to_owned(), id: Uuid([0xff; 16]) }];
        assert!(has_room(&full, &full.with(&needed), &needed, 5_000_000), "consumers find their groups");
    }
}
