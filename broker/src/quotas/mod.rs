//! Client quotas at work: the limits of each client, and what has been used of them.
//!
//! Shards share what an entity has used ([`Usage`]), so a client has its quota once, on however many shards it is connected. They
//! look for it when a client is new or the quotas change, under a lock; what is used is then noted without one.

mod address_counts;
mod usage;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use runtime::Monotonic;

pub(crate) use address_counts::{AddressCount, AddressCounts};
pub use usage::{Rate, Usage};

use crate::config::BrokerConfig;
use crate::metadata::client_quotas::{ClientQuotas, IP, QuotaEntity, QuotaKey};

/// What has been used of quotas, by whom. One for all shards.
#[derive(Debug, Default)]
pub struct QuotaUsage {
    entities: Mutex<UsageByEntity>,
    /// For `max.connections.per.ip`.
    pub(crate) connections: AddressCounts,
    /// For `max.connections` and the limit on descriptors: the connections of each kind.
    pub(crate) connection_kinds: Arc<[std::sync::atomic::AtomicUsize; 4]>,
}

#[derive(Debug, Default)]
struct UsageByEntity {
    /// By quota, the bits of its value, and entity: who is given another quota owes nothing of what was used of the former.
    usages: BTreeMap<(QuotaKey, u64, QuotaEntity), Arc<Usage>>,
    next_look: Monotonic,
}

/// Entities that are remembered; further ones share one usage of each quota, as those do whose names are longer than so much.
const ENTITIES_MAX: usize = 10_000;
const NAMES_BYTES_MAX: usize = 512;

/// How often it is looked for entities that may be forgotten, if new ones come.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

impl QuotaUsage {
    /// What an entity has used of a quota of this value. Who has gone, and has nothing left to pay, is forgotten.
    fn of(&self, (key, value): (QuotaKey, f64), entity: QuotaEntity, now: Monotonic) -> Arc<Usage> {
        let mut known = self.entities.lock().unwrap_or_else(PoisonError::into_inner);
        if now >= known.next_look {
            known.next_look = now + LOOK_INTERVAL;
            known.usages.retain(|_, usage| Arc::strong_count(usage) > 1 || !usage.is_paid(now));
        }
        let names_bytes: usize = entity.values().flatten().map(String::len).sum();
        let mut entity = (key, value.to_bits(), entity);
        let is_full = known.usages.len() >= ENTITIES_MAX && !known.usages.contains_key(&entity);
        if is_full || names_bytes > NAMES_BYTES_MAX {
            entity.2.clear();
        }
        Arc::clone(known.usages.entry(entity).or_default())
    }
}

/// A quota, and what its entity has used of it.
#[derive(Debug)]
pub struct Limit {
    rate: Rate,
    usage: Arc<Usage>,
}

impl Limit {
    /// The limit for connections from an address, if there is one.
    pub fn of_address(
        usage: &QuotaUsage,
        quotas: &ClientQuotas,
        config: &BrokerConfig,
        address: IpAddr,
        now: Monotonic,
    ) -> Option<Self> {
        let quota = (QuotaKey::ConnectionCreationRate, quotas.for_address(address)?);
        let entity = QuotaEntity::from([(IP.to_owned(), Some(address.to_canonical().to_string()))]);
        Some(Self { rate: rate(config, quota), usage: usage.of(quota, entity, now) })
    }

    /// The limit for all connections together, if there is one.
    pub fn of_connections(usage: &QuotaUsage, config: &BrokerConfig, now: Monotonic) -> Option<Self> {
        let per_second = Some(config.connection_rate_max()).filter(|rate| *rate < i32::MAX.unsigned_abs())?;
        let quota = (QuotaKey::ConnectionCreationRate, f64::from(per_second.max(1)));
        let all = QuotaEntity::from([(IP.to_owned(), None)]);
        Some(Self { rate: rate(config, quota), usage: usage.of(quota, all, now) })
    }

    /// As [`Usage::record`].
    pub fn record(&self, now: Monotonic, amount: f64) -> Duration {
        self.usage.record(now, amount, &self.rate)
    }

    /// As [`Usage::delay`].
    #[must_use]
    pub fn delay(&self, now: Monotonic) -> Duration {
        self.usage.delay(now, &self.rate)
    }

    /// What may be used at once after a rest.
    #[must_use]
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it is to end at the bounds")]
    pub fn at_once_max(&self) -> usize {
        (self.rate.per_second * self.rate.window.as_secs_f64()) as usize
    }
}

/// The limits of a client, by what they limit.
#[derive(Debug)]
pub struct ClientLimits {
    /// User and client id.
    names: [Box<str>; 2],
    found_in: Arc<ClientQuotas>,
    limits: BTreeMap<QuotaKey, Limit>,
}

impl ClientLimits {
    /// Look for the limits of a client, by user and client id.
    #[must_use]
    pub fn find(
        usage: &QuotaUsage,
        quotas: &Arc<ClientQuotas>,
        config: &BrokerConfig,
        names @ [user, client_id]: [&str; 2],
        now: Monotonic,
    ) -> Self {
        let limits = QuotaKey::ALL.into_iter().filter_map(|key| {
            let (value, entity) = quotas.for_client(key, user, client_id)?;
            let quota = (key, value);
            Some((key, Limit { rate: rate(config, quota), usage: usage.of(quota, entity, now) }))
        });
        let limits = limits.collect();
        Self { names: names.map(Box::from), found_in: Arc::clone(quotas), limits }
    }

    /// Whether they are those of this client still.
    #[must_use]
    pub fn are_of(&self, quotas: &Arc<ClientQuotas>, names: [&str; 2]) -> bool {
        Arc::ptr_eq(&self.found_in, quotas) && self.names.each_ref().map(|name| &**name) == names
    }

    /// The limit of this kind.
    #[must_use]
    pub fn of(&self, key: QuotaKey) -> Option<&Limit> {
        self.limits.get(&key)
    }
}

fn rate(config: &BrokerConfig, (key, per_second): (QuotaKey, f64)) -> Rate {
    let (size, windows) = match key {
        QuotaKey::ControllerMutationRate => {
            (config.controller_quota_window_size(), config.controller_quota_window_num())
        }
        _ => (config.quota_window_size(), config.quota_window_num()),
    };
    let delay_max = match key {
        QuotaKey::RequestPercentage | QuotaKey::ConnectionCreationRate => size,
        _ => DELAY_MAX,
    };
    Rate { per_second, window: size.saturating_mul(windows), delay_max }
}

/// As many milliseconds as a response can tell.
const DELAY_MAX: Duration = Duration::from_millis(2_147_483_647);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::client_quotas::CLIENT_ID;

    fn entity(client_id: &str) -> QuotaEntity {
        [(CLIENT_ID.to_owned(), Some(client_id.to_owned()))].into()
    }

    const QUOTA: (QuotaKey, f64) = (QuotaKey::ProducerByteRate, 1.0);

    #[test]
    fn shards_share_what_an_entity_has_used() {
        let usage = QuotaUsage::default();
        let of = |quota, name| usage.of(quota, entity(name), Monotonic(0));
        assert!(Arc::ptr_eq(&of(QUOTA, "a"), &of(QUOTA, "a")));
        assert!(!Arc::ptr_eq(&of(QUOTA, "a"), &of(QUOTA, "b")));
        assert!(!Arc::ptr_eq(&of(QUOTA, "a"), &of((QuotaKey::ConsumerByteRate, 1.0), "a")));
        assert!(!Arc::ptr_eq(&of(QUOTA, "a"), &of((QuotaKey::ProducerByteRate, 2.0), "a")), "a new quota");
    }

    #[test]
    fn few_are_remembered_and_those_who_owe_nothing_are_forgotten() {
        let usage = QuotaUsage::default();
        let known = || usage.entities.lock().unwrap().usages.len();
        let rate = Rate { per_second: 1.0, window: Duration::ZERO, delay_max: DELAY_MAX };
        let now = Monotonic(1);
        let connected = usage.of(QUOTA, entity("connected"), now);
        usage.of(QUOTA, entity("in debt"), now).record(now, 100.0, &rate);
        for name in 0..2 * ENTITIES_MAX {
            usage.of(QUOTA, entity(&name.to_string()), now);
        }
        assert_eq!(known(), ENTITIES_MAX + 1);
        let others = usage.of(QUOTA, entity("one more"), now);
        assert!(Arc::ptr_eq(&others, &usage.of(QUOTA, entity("another"), now)));
        assert!(Arc::ptr_eq(&connected, &usage.of(QUOTA, entity("connected"), now)));
        drop(others);
        let later = now + LOOK_INTERVAL;
        let long = usage.of(QUOTA, entity(&"x".repeat(NAMES_BYTES_MAX + 1)), later);
        assert!(Arc::ptr_eq(&long, &usage.of(QUOTA, QuotaEntity::new(), later)));
        assert_eq!(known(), 3, "the connected one, who is in debt, and all with long names");
    }
}
