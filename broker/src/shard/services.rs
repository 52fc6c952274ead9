//! What a shard has for those who answer clients. Built by the node; everything in it is used by the shard's own thread
//! only.

use std::any::{Any, TypeId};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use model::{NodeId, PartitionId, TopicId};
use replication::link::Identity;
use runtime::sync::{Notify, oneshot};
use runtime::{Clock, Effects, Monotonic};
use storage::{LogManagers, RecordChecker};

use super::append_gate::{AppendGate, Pass};
use super::growth::GrowthMemory;
use crate::access::Guard;
use crate::config::BrokerConfig;
use crate::controller::Controller;
use crate::controller::producer_ids::ProducerIds;
use crate::coordination::directory::Coordinators;
use crate::lanes::Replicates;
use crate::legacy::api::fetch::elements::FetchElements;
use crate::legacy::api::fetch::session::FetchSessions;
use crate::legacy::api::metadata_answers::MetadataAnswers;
use crate::logging::{LineLimit, Loggers};
use crate::mesh::calls::{Callee, Calls};
use crate::mesh::placement::Placement;
use crate::metadata::MetadataImage;
use crate::metrics::stats::Stats;
use crate::peers::RequestLine;
use crate::quotas::QuotaUsage;
use crate::replicas::ReplicaManager;
use crate::shard::memory::FetchMemory;
use crate::shard::shard_message::ShardMessage;
use crate::transport::request_memory::RequestMemory;

/// What one shard has for handlers. Lives on every shard.
///
/// Programs build it with a struct literal, so its set of fields is fixed. New state belongs in one of the fields' types.
pub struct ShardServices<E: Effects> {
    /// This shard's number.
    pub index: usize,
    /// Clock, disk, network.
    pub effects: E,
    /// Who this broker is.
    pub identity: Arc<Identity>,
    /// Which shard owns which partition.
    pub placement: Placement,
    /// The levels of the log, which clients may change.
    pub loggers: Arc<Loggers>,
    /// This shard's logs.
    pub logs: Rc<LogManagers<E>>,
    /// The partitions that this shard hosts.
    pub replicas: Rc<ReplicaManager<E>>,
    /// Coordinators of the partitions of internal topics that are led here.
    pub coordinators: Coordinators<E>,
    /// Calls to other shards.
    pub calls: Calls<Self>,
    /// Fetch sessions of the connections accepted here.
    pub sessions: RefCell<FetchSessions>,
    /// Room for the partitions that fetches name.
    pub fetch_elements: FetchElements,
    /// Memory for records on their way out.
    pub fetch_memory: FetchMemory,
    /// Memory for large requests on their way in.
    pub request_memory: RequestMemory,
    /// Looks at the records that clients of this shard send.
    pub records: RecordChecker<E>,
    /// Memory for those of them that grow when they are packed anew.
    pub growth: GrowthMemory,
    /// Answers to Metadata requests for all topics.
    pub metadata_answers: MetadataAnswers,
    /// To the brokers that this shard has sent requests to.
    pub lines: RefCell<BTreeMap<NodeId, Rc<RequestLine<E>>>>,
    /// Producer ids to give away.
    pub producer_ids: ProducerIds,
    /// Lines about requests that fail through no fault of their client, which tries again at once.
    pub failure_lines: LineLimit,
    /// What clients have used of their quotas, on all shards.
    pub quota_usage: Arc<QuotaUsage>,
    /// What happened here, counted.
    pub stats: Stats,
    /// The controller, on shard 0.
    pub controller: Option<Rc<Controller<E>>>,
    /// What changes while the shard serves.
    pub current: Current,
}

/// What changes while a shard serves: the newest metadata and settings, and how far it stops.
pub struct Current {
    image: RefCell<Arc<MetadataImage>>,
    image_changed: Notify,
    has_client_quotas: Cell<bool>,
    config: RefCell<Arc<BrokerConfig>>,
    stopping: Cell<bool>,
    refusing_appends: Cell<bool>,
    /// The shard's connections, whose type belongs to a higher module.
    connections: OnceCell<Weak<dyn Any>>,
    /// State of higher modules, one value for each type.
    extensions: RefCell<Vec<(TypeId, Rc<dyn Any>)>>,
    pub(crate) append_gate: AppendGate,
    pub(crate) guard: Guard,
}

impl Current {
    /// An empty image, and the settings of the start.
    #[must_use]
    pub fn new(config: Arc<BrokerConfig>) -> Self {
        Self {
            guard: Guard::new(Arc::clone(config.security())),
            image: RefCell::default(),
            image_changed: Notify::default(),
            has_client_quotas: Cell::default(),
            config: RefCell::new(config),
            stopping: Cell::new(false),
            refusing_appends: Cell::new(false),
            connections: OnceCell::new(),
            extensions: RefCell::default(),
            append_gate: AppendGate::default(),
        }
    }

    /// Let other shards reach this shard's connections.
    pub(crate) fn set_connections(&self, connections: Weak<dyn Any>) {
        self.connections.get_or_init(|| connections);
    }

    pub(crate) fn connections(&self) -> Option<Rc<dyn Any>> {
        self.connections.get()?.upgrade()
    }

    /// Take over a new image.
    pub fn replace_image(&self, image: Arc<MetadataImage>) {
        self.has_client_quotas.set(!image.client_quotas().is_empty());
        self.guard.replace_acls(&image.access().acls);
        self.guard.users.replace(Arc::clone(&image.access().users));
        self.image.replace(image);
        self.image_changed.notify_all();
    }

    /// Complete when the next image is taken over.
    pub async fn image_changed(&self) {
        self.image_changed.notified().await;
    }

    /// Whether any client has a quota.
    #[must_use]
    pub fn has_client_quotas(&self) -> bool {
        self.has_client_quotas.get()
    }

    /// Take over new settings.
    pub fn replace_config(&self, config: Arc<BrokerConfig>) {
        self.config.replace(config);
    }

    /// Note that the broker is shutting down.
    pub fn stop(&self) {
        self.stopping.set(true);
    }

    /// Have requests that are still being worked on append nothing more.
    pub fn refuse_appends(&self) {
        self.refusing_appends.set(true);
    }
}

impl<E: Effects> ShardServices<E> {
    /// The metadata as this shard knows it.
    #[must_use]
    pub fn image(&self) -> Arc<MetadataImage> {
        Arc::clone(&self.current.image.borrow())
    }

    /// The broker's settings, dynamic ones applied.
    #[must_use]
    pub fn config(&self) -> Arc<BrokerConfig> {
        Arc::clone(&self.current.config.borrow())
    }

    /// This shard's value of type `T`, which `make` builds at its first use. It should refer to the shard only weakly.
    pub(crate) fn extension<T: Any>(&self, make: impl FnOnce() -> T) -> Rc<T> {
        self.existing_extension().unwrap_or_else(|| {
            let made = Rc::new(make());
            self.current.extensions.borrow_mut().push((TypeId::of::<T>(), Rc::<T>::clone(&made)));
            made
        })
    }

    /// This shard's value of type `T`, if it has been built.
    pub(crate) fn existing_extension<T: Any>(&self) -> Option<Rc<T>> {
        let extensions = self.current.extensions.borrow();
        let (_, found) = extensions.iter().find(|(id, _)| *id == TypeId::of::<T>())?;
        Rc::clone(found).downcast().ok()
    }

    /// Whether the broker is shutting down.
    #[must_use]
    pub fn stopping(&self) -> bool {
        self.current.stopping.get()
    }

    /// Whether clients may append.
    #[must_use]
    pub fn takes_appends(&self) -> bool {
        !self.current.refusing_appends.get()
    }

    /// The shard that owns a partition. Partitions of one topic go around all shards.
    #[must_use]
    pub fn owner(&self, topic_id: TopicId, partition: PartitionId) -> usize {
        self.placement.owner(topic_id, partition)
    }

    /// The shard to send a batch to. Waits while the partition moves; `pass` must be kept until the batch is appended.
    pub(crate) async fn owner_for_append(
        &self,
        pass: &Pass,
        topic_id: TopicId,
        partition: PartitionId,
    ) -> usize {
        self.current.append_gate.passed(self.effects.clock(), pass, (topic_id, partition)).await;
        self.owner(topic_id, partition)
    }

    /// As [`Calls::call`].
    pub async fn call<R, F, Fut>(self: &Rc<Self>, target: usize, start: F) -> R
    where
        R: Send + 'static,
        F: FnOnce(Rc<Self>) -> Fut + Send + 'static,
        Fut: Future<Output = R> + 'static,
    {
        Calls::call(self, target, start).await
    }

    /// As [`Calls::send_call`].
    pub async fn send_call<R, F, Fut>(
        self: &Rc<Self>,
        target: usize,
        start: F,
    ) -> impl Future<Output = R> + use<R, F, Fut, E>
    where
        R: Send + 'static,
        F: FnOnce(Rc<Self>) -> Fut + Send + 'static,
        Fut: Future<Output = R> + 'static,
    {
        Calls::send_call(self, target, start).await
    }

    /// As [`Calls::tell`].
    pub async fn tell(self: &Rc<Self>, target: usize, what: impl FnOnce(&Rc<Self>) + Send + 'static) {
        Calls::tell(self, target, what).await;
    }

    /// As [`Calls::call_all`].
    pub async fn call_all<R, F, Fut>(self: &Rc<Self>, start: F) -> Vec<R>
    where
        R: Send + 'static,
        F: FnOnce(Rc<Self>) -> Fut + Clone + Send + 'static,
        Fut: Future<Output = R> + 'static,
    {
        Calls::call_all(self, start).await
    }

    /// Call `start` with the controller, which lives on shard 0.
    pub async fn call_controller<R, F, Fut>(self: &Rc<Self>, start: F) -> R
    where
        R: Send + 'static,
        F: FnOnce(Rc<Self>, Rc<Controller<E>>) -> Fut + Send + 'static,
        Fut: Future<Output = R> + 'static,
    {
        self.call(0, move |shard| {
            let controller = Rc::clone(shard.controller.as_ref().expect("shard 0 has the controller"));
            start(shard, controller)
        })
        .await
    }

    /// As [`ShardServices::call_controller`], for a client that waits only so long: `None` when that time is over, while the call
    /// goes on. `start` learns when that is. Without any time nothing begins, as in Kafka.
    pub async fn call_controller_within<R, F, Fut>(self: &Rc<Self>, timeout_ms: i32, start: F) -> Option<R>
    where
        R: Send + 'static,
        F: FnOnce(Rc<Self>, Rc<Controller<E>>, Monotonic) -> Fut + Send + 'static,
        Fut: Future<Output = R> + 'static,
    {
        let timeout_ms = u64::try_from(timeout_ms).ok().filter(|ms| *ms > 0)?;
        let clock = self.effects.clock();
        let deadline = clock.now() + Duration::from_millis(timeout_ms);
        let (sender, receiver) = oneshot::channel();
        let shard = Rc::clone(self);
        self.effects.spawn(async move {
            let call = shard.call_controller(move |shard, controller| start(shard, controller, deadline));
            let _gone = sender.send(call.await);
        });
        clock.finish_by(deadline, receiver).await?.ok()
    }
}

impl<E: Effects> Replicates for ShardServices<E> {
    type Effects = E;

    fn replicas(&self) -> &Rc<ReplicaManager<E>> {
        &self.replicas
    }

    fn placement(&self) -> &Placement {
        &self.placement
    }
}

impl<E: Effects> Callee for ShardServices<E> {
    type Message = ShardMessage<E>;

    fn calls(&self) -> &Calls<Self> {
        &self.calls
    }

    fn receive(self: &Rc<Self>, message: ShardMessage<E>) {
        message.begin(self);
    }

    fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        self.effects.spawn(task);
    }
}
