//! How many connections of each kind a broker may have. Pure: counts and limits in, a slot or a refusal out.
//!
//! Invariants: clients never take the descriptors that are reserved for brokers; brokers do not count toward `max.connections`;
//! all kinds together stay within the broker's descriptors. Those limits are shared, because the kernel does not spread connections evenly over shards.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::quotas::AddressCount;

/// The most descriptors that clients leave free for each shard. It is never more than an eighth of them.
const RESERVE_MAX: usize = 128;

/// Connections of brokers that a shard exempts from the limits on a listener shared with clients. Further ones count as clients.
const BROKERS_MAX: usize = 256;

/// Connections over a limit that a shard reads from to find out whether they are brokers.
const UNIDENTIFIED_MAX: usize = 64;

/// What a connection counts as.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Client,
    /// It has identified itself as a broker, on a listener that also serves clients.
    Broker,
    /// It arrived on a separate inter-broker listener, or comes from this broker itself.
    InterBroker,
    /// It is over a limit for clients, and may still turn out to be a broker.
    Unidentified,
}

/// The limit that a connection would exceed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Full {
    /// The limit for its kind.
    Kind,
    Descriptors,
}

/// The limits of all shards together.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) clients: usize,
    pub(crate) descriptors: usize,
    pub(crate) shards: usize,
}

/// The connections of one shard, by kind.
#[derive(Debug, Default)]
pub(crate) struct Slots {
    own: [Cell<usize>; 4],
    all: AllSlots,
}

/// The connections of all shards, by kind.
#[derive(Debug, Clone, Default)]
pub(crate) struct AllSlots(pub(crate) Arc<[AtomicUsize; 4]>);

impl AllSlots {
    fn count(&self, kind: Kind) -> usize {
        self.0[kind as usize].load(Ordering::SeqCst)
    }

    fn total(&self) -> usize {
        self.0.iter().map(|count| count.load(Ordering::SeqCst)).sum()
    }
}

/// One connection, counted until this is dropped.
#[derive(Debug)]
pub(crate) struct Slot {
    slots: Rc<Slots>,
    kind: Kind,
    /// A client also counts toward the limit of its address.
    pub(crate) address: Option<AddressCount>,
}

impl Slots {
    pub(crate) fn sharing(all: AllSlots) -> Self {
        Self { own: Default::default(), all }
    }

    /// On this shard.
    pub(crate) fn count(&self, kind: Kind) -> usize {
        self.own[kind as usize].get()
    }

    /// Count a connection if the limits allow it.
    pub(crate) fn try_take(self: &Rc<Self>, kind: Kind, limits: Limits) -> Result<Slot, Full> {
        // Counted first, so that two shards cannot both take the last one.
        let slot = self.take(kind);
        let is_full = match kind {
            Kind::Client => self.all.count(kind) > limits.clients,
            Kind::Broker => self.count(kind) > BROKERS_MAX,
            Kind::InterBroker => false,
            Kind::Unidentified => self.count(kind) > UNIDENTIFIED_MAX,
        };
        if is_full {
            return Err(Full::Kind);
        }
        let (total, reserve) = (self.all.total(), (limits.descriptors / 8).min(RESERVE_MAX * limits.shards));
        let served = total.saturating_sub(self.all.count(Kind::Unidentified));
        if total > limits.descriptors || (kind == Kind::Client && served > limits.descriptors - reserve) {
            return Err(Full::Descriptors);
        }
        Ok(slot)
    }

    /// Whether less than half of this shard's slots for brokers are in use.
    pub(crate) fn is_half_free_for_brokers(&self) -> bool {
        self.count(Kind::Broker) < BROKERS_MAX / 2
    }

    /// Count a connection regardless of the limits.
    pub(crate) fn take(self: &Rc<Self>, kind: Kind) -> Slot {
        self.own[kind as usize].update(|count| count + 1);
        self.all.0[kind as usize].fetch_add(1, Ordering::SeqCst);
        Slot { slots: Rc::clone(self), kind, address: None }
    }
}

impl Slot {
    pub(crate) const fn kind(&self) -> Kind {
        self.kind
    }

    pub(crate) fn is_client(&self) -> bool {
        self.kind == Kind::Client
    }

    /// Count the connection as a broker's from now on, if brokers are within their limit. Return whether it may be served.
    pub(crate) fn identify_as_broker(&mut self) -> bool {
        if matches!(self.kind, Kind::Client | Kind::Unidentified)
            && self.slots.count(Kind::Broker) < BROKERS_MAX
        {
            *self = self.slots.take(Kind::Broker);
        }
        self.kind != Kind::Unidentified
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.slots.own[self.kind as usize].update(|count| count - 1);
        self.slots.all.0[self.kind as usize].fetch_sub(1, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As many slots as there are, and why there are no more.
    fn fill(slots: &Rc<Slots>, kind: Kind, limits: Limits) -> (Vec<Slot>, Full) {
        let taken = std::iter::from_fn(|| slots.try_take(kind, limits).ok()).collect();
        (taken, slots.try_take(kind, limits).unwrap_err())
    }

    #[test]
    fn clients_leave_descriptors_for_brokers() {
        for (clients, descriptors, admitted, full, left) in [
            (10, 1_000, 10, Full::Kind, 990),
            (usize::MAX, 64, 56, Full::Descriptors, 8),
            (usize::MAX, 4_096, 4_096 - RESERVE_MAX, Full::Descriptors, RESERVE_MAX),
        ] {
            let (slots, limits) = (Rc::default(), Limits { clients, descriptors, shards: 1 });
            let (taken, reason) = fill(&slots, Kind::Client, limits);
            assert_eq!((taken.len(), reason), (admitted, full));
            assert_eq!(fill(&slots, Kind::InterBroker, limits).0.len(), left);
            assert_eq!(fill(&slots, Kind::Unidentified, limits).0.len(), left.min(UNIDENTIFIED_MAX));
        }
    }

    #[test]
    fn any_shard_can_take_all_clients_and_no_two_take_more() {
        let (all, limits) = (AllSlots::default(), Limits { clients: 100, descriptors: 1_000, shards: 64 });
        let [one, other] = [(); 2].map(|()| Rc::new(Slots::sharing(all.clone())));
        let (mut taken, _) = fill(&one, Kind::Client, limits);
        assert_eq!((taken.len(), fill(&other, Kind::Client, limits).0.len()), (100, 0));
        taken.truncate(70);
        assert_eq!(fill(&other, Kind::Client, limits).0.len(), 30);
    }

    #[test]
    fn moved_brokers_get_half_of_the_slots() {
        let slots = Rc::<Slots>::default();
        let take = || slots.is_half_free_for_brokers().then(|| slots.take(Kind::Broker));
        assert_eq!(std::iter::from_fn(take).collect::<Vec<_>>().len(), BROKERS_MAX / 2);
    }

    #[test]
    fn a_broker_frees_its_client_slot_up_to_a_limit() {
        let (slots, limits) = (Rc::<Slots>::default(), Limits { clients: 1, descriptors: 10_000, shards: 1 });
        let mut brokers = Vec::new();
        while let Ok(mut slot) = slots.try_take(Kind::Client, limits) {
            assert!(slot.identify_as_broker());
            brokers.push(slot);
        }
        assert_eq!((slots.count(Kind::Broker), slots.count(Kind::Client)), (BROKERS_MAX, 1));
        assert!(!slots.try_take(Kind::Unidentified, limits).unwrap().identify_as_broker());
        brokers.clear();
        assert!(slots.try_take(Kind::Unidentified, limits).unwrap().identify_as_broker());
    }
}
