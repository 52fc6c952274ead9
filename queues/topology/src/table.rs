//! The routing table and its lookups.

use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use queue_types::{Catalog, GatewayId, Message, QueueId, QueueInfo, QueueKind, Table, TableVersion, Target};
use rpds::{QueueSync, RedBlackTreeMapSync, RedBlackTreeSetSync};

use crate::hashing::{Map, new_map};
use crate::mqtt;
use crate::names::DEFAULT_VHOST;
use crate::{Error, Key, Name, Owner, Queue, QueueSpec, Record, Vhost, VhostSpec, queue_arguments, settings};

/// One version of the whole topology. A clone shares everything with the original, and a change copies only what it touches.
#[derive(Debug, Clone)]
pub struct RoutingTable {
    pub(crate) version: TableVersion,
    pub(crate) vhosts: RedBlackTreeMapSync<Name, Vhost>,
    /// Includes the hidden queues of delayed exchanges.
    pub(crate) queues: Map<QueueId, Arc<Queue>>,
    pub(crate) exclusive: RedBlackTreeSetSync<(Owner, QueueId)>,
    /// The streams, by topic. Two have the same topic only while a compacted log is replayed.
    pub(crate) streams: RedBlackTreeSetSync<(Name, QueueId)>,
    pub(crate) retention_changes: u64,
    /// Auto-delete exchanges that have lost their last binding, as virtual host and name.
    pub(crate) abandoned: RedBlackTreeSetSync<(Name, Name)>,
    /// The number of queues in each shared store.
    pub(crate) store_sizes: Arc<Vec<usize>>,
    /// The latest removals, each with the last version that had the queue.
    pub(crate) removed: QueueSync<(TableVersion, QueueId)>,
    /// Since this version, `removed` is complete and no policy has changed.
    pub(crate) removed_from: TableVersion,
    /// The queues that receive the records of a topic.
    pub(crate) topic_queues: RedBlackTreeSetSync<QueueId>,
    pub(crate) mqtt: Arc<mqtt::Index>,
    /// The memory of everything but `mqtt`.
    pub(crate) bytes: usize,
}

impl Default for RoutingTable {
    /// The table before the first change: the default virtual host with its predeclared exchanges.
    fn default() -> Self {
        let mut table = Self {
            version: TableVersion(0),
            vhosts: RedBlackTreeMapSync::new_sync(),
            queues: new_map(),
            exclusive: RedBlackTreeSetSync::new_sync(),
            streams: RedBlackTreeSetSync::new_sync(),
            retention_changes: 0,
            abandoned: RedBlackTreeSetSync::new_sync(),
            store_sizes: Arc::default(),
            removed: QueueSync::new_sync(),
            removed_from: TableVersion(0),
            topic_queues: RedBlackTreeSetSync::new_sync(),
            mqtt: Arc::default(),
            bytes: 0,
        };
        let spec = VhostSpec { description: "Default virtual host".into(), ..VhostSpec::default() };
        table.apply(Record::Vhost { vhost: DEFAULT_VHOST.into(), spec: Arc::new(spec) });
        table
    }
}

impl RoutingTable {
    /// Which version this is.
    #[must_use]
    pub const fn version(&self) -> TableVersion {
        self.version
    }

    /// An estimate of its memory.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes + self.mqtt.bytes
    }

    /// The virtual host with this name.
    #[must_use]
    #[inline]
    pub fn vhost(&self, name: &str) -> Option<&Vhost> {
        self.vhosts.get(name)
    }

    pub(crate) fn existing_vhost(&self, name: &str) -> Result<&Vhost, Error> {
        self.vhost(name).ok_or_else(|| Error::no_vhost(name))
    }

    /// All virtual hosts, by name.
    pub fn vhosts(&self) -> impl Iterator<Item = &Vhost> {
        self.vhosts.values()
    }

    /// The queue or stream with this id, unless it is hidden.
    #[must_use]
    pub fn queue_by_id(&self, id: QueueId) -> Option<&Arc<Queue>> {
        self.queues.get(&id).filter(|queue| queue.kind != QueueKind::Hidden)
    }

    /// The queues that have a [`Queue::source_topic`].
    pub fn topic_queues(&self) -> impl Iterator<Item = &Arc<Queue>> {
        self.topic_queues.iter().filter_map(|id| self.queues.get(id))
    }

    /// The topics of all streams.
    pub fn stream_topics(&self) -> impl Iterator<Item = &Name> {
        self.streams.iter().map(|(topic, _)| topic)
    }

    /// The topics of the streams of one virtual host.
    pub fn stream_topics_in(&self, vhost: &str) -> impl Iterator<Item = &Name> {
        let is_inside = move |id| self.queue_by_id(id).is_some_and(|queue| *queue.vhost == *vhost);
        self.streams.iter().filter(move |(_, id)| is_inside(*id)).map(|(topic, _)| topic)
    }

    /// The stream that uses a topic.
    #[must_use]
    pub fn stream_of(&self, topic: &Name) -> Option<&Arc<Queue>> {
        let (found, id) = self.streams.range((topic.clone(), QueueId(0))..).next()?;
        self.queues.get(id).filter(|_| found == topic)
    }

    /// A count that rises with each new stream and each change of a policy. It is not stored.
    #[must_use]
    pub const fn retention_changes(&self) -> u64 {
        self.retention_changes
    }

    /// The exclusive queues of a connection.
    pub fn queues_of(&self, owner: Owner) -> impl Iterator<Item = &Arc<Queue>> {
        self.queues_between(owner, owner)
    }

    pub(crate) fn queues_of_gateway(&self, gateway: GatewayId) -> impl Iterator<Item = &Arc<Queue>> {
        self.queues_between(Owner { gateway, connection: 0 }, Owner { gateway, connection: u64::MAX })
    }

    fn queues_between(&self, first: Owner, last: Owner) -> impl Iterator<Item = &Arc<Queue>> {
        let owned = self.exclusive.range((first, QueueId(0))..=(last, QueueId(u64::MAX)));
        owned.filter_map(|(_, id)| self.queues.get(id))
    }

    /// The gateways that have exclusive queues, and then those that have unlogged subscriptions.
    pub fn gateways(&self) -> impl Iterator<Item = GatewayId> {
        std::iter::successors(self.exclusive.first().map(|(owner, _)| owner.gateway), |&gateway| {
            let last = (Owner { gateway, connection: u64::MAX }, QueueId(u64::MAX));
            self.exclusive.range((Excluded(last), Unbounded)).next().map(|(owner, _)| owner.gateway)
        })
        .chain(self.mqtt.gateways())
    }

    /// A queue that the connection `by` wants to use.
    ///
    /// # Errors
    /// It does not exist, or is exclusive to another connection.
    pub fn access_queue(&self, vhost: &str, name: &str, by: Option<Owner>) -> Result<&Arc<Queue>, Error> {
        match self.vhost(vhost).and_then(|host| host.queue(name)) {
            None => Err(Error::no_queue(vhost, name)),
            Some(queue) if queue.owner.is_some() && queue.owner != by => Err(Error::locked(vhost, name)),
            Some(queue) => Ok(queue),
        }
    }

    /// A queue's name and effective settings. This matches the patterns of policies, so it is too slow for each message.
    #[must_use]
    pub fn queue_info(&self, queue: &Queue) -> QueueInfo {
        let policy = self.vhost(&queue.vhost).map_or(Table::new(), |host| host.effective_policy(queue));
        let settings = settings::effective(queue.kind, &queue.spec, &policy);
        QueueInfo { vhost: queue.vhost.clone(), name: queue.name.clone(), settings }
    }

    /// Validate the properties of a new queue, and return the settings that it would have.
    ///
    /// # Errors
    /// The virtual host does not exist, or a property is invalid.
    pub fn check_queue(&self, vhost: &str, name: &str, spec: &QueueSpec) -> Result<QueueInfo, Error> {
        let host = self.existing_vhost(vhost)?;
        let kind = queue_arguments::check_new(host, name, spec)?;
        let settings = settings::effective(kind, spec, &host.merged_policy(name, kind));
        Ok(QueueInfo { vhost: host.name.clone(), name: name.into(), settings })
    }

    /// Set the version of a table that was built from scratch, and so does not know what earlier tables had.
    pub(crate) fn restart_at(&mut self, version: TableVersion) {
        (self.version, self.removed_from, self.removed) = (version, version, QueueSync::new_sync());
    }

    /// The records that turn the default table into this one. The last is its version.
    pub fn records(&self) -> impl Iterator<Item = Record> {
        let no_default = Record::Remove(Key::Vhost(DEFAULT_VHOST.into()));
        let contents = self.vhosts().flat_map(records_of).chain(self.mqtt.records());
        [no_default].into_iter().chain(contents).chain([Record::Version(self.version)])
    }
}

fn records_of(host: &Vhost) -> impl Iterator<Item = Record> {
    let vhost = || host.name.clone();
    let exchanges = host.declared_exchanges().flat_map(move |it| {
        let (name, spec, created, delay_queue) =
            (it.name.clone(), it.spec.clone(), it.created, it.delay_queue);
        let bound = it.was_bound.then(|| Record::Bound { vhost: vhost(), name: name.clone() });
        [Record::Exchange { vhost: vhost(), name, spec, created, delay_queue }].into_iter().chain(bound)
    });
    let policies = host.policies.iter().map(move |it| Record::Policy {
        vhost: vhost(),
        kind: it.kind,
        name: it.name.clone(),
        spec: it.spec.clone(),
    });
    [Record::Vhost { vhost: vhost(), spec: host.spec.clone() }]
        .into_iter()
        .chain(policies)
        .chain(host.parameters().map(|it| it.record(&host.name)))
        .chain(exchanges)
        .chain(host.queues().map(|queue| Record::Queue(Queue::clone(queue))))
        .chain(
            host.bindings().map(move |binding| Record::Binding { vhost: vhost(), binding: binding.clone() }),
        )
        .chain(host.owned_routes().map(|route| route.record()))
}

impl Catalog for RoutingTable {
    fn version(&self) -> TableVersion {
        self.version
    }

    fn queue(&self, id: QueueId) -> Option<QueueInfo> {
        self.queues.get(&id).map(|queue| self.queue_info(queue)).or_else(|| self.mqtt.group_info(id))
    }

    fn is_durable(&self, id: QueueId) -> bool {
        self.queues.get(&id).is_some_and(|queue| queue.spec.durable)
    }

    fn removed_since(&self, since: TableVersion) -> Option<Vec<QueueId>> {
        let removed = self.removed.iter().filter(|(last, _)| *last >= since).map(|(_, id)| *id);
        (since >= self.removed_from).then(|| removed.collect())
    }

    fn route(&self, vhost: &str, message: &Message, due_at: Option<&str>, targets: &mut Vec<Target>) -> bool {
        self.route_stored(None, vhost, message, due_at, targets)
    }

    fn next_session(&self, from: QueueId) -> Option<QueueId> {
        self.mqtt.epochs.range(from..).next().map(|(id, _)| *id)
    }

    fn find(&self, vhost: &str, queue: &str) -> Option<Target> {
        self.vhost(vhost)?.target(queue.as_bytes())
    }
}
