//! How many connections of each kind one shard may have. Pure: counts and limits in, a slot or a refusal out.
//!
//! Invariants: clients never take the descriptors that are reserved for brokers; brokers do not count toward `max.connections`;
//! all kinds together stay within the shard's descriptors.

use std::cell::Cell;
use std::rc::Rc;

use crate::quotas::AddressCount;

/// The most descriptors of a shard that clients leave free. It is never more than an eighth of them.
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
    /// It arrived on a separate inter-broker listener.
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

/// The limits of one shard.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) clients: usize,
    pub(crate) descriptors: usize,
}

/// The connections of one shard, by kind.
#[derive(Debug, Default)]
pub(crate) struct Slots([Cell<usize>; 4]);

/// One connection, counted until this is dropped.
#[derive(Debug)]
pub(crate) struct Slot {
    slots: Rc<Slots>,
    kind: Kind,
    /// A client also counts toward the limit of its address.
    pub(crate) address: Option<AddressCount>,
}

impl Slots {
    pub(crate) fn count(&self, kind: Kind) -> usize {
        self.0[kind as usize].get()
    }

    /// Count a connection if the limits allow it.
    pub(crate) fn try_take(self: &Rc<Self>, kind: Kind, limits: Limits) -> Result<Slot, Full> {
        let total = self.total();
        let reserve = (limits.descriptors / 8).min(RESERVE_MAX);
        let kind_max = match kind {
            Kind::Client => limits.clients,
            Kind::Broker => BROKERS_MAX,
            Kind::InterBroker => usize::MAX,
            Kind::Unidentified => UNIDENTIFIED_MAX,
        };
        if self.count(kind) >= kind_max {
            return Err(Full::Kind);
        }
        let served = total - self.count(Kind::Unidentified);
        if total >= limits.descriptors || (kind == Kind::Client && served >= limits.descriptors - reserve) {
            return Err(Full::Descriptors);
        }
        Ok(self.take(kind))
    }

    /// Whether less than half of the descriptors and of the slots for brokers are in use.
    pub(crate) fn is_half_free_for_brokers(&self, limits: Limits) -> bool {
        self.total() < limits.descriptors / 2 && self.count(Kind::Broker) < BROKERS_MAX / 2
    }

    fn total(&self) -> usize {
        self.0.iter().map(Cell::get).sum()
    }

    /// Count a connection regardless of the limits.
    pub(crate) fn take(self: &Rc<Self>, kind: Kind) -> Slot {
        self.0[kind as usize].update(|count| count + 1);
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
        self.slots.0[self.kind as usize].update(|count| count - 1);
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
            let (slots, limits) = (Rc::default(), Limits { clients, descriptors });
            let (taken, reason) = fill(&slots, Kind::Client, limits);
            assert_eq!((taken.len(), reason), (admitted, full));
            assert_eq!(fill(&slots, Kind::InterBroker, limits).0.len(), left);
            assert_eq!(fill(&slots, Kind::Unidentified, limits).0.len(), left.min(UNIDENTIFIED_MAX));
        }
    }

    #[test]
    fn moved_brokers_get_half_of_the_slots() {
        for (descriptors, moved) in [(64, 32), (10_000, BROKERS_MAX / 2)] {
            let (slots, limits) = (Rc::<Slots>::default(), Limits { clients: 1, descriptors });
            let take = || slots.is_half_free_for_brokers(limits).then(|| slots.take(Kind::Broker));
            assert_eq!(std::iter::from_fn(take).collect::<Vec<_>>().len(), moved);
        }
    }

    #[test]
    fn a_broker_frees_its_client_slot_up_to_a_limit() {
        let (slots, limits) = (Rc::<Slots>::default(), Limits { clients: 1, descriptors: 10_000 });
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
