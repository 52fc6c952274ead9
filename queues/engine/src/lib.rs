//! The queue engine of the Millrace broker: a pure state machine over a replicated log.
//!
//! A [`Store`] holds many queues. It does no I/O and reads no clock: its runner gives it frames, the time and the results of reads,
//! and carries out its [`Output`]. `docs/internals/queues.md` describes the design.
#![forbid(unsafe_code)]

mod clock;
#[cfg(any(test, feature = "mutants"))]
mod invariant;
mod io;
mod loader;
mod log;
#[doc(hidden)]
pub mod loss_mutant;
mod mutant;
pub mod pipe;
pub mod salvage;
mod state;
mod store;
#[cfg(test)]
mod tests;

pub use io::*;
pub use loader::Loader;
pub use log::format::{Anchors, anchors};
pub use log::live::Live;
pub use mutant::*;
pub use store::{Holding, HoldingOwner, MqttStats, Store};
