//! Conditions under which a running broker is of no use to clients: its cluster has refused it, or its disk has stalled.

use std::cell::Cell;

use net::protocol::ErrorCode;
use runtime::{Clock, Effects};

use super::Controller;

/// Lives on shard 0.
#[derive(Default)]
pub(super) struct Availability {
    is_refused: Cell<bool>,
    is_disk_stalled: Cell<bool>,
    is_metadata_stalled: Cell<bool>,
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

    /// Whether the directory of the metadata log is stalled, so that this node's metadata does not advance.
    pub(super) fn is_metadata_stalled(&self) -> bool {
        self.availability.is_metadata_stalled.get()
    }

    /// Record whether that directory is stalled. Forwarded requests then stop waiting for their change to be applied here.
    pub(crate) fn set_metadata_stalled(&self, is_stalled: bool) {
        if !self.availability.is_metadata_stalled.replace(is_stalled) && is_stalled {
            self.applied.notify_all();
        }
    }

    /// Whether the other voters that reply to this node are a majority. Only the active controller knows.
    ///
    /// Their sessions would not tell: a voter that has restarted gets one only after this node has written its registration.
    pub(crate) fn has_quorum_without_self(&self) -> bool {
        self.log.quorum().contact().has_quorum_without_self(self.effects.clock().now())
    }

    /// Ask another voter to become the active controller, unless that would leave the cluster without one. Each `attempt` picks the
    /// next voter.
    pub(crate) fn transfer_quorum_leadership(&self, attempt: usize) {
        // A node that is elected, but has not begun its term, renews no leases either.
        if !self.leads() || self.has_quorum_without_self() {
            self.log.transfer_lead(attempt);
        }
    }

    /// Whether this node is storing a new term or vote. Its metadata does not advance meanwhile.
    pub(crate) fn is_storing_ballot(&self) -> bool {
        self.log.quorum().is_storing_ballot()
    }
}
