//! Turns a change into records.
//!
//! A large deletion takes several decisions. Each removes dependent entries first, so every table in between is consistent.

use std::sync::Arc;

use queue_types::{QueueId, QueueKind, QueueRef, StoreId, TableVersion, Target};

use crate::error::Resource;
use crate::exchange::DELAYED;
use crate::record::Slice;
use crate::{
    Applied, Author, Binding, Change, Destination, Error, ErrorKind, ExchangeSpec, Key, Name, Naming, Owner,
    Policy, PolicyKind, PolicySpec, Queue, QueueSpec, Record, RoutingTable, Vhost, VhostSpec, checks, names,
    queue_arguments,
};

/// The most policies of both kinds in one virtual host.
const POLICIES_MAX: usize = 1024;

/// What the cluster can hold.
#[derive(Debug, Clone, Copy, Default)]
pub struct Capacity {
    /// The number of shared stores.
    pub stores: u16,
    /// The limit on [`RoutingTable::bytes`].
    pub bytes_max: usize,
}

/// The effect of a change.
#[derive(Debug)]
pub struct Decision {
    /// The table after the records.
    pub table: RoutingTable,
    /// All records, ending with the new version. Empty if nothing changes.
    pub records: Vec<Record>,
    /// The records for the log, to be appended as one batch. They leave out exclusive queues and their bindings.
    pub logged: Vec<Record>,
    /// The result, or `None` if the change must be decided again to continue.
    pub applied: Option<Applied>,
}

/// Decide a change, or its next part.
///
/// # Errors
/// The change is invalid, or the table would grow beyond its memory limit.
pub fn decide(table: &RoutingTable, change: &Change, capacity: Capacity) -> Result<Decision, Error> {
    decide_for(table, change, None, capacity)
}

/// The same, and record the `author` as the maker of the change's routes.
pub(crate) fn decide_for(
    table: &RoutingTable,
    change: &Change,
    author: Option<&Author>,
    capacity: Capacity,
) -> Result<Decision, Error> {
    let mut draft = Draft::new(table, Some(capacity));
    let applied = draft.run(change)?;
    if let Some(author) = author.filter(|_| applied.is_some()) {
        draft.record_author(change, author);
    }
    let Draft { changed, slice: Slice { mut records, .. }, mut logged, ids_taken, .. } = draft;
    let Some(mut next) = changed else {
        return Ok(Decision { table: table.clone(), records, logged, applied });
    };
    // Subscriptions of many clients share a change, so they are refused one by one.
    if next.bytes() > table.bytes().max(capacity.bytes_max) && !matches!(change, Change::Subscriptions { .. })
    {
        let text = format!(
            "topology memory limit of {} bytes reached: delete queues or bindings, or raise millrace.memory.per.shard.bytes",
            capacity.bytes_max
        );
        return Err(Error::new(ErrorKind::ResourceError, text));
    }
    next.version = TableVersion(table.version.0 + ids_taken.max(1));
    records.push(Record::Version(next.version));
    if !logged.is_empty() {
        logged.push(Record::Version(next.version));
    }
    Ok(Decision { table: next, records, logged, applied })
}

/// Validate a change, and return its result if it needs no records.
///
/// # Errors
/// The change is invalid.
pub fn precheck(table: &RoutingTable, change: &Change) -> Result<Option<Applied>, Error> {
    Draft::new(table, None).run(change)
}

/// Why a decision ends early.
pub(crate) enum Stop {
    Refused(Error),
    Full,
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Self::Refused(error)
    }
}

pub(crate) type Step = Result<(), Stop>;

/// A decision in progress.
pub(crate) struct Draft<'a> {
    pub(crate) before: &'a RoutingTable,
    /// The table with the records so far, if there are any.
    changed: Option<RoutingTable>,
    /// Without it, the draft stops before its first record.
    pub(crate) capacity: Option<Capacity>,
    slice: Slice,
    ids_taken: u64,
    logged: Vec<Record>,
    queue: Option<(QueueId, Target)>,
}

impl<'a> Draft<'a> {
    fn new(before: &'a RoutingTable, capacity: Option<Capacity>) -> Self {
        Self {
            before,
            changed: None,
            capacity,
            slice: Slice::default(),

            ids_taken: 0,
            logged: Vec::new(),
            queue: None,
        }
    }

    pub(crate) fn table(&self) -> &RoutingTable {
        self.changed.as_ref().unwrap_or(self.before)
    }

    /// An id for one of several new queues. The next table's version is above all of them.
    pub(crate) const fn take_queue_id(&mut self) -> QueueId {
        self.ids_taken += 1;
        QueueId(self.before.version.0 + self.ids_taken - 1)
    }

    /// Add records that must be in the same batch. Those of an exclusive `owner` are not logged.
    pub(crate) fn push(&mut self, records: impl IntoIterator<Item = Record>, owner: Option<Owner>) -> Step {
        self.add(records, owner.is_none())
    }

    pub(crate) fn add(&mut self, records: impl IntoIterator<Item = Record>, is_logged: bool) -> Step {
        if self.capacity.is_none() || self.slice.is_full() {
            return Err(Stop::Full);
        }
        self.extend(records, is_logged);
        Ok(())
    }

    /// Add records even if the slice is full.
    pub(crate) fn extend(&mut self, records: impl IntoIterator<Item = Record>, is_logged: bool) {
        for record in records {
            // Applying a record also removes these makers, so only the log needs their tombstones.
            let obsolete = if is_logged { self.table().obsolete_makers(&record) } else { Vec::new() };
            self.logged.extend(obsolete.into_iter().chain(is_logged.then(|| record.clone())));
            self.changed.get_or_insert_with(|| self.before.clone()).apply(record.clone());
            self.slice.push(record);
        }
    }

    pub(crate) const fn has_changes(&self) -> bool {
        self.changed.is_some()
    }

    fn run(&mut self, change: &Change) -> Result<Option<Applied>, Error> {
        match self.change(change) {
            Ok(()) => Ok(Some(Applied { changed: self.changed.is_some(), queue: self.queue.take() })),
            Err(Stop::Full) => Ok(None),
            Err(Stop::Refused(error)) => Err(error),
        }
    }

    fn change(&mut self, change: &Change) -> Step {
        let before = self.before;
        let host = |name: &Name| before.existing_vhost(name);
        if let Some((vhost, component, name, value)) = change.parameter() {
            return self.set_parameter(host(vhost)?, component, name, value);
        }
        match change {
            Change::PutVhost { vhost, spec } => self.put_vhost(vhost, spec),
            Change::DeleteVhost { vhost } => {
                before.vhost(vhost).map_or(Ok(()), |host| self.delete_vhost(host))
            }
            Change::DeclareExchange { vhost, name, spec } => self.declare_exchange(host(vhost)?, name, spec),
            Change::DeleteExchange { vhost, name, if_unused } => {
                self.delete_exchange(host(vhost)?, name, *if_unused)
            }
            Change::DeclareQueue { vhost, name, spec, by, naming } => {
                self.declare_queue(host(vhost)?, name, spec, *by, *naming)
            }
            Change::RemoveQueue { id } => self.remove_queues(before.queue_by_id(*id)),
            Change::Release { owner } => self.remove_queues(before.queues_of(*owner)),
            Change::CleanUp { lost } => {
                self.remove_queues(lost.iter().flat_map(|it| before.queues_of_gateway(*it)))?;
                self.remove_subscriptions_of(lost)
            }
            Change::Subscriptions { edits } => self.edit_subscriptions(edits),
            Change::EndSessions { sessions } => self.end_sessions(sessions),
            Change::Bind { vhost, binding, by } => self.bind(host(vhost)?, binding, *by),
            Change::Unbind { vhost, binding, by } => self.unbind(host(vhost)?, binding, *by),
            Change::PutPolicy { vhost, kind, name, spec } => self.put_policy(host(vhost)?, *kind, name, spec),
            Change::DeletePolicy { vhost, kind, name } => {
                host(vhost)?.policy(*kind, name).map_or(Ok(()), |policy| self.remove_policy(vhost, policy))
            }
        }
    }

    fn put_vhost(&mut self, vhost: &Name, spec: &VhostSpec) -> Step {
        checks::check_name("vhost", vhost)?;
        checks::check_size("vhost", spec)?;
        let mut spec = spec.clone();
        // RabbitMQ exports a missing default as this word.
        spec.default_queue_type.take_if(|kind| kind == "undefined");
        if let Some(kind) = &spec.default_queue_type
            && queue_arguments::parse_kind(kind).is_none()
        {
            return Err(Error::precondition(format!("unsupported queue type '{kind}'")).into());
        }
        if self.before.vhost(vhost).is_some_and(|host| *host.spec == spec) {
            return Ok(());
        }
        self.push([Record::Vhost { vhost: vhost.clone(), spec: Arc::new(spec) }], None)
    }

    fn delete_vhost(&mut self, host: &Vhost) -> Step {
        host.parameters().try_for_each(|it| self.set_parameter(host, &it.component, &it.name, None))?;
        self.remove_bindings(&host.name, host.bindings())?;
        self.remove_queues(host.queues())?;
        host.declared_exchanges().try_for_each(|exchange| self.remove_exchange(host, &exchange.name))?;
        host.policies.iter().try_for_each(|policy| self.remove_policy(&host.name, policy))?;
        self.push([Record::Remove(Key::Vhost(host.name.clone()))], None)
    }

    fn declare_exchange(&mut self, host: &Vhost, name: &Name, spec: &ExchangeSpec) -> Step {
        let exchange = Resource::exchange(&host.name, name);
        checks::check_exchange_type(spec)?;
        checks::check_not_default(name)?;
        if let Some(current) = host.exchange(name) {
            return Ok(checks::check_same_exchange(exchange, spec, &current.spec)?);
        }
        checks::check_new_exchange(exchange, spec)?;
        let record = Record::Exchange {
            vhost: host.name.clone(),
            name: name.clone(),
            spec: Arc::new(spec.clone()),
            created: self.before.version,
            delay_queue: (spec.kind == DELAYED).then(|| self.place_queue(None)),
        };
        self.push([record], None)
    }

    fn delete_exchange(&mut self, host: &Vhost, name: &Name, if_unused: bool) -> Step {
        let exchange = Resource::exchange(&host.name, name);
        checks::check_not_default(name)?;
        if name.starts_with(names::RESERVED_PREFIX) {
            return Err(Error::refused(format!("deletion of system {exchange} not allowed")).into());
        }
        if if_unused && host.bindings_from(name).next().is_some() {
            return Err(Error::precondition(format!("{exchange} in use")).into());
        }
        self.remove_exchange(host, name)?;
        self.remove_abandoned()
    }

    fn remove_exchange(&mut self, host: &Vhost, name: &Name) -> Step {
        let Some((_, exchange)) = self.table().find_exchange(&host.name, name.as_bytes()) else {
            return Ok(());
        };
        let mark = exchange.was_bound.then(|| Key::Bound(host.name.clone(), name.clone()));
        self.remove_bindings(&host.name, host.bindings_of_exchange(name))?;
        self.push(
            mark.into_iter().chain([Key::Exchange(host.name.clone(), name.clone())]).map(Record::Remove),
            None,
        )
    }

    /// Removing one auto-delete exchange can abandon the next.
    fn remove_abandoned(&mut self) -> Step {
        while let Some((vhost, name)) = self.table().abandoned.first().cloned() {
            self.remove_exchange(self.before.existing_vhost(&vhost)?, &name)?;
        }
        Ok(())
    }

    /// A new queue goes to its owner's store, or to the shared store with the fewest queues.
    fn place_queue(&self, owner: Option<Owner>) -> QueueRef {
        let size = |store: &u16| self.before.store_sizes.get(usize::from(*store)).copied().unwrap_or(0);
        let store = match owner {
            Some(owner) => StoreId::Local(owner.gateway),
            None => {
                StoreId::Shared((0..self.capacity.unwrap_or_default().stores).min_by_key(size).unwrap_or(0))
            }
        };
        QueueRef { store, id: QueueId(self.before.version.0) }
    }

    fn declare_queue(
        &mut self,
        host: &Vhost,
        name: &Name,
        spec: &QueueSpec,
        by: Option<Owner>,
        naming: Naming,
    ) -> Step {
        let owner = by.filter(|_| spec.exclusive);
        if naming == Naming::Client {
            checks::check_unreserved(Resource::queue(&host.name, name))?;
        }
        if spec.exclusive && owner.is_none() {
            return Err(Error::precondition("only a connection can declare an exclusive queue").into());
        }
        if let Some(current) = host.queue(name) {
            if current.owner != owner {
                return Err(Error::locked(&host.name, name).into());
            }
            self.queue = Some((current.id, current.target.clone()));
            return Ok(queue_arguments::check_equivalent(host, current, spec)?);
        }
        let kind = queue_arguments::check_new(host, name, spec)?;
        if naming == Naming::Server {
            queue_arguments::check_server_named(kind)?;
        }
        host.check_queue_limit(name)?;
        let place = self.place_queue(owner);
        let target = match kind {
            QueueKind::Stream => self.unused_topic(&host.name, name)?,
            _ => Target::Queue(place),
        };
        self.queue = Some((place.id, target.clone()));
        let spec = QueueSpec { durable: spec.durable && !spec.exclusive, ..spec.clone() };
        let queue =
            Queue { id: place.id, vhost: host.name.clone(), name: name.clone(), spec, kind, owner, target };
        self.push([Record::Queue(queue)], owner)
    }

    /// The topic for a new stream. Two streams must not share one, because each could read and delete the messages of the other.
    fn unused_topic(&self, vhost: &str, name: &str) -> Result<Target, Error> {
        let topic = names::stream_topic(vhost, name);
        if self.before.stream_of(&topic).is_some() {
            return Err(Error::precondition(format!("another stream already uses the topic '{topic}'")));
        }
        Ok(Target::Topic(topic))
    }

    fn remove_queues<'q>(&mut self, queues: impl IntoIterator<Item = &'q Arc<Queue>>) -> Step {
        for queue in queues {
            let host = self.before.existing_vhost(&queue.vhost)?;
            self.remove_bindings(&host.name, host.bindings_to(&Destination::Queue(queue.name.clone())))?;
            self.push([Record::Remove(Key::Queue(host.name.clone(), queue.name.clone()))], queue.owner)?;
        }
        self.remove_abandoned()
    }

    fn bind(&mut self, host: &Vhost, binding: &Binding, by: Option<Owner>) -> Step {
        check_ends(binding)?;
        let exchange = |name: &Name| host.exchange(name).ok_or_else(|| Error::no_exchange(&host.name, name));
        let source = exchange(&binding.source)?;
        let owner = match &binding.destination {
            Destination::Queue(name) => self.before.access_queue(&host.name, name, by)?.owner,
            Destination::Exchange(name) => exchange(name).map(|_| None)?,
        };
        checks::check_binding(source, binding)?;
        if host.routes.contains(binding) {
            return Ok(());
        }
        if source.spec.auto_delete && !source.was_bound {
            self.push([Record::Bound { vhost: host.name.clone(), name: source.name.clone() }], None)?;
        }
        self.push([Record::Binding { vhost: host.name.clone(), binding: binding.clone() }], owner)
    }

    fn unbind(&mut self, host: &Vhost, binding: &Binding, by: Option<Owner>) -> Step {
        check_ends(binding)?;
        if let Destination::Queue(name) = &binding.destination
            && host.routes.contains(binding)
        {
            self.before.access_queue(&host.name, name, by)?;
        }
        self.remove_bindings(&host.name, [binding])?;
        self.remove_abandoned()
    }

    /// Remove those of the bindings that still exist.
    fn remove_bindings<'b>(&mut self, vhost: &Name, bindings: impl IntoIterator<Item = &'b Binding>) -> Step {
        for binding in bindings {
            let host = self.table().existing_vhost(vhost)?;
            // The tombstone needs the stored form: an equal binding may have integers of other widths.
            if let Some(stored) = host.routes.get(binding) {
                let (key, owner) =
                    (Key::Binding(vhost.clone(), stored.binding.clone()), host.owner_of(binding));
                self.push([Record::Remove(key)], owner)?;
            }
        }
        Ok(())
    }

    fn put_policy(&mut self, host: &Vhost, kind: PolicyKind, name: &Name, spec: &PolicySpec) -> Step {
        let Policy { name, spec, .. } = Policy::new(kind, name.clone(), spec.clone())?;
        match host.policy(kind, &name) {
            Some(current) if current.spec == spec => Ok(()),
            None if host.policies.len() >= POLICIES_MAX => {
                let text = format!("vhost '{}' has reached the limit of {POLICIES_MAX} policies", host.name);
                Err(Error::new(ErrorKind::ResourceError, text).into())
            }
            _ => self.push([Record::Policy { vhost: host.name.clone(), kind, name, spec }], None),
        }
    }

    fn remove_policy(&mut self, vhost: &Name, policy: &Policy) -> Step {
        self.push([Record::Remove(Key::Policy(vhost.clone(), policy.kind, policy.name.clone()))], None)
    }
}

fn check_ends(binding: &Binding) -> Result<(), Error> {
    if let Destination::Exchange(name) = &binding.destination {
        checks::check_not_default(name)?;
    }
    checks::check_not_default(&binding.source)
}
