//! Kafka's error codes by their names, as numbers: so they stand in answers.

use net::protocol::ErrorCode;

pub(crate) const OFFSET_OUT_OF_RANGE: i16 = ErrorCode::OffsetOutOfRange.code();
pub(crate) const UNKNOWN_TOPIC_OR_PARTITION: i16 = ErrorCode::UnknownTopicOrPartition.code();
pub(crate) const LEADER_NOT_AVAILABLE: i16 = ErrorCode::LeaderNotAvailable.code();
pub(crate) const NOT_LEADER_OR_FOLLOWER: i16 = ErrorCode::NotLeaderOrFollower.code();
pub(crate) const COORDINATOR_LOAD_IN_PROGRESS: i16 = ErrorCode::CoordinatorLoadInProgress.code();
pub(crate) const NOT_COORDINATOR: i16 = ErrorCode::NotCoordinator.code();
pub(crate) const INVALID_TOPIC_EXCEPTION: i16 = ErrorCode::InvalidTopicException.code();
pub(crate) const REBALANCE_IN_PROGRESS: i16 = ErrorCode::RebalanceInProgress.code();
pub(crate) const INVALID_TIMESTAMP: i16 = ErrorCode::InvalidTimestamp.code();
pub(crate) const UNSUPPORTED_VERSION: i16 = ErrorCode::UnsupportedVersion.code();
pub(crate) const TOPIC_ALREADY_EXISTS: i16 = ErrorCode::TopicAlreadyExists.code();
pub(crate) const INVALID_PARTITIONS: i16 = ErrorCode::InvalidPartitions.code();
pub(crate) const INVALID_REPLICA_ASSIGNMENT: i16 = ErrorCode::InvalidReplicaAssignment.code();
pub(crate) const INVALID_CONFIG: i16 = ErrorCode::InvalidConfig.code();
pub(crate) const INVALID_REQUEST: i16 = ErrorCode::InvalidRequest.code();
pub(crate) const POLICY_VIOLATION: i16 = ErrorCode::PolicyViolation.code();
pub(crate) const SECURITY_DISABLED: i16 = ErrorCode::SecurityDisabled.code();
pub(crate) const KAFKA_STORAGE_ERROR: i16 = ErrorCode::KafkaStorageError.code();
pub(crate) const LOG_DIR_NOT_FOUND: i16 = ErrorCode::LogDirNotFound.code();
pub(crate) const FETCH_SESSION_ID_NOT_FOUND: i16 = ErrorCode::FetchSessionIdNotFound.code();
pub(crate) const UNKNOWN_LEADER_EPOCH: i16 = ErrorCode::UnknownLeaderEpoch.code();
pub(crate) const MEMBER_ID_REQUIRED: i16 = ErrorCode::MemberIdRequired.code();
pub(crate) const PREFERRED_LEADER_NOT_AVAILABLE: i16 = ErrorCode::PreferredLeaderNotAvailable.code();
pub(crate) const ELIGIBLE_LEADERS_NOT_AVAILABLE: i16 = ErrorCode::EligibleLeadersNotAvailable.code();
pub(crate) const ELECTION_NOT_NEEDED: i16 = ErrorCode::ElectionNotNeeded.code();
pub(crate) const NO_REASSIGNMENT_IN_PROGRESS: i16 = ErrorCode::NoReassignmentInProgress.code();
pub(crate) const INVALID_RECORD: i16 = ErrorCode::InvalidRecord.code();
pub(crate) const RESOURCE_NOT_FOUND: i16 = ErrorCode::ResourceNotFound.code();
pub(crate) const UNKNOWN_TOPIC_ID: i16 = ErrorCode::UnknownTopicId.code();
pub(crate) const THROTTLING_QUOTA_EXCEEDED: i16 = ErrorCode::ThrottlingQuotaExceeded.code();
pub(crate) const INCONSISTENT_TOPIC_ID: i16 = ErrorCode::InconsistentTopicId.code();
