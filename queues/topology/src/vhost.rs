//! The contents of one virtual host.

use std::sync::Arc;

use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};

use crate::hashing::{Map, new_map};
use crate::limit::Limits;
use crate::routes::Route;
use crate::{
    Binding, Destination, Exchange, ExchangeSpec, Name, OwnedRoute, Owner, Parameter, Policy, Queue, RouteId,
    VhostSpec,
};

/// The exchanges that every virtual host has without a record: name, type, and whether it is internal.
const PREDECLARED: [(&str, &str, bool); 7] = [
    ("", "direct", false),
    ("amq.direct", "direct", false),
    ("amq.fanout", "fanout", false),
    ("amq.headers", "headers", false),
    ("amq.match", "headers", false),
    ("amq.rabbitmq.trace", "topic", true),
    ("amq.topic", "topic", false),
];

/// A virtual host. Its iterators have no particular order.
#[derive(Debug, Clone)]
pub struct Vhost {
    /// Its name.
    pub name: Name,
    /// Its properties.
    pub spec: Arc<VhostSpec>,
    /// The keys are bytes, so that routing need not validate UTF-8.
    pub(crate) exchanges: Map<Arc<[u8]>, Exchange>,
    pub(crate) queues: Map<Arc<[u8]>, Arc<Queue>>,
    pub(crate) routes: RedBlackTreeSetSync<Route>,
    /// Highest priority first, then by name.
    pub(crate) policies: Arc<Vec<Arc<Policy>>>,
    pub(crate) owned: RedBlackTreeMapSync<RouteId, Arc<OwnedRoute>>,
    /// By their stored names.
    pub(crate) parameters: RedBlackTreeMapSync<Name, Arc<Parameter>>,
    pub(crate) limits: Limits,
}

impl Vhost {
    pub(crate) fn new(name: Name, spec: VhostSpec) -> Self {
        let mut exchanges = new_map();
        for (name, kind, internal) in PREDECLARED {
            let spec = ExchangeSpec { kind: kind.into(), durable: true, internal, ..ExchangeSpec::default() };
            let exchange = Exchange::new(name.into(), Arc::new(spec)).expect("these types are known");
            exchanges.insert_mut(exchange.name.clone().into(), exchange);
        }
        let (queues, routes) = (new_map(), RedBlackTreeSetSync::new_sync());
        let (policies, owned) = (Arc::default(), RedBlackTreeMapSync::new_sync());
        let (parameters, limits) = (RedBlackTreeMapSync::new_sync(), Limits::default());
        Self { name, spec: Arc::new(spec), exchanges, queues, routes, policies, owned, parameters, limits }
    }

    /// The exchange with this name.
    #[must_use]
    pub fn exchange(&self, name: &str) -> Option<&Exchange> {
        self.exchanges.get(name.as_bytes())
    }

    /// All exchanges, including the predeclared ones.
    pub fn exchanges(&self) -> impl Iterator<Item = &Exchange> {
        self.exchanges.values()
    }

    pub(crate) fn declared_exchanges(&self) -> impl Iterator<Item = &Exchange> {
        self.exchanges().filter(|exchange| PREDECLARED.iter().all(|(name, ..)| **name != *exchange.name))
    }

    /// The number of exchanges.
    #[must_use]
    pub fn exchange_count(&self) -> usize {
        self.exchanges.size()
    }

    /// The queue or stream with this name.
    #[must_use]
    pub fn queue(&self, name: &str) -> Option<&Arc<Queue>> {
        self.queues.get(name.as_bytes())
    }

    /// All queues and streams.
    pub fn queues(&self) -> impl Iterator<Item = &Arc<Queue>> {
        self.queues.values()
    }

    /// The number of queues and streams.
    #[must_use]
    pub fn queue_count(&self) -> usize {
        self.queues.size()
    }

    /// All bindings, except the implicit ones of the default exchange.
    pub fn bindings(&self) -> impl Iterator<Item = &Binding> {
        self.routes.iter().map(|route| &route.binding)
    }

    /// The number of those bindings.
    #[must_use]
    pub fn binding_count(&self) -> usize {
        self.routes.size()
    }

    /// The bindings with this source.
    pub fn bindings_from<'a>(&'a self, exchange: &str) -> impl Iterator<Item = &'a Binding> + use<'a> {
        self.exchange(exchange).into_iter().flat_map(|it| it.routes.iter()).map(|route| &route.binding)
    }

    /// The bindings with this destination.
    pub fn bindings_to<'a>(
        &'a self,
        destination: &Destination,
    ) -> impl Iterator<Item = &'a Binding> + use<'a> {
        let destination = destination.clone();
        let routes = self.routes.range::<Binding, _>(Binding::before(&destination)..);
        routes.map(|route| &route.binding).take_while(move |binding| binding.destination == destination)
    }

    /// The bindings that have this exchange at either end. One from the exchange to itself comes twice.
    pub(crate) fn bindings_of_exchange<'a>(
        &'a self,
        name: &Name,
    ) -> impl Iterator<Item = &'a Binding> + use<'a> {
        self.bindings_to(&Destination::Exchange(name.clone())).chain(self.bindings_from(name))
    }

    /// The connection that owns the destination of a binding.
    pub(crate) fn owner_of(&self, binding: &Binding) -> Option<Owner> {
        match &binding.destination {
            Destination::Queue(name) => self.queue(name)?.owner,
            Destination::Exchange(_) => None,
        }
    }
}
