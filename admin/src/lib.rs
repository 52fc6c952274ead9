//! The admin HTTP server. It runs on threads of its own and never waits for a shard.
#![forbid(unsafe_code)]
