//! Bugs that tests plant into this crate.

model::mutants! {
    /// Write the deletion of the default virtual host as a tombstone.
    ForgetsDeletedDefault,
    /// Send records to other brokers before they are committed.
    PushesUncommitted,
    /// Count a version as settled when the first broker has it.
    SettlesAtFirstBroker,
    /// Accept records from a leader after reporting to its successor.
    FollowsOldLeader,
    /// Continue from the logged version after a leader change.
    ReusesVersions,
    /// Serve without the exclusive queues that brokers have reported.
    ForgetsExclusiveQueues,
    /// Let an MQTT connection change subscriptions after its session has been taken over.
    EditsAfterTakeover,
    /// Choose between a live message and its queued copy by the client's current subscriptions.
    IgnoresRoutingVersion,
    /// Stop asking for live messages before the table routes them to the session's queue.
    EndsLiveMessagesEarly,
}
