//! Bugs that tests plant, to see that they are caught.

model::mutants! {
    /// A confirm with `multiple` covers earlier messages that are not stored yet.
    ConfirmsAcrossGap,
    /// A channel runs a method while an earlier one is still in progress.
    OvertakesRequest,
    /// A closing channel does not return the deliveries that its open transaction has settled.
    ForgetsUncommittedAcks,
    /// The time in which the server does not read counts as missed heartbeats.
    CountsUnreadTime,
    /// An ack passes an earlier publish of its channel that waits for credit.
    AckOvertakesPublish,
}
