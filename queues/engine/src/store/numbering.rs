//! Keeps a store whose log has lost records from giving two transfers the same number.
//!
//! A receiver drops a transfer whose number it has already applied. So each leader first asks a receiver for its last number, and logs no
//! transfer to it until then. All transfers that it has at that time are therefore from an earlier leader. If the receiver's number is beyond
//! them, the log has lost transfers, and the leader continues after that number.
//!
//! The question is a `Resume`, which also discards the frames that wait in the receiver. No effect can change the numbers, so the new ones are
//! logged in a checkpoint. Release 0.2.0 understands both.

use queue_types::{FromStore, GatewayId, PipeId, StoreId, ToStore};

use super::context::Context;
use crate::clock::RETRY_MS;
use crate::loss_mutant;
use crate::state::transfers::Destination;
use crate::{Notice, Output};

/// How far this leader has come in agreeing on the next number with one receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Agreement {
    /// It sends `Resume` at this time. Only an answer that follows `Resumed` counts.
    Asking {
        at: u64,
        attempts: u32,
        is_resumed: bool,
    },
    /// The receiver has applied this number, which the log lacks. The next checkpoint renumbers the transfers.
    Behind(u64),
    /// That checkpoint has begun.
    Renumbering,
    /// It is complete, and counts once the log is committed up to here.
    Committing(u64),
    Reached,
    /// The receiver was local to a gateway that is gone. Transfers to it are logged, so that the next fencing drops them.
    Gone,
}

const UNASKED: Agreement = Agreement::Asking { at: 0, attempts: 0, is_resumed: false };

impl Context {
    /// The store that has to agree before it gets transfers. A local store is never loaded, so it cannot lose records.
    fn receiver(&self, to: &Destination) -> Option<StoreId> {
        if loss_mutant::planted(loss_mutant::Mutant::ReusesTransferNumbers) {
            return None;
        }
        let (Destination::Store(store), StoreId::Shared(_)) = (to, self.config.id) else { return None };
        Some(*store).filter(|store| *store != self.config.id)
    }

    /// Whether transfers to this destination may be logged and sent.
    pub(super) fn has_agreed(&self, to: &Destination) -> bool {
        self.receiver(to).is_none_or(|store| {
            matches!(self.agreements.get(&store), Some(Agreement::Reached | Agreement::Gone))
        })
    }

    /// Start to agree with a destination, unless that has been done.
    pub(super) fn ask_to_agree(&mut self, to: &Destination) {
        if let Some(store) = self.receiver(to) {
            self.agreements.entry(store).or_insert(UNASKED);
        }
    }

    /// The question to this store may have been lost.
    pub(super) fn ask_again(&mut self, store: StoreId) {
        if let Some(asking @ Agreement::Asking { .. }) = self.agreements.get_mut(&store) {
            *asking = UNASKED;
        }
    }

    /// Take note of a receiver's event, before it confirms any transfer.
    pub(super) fn compare_numbers(&mut self, from: StoreId, event: &FromStore) {
        let Some(agreement) = self.agreements.get_mut(&from) else { return };
        match (&mut *agreement, event) {
            (Agreement::Asking { is_resumed, .. }, FromStore::Resumed { .. }) => *is_resumed = true,
            (
                Agreement::Asking { is_resumed: true, .. } | Agreement::Reached,
                &FromStore::Answered { through, .. },
            ) => {
                if through > self.common.transfers.last_number(&Destination::Store(from)) {
                    *agreement = Agreement::Behind(through);
                } else if std::mem::replace(agreement, Agreement::Reached) != Agreement::Reached {
                    self.release_stalled();
                }
            }
            _ => {}
        }
    }

    /// Send the questions that are due, and finish the agreements whose checkpoint is committed.
    pub(super) fn run_agreements(&mut self, out: &mut Output) {
        let (now, mut has_reached) = (self.now.time, false);
        for (store, agreement) in &mut self.agreements {
            match agreement {
                Agreement::Asking { at, attempts, .. } => {
                    // Each question discards the answer to the one before, so a slow receiver needs a growing pause.
                    if *at <= now {
                        (*at, *attempts) = (now + (RETRY_MS << *attempts), (*attempts + 1).min(3));
                        out.to_stores
                            .push((*store, ToStore::Resume { pipe: PipeId(0), received: Vec::new() }));
                    }
                    self.wake_at = self.wake_at.min(*at);
                }
                Agreement::Committing(end) if *end <= self.log.committed => {
                    (*agreement, has_reached) = (Agreement::Reached, true);
                }
                _ => {}
            }
        }
        if has_reached {
            self.release_stalled();
        }
    }

    pub(super) fn must_renumber(&self) -> bool {
        self.agreements.values().any(|it| matches!(it, Agreement::Behind(_)))
    }

    /// Call it right before the transfers are saved in a checkpoint. Those that a receiver already has arrive twice.
    pub(super) fn renumber(&mut self) {
        for (store, agreement) in &mut self.agreements {
            if let Agreement::Behind(last) = *agreement {
                self.common.transfers.continue_after(&Destination::Store(*store), last);
                *agreement = Agreement::Renumbering;
            }
        }
    }

    /// Call it when a checkpoint is complete. A deposed leader is behind its successor too, but cannot commit.
    pub(super) fn finish_renumbering(&mut self) {
        let renumbered = self.agreements.iter().filter(|(_, it)| **it == Agreement::Renumbering);
        for receiver in renumbered.map(|(store, _)| *store).collect::<Vec<_>>() {
            self.agreements.insert(receiver, Agreement::Committing(self.log.end()));
            self.notify(Notice::TransfersLost { receiver });
        }
    }

    /// Stop asking the local stores of gateways that are gone. Such a gateway may return, and is then asked again.
    pub(super) fn end_agreements(&mut self, is_gone: &dyn Fn(GatewayId) -> bool) {
        let mut has_ended = false;
        self.agreements.retain(|store, agreement| {
            let is_gone = matches!(store, StoreId::Local(gateway) if is_gone(*gateway));
            if is_gone && matches!(agreement, Agreement::Asking { .. }) {
                (*agreement, has_ended) = (Agreement::Gone, true);
                return true;
            }
            *agreement != Agreement::Gone && !(is_gone && *agreement == Agreement::Reached)
        });
        if has_ended {
            self.release_stalled();
        }
    }
}
