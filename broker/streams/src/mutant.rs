//! Bugs that tests plant into this crate.

model::mutants! {
    /// Free a task before its member has confirmed the revocation.
    RevokesUnconfirmed,
    /// Assign an active task that another member still has.
    AssignsUnreleased,
    /// Assign a task while another thread of the process still has a copy.
    IgnoresSiblings,
    /// Send an assignment only once, even if the response was lost.
    NeverResends,
    /// Drop the records of a failed append.
    ForgetsUnwritten,
    /// Load a member without the tasks that it is revoking.
    ForgetsRevocations,
    /// Keep the endpoint epoch when a member's tasks change.
    KeepsEndpointEpoch,
    /// Accept a commit from any earlier member epoch.
    AcceptsStaleCommits,
    /// Give no target to a static member that has restarted during a job.
    LosesStaticTarget,
    /// Store the result of a job under the epoch in which it ends.
    TakesOldTargetsForCurrent,
}
