//! Bugs that the simulation of backups plants.

model::mutants! {
    /// Copy each log up to where it ends when its turn comes.
    CopiesAtOwnTime,
    /// Acknowledge records after a mark before the instant has passed.
    HoldsNothing,
    /// Mark the logs although the instant has passed.
    MarksLate,
    /// Let a replica take its role before its log is loaded.
    ServesUnloaded,
    /// Leave open transactions to their timeouts.
    LeavesTransactionsOpen,
    /// Let shovels and bridges run in the restored cluster.
    RunsRelays,
    /// Take the empty cluster's routing table for current.
    RoutesBeforeImport,
}
