//! Conditions under which a running broker is of no use to clients: its cluster has refused it, or its disk has stalled.

use std::cell::Cell;

use net::protocol::ErrorCode;
use runtime::Effects;

use super::{Controller, ControllerHost};

/// Lives on shard 0.
#[derive(Default)]
pub(super) struct Availability {
    is_refused: Cell<bool>,
    is_disk_stalled: Cell<bool>,
}

impl<E: Effects> Controller<E> {
    /// Whether clients should be sent to this broker.
    pub(crate) fn is_available(&self) -> bool {
        !self.availability.is_refused.get() && !self.is_disk_stalled()
    }

    /// Record whether the cluster refuses this broker.
    pub(crate) fn set_refused(&self, is_refused: bool) {
        self.availability.is_refused.set(is_refused);
    }

    /// Record the error code with which the active controller refused this broker, unless a retry may succeed.
    pub(crate) fn note_refusal(&self, code: i16) {
        if !ErrorCode::try_from(code).is_ok_and(ErrorCode::is_retriable) {
            self.set_refused(true);
        }
    }

    /// Whether this broker withholds its heartbeats because of a stalled disk.
    pub(crate) fn is_disk_stalled(&self) -> bool {
        self.availability.is_disk_stalled.get()
    }

    /// Start or stop withholding heartbeats.
    pub(crate) fn set_disk_stalled(&self, is_stalled: bool) {
        self.availability.is_disk_stalled.set(is_stalled);
    }

    /// Whether the other live voters are a majority. Only the active controller knows.
    pub(crate) fn has_quorum_without_self<H: ControllerHost<E>>(&self, host: &H) -> bool {
        let [voters, _] = self.members().unwrap_or_default();
        let others = voters.iter().filter(|voter| voter.node_id != host.node_id());
        others.filter(|voter| self.is_heard(host, voter.node_id)).count() * 2 > voters.len()
    }

    /// Ask another voter to become the active controller; each `attempt` picks the next one.
    pub(crate) fn transfer_quorum_leadership(&self, attempt: usize) {
        self.log.transfer_lead(attempt);
    }
}
