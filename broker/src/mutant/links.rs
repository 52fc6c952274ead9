//! Bugs that the simulation of links plants.

model::mutants! {
    /// Remember the source's producers after a promotion.
    KeepsSourceProducers,
    /// Forget them on the leader only.
    FollowerKeepsSourceProducers,
    /// Leave the source's transactions open at a failover.
    LeavesTransactionsOpen,
    /// Promote a mirror that has not caught up.
    PromotesWithLag,
    /// Promote without copying the group offsets once more.
    PromotesWithStaleOffsets,
    /// Copy a group offset beyond the mirror's end.
    CopiesOffsetsUncapped,
    /// Replace an offset that was committed here.
    ReplacesLocalCommit,
    /// Continue a log without comparing its last batch with the source.
    SkipsComparison,
}
