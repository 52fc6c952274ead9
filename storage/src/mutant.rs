//! Bugs that tests plant, to see that the simulator catches them.

model::mutants! {
    /// Have a log write to its segments what an entry of the journal under way has of it.
    WritesBesideEntry,
    /// Keep no half of the journal for what the segments do not have yet.
    ClaimsNoHalf,
    /// Let the journal have what it has of a log that was deleted or cut.
    EndsNoLog,
    /// Cut a log below its recovery point.
    KeepsRecoveryPoint,
    /// Leave epochs in their file that began behind a cut.
    KeepsEpochs,
    /// Note nothing of producers in what a follower appends.
    FollowsWithoutProducers,
    /// Keep aborted transactions in memory only.
    WritesNoTxnIndex,
    /// Believe what an index says of markers that a cut or a crash has taken.
    KeepsCutAborts,
    /// Look for aborted transactions in one segment only.
    LooksInOneSegment,
    /// Note no aborted transactions in what a start scans.
    RecoversNoAborts,
    /// Note none in what a follower appends.
    FollowsWithoutAborts,
    /// Forget at a start which transactions are open.
    ForgetsOpenTransactions,
    /// Cut a segment before those behind it are gone.
    CutsFileFirst,
    /// Let the journal have what it has of segments that are rewritten.
    EndsNoSegments,
    /// Take away the segments that were written again before a start could tell what takes their place.
    DropsReplacedFirst,
    /// Write the records of a segment again without syncing them.
    SyncsNoSegment,
    /// Call everything durable that has been appended.
    AcknowledgesLogEnd,
    /// Take a write that failed for one that is durable.
    IgnoresWriteError,
    /// Write to a new segment without making its name durable.
    ForgetsName,
    /// Take damage for an unfinished write, and cut the log there.
    CutsOffDamage,
    /// Start without what a snapshot knows of producers.
    ForgetsSnapshot,
    /// Recognise no batch but the last of a producer.
    RemembersOneBatch,
    /// Drop chunks that are not written yet.
    DropsUnwritten,
    /// Give the last offset once more after a restart.
    GivesOffsetTwice,
    /// Remove a journal without writing what it has to the segments.
    SkipsReplay,
    /// Let the journal have what it has of a log that was deleted, and write it to the next one with its name.
    ReplaysDeleted,
    /// Have compaction remove the newest record of a key, too.
    RemovesNewest,
    /// Let a tombstone go with the next cleaning.
    ExpiresTombstonesAtOnce,
    /// Give tombstones and markers no time at which they go.
    NeverExpires,
    /// Set the delete horizon of a tombstone that is not in the key map, and trust it in the next compaction.
    DatesUnindexedTombstone,
    /// Let what was aborted outdate other records.
    CountsAbortedKeys,
    /// Keep what was aborted in what is clean.
    KeepsAbortedRecords,
    /// Let a marker expire whose records stay.
    DropsLiveMarker,
    /// Leave nothing of the last batch of a producer.
    DropsLastBatch,
    /// Clean records of a transaction without looking for its end.
    SeeksNoMarkers,
    /// Put one batch in the place of those of several leader epochs.
    JoinsEpochs,
    /// Clean what may still be cut off.
    CleansUnstable,
    /// Clean what is younger than `min.compaction.lag.ms`.
    CleansYoung,
    /// Call the rest of a segment clean for whose keys there was no room.
    SkipsUnindexed,
    /// Give a cleaned segment no aborted transactions.
    CarriesNoAborts,
    /// Give it also those whose markers are gone.
    CarriesAllAborts,
    /// Answer a deletion of records that is not on disk.
    ForgetsLogStart,
    /// Write a recovery point before what lies below it.
    HurriesCheckpoint,
    /// Write to a segment through the file that it is read from.
    WritesToReadersFile,
    /// Leave unsynced writes unsynced at a quick stop.
    StopsUnsynced,
    /// Do not note where a log ends at a quick stop.
    ForgetsFlushedEnd,
    /// Hand a log to another shard without writing its records to its segments.
    ReleasesUnwritten,
    /// Hand a log to another shard while its entries in this shard's journal still count.
    ReleasesJournaled,
    /// Have compaction skip a part of the log whose last record is the newest of its key.
    SkipsLiveRecord,
    /// Pace commits at a low load too.
    PacesLowLoad,
    /// Pace commits for clients that wait for each response.
    PacesWithoutBacklog,
    /// Go on pacing commits although it costs throughput.
    PacesAnyThroughput,
    /// Go on pacing commits although the stalls stay.
    PacesInVain,
    /// Go on pacing commits after the stalls have ended.
    PacesForEver,
    /// Use a half of the journal again before the segments have what is in it.
    FreesHalfEarly,
    /// Merge journal entries at a low load too.
    MergesLowLoad,
    /// Go on merging although the awaited appends keep coming too late.
    MergesOpenLoad,
    /// Go on merging although it costs throughput.
    MergesAnyThroughput,
    /// Make a producer wait for the merged appends of coordinators.
    MergesProducerWithCommits,
    /// Try merging again right after it has failed.
    MergesWithoutBackoff,
    /// Do not remember where a read has found damage.
    IgnoresDamage,
    /// Believe the leader epoch of a stored batch.
    TrustsBatchEpoch,
    /// Repair a range with batches of another leader epoch.
    CopiesAnyEpoch,
    /// Write fetched batches in place although their size differs.
    PatchesAnySize,
    /// Repair a range from a replica that may have dropped a needed tombstone.
    SplicesExpiredTombstones,
    /// Leave the active segment out of a scrub.
    ScrubsSealedOnly,
    /// Take a single stall for a limit on the bandwidth.
    LearnsFromOneStall,
    /// Keep writing each byte once although the throughput has fallen.
    KeepsFailedTrial,
    /// Never measure the bandwidth again.
    BelievesBandwidthForEver,
    /// Keep a journal for each shard although that has made the writes slow.
    KeepsOwnJournals,
    /// Try a journal for each shard again as soon as it has failed.
    RetriesOwnJournalsAtOnce,
    /// Leave background work no bandwidth beside heavy commits.
    StarvesBackground,
    /// Keep background work limited although the stalls go on.
    LimitsBackgroundInVain,
    /// Never try more bandwidth for background work.
    NeverRaisesBackground,
    /// Acknowledge a write that was to be synced in a round, without that sync.
    SkipsSyncRound,
    /// Write a parcel that continues a refused one.
    WritesAfterRefusal,
    /// Acknowledge an entry of the journal when another one has been written.
    AcknowledgesEarlierEntry,
    /// Use a half of a shared journal again when one shard has freed it.
    FreesHalfForAll,
    /// Let a log change journals before its segment has the data of the old one.
    UsesTwoJournals,
    /// End a log only in the journal that its shard uses at present.
    EndsInOneJournal,
}
