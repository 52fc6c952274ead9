//! Tiered storage on a simulated bucket.

mod bucket;
mod requests;
mod rules;
mod simulation;
