//! Applies the rights of the owners of routes on a shard, and remembers each verdict until the metadata changes.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ::topology::{Change, MAKERS_MAX, Maker, Name, OwnedRoute, Queue, Rights, RouteId, RoutingTable};
use model::{TopicId, Uuid};
use queue_types::convert::mqtt_topic;
use queue_types::{Catalog, FeedKey, Message, QueueId, QueueInfo, TableVersion, Target};
use runtime::hash::HashMap;
use runtime::{Clock, Effects};
use security::Principal;
use security::acl::{Acls, Action, MQTT_PREFIX, Operation, ResourceType};

use super::{Judge, listing};
use crate::logging::LineLimit;
use crate::queues::store;
use crate::shard::services::ShardServices;

/// A shard forgets all verdicts when it has this many, because each keeps its route in memory.
const REMEMBERED_MAX: usize = 16_384;
/// Bounds the decisions for one message and session. An address or a range has two edges.
const ADDRESS_EDGES_MAX: usize = 64;
const SKIP_LINES_PERIOD: Duration = Duration::from_secs(60);

/// Lives on every shard of a broker with an authorizer.
struct Remembered {
    /// By the address of the route, which the entry keeps from being used again.
    routes: RefCell<HashMap<usize, (Arc<OwnedRoute>, bool)>>,
    deliveries: RefCell<HashMap<TopicId, bool>>,
    /// For each principal, the addresses at which its rights on queues and MQTT topics can change.
    address_edges: RefCell<Option<BTreeMap<String, BTreeSet<IpAddr>>>>,
    has_paused: Cell<bool>,
    version: Cell<u64>,
    skip_lines: LineLimit,
}

fn remembered<E: Effects>(shard: &ShardServices<E>) -> Rc<Remembered> {
    shard.extension(|| Remembered {
        routes: RefCell::default(),
        deliveries: RefCell::default(),
        address_edges: RefCell::default(),
        has_paused: Cell::new(false),
        version: Cell::new(1),
        skip_lines: LineLimit::new(10, SKIP_LINES_PERIOD),
    })
}

/// Forget the verdicts after each change of the metadata, and have the stores try the messages that they keep.
pub(crate) fn start<E: Effects>(shard: &Rc<ShardServices<E>>) {
    if shard.current.guard.security.authorizer.is_none() {
        return;
    }
    let (shard, remembered, effects) = (Rc::clone(shard), remembered(shard), shard.effects.clone());
    effects.spawn(async move {
        while !shard.stopping() {
            shard.current.image_changed().await;
            remembered.routes.borrow_mut().clear();
            remembered.deliveries.borrow_mut().clear();
            remembered.address_edges.take();
            if remembered.has_paused.take() {
                remembered.version.update(|it| it + 1);
                store::wake_all(&shard);
            }
        }
    });
}

/// The rights that apply while messages are routed by one table.
pub(crate) struct Verdicts<'a, E: Effects> {
    shard: &'a ShardServices<E>,
    table: &'a RoutingTable,
    remembered: Rc<Remembered>,
    unowned_topics: RefCell<Vec<Name>>,
    has_skipped: Cell<bool>,
}

impl<'a, E: Effects> Verdicts<'a, E> {
    /// `None` without an authorizer.
    #[inline]
    pub(crate) fn new(shard: &'a ShardServices<E>, table: &'a RoutingTable) -> Option<Self> {
        shard.current.guard.security.authorizer.as_ref()?;
        Some(Self {
            shard,
            table,
            remembered: remembered(shard),
            unowned_topics: RefCell::default(),
            has_skipped: Cell::new(false),
        })
    }

    /// The topics of streams that a message has reached on no owner's authority, so that its publisher needs the right to write there.
    pub(crate) fn into_unowned_topics(self) -> Vec<Name> {
        self.unowned_topics.into_inner()
    }

    /// If `maker` is to join the owners of a route that a change repeats: the owners who have lost their rights, whom it replaces.
    pub(crate) fn replaced_by(&self, maker: &Maker, change: &Change) -> Option<Vec<Name>> {
        let (mut replaced, image) = (None, self.shard.image());
        let judge = Judge { security: &self.shard.current.guard.security, image: &image };
        for (vhost, id) in change.routes() {
            let Some(route) = self.table.vhost(&vhost).and_then(|host| host.owned_route(&id)) else {
                continue;
            };
            // A user whose clients connect from several addresses is recorded once.
            let is_owner = |it: &Maker| it.user == maker.user && judge.maker(self.table, route, it).is_none();
            if route.makers.iter().any(is_owner) {
                continue;
            }
            let lapsed = route.makers.iter().filter(|it| judge.maker(self.table, route, it).is_some());
            let lapsed: Vec<Name> = lapsed.map(|it| it.user.clone()).collect();
            if route.makers.len() - lapsed.len() < MAKERS_MAX {
                replaced.get_or_insert_with(Vec::new).extend(lapsed);
            }
        }
        replaced
    }

    /// Whether a queue may not read its topic at present.
    pub(crate) fn is_queue_feed_paused(&self, queue: &Queue) -> bool {
        self.table
            .vhost(&queue.vhost)
            .and_then(|host| host.owned_route(&RouteId::Feed(queue.name.clone())))
            .is_some_and(|route| !self.is_allowed(route))
    }

    /// Why a binding is paused, if it is.
    pub(crate) fn binding_pause(&self, vhost: &str, binding: ::topology::Binding) -> Option<String> {
        let route = self.table.vhost(vhost)?.owned_route(&RouteId::Binding(binding))?;
        self.judge(|it| it.route(self.table, route))
    }

    fn judge<T>(&self, ask: impl FnOnce(Judge<'_>) -> Option<T>) -> Option<T> {
        let cause = ask(Judge { security: &self.shard.current.guard.security, image: &self.shard.image() });
        self.remembered.has_paused.update(|had| had || cause.is_some());
        cause
    }

    #[inline]
    fn is_allowed(&self, route: &Arc<OwnedRoute>) -> bool {
        let (mut known, address) = (self.remembered.routes.borrow_mut(), Arc::as_ptr(route).addr());
        if let Some((_, is_allowed)) = known.get(&address) {
            return *is_allowed;
        }
        if known.len() >= REMEMBERED_MAX {
            known.clear();
        }
        let is_allowed = self.judge(|it| it.route(self.table, route)).is_none();
        known.insert(address, (Arc::clone(route), is_allowed));
        is_allowed
    }

    /// Whether something holds at one address for each different set of rights that the principal can have. False if there are too many.
    fn holds_everywhere(&self, acls: &Acls, principal: &Principal, holds: impl Fn(IpAddr) -> bool) -> bool {
        let mut edges = self.remembered.address_edges.borrow_mut();
        let edges = edges.get_or_insert_with(|| {
            let mut edges = BTreeMap::<_, BTreeSet<_>>::new();
            for (_, acl) in acls.iter().filter(|(_, it)| it.resource_type == ResourceType::Cluster) {
                if let Some(own) = acl.address_edges() {
                    edges.entry(acl.principal.clone()).or_default().extend(own);
                }
            }
            edges
        });
        if !holds(Ipv4Addr::UNSPECIFIED.into()) {
            return false;
        }
        edges.is_empty() || {
            let sets = [edges.get("User:*"), edges.get(&principal.to_string())].into_iter().flatten();
            sets.clone().map(BTreeSet::len).sum::<usize>() <= ADDRESS_EDGES_MAX
                && sets.flatten().copied().chain([Ipv6Addr::UNSPECIFIED.into()]).all(holds)
        }
    }

    #[cold]
    fn note_skipped(&self, route: &OwnedRoute) {
        let Some(left_out) = self.remembered.skip_lines.next(self.shard.effects.clock().now()) else {
            return;
        };
        let (name, cause) = (listing::name(route), self.judge(|it| it.route(self.table, route)));
        tracing::warn!(route = name, cause, left_out, "a message does not take a paused route");
    }
}

impl<E: Effects> Rights for Verdicts<'_, E> {
    fn allows(&self, route: &Arc<OwnedRoute>) -> bool {
        let is_allowed = self.is_allowed(route);
        if !is_allowed {
            self.has_skipped.set(true);
            self.note_skipped(route);
        }
        is_allowed
    }

    fn reaches_unowned(&self, topic: &Name) {
        self.unowned_topics.borrow_mut().push(topic.clone());
    }
}

/// A routing table for stores under ACLs. The default exchange takes a message to a stream only as a dead letter, and only if the owner of
/// that route may write to the topic, because any user can name a queue in a routing key or a header.
pub(crate) struct GuardedCatalog<'a, E: Effects>(pub(crate) Verdicts<'a, E>);

impl<E: Effects> GuardedCatalog<'_, E> {
    fn route_for(
        &self,
        owner: Option<&OwnedRoute>,
        (vhost, message, due_at): (&str, &Message, Option<&str>),
        targets: &mut Vec<Target>,
    ) -> bool {
        let (Self(verdicts), before) = (self, targets.len());
        let exists = verdicts.table.route_stored(Some(verdicts), vhost, message, due_at, targets);
        verdicts.unowned_topics.borrow_mut().clear();
        let is_denied = |target: &mut Target| {
            let Target::Topic(topic) = target else { return false };
            owner.is_none_or(|route| {
                verdicts.judge(|it| it.dead_letters_to(verdicts.table, route, topic)).is_some()
            })
        };
        let has_denied =
            message.parts().0.exchange.is_empty() && targets.extract_if(before.., is_denied).count() > 0;
        if verdicts.has_skipped.take() || has_denied {
            // With no other target the message is kept, as for a missing exchange.
            return targets.len() > before;
        }
        exists
    }
}

impl<E: Effects> Catalog for GuardedCatalog<'_, E> {
    fn version(&self) -> TableVersion {
        self.0.table.version()
    }

    fn queue(&self, id: QueueId) -> Option<QueueInfo> {
        self.0.table.queue(id)
    }

    fn is_durable(&self, id: QueueId) -> bool {
        self.0.table.is_durable(id)
    }

    fn removed_since(&self, version: TableVersion) -> Option<Vec<QueueId>> {
        self.0.table.removed_since(version)
    }

    fn route(&self, vhost: &str, message: &Message, due_at: Option<&str>, targets: &mut Vec<Target>) -> bool {
        self.route_for(None, (vhost, message, due_at), targets)
    }

    fn route_dead_letter(
        &self,
        from: QueueId,
        vhost: &str,
        letter: &Message,
        targets: &mut Vec<Target>,
    ) -> bool {
        let (host, queue) = (self.0.table.vhost(vhost), self.0.table.queue_by_id(from));
        let owner =
            host.zip(queue).and_then(|(host, queue)| host.owned_route(&host.dead_letter_route(queue)?));
        owner.is_none_or(|route| self.0.is_allowed(route))
            && self.route_for(owner.map(|it| &**it), (vhost, letter, None), targets)
    }

    fn is_feed_paused(&self, feed: &FeedKey) -> bool {
        if let Some(queue) = feed.queue {
            return self.0.table.queue_by_id(queue).is_some_and(|queue| self.0.is_queue_feed_paused(queue));
        }
        let topic = Uuid(feed.partition.topic);
        let judged = || self.0.judge(|it| it.delivery(it.image.topic_by_id(topic)?)).is_some();
        *self.0.remembered.deliveries.borrow_mut().entry(topic).or_insert_with(judged)
    }

    fn rights_version(&self) -> u64 {
        self.0.remembered.version.get()
    }

    fn is_denied_to(&self, user: &str, client_id: &str, message: &Message) -> bool {
        let Self(verdicts) = self;
        let (image, principal) = (verdicts.shard.image(), &Principal::user(user));
        let acls = &image.access().acls;
        // No ACL restricts the session of a bridge.
        if client_id.starts_with(relay::Kind::BRIDGE_SESSION_PREFIX) {
            return false;
        }
        let name = &match message.mqtt() {
            Some((envelope, _)) => format!("{MQTT_PREFIX}{}", String::from_utf8_lossy(envelope.topic)),
            None => format!("{MQTT_PREFIX}{}", mqtt_topic(message.parts().0.routing_key)),
        };
        let (operation, resource_type) = (Operation::Read, ResourceType::Cluster);
        let authorizer = verdicts.shard.current.guard.security.authorizer.as_ref();
        // The client may return from any address.
        verdicts.holds_everywhere(acls, principal, |address| {
            let action = Action { principal, address, operation, resource_type, name };
            authorizer.is_some_and(|it| !it.decide_for_client(acls, action, Some(client_id)).is_allowed())
        })
    }

    fn next_session(&self, from: QueueId) -> Option<QueueId> {
        self.0.table.next_session(from)
    }

    fn find(&self, vhost: &str, queue: &str) -> Option<Target> {
        self.0.table.find(vhost, queue).filter(|target| !matches!(target, Target::Topic(_)))
    }
}
