//! The entries of modern groups as Kafka's records. Both kinds have the same entries, each in schemas of its own.

use std::collections::BTreeMap;

use net::protocol::records::{
    GroupRecord, consumer_group_current_member_assignment as current,
    consumer_group_member_metadata as profile, consumer_group_metadata as epoch,
    consumer_group_regular_expression as pattern, consumer_group_target_assignment_member as target,
    consumer_group_target_assignment_metadata as assigned,
    share_group_current_member_assignment as share_current, share_group_member_metadata as share_profile,
    share_group_metadata as share_epoch, share_group_target_assignment_member as share_target,
    share_group_target_assignment_metadata as share_assigned,
};
use net::protocol::{RecordKey, RecordValue};
use replication::lane::PartitionKey;

use super::classic_members::Classic;
use super::group::{Current, Entry, Member, ModernGroup};
use crate::coordination::groups::api::GroupKind::{self, Consumer, Share};
use crate::coordination::groups::api::{MemberProfile, Protocol, by_topic, keys_of};
use crate::coordination::groups::group_coordinator::GroupCoordinator;
use crate::coordination::groups::last_rebalance::Rebalance;
use crate::coordination::groups::records::{FIELDS_CAME_OFF_THE_WIRE, group_tombstone, marked_not_classic};
use crate::coordination::runner::LogRecord;
use crate::metadata::{MIXED_GROUPS_LEVEL, MetadataImage};
use crate::mutant::{Mutant, planted};

/// More matches would not fit into a batch: the next coordinator finds them anew.
const PATTERN_BYTES_MAX: usize = 900 << 10;

/// Kafka's `MemberState`.
const STABLE: i8 = 0;
const UNREVOKED_PARTITIONS: i8 = 1;
const UNRELEASED_PARTITIONS: i8 = 2;

impl ModernGroup {
    /// The records that are due: what is gone comes first and backwards, as Kafka's replay wants it.
    pub(super) fn take_unwritten(
        &mut self,
        image: &MetadataImage,
    ) -> impl Iterator<Item = (Entry, LogRecord)> + use<> {
        let due = std::mem::take(&mut self.unwritten).into_iter().map(|entry| {
            let mut record = self.record(entry.clone());
            if let (Entry::Profile(id), Consumer) = (&entry, self.kind)
                && self.members.get(id).is_some_and(|member| member.classic.is_none())
                && image.has_level(MIXED_GROUPS_LEVEL)
            {
                record.value = record.value.as_deref().map(marked_not_classic);
            }
            (entry, record)
        });
        let (there, gone): (Vec<_>, Vec<_>) = due.partition(|(_, record)| record.value.is_some());
        gone.into_iter().rev().chain(there)
    }

    /// The records that end a group.
    pub(in crate::coordination::groups) fn tombstones(&self) -> Vec<LogRecord> {
        let mut entries = self.unwritten.clone();
        entries.extend(self.all_entries());
        if planted(Mutant::LeavesMemberRecords) {
            entries.retain(|entry| !matches!(entry, Entry::Current(_)));
        }
        let (of_group, others): (Vec<_>, Vec<_>) =
            entries.into_iter().rev().partition(|it| matches!(it, Entry::Epoch | Entry::AssignmentEpoch));
        others
            .into_iter()
            .chain(of_group)
            .map(|entry| LogRecord { value: None, ..self.record(entry) })
            .collect()
    }

    fn record(&self, entry: Entry) -> LogRecord {
        let Self {
            epoch,
            topics_hash: metadata_hash,
            assignment_epoch,
            assigned_ms: assignment_timestamp,
            ..
        } = *self;
        let group_id = self.id.clone();
        match (entry, self.kind) {
            (Entry::Classic, _) => group_tombstone(&group_id),
            (Entry::Epoch, Consumer) => encode(
                Some(epoch::ConsumerGroupMetadataValue { epoch, metadata_hash }),
                &epoch::ConsumerGroupMetadataKey { group_id },
            ),
            (Entry::Epoch, Share) => encode(
                Some(share_epoch::ShareGroupMetadataValue { epoch, metadata_hash }),
                &share_epoch::ShareGroupMetadataKey { group_id },
            ),
            (Entry::AssignmentEpoch, Consumer) => encode(
                Some(assigned::ConsumerGroupTargetAssignmentMetadataValue {
                    assignment_epoch,
                    assignment_timestamp,
                }),
                &assigned::ConsumerGroupTargetAssignmentMetadataKey { group_id },
            ),
            (Entry::AssignmentEpoch, Share) => encode(
                Some(share_assigned::ShareGroupTargetAssignmentMetadataValue {
                    assignment_epoch,
                    assignment_timestamp,
                }),
                &share_assigned::ShareGroupTargetAssignmentMetadataKey { group_id },
            ),
            (Entry::Pattern(regular_expression), _) => encode(
                self.patterns.get(&regular_expression).filter(|it| it.bytes() <= PATTERN_BYTES_MAX).map(
                    |it| pattern::ConsumerGroupRegularExpressionValue {
                        topics: it.topics.iter().cloned().collect(),
                        ..Default::default()
                    },
                ),
                &pattern::ConsumerGroupRegularExpressionKey { group_id, regular_expression },
            ),
            (Entry::Profile(member_id), Consumer) => encode(
                self.members.get(&member_id).map(Member::profile_value),
                &profile::ConsumerGroupMemberMetadataKey { group_id, member_id },
            ),
            (Entry::Profile(member_id), Share) => encode(
                self.members.get(&member_id).map(Member::share_profile_value),
                &share_profile::ShareGroupMemberMetadataKey { group_id, member_id },
            ),
            (Entry::Target(member_id), Consumer) => encode(
                self.members.get(&member_id).map(Member::target_value),
                &target::ConsumerGroupTargetAssignmentMemberKey { group_id, member_id },
            ),
            (Entry::Target(member_id), Share) => encode(
                self.members.get(&member_id).map(Member::share_target_value),
                &share_target::ShareGroupTargetAssignmentMemberKey { group_id, member_id },
            ),
            (Entry::Current(member_id), Consumer) => encode(
                self.members.get(&member_id).map(Member::current_value),
                &current::ConsumerGroupCurrentMemberAssignmentKey { group_id, member_id },
            ),
            (Entry::Current(member_id), Share) => encode(
                self.members.get(&member_id).map(Member::share_current_value),
                &share_current::ShareGroupCurrentMemberAssignmentKey { group_id, member_id },
            ),
        }
    }
}

fn encode(value: Option<impl RecordValue>, key: &impl RecordKey) -> LogRecord {
    let value = value.map(|value| RecordValue::encode(&value, 0).expect(FIELDS_CAME_OFF_THE_WIRE));
    LogRecord { key: RecordKey::encode(key).expect(FIELDS_CAME_OFF_THE_WIRE), value }
}

impl From<Classic> for profile::ClassicMemberMetadata {
    fn from(Classic { session_timeout_ms, protocols }: Classic) -> Self {
        let stored = protocols
            .into_iter()
            .map(|Protocol { name, metadata }| profile::ClassicProtocol { name, metadata });
        Self { session_timeout_ms, supported_protocols: stored.collect() }
    }
}

impl From<profile::ClassicMemberMetadata> for Classic {
    fn from(stored: profile::ClassicMemberMetadata) -> Self {
        let protocols = stored
            .supported_protocols
            .into_iter()
            .map(|it| Protocol { name: it.name, metadata: it.metadata });
        Self { session_timeout_ms: stored.session_timeout_ms, protocols: protocols.collect() }
    }
}

impl Member {
    fn profile_value(&self) -> profile::ConsumerGroupMemberMetadataValue {
        let it = self.profile.clone();
        profile::ConsumerGroupMemberMetadataValue {
            instance_id: it.instance_id,
            rack_id: it.rack_id,
            client_id: it.client_id,
            client_host: it.client_host,
            subscribed_topic_names: it.topics.into_iter().flatten().collect(),
            subscribed_topic_regex: it.pattern,
            rebalance_timeout_ms: it.rebalance_timeout_ms.map_or(-1, u32::cast_signed),
            server_assignor: it.assignor,
            classic_member_metadata: self
                .classic
                .clone()
                .filter(|_| !planted(Mutant::StoresNoClassicMetadata))
                .map(Into::into),
        }
    }

    fn share_profile_value(&self) -> share_profile::ShareGroupMemberMetadataValue {
        let MemberProfile { rack_id, client_id, client_host, topics, .. } = self.profile.clone();
        share_profile::ShareGroupMemberMetadataValue {
            rack_id,
            client_id,
            client_host,
            subscribed_topic_names: topics.into_iter().flatten().collect(),
        }
    }

    fn target_value(&self) -> target::ConsumerGroupTargetAssignmentMemberValue {
        let topics = by_topic(&self.target)
            .map(|(topic_id, partitions)| target::TopicPartition { topic_id, partitions });
        target::ConsumerGroupTargetAssignmentMemberValue { topic_partitions: topics.collect() }
    }

    fn share_target_value(&self) -> share_target::ShareGroupTargetAssignmentMemberValue {
        let topics = by_topic(&self.target)
            .map(|(topic_id, partitions)| share_target::TopicPartition { topic_id, partitions });
        share_target::ShareGroupTargetAssignmentMemberValue { topic_partitions: topics.collect() }
    }

    fn current_value(&self) -> current::ConsumerGroupCurrentMemberAssignmentValue {
        let listed = |keys: &BTreeMap<PartitionKey, i32>| {
            let mut epochs = keys.values().copied();
            let topics = by_topic(keys.keys()).map(|(topic_id, partitions)| current::TopicPartitions {
                topic_id,
                assignment_epochs: Some(epochs.by_ref().take(partitions.len()).collect()),
                partitions,
            });
            topics.collect()
        };
        let unstable =
            if self.current.revoking.is_empty() { UNRELEASED_PARTITIONS } else { UNREVOKED_PARTITIONS };
        current::ConsumerGroupCurrentMemberAssignmentValue {
            member_epoch: self.current.epoch,
            previous_member_epoch: self.current.previous_epoch,
            state: if self.has_target() { STABLE } else { unstable },
            assigned_partitions: listed(&self.current.assigned),
            partitions_pending_revocation: listed(&self.current.revoking),
        }
    }

    fn share_current_value(&self) -> share_current::ShareGroupCurrentMemberAssignmentValue {
        let topics = by_topic(self.current.assigned.keys())
            .map(|(topic_id, partitions)| share_current::TopicPartitions { topic_id, partitions });
        share_current::ShareGroupCurrentMemberAssignmentValue {
            member_epoch: self.current.epoch,
            previous_member_epoch: self.current.previous_epoch,
            state: STABLE,
            assigned_partitions: topics.collect(),
        }
    }
}

impl GroupCoordinator {
    /// Take over a record. Compaction leaves them in any order, so each creates what it is about. Tombstones come together: the last one of a
    /// member or a group stands for all.
    pub(in crate::coordination::groups) fn replay_modern(&mut self, record: GroupRecord) {
        match record {
            GroupRecord::ConsumerGroupMetadata(epoch::ConsumerGroupMetadataKey { group_id }, None)
            | GroupRecord::ShareGroupMetadata(share_epoch::ShareGroupMetadataKey { group_id }, None) => {
                drop(self.modern.remove(&group_id))
            }
            GroupRecord::ConsumerGroupMetadata(key, Some(it)) => {
                let group = self.replayed(Consumer, key.group_id);
                (group.epoch, group.topics_hash) = (it.epoch, it.metadata_hash);
            }
            GroupRecord::ShareGroupMetadata(key, Some(it)) => {
                let group = self.replayed(Share, key.group_id);
                (group.epoch, group.topics_hash) = (it.epoch, it.metadata_hash);
            }
            GroupRecord::ConsumerGroupTargetAssignmentMetadata(key, Some(it)) => {
                let group = self.replayed(Consumer, key.group_id);
                group.assignment_epoch = it.assignment_epoch;
                group.last_rebalance = Rebalance::loaded(it.assignment_timestamp);
            }
            GroupRecord::ShareGroupTargetAssignmentMetadata(key, Some(it)) => {
                let group = self.replayed(Share, key.group_id);
                group.assignment_epoch = it.assignment_epoch;
                group.last_rebalance = Rebalance::loaded(it.assignment_timestamp);
            }
            GroupRecord::ConsumerGroupRegularExpression(key, Some(it)) => {
                self.replayed(Consumer, key.group_id)
                    .patterns
                    .entry(key.regular_expression)
                    .or_default()
                    .topics = it.topics.into_iter().collect();
            }
            GroupRecord::ConsumerGroupRegularExpression(key, None) => {
                self.modern
                    .entry(key.group_id)
                    .and_modify(|group| drop(group.patterns.remove(&key.regular_expression)));
            }
            GroupRecord::ConsumerGroupMemberMetadata(key, None) => {
                self.replay_removal(&key.group_id, &key.member_id)
            }
            GroupRecord::ShareGroupMemberMetadata(key, None) => {
                self.replay_removal(&key.group_id, &key.member_id)
            }
            other => self.replay_member(other),
        }
    }

    fn replay_member(&mut self, record: GroupRecord) {
        match record {
            GroupRecord::ConsumerGroupMemberMetadata(key, Some(it)) => {
                let member = self.replayed_member(Consumer, key.group_id, key.member_id);
                member.classic =
                    it.classic_member_metadata.map(Classic::from).filter(|it| !it.protocols.is_empty());
                member.profile = MemberProfile {
                    instance_id: it.instance_id,
                    rack_id: it.rack_id,
                    client_id: it.client_id,
                    client_host: it.client_host,
                    rebalance_timeout_ms: it.rebalance_timeout_ms.try_into().ok(),
                    topics: Some(it.subscribed_topic_names.into_iter().collect()),
                    pattern: Some(it.subscribed_topic_regex.unwrap_or_default()),
                    assignor: it.server_assignor,
                };
            }
            GroupRecord::ShareGroupMemberMetadata(key, Some(it)) => {
                self.replayed_member(Share, key.group_id, key.member_id).profile = MemberProfile {
                    rack_id: it.rack_id,
                    client_id: it.client_id,
                    client_host: it.client_host,
                    topics: Some(it.subscribed_topic_names.into_iter().collect()),
                    pattern: Some(String::new()),
                    ..MemberProfile::default()
                };
            }
            GroupRecord::ConsumerGroupTargetAssignmentMember(key, Some(it)) => {
                let keys = it.topic_partitions.into_iter().flat_map(|of| keys_of(of.topic_id, of.partitions));
                self.replayed_member(Consumer, key.group_id, key.member_id).target = keys.collect();
            }
            GroupRecord::ShareGroupTargetAssignmentMember(key, Some(it)) => {
                let keys = it.topic_partitions.into_iter().flat_map(|of| keys_of(of.topic_id, of.partitions));
                self.replayed_member(Share, key.group_id, key.member_id).target = keys.collect();
            }
            GroupRecord::ConsumerGroupCurrentMemberAssignment(key, Some(it)) => {
                let with_epochs = |of: current::TopicPartitions| {
                    keys_of(of.topic_id, of.partitions).zip(
                        of.assignment_epochs.into_iter().flatten().chain(std::iter::repeat(it.member_epoch)),
                    )
                };
                self.replayed_member(Consumer, key.group_id, key.member_id).current = Current {
                    epoch: it.member_epoch,
                    previous_epoch: it.previous_member_epoch,
                    assigned: it.assigned_partitions.into_iter().flat_map(with_epochs).collect(),
                    revoking: it.partitions_pending_revocation.into_iter().flat_map(with_epochs).collect(),
                };
            }
            GroupRecord::ShareGroupCurrentMemberAssignment(key, Some(it)) => {
                let keys =
                    it.assigned_partitions.into_iter().flat_map(|of| keys_of(of.topic_id, of.partitions));
                self.replayed_member(Share, key.group_id, key.member_id).current = Current {
                    epoch: it.member_epoch,
                    previous_epoch: it.previous_member_epoch,
                    assigned: keys.map(|key| (key, it.member_epoch)).collect(),
                    revoking: BTreeMap::new(),
                };
            }
            _ => {}
        }
    }

    fn replay_removal(&mut self, group_id: &str, member_id: &str) {
        if let Some(group) = self.modern.get_mut(group_id) {
            group.members.remove(member_id);
        }
    }

    fn replayed(&mut self, kind: GroupKind, id: String) -> &mut ModernGroup {
        if !self.groups.contains_key(&id) {
            self.insert_simple_group(&id);
        }
        self.modern.entry(id).or_insert_with_key(|id| ModernGroup::new(kind, id, &self.context.config))
    }

    fn replayed_member(&mut self, kind: GroupKind, group_id: String, id: String) -> &mut Member {
        self.replayed(kind, group_id).members.entry(id).or_default()
    }
}
