//! Tiered storage on a simulated bucket.

pub(crate) mod bucket;
pub(crate) mod requests;
mod rules;
mod simulation;
