//! Bugs that tests plant, to see that the invariants catch them; each leaves out one line of the durability rule,
//! or of what the quorum rests on.

model::mutants! {
    /// Acknowledge what is in memory everywhere and durable nowhere.
    AckBeforeDurable,
    /// Acknowledge what is durable often enough but not on every member of the ISR.
    AckBeforeReplicated,
    /// Ask for one durable copy less.
    CountsOneTooFew,
    /// Let an ISR below `min.insync.replicas` acknowledge.
    NotFrozen,
    /// Let a replica that was asked into the ISR lag.
    ForgetsProposedIsr,
    /// Count durable copies outside of the committed ISR.
    CountsProposedDurable,
    /// Let the high watermark fall.
    GoesBack,
    /// Believe progress that was made under another leader.
    IgnoresEpoch,
    /// Cut off records below the high watermark without a word.
    CutsAcknowledged,
    /// Report durable records before the view is on the disk.
    ReportsBeforeView,
    /// Have the view written while a cut is not durable yet.
    ViewBeforeCut,
    /// Have the view written before what the epoch starts with is durable.
    ViewBeforeData,
    /// Take a leader's word that an ISR is settled, whichever record it has meant.
    SettlesAnyRecord,
    /// Keep a replica that lost its memory in the ELR.
    KeepsUncleanElr,
    /// Follow on without a comparison if the next epoch has the same leader.
    TrustsSameLeader,
    /// Cut a follower's log to its own high watermark.
    CutsToHighWatermark,
    /// Believe a high watermark before the logs are compared.
    BelievesUnreconciled,
    /// Count what a former incarnation of a follower says.
    CountsOldIncarnation,
    /// Put more copies on record as soon as the settings ask for them.
    RaisesCopiesAtOnce,
    /// Let a replica join that has all below the high watermark but not all that the leader started with.
    JoinsAtHighWatermark,
    /// Call an ISR settled when fewer members have made durable what the leader started with.
    SettlesTooEarly,
    /// Keep no record of former in-sync replicas.
    NoRecord,
    /// Keep the ISR before a shrink on record, but not those that joined since.
    NoUnion,
    /// Keep no record of how few copies there may be.
    ForgetsFewerCopies,
    /// Let a leader that registers anew keep its epoch.
    NoBump,
    /// Keep a replica that lost its memory in the ISR.
    KeepsUnclean,
    /// Grant an ISR to an incarnation that is gone.
    IgnoresBrokerEpoch,
    /// Count a new disk as the one it replaces.
    IgnoresDirectory,
    /// Elect behind a blackout with one report less than it takes.
    RecoversTooEarly,
    /// Elect by what a replica said in an earlier epoch, when it had not promised to obey no older leader.
    ReportsWithoutPromise,
    /// Part with a replica while something acknowledged may be on its disk alone.
    DeletesUnsettled,
    /// Believe what a replica said before its log was deleted when it comes again.
    KeepsEpochOfRemoved,
    /// Send records to a follower that has not cut its log yet.
    SendsBeforeCut,
    /// Tell a leader how far a log goes before it has said where that agrees with its own.
    ReportsUncompared,
    /// Keep the room of records that came too late for their attachment.
    KeepsRoom,
    /// Give back the room of records before they are in their log.
    GivesRoomEarly,
    /// Start the delay of a deferred report again each time that it is checked.
    DefersAgain,
    /// Decide before all that earlier leaders have committed is applied.
    LeadsBeforeOwnTerm,
    /// Let peers of the quorum have promises that are not durable yet.
    SendsBeforeDurable,
    /// Let a sole voter's entries out before its ballot is durable.
    SendsBeforeBallot,
    /// Keep no record of whom this voter voted for.
    ForgetsVote,
    /// Commit what earlier leaders left because a majority has it.
    CommitsByCount,
    /// Apply entries of the quorum because they are durable here.
    AppliesUncommitted,
    /// Pass entries on to observers that are not committed.
    RelaysUncommitted,
    /// Ask the voters of the last checkpoint after a restart, whatever the log says.
    ForgetsMembers,
    /// Ignore that other nodes remember a later generation of a directory.
    IgnoresGenerations,
    /// Take part in the quorum after a start without waiting for enough voters.
    AsksNoVoters,
    /// Vote after a rollback as if nothing had been lost.
    IgnoresFloor,
    /// Keep counting a rolled-back directory as a durable copy.
    CountsRolledBack,
    /// Ask only the rolled-back directories on record, although other replicas may have more.
    AsksOnlyRolledBack,
    /// Keep a rolled-back compacted log, which may have missed tombstones.
    KeepsOutdatedLog,
    /// Elect any member of the ISR although acknowledgements have waited only for a majority.
    ElectsWithoutComparing,
    /// Move such a leadership without waiting for the successor.
    MovesAtOnce,
    /// Trust the ISR as soon as `majority-fsync` is switched off.
    EndsMajorityAtOnce,
    /// Report a hand-over as complete before the successor has caught up.
    HandsOverEarly,
    /// Keep acknowledging without the successor during a hand-over.
    AcksWithoutSuccessor,
}
