//! The logged state of a store, and the effects that change it.
//!
//! The leader and replay share the `apply` functions, which decide nothing and read no clock, page or body. They return `None` for an
//! effect that does not fit the state. Each effect changes one part and reads no other, so a checkpoint can save the parts at
//! different times.
//!
//! These types are the stored format: add enum variants only at the end, and change fields only with the format version. Fields
//! marked `serde(skip)` are the leader's own, and a successor rebuilds them.

pub(crate) mod backlog;
pub(crate) mod consumers;
pub(crate) mod entry;
pub(crate) mod feed;
pub(crate) mod fifo;
#[cfg(any(test, feature = "mutants"))]
mod invariants;
pub(crate) mod mqtt;
pub(crate) mod offsets;
pub(crate) mod pipes;
pub(crate) mod queue;
pub(crate) mod share;
mod sorted_map;
pub(crate) mod source;
pub(crate) mod timers;
pub(crate) mod transfers;
pub(crate) mod windows;

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::Bytes;
use queue_types::QueueId;
use serde::{Deserialize, Serialize};

pub(crate) type Queues = BTreeMap<QueueId, Box<queue::Queue>>;

/// The parts that belong to no single queue.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Common {
    pub(crate) pipes: pipes::Pipes,
    pub(crate) timers: timers::Timers,
    pub(crate) transfers: transfers::Transfers,
    /// It is logged too, but a checkpoint saves it in slices after `Begin`.
    #[serde(skip)]
    pub(crate) mqtt: mqtt::Mqtt,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Effect<'a> {
    Queue(QueueId, Cow<'a, queue::Change>),
    Pipes(Cow<'a, pipes::PipeChange>),
    Timers(Cow<'a, timers::TimerChange>),
    Transfers(Cow<'a, transfers::TransferChange>),
    Create(QueueId),
    Drop(QueueId),
    /// Begins a checkpoint with the encoded [`Common`]. It is the first effect of its batch.
    Begin(Bytes),
    /// The encoded state of one queue.
    Snapshot(QueueId, Bytes),
    End,
    /// Changes nothing. Its batch records a step of the wall clock, or the leader's epoch.
    Clock,
    Mqtt(Cow<'a, mqtt::MqttChange>),
}

/// About how much memory a B-tree takes. Ascending inserts leave its nodes half full.
pub(crate) fn tree_memory<K, V>(tree: &BTreeMap<K, V>) -> usize {
    tree.len().div_ceil(6) * (11 * (size_of::<K>() + size_of::<V>()) + 32)
}

/// Free the node that an emptied B-tree keeps.
pub(crate) fn shrink_tree<K, V>(tree: &mut BTreeMap<K, V>) {
    if tree.is_empty() {
        *tree = BTreeMap::new();
    }
}
