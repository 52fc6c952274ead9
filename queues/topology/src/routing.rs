//! Routes a message through the exchanges of a virtual host.

use std::cell::Cell;
use std::collections::BTreeSet;

use queue_types::convert::{mqtt_topic, swap_separator};
use queue_types::{Envelope, Form, MQTT_EXCHANGE, Message, TableView, Target};
use smallvec::SmallVec;

use crate::error::Resource;
use crate::exchange::ALTERNATE;
use crate::mqtt::{self, Published};
use crate::names::DEFAULT_VHOST;
use crate::routed::Routed;
use crate::{Binding, Error, Exchange, Rights, RouteId, RoutingTable, Vhost, names};

/// The longest delay: one year.
pub const DELAY_MS_MAX: u64 = 366 * 24 * 60 * 60 * 1000;

/// The limit on the work for one publish, apart from one pass over the bindings. A step is about one hash lookup.
const STEPS_MAX: usize = 500_000;

/// Up to this many visited exchanges are searched linearly.
const FEW_EXCHANGES: usize = 32;

/// One step of a message from an exchange.
#[derive(Debug, Clone, Copy)]
pub enum Hop<'a> {
    /// This binding matches.
    Binding(&'a Binding),
    /// No binding of the first exchange matches, and the second is its alternate exchange.
    Alternate(&'a Exchange, &'a Exchange),
}

/// The exchanges that a message has reached, each once.
#[derive(Default)]
struct Reached<'a> {
    in_order: SmallVec<[&'a Exchange; FEW_EXCHANGES]>,
    /// The names of those after the first [`FEW_EXCHANGES`].
    later: BTreeSet<&'a str>,
}

impl<'a> Reached<'a> {
    fn add(&mut self, exchange: Option<&'a Exchange>) {
        if let Some(exchange) = exchange
            && !self.in_order.iter().take(FEW_EXCHANGES).any(|seen| std::ptr::eq(*seen, exchange))
            && (self.in_order.len() < FEW_EXCHANGES || self.later.insert(&exchange.name))
        {
            self.in_order.push(exchange);
        }
    }
}

impl RoutingTable {
    /// Append the targets of a client's message, sorted and each once. `headers` are those in the envelope's properties.
    ///
    /// # Errors
    /// The exchange is missing or internal, `CC`, `BCC` or `x-delay` is invalid, or routing takes too much work. Nothing is appended.
    pub fn route_publish(
        &self,
        vhost: &str,
        envelope: &Envelope<'_>,
        headers: Option<TableView<'_>>,
        targets: &mut Vec<Target>,
    ) -> Result<(), Error> {
        self.route_publish_with(None, vhost, envelope, headers, targets)
    }

    /// The same, but only along the routes that `rights` allows.
    ///
    /// # Errors
    /// As [`Self::route_publish`].
    pub fn route_publish_with(
        &self,
        rights: Option<&dyn Rights>,
        vhost: &str,
        envelope: &Envelope<'_>,
        headers: Option<TableView<'_>>,
        targets: &mut Vec<Target>,
    ) -> Result<(), Error> {
        let (host, exchange) = self
            .find_exchange(vhost, envelope.exchange)
            .ok_or_else(|| Error::no_exchange(vhost, &String::from_utf8_lossy(envelope.exchange)))?;
        if exchange.spec.internal {
            let exchange = Resource::exchange(vhost, &exchange.name);
            return Err(Error::refused(format!("cannot publish to internal {exchange}")));
        }
        let mut message = Routed::new(envelope, headers.unwrap_or_default(), false, STEPS_MAX);
        message.rights = rights;
        if let Some(problem) = message.problem.take() {
            return Err(problem);
        }
        let start = targets.len();
        host.route(exchange, &message, &self.mqtt, targets);
        if message.is_exhausted() {
            targets.truncate(start);
            return Err(Error::precondition(format!(
                "routing the message takes more than {STEPS_MAX} steps; use fewer or shorter routing keys and headers"
            )));
        }
        let is_capped = |target: &Target| matches!(target, Target::Delayed(_, DELAY_MS_MAX));
        if targets[start..].iter().any(is_capped) && message.delay_ms() > Some(DELAY_MS_MAX) {
            targets.truncate(start);
            return Err(Error::precondition(format!("x-delay exceeds the maximum of {DELAY_MS_MAX} ms")));
        }
        Ok(())
    }

    /// The steps that a message would take from `exchange`, and where it would be after any delays.
    ///
    /// # Errors
    /// The exchange is missing, `CC` or `BCC` is invalid, or routing takes too much work.
    pub fn trace(
        &self,
        vhost: &str,
        exchange: &str,
        key: &str,
        headers: TableView<'_>,
    ) -> Result<(Vec<Hop<'_>>, Vec<Target>), Error> {
        let (host, first) = self
            .find_exchange(vhost, exchange.as_bytes())
            .ok_or_else(|| Error::no_exchange(vhost, exchange))?;
        let envelope = Envelope { routing_key: key.as_bytes(), ..Envelope::default() };
        let (message, mut hops, mut targets) =
            (Routed::new(&envelope, headers, true, STEPS_MAX), Vec::new(), Vec::new());
        host.walk(first, &message, &self.mqtt, &mut targets, |hop| hops.push(hop));
        if message.is_exhausted() {
            return Err(Error::precondition(format!(
                "routing the message takes more than {STEPS_MAX} steps"
            )));
        }
        message.problem.map_or(Ok((hops, targets)), Err)
    }

    /// Append the targets of an MQTT client's message, sorted and each once.
    ///
    /// # Errors
    /// Routing takes too much work. Nothing is appended.
    pub fn route_mqtt(&self, message: &Message, targets: &mut Vec<Target>) -> Result<(), Error> {
        self.route_mqtt_with(None, message, targets)
    }

    /// The same, but only along the routes that `rights` allows.
    ///
    /// # Errors
    /// As [`Self::route_mqtt`].
    pub fn route_mqtt_with(
        &self,
        rights: Option<&dyn Rights>,
        message: &Message,
        targets: &mut Vec<Target>,
    ) -> Result<(), Error> {
        let start = targets.len();
        if self.route_topic(rights, message, STEPS_MAX, targets) {
            return Ok(());
        }
        targets.truncate(start);
        Err(Error::precondition(format!(
            "routing the message takes more than {STEPS_MAX} steps; use a shorter topic or fewer wildcard subscriptions"
        )))
    }

    /// As [`queue_types::Catalog::route`], but only along the routes that `rights` allows. The message is confirmed already, so no
    /// limit may keep it from a queue.
    pub fn route_stored(
        &self,
        rights: Option<&dyn Rights>,
        vhost: &str,
        message: &Message,
        due_at: Option<&str>,
        targets: &mut Vec<Target>,
    ) -> bool {
        let (envelope, start) = (message.parts().0, targets.len());
        let name = due_at.map_or(envelope.exchange, str::as_bytes);
        let is_at_mqtt = vhost == DEFAULT_VHOST && name == MQTT_EXCHANGE.as_bytes();
        if is_at_mqtt && message.form() == Form::Mqtt {
            return self.route_topic(rights, message, usize::MAX, targets);
        }
        let Some(first @ (host, exchange)) = self.find_exchange(vhost, name) else { return false };
        if message.form() == Form::Amqp {
            let headers = message.properties().headers.unwrap_or_default();
            let mut routed = Routed::new(&envelope, headers, due_at.is_some(), usize::MAX);
            routed.rights = rights;
            host.route(exchange, &routed, &self.mqtt, targets);
            if is_at_mqtt && due_at.is_some() {
                // This copy has waited for the subscribers without a queue. The queues got theirs at the publish.
                targets.extract_if(start.., |it| !matches!(it, Target::Subscribers(_))).for_each(drop);
            }
        } else {
            self.route_foreign(rights, first, message, due_at.is_some(), usize::MAX, targets);
            let is_loop = |it: &mut Target| matches!(it, Target::Topic(topic) if message.has_visited(topic));
            targets.extract_if(start.., is_loop).for_each(drop);
        }
        true
    }

    /// Route a message in the MQTT form. Subscriptions get it even without the default virtual host. Returns whether the steps sufficed.
    fn route_topic(
        &self,
        rights: Option<&dyn Rights>,
        message: &Message,
        steps_max: usize,
        targets: &mut Vec<Target>,
    ) -> bool {
        if let Some(host) = self.vhost(DEFAULT_VHOST).filter(|host| !host.routes.is_empty())
            && let Some(exchange) = host.exchange(MQTT_EXCHANGE)
        {
            return self.route_foreign(rights, (host, exchange), message, false, steps_max, targets);
        }
        let (start, steps) = (targets.len(), Cell::new(0));
        let spend = |more| steps.replace(steps.get() + more) < steps_max;
        if let Some(published) = published(message) {
            self.mqtt.route(published, spend, targets);
        }
        deduplicate(targets, start);
        steps.get() < steps_max
    }

    /// Route a message in the MQTT or Kafka form. It is converted only if an exchange looks at its properties. Returns whether the steps
    /// sufficed.
    fn route_foreign(
        &self,
        rights: Option<&dyn Rights>,
        (host, exchange): (&Vhost, &Exchange),
        message: &Message,
        is_due: bool,
        steps_max: usize,
        targets: &mut Vec<Target>,
    ) -> bool {
        let (start, mqtt) = (targets.len(), published(message));
        let swapped =
            mqtt.map(|it| it.topic.iter().copied().map(swap_separator).collect::<SmallVec<[u8; 128]>>());
        let routing_key = swapped.as_deref().unwrap_or_else(|| message.parts().0.routing_key);
        let mut attempt = |properties: &[u8], headers: Option<TableView<'_>>| {
            let envelope = Envelope { routing_key, properties, ..Envelope::default() };
            let mut routed = Routed::new(&envelope, headers.unwrap_or_default(), is_due, steps_max);
            (routed.mqtt, routed.copies) = (mqtt, Vec::new());
            routed.rights = rights.map(|it| it as _);
            targets.truncate(start);
            host.route(exchange, &routed, &self.mqtt, targets);
            (!routed.is_exhausted(), routed.needs_properties.get())
        };
        let (is_complete, needs_properties) = attempt(&[], None);
        if !needs_properties {
            return is_complete;
        }
        let converted = message.to_amqp();
        attempt(converted.parts().0.properties, converted.properties().headers).0
    }

    #[inline]
    pub(crate) fn find_exchange(&self, vhost: &str, name: &[u8]) -> Option<(&Vhost, &Exchange)> {
        let host = self.vhost(vhost)?;
        Some((host, host.exchanges.get(name)?))
    }
}

impl Vhost {
    /// Append the targets of a message that arrives at `first`, sorted and each once.
    fn route(&self, first: &Exchange, message: &Routed<'_>, mqtt: &mqtt::Index, targets: &mut Vec<Target>) {
        self.walk(first, message, mqtt, targets, |_| {});
    }

    #[inline]
    fn walk<'a>(
        &'a self,
        first: &'a Exchange,
        message: &Routed<'_>,
        mqtt: &mqtt::Index,
        targets: &mut Vec<Target>,
        mut observe: impl FnMut(Hop<'a>),
    ) {
        let start = targets.len();
        let mut reached = Reached::default();
        reached.in_order.push(first);
        let mut next = 0;
        while let Some(&exchange) = reached.in_order.get(next)
            && message.spend(1)
        {
            next += 1;
            if exchange.name.is_empty() {
                // The default exchange has no bindings, so as an alternate exchange it routes nothing.
                if next == 1 {
                    message.for_each_key(|key| targets.extend(self.target(key)));
                    message.rights.inspect(|it| targets[start..].iter().for_each(|to| note_unowned(*it, to)));
                }
                continue;
            }
            if let Some(queue) = exchange.delay_queue
                && let Some(delay_ms) = message.delay_ms()
            {
                targets.push(Target::Delayed(queue, delay_ms.min(DELAY_MS_MAX)));
                continue;
            }
            let mut has_matched = mqtt.has_filters()
                && (&*exchange.name, &*self.name) == (MQTT_EXCHANGE, DEFAULT_VHOST)
                && append_subscribers(mqtt, message, targets);
            exchange.visit(message, |route| {
                match (message.rights, &route.owned) {
                    (Some(rights), Some(owned)) if !rights.allows(owned) => return,
                    (Some(rights), None) => route.target.iter().for_each(|to| note_unowned(rights, to)),
                    _ => {}
                }
                has_matched = true;
                observe(Hop::Binding(&route.binding));
                match &route.target {
                    Some(target) => targets.push(target.clone()),
                    None => reached.add(self.exchange(route.binding.destination.name())),
                }
            });
            if !has_matched {
                let is_allowed =
                    |_: &&Exchange| message.rights.is_none_or(|it| self.allows_alternate(exchange, it));
                reached.add(
                    self.alternate_of(exchange)
                        .filter(is_allowed)
                        .inspect(|to| observe(Hop::Alternate(exchange, to))),
                );
            }
        }
        deduplicate(targets, start);
    }

    fn allows_alternate(&self, exchange: &Exchange, rights: &dyn Rights) -> bool {
        let id = match exchange.spec.arguments.get(ALTERNATE) {
            Some(_) => Some(RouteId::Alternate(exchange.name.clone())),
            None => self.exchange_policy(&exchange.name).map(|policy| RouteId::Policy(policy.name.clone())),
        };
        id.and_then(|id| self.owned_route(&id)).is_none_or(|route| rights.allows(route))
    }

    /// Where the default exchange sends a message with this routing key.
    #[inline]
    pub(crate) fn target(&self, name: &[u8]) -> Option<Target> {
        let recorded = self.queues.get(name).map(|queue| queue.target.clone());
        recorded.or_else(|| names::decode(&self.name, name).map(Target::Queue))
    }

    /// The exchange that gets the messages which match no binding of `exchange`.
    #[must_use]
    pub fn alternate_of(&self, exchange: &Exchange) -> Option<&Exchange> {
        let by_policy = || self.exchange_policy(&exchange.name)?.spec.definition.get(ALTERNATE);
        self.exchanges.get(exchange.spec.arguments.get(ALTERNATE).or_else(by_policy)?.as_bytes()?)
    }
}

fn note_unowned(rights: &dyn Rights, target: &Target) {
    if let Target::Topic(topic) = target {
        rights.reaches_unowned(topic);
    }
}

#[inline]
fn published(message: &Message) -> Option<Published<'_>> {
    message.mqtt().map(|(it, _)| Published { topic: it.topic, qos: it.qos, publisher: it.publisher })
}

/// Returns whether there are any. Only the topic that subscribers will see is matched, and not the keys in `CC` and `BCC`.
fn append_subscribers(mqtt: &mqtt::Index, message: &Routed<'_>, targets: &mut Vec<Target>) -> bool {
    let (start, spend) = (targets.len(), |steps| message.spend(steps));
    if let Some(published) = message.mqtt {
        mqtt.route(published, spend, targets);
    } else {
        let topic = mqtt_topic(message.envelope.routing_key);
        mqtt.route(Published { topic: topic.as_bytes(), qos: 2, publisher: 0 }, spend, targets);
    }
    targets.len() > start
}

/// Sort the targets from `start` on, and remove repeats among them.
#[inline]
fn deduplicate(targets: &mut Vec<Target>, start: usize) {
    if targets.len() > start + 1 {
        targets[start..].sort_unstable();
        let mut index = 0;
        targets.dedup_by(|next, previous| {
            index += 1;
            index > start && next == previous
        });
    }
}
