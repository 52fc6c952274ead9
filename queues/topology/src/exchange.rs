//! One exchange: its bindings, and which of them match a message.

use std::collections::BTreeSet;
use std::sync::Arc;

use queue_types::{Properties, QueueRef, Table, TableVersion, Value, ValueView};

use crate::hashing::{Map, mix, new_map, stable_hash};
use crate::routed::Routed;
use crate::routes::{Route, Routes};
use crate::topic_trie::TopicTrie;
use crate::{Binding, ExchangeSpec, Name};

pub(crate) const DELAYED: &str = "x-delayed-message";
pub(crate) const ALTERNATE: &str = "alternate-exchange";

/// Reading this many bytes of properties counts as one step of routing.
const BYTES_PER_STEP: usize = 16;

/// An exchange.
#[derive(Debug, Clone)]
pub struct Exchange {
    /// Its name, which is empty for the default exchange.
    pub name: Name,
    /// Its properties.
    pub spec: Arc<ExchangeSpec>,
    /// The hidden queue of a delayed exchange.
    pub delay_queue: Option<QueueRef>,
    pub(crate) created: TableVersion,
    /// It is auto-delete and has had a binding.
    pub(crate) was_bound: bool,
    pub(crate) routes: Routes,
    pub(crate) matcher: Matcher,
}

/// The type of an exchange, with its index.
#[derive(Debug, Clone)]
pub(crate) enum Matcher {
    Direct(Map<Arc<[u8]>, Routes>),
    Fanout,
    Topic(TopicTrie),
    Headers,
    ConsistentHash,
}

impl Matcher {
    /// `None` if the type is unknown.
    pub(crate) fn new(spec: &ExchangeSpec) -> Option<Self> {
        let kind =
            if spec.kind == DELAYED { spec.arguments.get("x-delayed-type")?.as_str()? } else { &spec.kind };
        Some(match kind {
            "direct" => Self::Direct(new_map()),
            "fanout" => Self::Fanout,
            "topic" => Self::Topic(TopicTrie::default()),
            "headers" => Self::Headers,
            "x-consistent-hash" => Self::ConsistentHash,
            _ => return None,
        })
    }
}

impl Exchange {
    /// An exchange without bindings, or `None` if its type is unknown.
    pub(crate) fn new(name: Name, spec: Arc<ExchangeSpec>) -> Option<Self> {
        Some(Self {
            matcher: Matcher::new(&spec)?,
            name,
            spec,
            delay_queue: None,
            created: TableVersion(0),
            was_bound: false,
            routes: Routes::default(),
        })
    }

    /// Add a new route, and return the number of new index nodes.
    pub(crate) fn bind(&mut self, route: &Route) -> usize {
        self.routes.insert(route.clone());
        match &mut self.matcher {
            Matcher::Direct(keys) => {
                let mut routes = keys.get(route.binding.key.as_bytes()).cloned().unwrap_or_default();
                let added = usize::from(routes.is_empty());
                routes.insert(route.clone());
                keys.insert_mut(route.binding.key.clone().into(), routes);
                added
            }
            Matcher::Topic(trie) => trie.insert(route),
            _ => 0,
        }
    }

    /// Remove an existing route, and return the number of removed index nodes.
    pub(crate) fn unbind(&mut self, binding: &Binding) -> usize {
        self.routes.remove(binding);
        match &mut self.matcher {
            Matcher::Direct(keys) => {
                let Some(routes) = keys.get_mut(binding.key.as_bytes()) else { return 0 };
                routes.remove(binding);
                usize::from(routes.is_empty() && keys.remove_mut(binding.key.as_bytes()))
            }
            Matcher::Topic(trie) => trie.remove(binding),
            _ => 0,
        }
    }

    /// Visit the routes that match a message under one of its routing keys.
    #[inline]
    pub(crate) fn visit<'a>(&'a self, message: &Routed<'_>, mut visit: impl FnMut(&'a Route)) {
        match &self.matcher {
            Matcher::Direct(keys) => message
                .for_each_key(|key| keys.get(key).into_iter().for_each(|routes| routes.for_each(&mut visit))),
            Matcher::Fanout => self.routes.for_each(visit),
            Matcher::Topic(trie) => {
                // Many keys can match the same pattern.
                let mut seen = BTreeSet::new();
                message.for_each_key(|key| {
                    trie.visit(
                        key,
                        |steps| message.spend(steps),
                        |routes| {
                            if message.copies.is_empty() || seen.insert(std::ptr::from_ref(routes)) {
                                routes.for_each(&mut visit);
                            }
                        },
                    );
                });
            }
            Matcher::Headers => self.routes.for_each(|route| {
                if headers_match(&route.binding.arguments, message) {
                    visit(route);
                }
            }),
            Matcher::ConsistentHash => self.pick(self.hash_of(message)).into_iter().for_each(visit),
        }
    }

    fn hash_of(&self, message: &Routed<'_>) -> u64 {
        message.needs_properties.set(true);
        message.spend(message.envelope.properties.len() / BYTES_PER_STEP);
        let argument = |name| self.spec.arguments.get(name).and_then(Value::as_bytes);
        if let Some(header) = argument("hash-header") {
            return message.headers.get(header).map_or(0, hash_value);
        }
        let Some(property) = argument("hash-property") else {
            return stable_hash(message.envelope.routing_key);
        };
        let properties = Properties::parse(message.envelope.properties).unwrap_or_default();
        match property {
            b"message_id" => properties.message_id.map_or(0, stable_hash),
            b"correlation_id" => properties.correlation_id.map_or(0, stable_hash),
            _ => properties.timestamp.map_or(0, mix),
        }
    }

    /// Weighted rendezvous hashing. It does not depend on the order of the bindings, and a change moves only the keys of one destination.
    fn pick(&self, hash: u64) -> Option<&Route> {
        let mut best = None;
        self.routes.for_each(|route| {
            let uniform = (mix(hash ^ route.seed) | 1) as f64 / u64::MAX as f64;
            let candidate = Some((uniform.ln() / f64::from(route.weight), route));
            if candidate > best {
                best = candidate;
            }
        });
        best.map(|(_, route)| route)
    }
}

fn hash_value(value: ValueView<'_>) -> u64 {
    let number = || value.as_i64().map(|number| mix(number.cast_unsigned()));
    value.as_bytes().map(stable_hash).or_else(number).unwrap_or_else(|| {
        let mut encoded = Vec::new();
        value.to_value().encode(&mut encoded);
        stable_hash(&encoded)
    })
}

fn headers_match(wanted: &Table, message: &Routed<'_>) -> bool {
    let mode = wanted.get("x-match").and_then(Value::as_bytes).unwrap_or_default();
    let with_x = mode.ends_with(b"-with-x");
    let mut conditions =
        wanted.iter().filter(|(name, _)| if with_x { *name != "x-match" } else { !name.starts_with("x-") });
    let holds = |(name, value): (&str, &Value)| message.has_header(name, value);
    if mode.starts_with(b"any") { conditions.any(holds) } else { conditions.all(holds) }
}
