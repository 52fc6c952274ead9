//! Applies records to a table, and keeps its indexes and its memory estimate.
//!
//! A compacted log has gaps. A record may precede the latest record of its virtual host, replace an entry whose tombstone is gone,
//! or refer to an entry that is gone. In the last case a later record removes or repeats it, so it is skipped.

use std::cmp::Reverse;
use std::sync::Arc;

use queue_types::{QueueId, QueueKind, QueueRef, StoreId, TableVersion, Target};

use crate::routes::Route;
use crate::{
    Binding, Destination, Exchange, Key, Name, OwnedRoute, Policy, PolicyKind, Queue, QueueSpec, Record,
    RoutingTable, Vhost, VhostSpec,
};

/// The memory of an entry in all indexes, without its names and arguments.
const VHOST_BYTES: usize = 4096;
const EXCHANGE_BYTES: usize = 512;
const QUEUE_BYTES: usize = 400;
const BINDING_BYTES: usize = 384;
const INDEX_NODE_BYTES: usize = 256;
const POLICY_BYTES: usize = 16 << 10;

/// How many removed queues a table remembers.
const REMOVED_MAX: usize = 64;

fn vhost_bytes(spec: &VhostSpec) -> usize {
    let tags: usize = spec.tags.iter().map(|tag| size_of::<String>() + tag.len()).sum();
    VHOST_BYTES + spec.description.len() + tags
}

fn exchange_bytes(exchange: &Exchange) -> usize {
    EXCHANGE_BYTES + exchange.name.len() + exchange.spec.arguments.heap_bytes()
}

fn queue_bytes(queue: &Queue) -> usize {
    QUEUE_BYTES + queue.name.len() + queue.spec.arguments.heap_bytes()
}

fn binding_bytes(binding: &Binding, index_nodes: usize) -> usize {
    BINDING_BYTES + 2 * binding.key.len() + binding.arguments.heap_bytes() + index_nodes * INDEX_NODE_BYTES
}

fn policy_bytes(policy: &Policy) -> usize {
    POLICY_BYTES + policy.spec.definition.heap_bytes()
}

impl RoutingTable {
    /// Apply one record.
    pub fn apply(&mut self, record: Record) {
        if let Some(route) = OwnedRoute::of(&record) {
            return self.set_maker(route);
        }
        if self.apply_parameter(&record) {
            return;
        }
        match record {
            Record::Version(version) => self.version = version,
            Record::Vhost { vhost, spec } => {
                self.bytes += vhost_bytes(&spec);
                let old = std::mem::replace(&mut self.vhost_mut(&vhost).spec, spec);
                self.bytes -= vhost_bytes(&old);
            }
            Record::Exchange { vhost, name, spec, created, delay_queue } => {
                if let Some(exchange) = Exchange::new(name, spec) {
                    self.add_exchange(&vhost, Exchange { delay_queue, created, ..exchange });
                }
            }
            Record::Bound { vhost, name } => {
                self.change_exchange(&vhost, &name, |exchange| exchange.was_bound = true);
            }
            Record::Queue(queue) => self.add_queue(queue),
            Record::Binding { vhost, binding } => self.add_binding(&vhost, binding),
            Record::Policy { vhost, kind, name, spec } => {
                if let Ok(policy) = Policy::new(kind, name, spec) {
                    self.add_policy(&vhost, policy);
                }
            }
            Record::Remove(Key::Vhost(vhost)) => self.remove_vhost(&vhost),
            Record::Remove(Key::Exchange(vhost, name)) => self.remove_exchange(&vhost, &name),
            Record::Remove(Key::Queue(vhost, name)) => self.remove_queue(&vhost, &name),
            Record::Remove(Key::Binding(vhost, binding)) => self.remove_binding(&vhost, &binding),
            Record::Remove(Key::Policy(vhost, kind, name)) => self.remove_policy(&vhost, kind, &name),
            Record::Subscription(subscription) => Arc::make_mut(&mut self.mqtt).add(subscription),
            Record::Remove(Key::Subscription(key)) => Arc::make_mut(&mut self.mqtt).remove(&key),
            Record::Session { id, epoch } => Arc::make_mut(&mut self.mqtt).set_epoch(id, Some(epoch)),
            Record::Remove(Key::Session(id)) => Arc::make_mut(&mut self.mqtt).set_epoch(id, None),
            Record::SharedQueue { name, queue } => self.set_shared_queue(&name, Some(queue)),
            Record::Remove(Key::SharedQueue(name)) => self.set_shared_queue(&name, None),
            // The mark is removed together with its exchange.
            Record::Remove(Key::Bound(..) | Key::Version) => {}
        }
    }

    /// A virtual host, which is created if it is missing.
    pub(crate) fn vhost_mut(&mut self, name: &Name) -> &mut Vhost {
        if !self.vhosts.contains_key(name) {
            self.bytes += VHOST_BYTES;
            self.vhosts.insert_mut(name.clone(), Vhost::new(name.clone(), VhostSpec::default()));
        }
        self.vhosts.get_mut(name).expect("inserted above")
    }

    fn remove_vhost(&mut self, vhost: &Name) {
        let Some(host) = self.vhost(vhost).cloned() else { return };
        host.bindings().for_each(|binding| self.remove_binding(vhost, binding));
        host.queues().for_each(|queue| self.remove_queue(vhost, &queue.name));
        host.declared_exchanges().for_each(|exchange| self.remove_exchange(vhost, &exchange.name));
        host.policies.iter().for_each(|policy| self.remove_policy(vhost, policy.kind, &policy.name));
        self.bytes -= vhost_bytes(&host.spec) + host.parameters().map(|it| it.bytes()).sum::<usize>();
        self.vhosts.remove_mut(vhost);
    }

    fn add_exchange(&mut self, vhost: &Name, exchange: Exchange) {
        self.remove_exchange(vhost, &exchange.name);
        if let Some(hidden) = exchange.delay_queue {
            self.index_queue(Arc::new(Queue {
                id: hidden.id,
                vhost: vhost.clone(),
                name: exchange.name.clone(),
                spec: QueueSpec::default(),
                kind: QueueKind::Hidden,
                owner: None,
                target: Target::Queue(hidden),
            }));
        }
        self.bytes += exchange_bytes(&exchange);
        self.vhost_mut(vhost).exchanges.insert_mut(exchange.name.clone().into(), exchange);
    }

    fn change_exchange<T>(
        &mut self,
        vhost: &Name,
        name: &Name,
        change: impl FnOnce(&mut Exchange) -> T,
    ) -> Option<T> {
        let exchange = self.vhosts.get_mut(vhost)?.exchanges.get_mut(name.as_bytes())?;
        let result = change(exchange);
        if exchange.was_bound {
            let key = (vhost.clone(), name.clone());
            if exchange.routes.is_empty() {
                self.abandoned.insert_mut(key);
            } else {
                self.abandoned.remove_mut(&key);
            }
        }
        Some(result)
    }

    fn remove_exchange(&mut self, vhost: &Name, name: &Name) {
        let Some((host, exchange)) = self.find_exchange(vhost, name.as_bytes()) else { return };
        let (bytes, hidden) = (exchange_bytes(exchange), exchange.delay_queue);
        let bindings: Vec<_> = host.bindings_of_exchange(name).cloned().collect();
        bindings.iter().for_each(|binding| self.remove_binding(vhost, binding));
        if let Some(hidden) = hidden {
            self.unindex_queue(hidden.id);
        }
        self.bytes -= bytes;
        self.remove_makers(|| Key::Exchange(vhost.clone(), name.clone()), vhost);
        self.abandoned.remove_mut(&(vhost.clone(), name.clone()));
        self.vhost_mut(vhost).exchanges.remove_mut(name.as_bytes());
    }

    fn add_queue(&mut self, queue: Queue) {
        self.remove_queue(&queue.vhost, &queue.name);
        let host = self.vhost_mut(&queue.vhost);
        let queue = Arc::new(Queue { vhost: host.name.clone(), ..queue });
        host.queues.insert_mut(queue.name.clone().into(), Arc::clone(&queue));
        self.index_queue(queue);
    }

    fn remove_queue(&mut self, vhost: &Name, name: &Name) {
        let Some(host) = self.vhost(vhost) else { return };
        let Some(id) = host.queue(name).map(|queue| queue.id) else { return };
        let bindings: Vec<_> = host.bindings_to(&Destination::Queue(name.clone())).cloned().collect();
        bindings.iter().for_each(|binding| self.remove_binding(vhost, binding));
        self.remove_makers(|| Key::Queue(vhost.clone(), name.clone()), vhost);
        self.vhost_mut(vhost).queues.remove_mut(name.as_bytes());
        self.unindex_queue(id);
    }

    fn index_queue(&mut self, queue: Arc<Queue>) {
        self.bytes += queue_bytes(&queue);
        if let Some(owner) = queue.owner {
            self.exclusive.insert_mut((owner, queue.id));
        }
        if let Some(size) = self.store_size_mut(&queue) {
            *size += 1;
        }
        if let Target::Topic(topic) = &queue.target {
            self.streams.insert_mut((topic.clone(), queue.id));
            self.retention_changes += 1;
        }
        if queue.source_topic().is_some() {
            self.topic_queues.insert_mut(queue.id);
        }
        self.queues.insert_mut(queue.id, queue);
    }

    fn unindex_queue(&mut self, id: QueueId) {
        let Some(queue) = self.queues.get(&id).cloned() else { return };
        self.bytes -= queue_bytes(&queue);
        if let Some(owner) = queue.owner {
            self.exclusive.remove_mut(&(owner, id));
        }
        if let Some(size) = self.store_size_mut(&queue) {
            *size -= 1;
        }
        if let Target::Topic(topic) = &queue.target {
            self.streams.remove_mut(&(topic.clone(), id));
        }
        if queue.spec.source_topic().is_some() {
            self.topic_queues.remove_mut(&id);
        }
        self.queues.remove_mut(&id);
        self.note_removed(id);
    }

    fn set_shared_queue(&mut self, name: &Name, queue: Option<QueueRef>) {
        let previous = Arc::make_mut(&mut self.mqtt).set_group_queue(name, queue);
        if let Some(previous) = previous.filter(|_| previous != queue) {
            self.note_removed(previous.id);
        }
    }

    fn note_removed(&mut self, id: QueueId) {
        self.removed.enqueue_mut((self.version, id));
        if self.removed.len() > REMOVED_MAX
            && let Some(&(forgotten, _)) = self.removed.peek()
        {
            self.require_rescan_through(forgotten);
            self.removed.dequeue_mut();
        }
    }

    /// Make [`queue_types::Catalog::removed_since`] return `None` for this version and earlier ones.
    fn require_rescan_through(&mut self, version: TableVersion) {
        self.removed_from = self.removed_from.max(TableVersion(version.0 + 1));
    }

    fn store_size_mut(&mut self, queue: &Queue) -> Option<&mut usize> {
        let Target::Queue(QueueRef { store: StoreId::Shared(store), .. }) = queue.target else { return None };
        let (sizes, store) = (Arc::make_mut(&mut self.store_sizes), usize::from(store));
        sizes.resize(sizes.len().max(store + 1), 0);
        sizes.get_mut(store)
    }

    fn add_binding(&mut self, vhost: &Name, binding: Binding) {
        // The old one may have integers of other widths, and so another key in the log.
        self.remove_binding(vhost, &binding);
        let host = self.vhost_mut(vhost);
        let Some(route) = resolve(host, binding) else { return };
        host.routes.insert_mut(route.clone());
        let nodes = self.change_exchange(vhost, &route.binding.source, |source| source.bind(&route));
        self.bytes += binding_bytes(&route.binding, nodes.unwrap_or(0));
    }

    fn remove_binding(&mut self, vhost: &Name, binding: &Binding) {
        let Some(route) = self.vhost(vhost).and_then(|host| host.routes.get(binding)).cloned() else {
            return;
        };
        self.remove_makers(|| Key::Binding(vhost.clone(), binding.clone()), vhost);
        self.vhost_mut(vhost).routes.remove_mut(binding);
        let nodes = self.change_exchange(vhost, &binding.source, |source| source.unbind(binding));
        self.bytes -= binding_bytes(&route.binding, nodes.unwrap_or(0));
    }

    fn add_policy(&mut self, vhost: &Name, policy: Policy) {
        self.remove_policy(vhost, policy.kind, &policy.name);
        self.bytes += policy_bytes(&policy);
        self.retention_changes += 1;
        let policies = Arc::make_mut(&mut self.vhost_mut(vhost).policies);
        let rank = |policy: &Policy| (Reverse(policy.spec.priority), policy.name.clone());
        policies.insert(policies.partition_point(|other| rank(other) < rank(&policy)), Arc::new(policy));
        self.require_rescan_through(self.version);
    }

    fn remove_policy(&mut self, vhost: &Name, kind: PolicyKind, name: &Name) {
        let Some(policy) = self.vhost(vhost).and_then(|host| host.policy(kind, name)) else { return };
        self.bytes -= policy_bytes(policy);
        self.remove_makers(|| Key::Policy(vhost.clone(), kind, name.clone()), vhost);
        self.retention_changes += 1;
        Arc::make_mut(&mut self.vhost_mut(vhost).policies).retain(|it| it.kind != kind || it.name != *name);
        self.require_rescan_through(self.version);
    }
}

/// The route of a binding, which shares the names of its ends. `None` if an end is missing.
fn resolve(host: &Vhost, binding: Binding) -> Option<Route> {
    let source = host.exchange(&binding.source)?.name.clone();
    let (destination, target) = match &binding.destination {
        Destination::Queue(name) => {
            let queue = host.queue(name)?;
            (Destination::Queue(queue.name.clone()), Some(queue.target.clone()))
        }
        Destination::Exchange(name) => (Destination::Exchange(host.exchange(name)?.name.clone()), None),
    };
    Some(Route::new(Binding { destination, source, ..binding }, target))
}
