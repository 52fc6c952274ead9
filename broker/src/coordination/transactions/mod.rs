//! The coordinator of transactions (KIP-98, KIP-360, KIP-890), as a pure machine over one partition of `__transaction_state`.
//!
//! `rules` says what a request makes of one transactional id, `coordinator` when: one change of an id at a time, each counting when its
//! record is committed. Markers are written by whoever asks for them ([`Request::NextMarkers`]).

mod api;
mod coordinator;
mod rules;
#[cfg(test)]
mod rules_test;
mod transaction;

pub use api::{Ending, ListFilter, Operation, Request, Response, TransactionConfig, TransactionError};
pub use coordinator::TransactionCoordinator;
pub use transaction::{Transaction, TransactionState};
