//! Links between two simulated clusters.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod bad_sources;
mod requests;
mod rules;
pub(crate) mod seeds;
mod simulation;
pub(crate) mod site;
