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
}
