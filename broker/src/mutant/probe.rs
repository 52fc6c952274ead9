//! Lets the simulator observe and disturb the queue stores of its thread. In other builds these calls compile to nothing.

use std::rc::Rc;

use model::NodeId;
use queue_engine::{Config, Output, Store};
use queue_types::{Catalog, Sender, StoreId, ToStore};

/// What the simulator is told and asked.
#[cfg_attr(not(any(test, feature = "mutants")), allow(unreachable_pub))]
pub trait Probe {
    /// Change the limits of a store that is about to load.
    fn configure(&self, config: &mut Config);

    /// A store has loaded its log, which ends at `end`, and has had no input yet.
    fn loaded(&self, at: (NodeId, StoreId), machine: &Store, end: u64);

    /// A store is about to take its frames and be polled.
    fn before_poll(&self, at: (NodeId, StoreId), machine: &mut Store, committed: u64);

    /// A store has been polled. If this returns false, the append fails after the batches that are left in `out`.
    fn after_poll(
        &self,
        at: (NodeId, StoreId),
        machine: &Store,
        catalog: &dyn Catalog,
        out: &mut Output,
    ) -> bool;

    /// Whether a sender may open a new link to a store.
    fn allows_link(&self, at: (NodeId, StoreId), from: Sender) -> bool;

    /// Whether these frames reach a store. Otherwise their link breaks.
    fn allows_frames(&self, at: (NodeId, StoreId), from: Sender, frames: &[ToStore]) -> bool;

    /// Whether the records that the topology leader sends to this broker are lost.
    fn loses_topology(&self, node: NodeId) -> bool;
}

#[cfg(any(test, feature = "mutants"))]
thread_local! {
    static PROBE: std::cell::RefCell<Option<Rc<dyn Probe>>> = const { std::cell::RefCell::new(None) };
}

/// Set or remove the probe of all brokers on this thread.
#[cfg(any(test, feature = "mutants"))]
pub fn set_probe(probe: Option<Rc<dyn Probe>>) {
    PROBE.set(probe);
}

#[cfg(any(test, feature = "mutants"))]
pub(crate) fn probe() -> Option<Rc<dyn Probe>> {
    PROBE.with_borrow(Clone::clone)
}

#[cfg(not(any(test, feature = "mutants")))]
#[inline]
pub(crate) const fn probe() -> Option<Rc<dyn Probe>> {
    None
}
