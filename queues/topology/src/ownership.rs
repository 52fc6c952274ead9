//! Routes and the users who made them. A route moves messages without a client: a binding, a dead-letter or alternate exchange, a feed.
//!
//! [`Record`] cannot gain a variant. So the makers of a route are stored as a policy with a reserved scope, which earlier releases skip.

use std::net::IpAddr;
use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD_NO_PAD as BASE64;
use queue_types::{Table, Value};
use serde::{Deserialize, Serialize};

use crate::decide::Draft;
use crate::exchange::ALTERNATE;
use crate::{
    Binding, Change, Key, Name, Owner, PolicyKind, PolicySpec, Queue, Record, RoutingTable, Vhost, decode,
    encode,
};

/// The `apply_to` of a record that holds a maker. No policy can have it.
const SCOPE: &str = "route-maker";
/// Keeps the keys of makers apart from those of policies, which cannot have such a name.
pub(crate) const NAME_PREFIX: &str = "\0";

const DEAD_LETTER_ARGUMENT: &str = "x-dead-letter-exchange";
const DEAD_LETTER_POLICY: &str = "dead-letter-exchange";

/// The most makers of one route. It bounds the changes that many users cause by declaring the same route.
pub const MAKERS_MAX: usize = 8;

/// The memory of an entry, without its names and arguments.
const OWNED_ROUTE_BYTES: usize = 288;

/// The user who made a route.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Maker {
    /// Its name.
    pub user: Name,
    /// Where it was connected from, because an ACL may name addresses.
    pub address: IpAddr,
    /// Whether it had a stored password, so that it can be deleted.
    pub is_stored: bool,
}

/// Who asks for a change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Author {
    /// It becomes the maker of the routes that the change adds.
    pub maker: Maker,
    /// If it also joins the makers of the routes that the change only repeats: those among them whom it replaces.
    pub replaces: Option<Vec<Name>>,
}

/// A route within a virtual host. It is stored, so new variants go at the end.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum RouteId {
    /// A binding.
    Binding(Binding),
    /// The dead-letter exchange in the arguments of this queue.
    DeadLetters(Name),
    /// The topic that this queue reads.
    Feed(Name),
    /// The alternate exchange in the arguments of this exchange.
    Alternate(Name),
    /// The dead-letter exchange and the alternate exchange of this policy.
    Policy(Name),
}

/// A route whose makers are known. What it needs never changes, so a verdict on it holds until the rights do change.
#[derive(Debug)]
#[non_exhaustive]
pub struct OwnedRoute {
    /// Its virtual host.
    pub vhost: Name,
    /// Which route it is.
    pub id: RouteId,
    /// Who made or repeated it, in that order. There is at least one.
    pub makers: Vec<Maker>,
}

/// Applies the rights of users while a message is routed.
pub trait Rights {
    /// Whether a maker of a route still has the rights for it. Otherwise the message does not take it.
    fn allows(&self, route: &Arc<OwnedRoute>) -> bool;

    /// The message has reached the topic of a stream through the default exchange, or through a binding without a maker.
    fn reaches_unowned(&self, topic: &Name);
}

impl Maker {
    /// The user with this name.
    #[must_use]
    pub const fn new(user: Name, address: IpAddr, is_stored: bool) -> Self {
        Self { user, address, is_stored }
    }
}

impl Author {
    /// A user who asks for a change.
    #[must_use]
    pub const fn new(maker: Maker, replaces: Option<Vec<Name>>) -> Self {
        Self { maker, replaces }
    }
}

impl Change {
    /// The routes that this change makes or repeats, each with its virtual host.
    #[must_use]
    pub fn routes(&self) -> Vec<(Name, RouteId)> {
        let (vhost, ids) = match self {
            Self::Bind { vhost, binding, .. } => (vhost, vec![RouteId::Binding(binding.clone())]),
            Self::DeclareQueue { vhost, name, spec, .. } => {
                let dead_letters =
                    spec.arguments.get(DEAD_LETTER_ARGUMENT).map(|_| RouteId::DeadLetters(name.clone()));
                let feed = spec.source_topic().map(|_| RouteId::Feed(name.clone()));
                (vhost, dead_letters.into_iter().chain(feed).collect())
            }
            Self::DeclareExchange { vhost, name, spec } if spec.arguments.get(ALTERNATE).is_some() => {
                (vhost, vec![RouteId::Alternate(name.clone())])
            }
            Self::PutPolicy { vhost, kind: PolicyKind::User, name, spec } if has_target(spec) => {
                (vhost, vec![RouteId::Policy(name.clone())])
            }
            _ => return Vec::new(),
        };
        ids.into_iter().map(|id| (vhost.clone(), id)).collect()
    }
}

fn has_target(policy: &PolicySpec) -> bool {
    [DEAD_LETTER_POLICY, ALTERNATE].iter().any(|key| policy.definition.get(key).is_some())
}

impl Vhost {
    /// The route with its maker, unless it has none.
    #[must_use]
    pub fn owned_route(&self, id: &RouteId) -> Option<&Arc<OwnedRoute>> {
        self.owned.get(id)
    }

    /// The routes that have a maker.
    pub fn owned_routes(&self) -> impl Iterator<Item = &Arc<OwnedRoute>> {
        self.owned.values()
    }

    /// All routes. It visits every queue and exchange.
    pub fn route_ids(&self) -> impl Iterator<Item = RouteId> {
        let of_queues = self
            .queues()
            .flat_map(|it| [RouteId::DeadLetters(it.name.clone()), RouteId::Feed(it.name.clone())]);
        let of_exchanges = self.exchanges().map(|it| RouteId::Alternate(it.name.clone()));
        let of_policies = self.policies(PolicyKind::User).map(|it| RouteId::Policy(it.name.clone()));
        let others = of_queues.chain(of_exchanges).chain(of_policies).filter(|id| self.has_route(id));
        self.bindings().cloned().map(RouteId::Binding).chain(others)
    }

    /// The route by which the dead letters of a queue leave it, if it has one.
    #[must_use]
    pub fn dead_letter_route(&self, queue: &Queue) -> Option<RouteId> {
        if queue.spec.arguments.get(DEAD_LETTER_ARGUMENT).is_some() {
            return Some(RouteId::DeadLetters(queue.name.clone()));
        }
        let policy = self.queue_policy(PolicyKind::User, queue)?;
        policy.spec.definition.get(DEAD_LETTER_POLICY).map(|_| RouteId::Policy(policy.name.clone()))
    }

    /// The exchanges to which a route other than a binding sends messages.
    #[must_use]
    pub fn exchanges_of(&self, id: &RouteId) -> Vec<&str> {
        let values = match id {
            RouteId::DeadLetters(name) => {
                vec![self.queue(name).and_then(|it| it.spec.arguments.get(DEAD_LETTER_ARGUMENT))]
            }
            RouteId::Alternate(name) => {
                vec![self.exchange(name).and_then(|it| it.spec.arguments.get(ALTERNATE))]
            }
            RouteId::Policy(name) => {
                let policy = self.policy(PolicyKind::User, name);
                [DEAD_LETTER_POLICY, ALTERNATE].map(|key| policy?.spec.definition.get(key)).into()
            }
            RouteId::Binding(_) | RouteId::Feed(_) => Vec::new(),
        };
        values.into_iter().flatten().filter_map(Value::as_str).collect()
    }

    pub(crate) fn has_route(&self, id: &RouteId) -> bool {
        match id {
            RouteId::Binding(binding) => self.routes.contains(binding),
            RouteId::Feed(name) => self.queue(name).is_some_and(|it| it.source_topic().is_some()),
            other => !self.exchanges_of(other).is_empty(),
        }
    }

    /// The connection with which a route ends.
    pub(crate) fn connection_of(&self, id: &RouteId) -> Option<Owner> {
        match id {
            RouteId::Binding(binding) => self.owner_of(binding),
            RouteId::DeadLetters(name) | RouteId::Feed(name) => self.queue(name)?.owner,
            RouteId::Alternate(_) | RouteId::Policy(_) => None,
        }
    }
}

impl OwnedRoute {
    /// The record that stores it.
    pub(crate) fn record(&self) -> Record {
        let pattern = BASE64.encode(encode(&self.makers));
        let spec = PolicySpec { pattern, apply_to: SCOPE.to_owned(), priority: 0, definition: Table::new() };
        Record::Policy { vhost: self.vhost.clone(), kind: PolicyKind::Operator, name: self.name(), spec }
    }

    /// What a record stores, if it is that of a maker.
    pub(crate) fn of(record: &Record) -> Option<Self> {
        let Record::Policy { vhost, name, spec, .. } = record else { return None };
        let name = name.strip_prefix(NAME_PREFIX).filter(|_| spec.apply_to == SCOPE)?;
        let (id, makers) =
            (decode(&BASE64.decode(name).ok()?).ok()?, decode(&BASE64.decode(&spec.pattern).ok()?).ok()?);
        Some(Self { vhost: vhost.clone(), id, makers })
    }

    fn name(&self) -> Name {
        format!("{NAME_PREFIX}{}", BASE64.encode(encode(&self.id))).into()
    }

    fn bytes(&self) -> usize {
        let own =
            if let RouteId::Binding(binding) = &self.id { 2 * binding.arguments.heap_bytes() } else { 0 };
        OWNED_ROUTE_BYTES
            + self.makers.iter().map(|it| size_of::<Maker>() + it.user.len()).sum::<usize>()
            + own
    }
}

/// The routes that end with the entry of this key.
fn routes_of(key: &Key) -> Option<(&Name, Vec<RouteId>)> {
    Some(match key {
        Key::Binding(vhost, binding) => (vhost, vec![RouteId::Binding(binding.clone())]),
        Key::Queue(vhost, name) => {
            (vhost, vec![RouteId::DeadLetters(name.clone()), RouteId::Feed(name.clone())])
        }
        Key::Exchange(vhost, name) => (vhost, vec![RouteId::Alternate(name.clone())]),
        Key::Policy(vhost, PolicyKind::User, name) => (vhost, vec![RouteId::Policy(name.clone())]),
        _ => return None,
    })
}

impl RoutingTable {
    /// Give a route its maker. A compacted log may have the maker of a route that is gone.
    pub(crate) fn set_maker(&mut self, route: OwnedRoute) {
        let Some(host) = self.vhosts.get_mut(&route.vhost).filter(|host| host.has_route(&route.id)) else {
            return;
        };
        let binding =
            if let RouteId::Binding(binding) = &route.id { host.routes.get(binding).cloned() } else { None };
        // The stored binding shares its names, and decides the key in the log.
        let id = binding.as_ref().map_or(route.id, |it| RouteId::Binding(it.binding.clone()));
        let route = Arc::new(OwnedRoute { vhost: host.name.clone(), id, makers: route.makers });
        self.bytes = self.bytes + route.bytes() - host.owned.get(&route.id).map_or(0, |old| old.bytes());
        host.owned.insert_mut(route.id.clone(), Arc::clone(&route));
        if let Some(old) = binding {
            let new = old.owned_by(route);
            host.routes.insert_mut(new.clone());
            if let Some(source) = host.exchanges.get_mut(new.binding.source.as_bytes()) {
                source.unbind(&new.binding);
                source.bind(&new);
            }
        }
    }

    /// Forget the makers of the routes that end with an entry.
    pub(crate) fn remove_makers(&mut self, key: impl FnOnce() -> Key, vhost: &Name) {
        if self.vhost(vhost).is_none_or(|host| host.owned.is_empty()) {
            return;
        }
        for route in self.owned_with(&key()) {
            self.bytes -= route.bytes();
            self.vhosts.get_mut(vhost).map(|host| host.owned.remove_mut(&route.id));
        }
    }

    fn owned_with(&self, key: &Key) -> Vec<Arc<OwnedRoute>> {
        let Some((host, ids)) = routes_of(key).and_then(|(vhost, ids)| Some((self.vhost(vhost)?, ids)))
        else {
            return Vec::new();
        };
        ids.iter().filter_map(|id| host.owned.get(id)).cloned().collect()
    }

    /// The tombstones of the makers that a record makes obsolete, by removing their entry or replacing their policy.
    pub(crate) fn obsolete_makers(&self, record: &Record) -> Vec<Record> {
        let key = match record {
            Record::Remove(_) | Record::Policy { .. } => record.key(),
            _ => return Vec::new(),
        };
        self.owned_with(&key).iter().map(|route| Record::Remove(route.record().key())).collect()
    }
}

impl Draft<'_> {
    /// Record the author of a change as a maker of its routes. The records join the change's own batch.
    pub(crate) fn record_author(&mut self, change: &Change, author: &Author) {
        let is_new = self.has_changes();
        for (vhost, id) in change.routes() {
            let Some(host) = self.table().vhost(&vhost).filter(|host| host.has_route(&id)) else { continue };
            let route = match (host.owned.get(&id), &author.replaces) {
                (None, _) if is_new => OwnedRoute { vhost, id, makers: vec![author.maker.clone()] },
                (Some(old), Some(replaced)) if !old.makers.contains(&author.maker) => {
                    let stays = |it: &&Maker| it.user != author.maker.user && !replaced.contains(&it.user);
                    let makers = old.makers.iter().filter(stays).chain([&author.maker]).take(MAKERS_MAX);
                    OwnedRoute { vhost, id: old.id.clone(), makers: makers.cloned().collect() }
                }
                _ => continue,
            };
            let is_logged = host.connection_of(&route.id).is_none();
            self.extend([route.record()], is_logged);
        }
    }
}
