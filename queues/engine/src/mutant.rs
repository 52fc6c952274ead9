//! Bugs that tests plant in the engine, to check that they are caught.

model::mutants! {
    /// Events leave the store before their batch is committed.
    DeliversBeforeCommit,
    /// A repeated command is applied again.
    NoDedup,
    /// A refusal is not logged, so a new leader confirms the publish.
    ForgetsRefusal,
    /// A store reports transfers as answered that it has only sent.
    SeesUnansweredTransfers,
    /// An append to a topic starts before its contents and producer state are committed.
    AppendsBeforeCommit,
    /// A transfer is sent before it is committed.
    TransfersBeforeCommit,
    /// The mark copies the timers in a later step than the queues.
    MarksInSlices,
    /// A live set is handed out before it is committed.
    LiveBeforeCommit,
    /// The mark leaves out the timers.
    TimersNotMarked,
    /// The mark leaves out the page records.
    PagesNotMarked,
    /// A batch ends between an entry's removal from the outbox and its transfer.
    SplitsTransfer,
    /// A closed pipe can be resumed.
    ReopensClosedPipe,
    /// A queue is dropped by a table that is older than the queue.
    DropsByStaleTable,
    /// A batch ends between a command's effects and its number.
    SplitsStep,
    /// Timers follow the wall clock.
    TimersOnWallClock,
    /// A gateway holds back acknowledgements while it has no credit.
    AckWaitsForCredit,
    /// Records are taken in although they do not start at the cursor.
    FeedsWithoutFrom,
    /// A cancelled record of a feed is delivered.
    DeliversCancelled,
    /// A share-partition accepts commands with old epochs.
    ObeysOldShareLeader,
    /// A member can settle the records of another.
    SettlesForeignLock,
    /// Locks that end with their partition leader count as deliveries.
    CountsLostLocks,
    /// A dead letter is accepted for a record that is not the next dead one.
    RepeatsDeadLetter,
    /// A resumed pipe is not told again that a share-partition has work.
    LosesShareEvent,
    /// The mark leaves out the pages of share-partitions.
    SharePagesNotMarked,
    /// An inbound `QoS` 2 message is answered before it is committed.
    PubrecBeforeCommit,
    /// A client's PUBREC is answered before it is committed.
    PubrelBeforeCommit,
    /// A connection can still change its session after a takeover.
    AcceptsOldSessionEpoch,
    /// A resumed session lacks the inbound packet ids that await PUBREL.
    ForgetsPacketIds,
    /// A client's PUBREC is not recorded, so its next connection gets the message again.
    ForgetsPubrec,
    /// A clean start keeps the old session.
    CleanStartResumes,
    /// A will is published without its delay.
    IgnoresWillDelay,
    /// The wills of a lost gateway's clients are discarded.
    NoWillForLostGateway,
    /// The mark leaves out the wills.
    WillsNotMarked,
    /// The mark leaves out the retained messages.
    RetainedNotMarked,
    /// A message becomes a transfer although earlier ones wait in a backlog.
    OvertakesBacklog,
}
