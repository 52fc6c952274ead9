//! Bugs that tests plant, to see that the simulator catches them.

model::mutants! {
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
}
