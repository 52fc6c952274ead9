//! Routes a message through the exchanges of a virtual host.

use std::collections::BTreeSet;

use queue_types::{Envelope, TableView, Target};
use smallvec::SmallVec;

use crate::error::Resource;
use crate::exchange::ALTERNATE;
use crate::routed::Routed;
use crate::{Error, Exchange, RoutingTable, Vhost, names};

/// The longest delay: one year.
pub const DELAY_MS_MAX: u64 = 366 * 24 * 60 * 60 * 1000;

/// The limit on the work for one publish, apart from one pass over the bindings. A step is about one hash lookup.
const STEPS_MAX: usize = 500_000;

/// Up to this many visited exchanges are searched linearly.
const FEW_EXCHANGES: usize = 32;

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
        let (host, exchange) = self
            .find_exchange(vhost, envelope.exchange)
            .ok_or_else(|| Error::no_exchange(vhost, &String::from_utf8_lossy(envelope.exchange)))?;
        if exchange.spec.internal {
            let exchange = Resource::exchange(vhost, &exchange.name);
            return Err(Error::refused(format!("cannot publish to internal {exchange}")));
        }
        let mut message = Routed::new(envelope, headers.unwrap_or_default(), false, STEPS_MAX);
        if let Some(problem) = message.problem.take() {
            return Err(problem);
        }
        let start = targets.len();
        host.route(exchange, &message, targets);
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

    #[inline]
    pub(crate) fn find_exchange(&self, vhost: &str, name: &[u8]) -> Option<(&Vhost, &Exchange)> {
        let host = self.vhost(vhost)?;
        Some((host, host.exchanges.get(name)?))
    }
}

impl Vhost {
    /// Append the targets of a message that arrives at `first`, sorted and each once.
    pub(crate) fn route(&self, first: &Exchange, message: &Routed<'_>, targets: &mut Vec<Target>) {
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
                }
                continue;
            }
            if let Some(queue) = exchange.delay_queue
                && let Some(delay_ms) = message.delay_ms()
            {
                targets.push(Target::Delayed(queue, delay_ms.min(DELAY_MS_MAX)));
                continue;
            }
            let mut has_matched = false;
            exchange.visit(message, |route| {
                has_matched = true;
                match &route.target {
                    Some(target) => targets.push(target.clone()),
                    None => reached.add(self.exchange(route.binding.destination.name())),
                }
            });
            if !has_matched {
                reached.add(self.alternate_of(exchange));
            }
        }
        deduplicate(targets, start);
    }

    /// Where the default exchange sends a message with this routing key.
    #[inline]
    pub(crate) fn target(&self, name: &[u8]) -> Option<Target> {
        let recorded = self.queues.get(name).map(|queue| queue.target.clone());
        recorded.or_else(|| names::decode(&self.name, name).map(Target::Queue))
    }

    fn alternate_of(&self, exchange: &Exchange) -> Option<&Exchange> {
        let by_policy = || self.exchange_policy(&exchange.name)?.spec.definition.get(ALTERNATE);
        self.exchanges.get(exchange.spec.arguments.get(ALTERNATE).or_else(by_policy)?.as_bytes()?)
    }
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
