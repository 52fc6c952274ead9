//! Detects log directories that went back in time: restored copies, cloned volumes and rolled-back machines.
//!
//! Each directory has a generation, which rises while the directory is written to. A node stores a generation before it reports it,
//! and the voters remember what they were told. A node that starts with an older generation than a voter remembers was rolled back.
//! [`RollbackCheck`] decides what follows from that; docs/internals/rollback.md has the reasoning.

mod check;
mod formats;
mod generation;

#[cfg(test)]
mod check_test;

pub use check::{Admission, Observed, RollbackCheck, Start, Written};
pub use formats::Member;
