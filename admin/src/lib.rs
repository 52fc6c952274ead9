//! The admin HTTP server. It runs on threads of its own and never waits for a shard.
//!
//! This crate knows HTTP and its limits; the broker supplies the pages through [`Site`], and decides on access through [`Gate`].
#![forbid(unsafe_code)]

mod gate;
mod page;
mod server;

pub use gate::{Caller, Gate, Refusal};
pub use page::{Page, Site};
pub use server::Server;
