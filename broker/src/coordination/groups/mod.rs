//! The group coordinator: who is in a consumer group, and which offsets it has committed.
//!
//! [`GroupCoordinator`] is the [`CoordinatorMachine`](super::runner::CoordinatorMachine) for one partition of
//! `__consumer_offsets`. It lives on the shard that leads the partition.
//!
//! Invariant:
//! - replaying the appended records gives the committed offsets and the groups that the live machine has.

mod api;
mod commit;
mod completion;
mod config;
pub(crate) mod copied_offsets;
mod embedded;
mod group;
mod group_admin;
mod group_coordinator;
mod group_memory;
mod group_queue;
mod join;
mod last_rebalance;
mod leave;
mod member;
mod modern;
mod offset_cursor;
mod offset_expiration;
mod offset_store;
mod partitioner;
mod rebalance;
mod records;
mod removed_topics;
mod share_state;
mod static_rejoin;
mod step_context;
mod streams_groups;
mod sync;
mod timers;

#[cfg(test)]
mod tests;

pub use api::{
    Action, Assignment, CommitPartition, CommitRequest, CommitResponse, CommitTopic, CommitTopicResult,
    DeleteResponse, DeletedTopics, DescribedGroup, DescribedMember, FetchOffsetsRequest,
    FetchOffsetsResponse, FetchTopic, FetchedOffset, FetchedTopic, GroupError, GroupKind, GroupNotice,
    GroupSummary, HeartbeatRequest, Input, JoinMember, JoinRequest, JoinResponse, LeaveRequest,
    LeaveResponse, LeaveResult, LeavingMember, ListRequest, ListedGroup, MemberHeartbeat, MemberProfile,
    MemberSummary, MemberUpdate, OffsetDeleteRequest, OffsetDeleteResponse, PartitionResults, Protocol,
    RemovalCheck, Request, Response, SyncRequest, SyncResponse, by_topic, keys_of,
};
pub use config::GroupConfig;
pub use group_coordinator::GroupCoordinator;
pub use group_memory::GroupMemory;
pub(crate) use group_memory::MemoryShare;
pub(crate) use modern::{MatchJob, MatchResult};
pub use partitioner::partition_for_key;
