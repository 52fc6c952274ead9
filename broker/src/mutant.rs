//! Bugs that tests plant, to see that the simulator catches them.

pub(crate) mod backup;
pub(crate) mod links;
pub(crate) mod probe;

model::mutants! {
    /// Give the retry of an append a new producer epoch, so that the log does not recognise it.
    RestampsRetry,
    /// Give a batch the sequence number of one that was given up.
    ReusesAbandonedStamp,
    /// Discard a damaged replica without checking that the leader's log is intact.
    DiscardsUnverified,
    /// Send consumers what is not durable yet.
    ReadsBeyondHighWatermark,
    /// Leave the first of several fetches that wait for records asleep.
    ForgetsFetch,
    /// Leave one in seven produce requests without an answer.
    ForgetsProducer,
    /// Answer a produce request that wants no answer.
    AnswersUnasked,
    /// Answer a commit before it is durable.
    AnswersCommitEarly,
    /// Take commits of members whose generation is over.
    IgnoresGeneration,
    /// Count the generations of a group anew after a restart.
    LosesGeneration,
    /// Publish a change of the metadata before it is durable.
    PublishesEarly,
    /// Have the metadata log begin behind a snapshot that is not on stable storage yet.
    TrimsBeforeSnapshot,
    /// Keep the memory of a large request when it is done.
    KeepsRequestMemory,
    /// Leave a connection on the list when it has ended.
    KeepsConnection,
    /// Have what follows from heartbeats wait until the logs of earlier changes are created.
    FailsOverBehindQueue,
    /// Send `read_committed` consumers records of open transactions.
    ReadsBeyondStable,
    /// Tell them of no aborted transactions.
    TellsNoAborts,
    /// Take records of a transaction whatever its coordinator says.
    SkipsVerification,
    /// Take records although the marker has overtaken them.
    AppendsBehindMarker,
    /// Write a marker that is of an earlier transaction.
    MarksLate,
    /// Tell a coordinator that a marker is written before it is committed.
    AnswersMarkerEarly,
    /// Give up a marker that fails.
    MarksOnce,
    /// Leave the last partition of a transaction without its marker.
    SkipsLastMarker,
    /// Go on with a transaction before its record is committed.
    DecidesEarly,
    /// Write no markers for what a former coordinator had decided.
    ForgetsPrepared,
    /// Keep no record of a transaction's partitions.
    ForgetsPartitions,
    /// Let transactions stay open for ever.
    NeverTimesOut,
    /// Commit what has timed out.
    CommitsOnTimeout,
    /// Abort a producer's transaction and leave it its epoch.
    AbortsWithoutFence,
    /// Serve a producer whatever its epoch.
    IgnoresProducerEpoch,
    /// Give a producer's successor its epoch while a transaction is open.
    InheritsTransaction,
    /// Begin a transaction while the markers of the last are on their way.
    BeginsBeforeMarkers,
    /// Let the offsets of an aborted transaction count.
    KeepsAbortedOffsets,
    /// Tell who wants stable offsets those before an open transaction.
    TellsUnstableOffsets,
    /// Forget the offsets of transactions at a load.
    ReplaysNoPendingOffsets,
    /// Give a member a partition that another has not given up yet.
    AssignsUnreleased,
    /// Take a partition for revoked while its member says that it has it.
    RevokesUnasked,
    /// Answer a member's heartbeat before what it tells is committed.
    AnswersMemberEarly,
    /// Forget what could not be written of a group.
    ForgetsUnwritten,
    /// Take a member's commit whatever its epoch.
    IgnoresMemberEpoch,
    /// Take acknowledgements of records that somebody else has acquired.
    IgnoresAcquirer,
    /// Store acquired records as complete.
    StoresAcquiredComplete,
    /// Deliver a record however often it was.
    IgnoresDeliveryLimit,
    /// Answer reads as the leader or coordinator after the lease has ended.
    AnswersWithoutLease,
    /// Leave the log of a deleted topic on disk if it has not been opened yet.
    KeepsDeferredLog,
    /// Move a connection to the shard with the most visits, however few.
    MovesWithoutMajority,
    /// Move a replication stream to a shard that owns few of its partitions.
    MovesSpreadStream,
    /// Move a connection again without a pause.
    MovesWithoutPause,
    /// Move a connection to a shard that is busy.
    MovesToBusyShard,
    /// Keep moved connections on a saturated shard.
    ShedsNoConnection,
    /// Move a partition after one busy period.
    BalancesBursts,
    /// Move a partition whatever load its new shard then has.
    BalancesBlindly,
    /// Move the same partition again at once.
    BalancesWithoutStay,
    /// Let appends through to a partition that moves to another shard.
    HoldsNoAppends,
    /// Close a partition for another shard while producers wait for acknowledgements.
    HandsOverUnacknowledged,
    /// Report no problem for a disk that completes no writes.
    HidesStalledDisk,
    /// Keep reporting a problem that has ended.
    KeepsEndedProblem,
    /// Confirm a message when the first of its stores has it.
    ConfirmsAfterFirstStore,
    /// Route a message again when it is sent to a new leader.
    RoutesAgainOnRetry,
    /// Answer a topology change before all brokers have applied it.
    BindsWithoutWaiting,
    /// Route messages after the broker's lease has expired.
    RoutesWithoutLease,
    /// Free a store's disk space by a live set that is not committed.
    SweepsUncommitted,
    /// Keep a feed's cursor after an unclean election, unless it is beyond the end of the log.
    FeedsPastLoss,
    /// Copy the leader's records although the disk is below its reserve.
    ReplicatesIntoReserve,
    /// Stay in service although a full disk keeps the metadata log from being written.
    StaysWithoutMetadata,
    /// Block a store's publishers as soon as one replica is short of disk space.
    BlocksForOneFullDisk,
    /// Send a classic member its target instead of its current assignment.
    SyncsTarget,
    /// Assume that a classic member has revoked all partitions when it rejoins.
    TakesCooperativeForEager,
    /// Do not ask a classic member to rejoin when its new partitions are free.
    OffersNoReleasedPartitions,
    /// At an upgrade, forget the partitions that cooperative members still have to revoke.
    UpgradesWithoutClaims,
    /// Keep the consumer group although the upgrade could not be written.
    KeepsUnwrittenUpgrade,
    /// Store a classic member as one with the consumer protocol.
    StoresNoClassicMetadata,
    /// Downgrade a group whose members are in different epochs.
    DowngradesAcrossEpochs,
    /// Start no rebalance after a downgrade.
    DowngradesWithoutRebalance,
    /// Lose the rebalance after a downgrade when the coordinator changes.
    ForgetsDowngradeRebalance,
    /// Write no tombstones for the members' assignments at a downgrade.
    LeavesMemberRecords,
    /// Close a new pipe because the metadata does not show its broker as unfenced yet.
    FencesByOlderImage,
}
