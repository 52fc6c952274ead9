//! Routes a message through the exchanges of a virtual host.

use std::collections::BTreeSet;

use queue_types::{Envelope, TableView, Target, Value, ValueView};
use smallvec::SmallVec;

use crate::error::Resource;
use crate::exchange::ALTERNATE;
use crate::{Error, Exchange, RoutingTable, Vhost, names};

/// The longest delay: one year.
pub const DELAY_MS_MAX: u64 = 366 * 24 * 60 * 60 * 1000;

/// The headers that hold further routing keys.
const COPY_HEADERS: [&str; 2] = ["CC", "BCC"];

/// The most keys in each of those headers.
const COPY_KEYS_MAX: usize = 4096;

/// Up to this many visited exchanges are searched linearly.
const FEW_EXCHANGES: usize = 32;

/// The parts of a message that routing reads.
pub(crate) struct Routed<'a> {
    pub(crate) envelope: &'a Envelope<'a>,
    pub(crate) headers: TableView<'a>,
    /// Its delay has passed, so no exchange delays it again.
    pub(crate) is_due: bool,
}

impl Routed<'_> {
    /// Visit the routing key, and with `copies` also the keys in `CC` and `BCC`.
    #[inline]
    fn for_each_key(&self, copies: bool, mut visit: impl FnMut(&[u8])) {
        visit(self.envelope.routing_key);
        if copies && !self.headers.is_empty() {
            let lists = COPY_HEADERS.iter().filter_map(|name| self.headers.get(name)?.as_array());
            lists.flatten().filter_map(|key| key.as_bytes()).for_each(visit);
        }
    }

    fn check_copy_headers(&self) -> Result<(), Error> {
        for name in COPY_HEADERS {
            let Some(header) = self.headers.get(name) else { continue };
            let problem = match header.as_array().map(Iterator::count) {
                Some(..=COPY_KEYS_MAX) => continue,
                Some(_) => format!("header {name} has more than {COPY_KEYS_MAX} routing keys"),
                None => {
                    format!("{{unacceptable_type_in_header,\"{name}\",{}}}", header.to_value().type_name())
                }
            };
            return Err(Error::precondition(format!("invalid message: {problem}")));
        }
        Ok(())
    }

    fn delay_ms(&self) -> Option<u64> {
        let header = self.headers.get("x-delay").filter(|_| !self.is_due)?;
        u64::try_from(integer_of(header)?).ok().filter(|delay_ms| *delay_ms > 0)
    }
}

/// Clients send delays as integers, as text and as floating-point numbers.
#[expect(clippy::cast_possible_truncation, reason = "the conversion saturates")]
fn integer_of(value: ValueView<'_>) -> Option<i64> {
    value.as_i64().or_else(|| value.as_str()?.parse().ok()).or_else(|| match value.to_value() {
        Value::F32(number) => Some(number.ceil() as i64),
        Value::F64(number) => Some(number.ceil() as i64),
        _ => None,
    })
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
    /// The exchange is missing or internal, or `CC`, `BCC` or `x-delay` is invalid. Nothing is appended.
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
        let message = Routed { envelope, headers: headers.unwrap_or_default(), is_due: false };
        if headers.is_some() {
            message.check_copy_headers()?;
        }
        let start = targets.len();
        host.route(exchange, &message, targets);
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
        let (mut next, mut distinct) = (0, 0);
        while let Some(&exchange) = reached.in_order.get(next) {
            next += 1;
            if exchange.name.is_empty() {
                // The default exchange has no bindings, so as an alternate exchange it routes nothing.
                if next == 1 {
                    message.for_each_key(true, |key| targets.extend(self.target(key)));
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
            message.for_each_key(exchange.matches_keys(), |key| {
                // Many keys can match the same queues: keep the list within a multiple of the result.
                if targets.len() - start > 2 * distinct {
                    distinct = deduplicate(targets, start);
                }
                exchange.visit(message, key, |route| {
                    has_matched = true;
                    match &route.target {
                        Some(target) => targets.push(target.clone()),
                        None => reached.add(self.exchange(route.binding.destination.name())),
                    }
                });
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

/// Sort the targets from `start` on, remove repeats among them, and return how many are left.
#[inline]
fn deduplicate(targets: &mut Vec<Target>, start: usize) -> usize {
    if targets.len() > start + 1 {
        targets[start..].sort_unstable();
        let mut index = 0;
        targets.dedup_by(|next, previous| {
            index += 1;
            index > start && next == previous
        });
    }
    targets.len() - start
}
