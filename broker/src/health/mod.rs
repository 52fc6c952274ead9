//! The list of this node's problems. Code on any shard raises a problem where it finds it, and clears it when it ends.
//!
//! ```text
//! let problems = shard.replicas.problems();               // before the shards exist: shared.offline.problems()
//! problems.raise(Kind::DamageUnderRepair, &partition.name, format_args!("bad checksum at offset {offset}"));
//! problems.clear(Kind::DamageUnderRepair, &partition.name);
//! let _raised = problems.raise_scoped(Kind::StoreUnavailable, &partition.name, &error);   // cleared on drop
//! ```
//!
//! [`Kind`] has the code, severity and cure. A problem of a partition also ends when this node no longer has a replica of it.

mod problems;

pub(crate) use client::cluster::Kind;
pub(crate) use problems::{Problems, Raised, Subject};
