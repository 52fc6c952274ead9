//! Brokers that join, come back, or are taken out.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::{BrokerEpoch, DirectoryId, NodeId};
use net::protocol::ErrorCode;
use replication::{BrokerRole, Brokers, PartitionRecord, ReplicaConfig};

use super::super::broker::BrokerImage;
use super::super::error::ControllerError;
use super::super::image::MetadataImage;
use super::super::records::MetadataRecord;
use super::broker_roles::{ChangeRoles, RoleChange};
use super::draining::DRAINING;
use super::partition_changes::PartitionChanges;
use super::update_features::require_level;
use super::{Command, Decision, Facts};
use crate::config::tls_stores::STORED_PREFIX;
use crate::metadata::broker::SupportedFeature;
use crate::metadata::features::{FROM_FIRST_RELEASE, VERSION_HOLD};
use crate::metadata::{RECOVERY_LEVEL, all_features};

/// A registration lists each directory that was rolled back as a feature with this prefix, which an older controller ignores.
const ROLLED_BACK_FEATURE_PREFIX: &str = "millrace.rolledback.";

impl BrokerImage {
    /// The entry in the features of a registration that reports a directory as rolled back.
    pub(crate) fn rollback_as_feature(directory: DirectoryId) -> (String, i16, i16) {
        (format!("{ROLLED_BACK_FEATURE_PREFIX}{directory}"), 0, 0)
    }

    /// The directories that were rolled back before this registration.
    pub(crate) fn rolled_back(&self) -> impl Iterator<Item = DirectoryId> {
        self.features.iter().filter_map(|it| it.name.strip_prefix(ROLLED_BACK_FEATURE_PREFIX)?.parse().ok())
    }
}

/// Registers a life of a broker, fenced. Yields its epoch; `None` if the partitions of its former life are too many for one batch:
/// then it is to be asked for again.
///
/// Who has not stopped cleanly has lost what was only in memory, and leaves ISR and ELR; what it led gets a new epoch in any case.
/// That is on record with the registration or before it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegisterBroker {
    /// Who it is. Its epoch and what it may do are decided here.
    pub broker: BrokerImage,
    /// The epoch in which it has stopped with everything on stable storage, as its directories say.
    pub clean_stop: Option<BrokerEpoch>,
    /// Whether the controller still hears the life that is on record.
    pub is_heard: bool,
}

impl Command for RegisterBroker {
    type Outcome = Option<BrokerEpoch>;
    const IS_URGENT: bool = true;

    fn decide(
        self,
        image: &MetadataImage,
        facts: &Facts,
    ) -> Result<Decision<Self::Outcome>, ControllerError> {
        let Self { mut broker, clean_stop, is_heard } = self;
        let before = image.broker(broker.id);
        let is_same = before.is_some_and(|before| before.incarnation == broker.incarnation);
        if is_heard && !is_same {
            let message = "Another broker is registered with that broker id.";
            return Err(ControllerError::new(ErrorCode::DuplicateBrokerRegistration, message));
        }
        check_directories(image, broker.id, &broker.directories)?;
        check_features(image, &broker)?;
        note_upgrade(image, &mut broker);
        if let Some(before) = before.filter(|_| is_same) {
            // It says more of itself, and goes on.
            (broker.epoch, broker.is_fenced, broker.is_leaving) =
                (before.epoch, before.is_fenced, before.is_leaving);
            let outcome = Some(broker.epoch);
            return Ok(Decision { records: vec![MetadataRecord::Broker(Arc::new(broker))], outcome });
        }
        let is_clean = before.is_some_and(|before| Some(before.epoch) == clean_stop);
        let own_rolled_back: BTreeSet<_> = broker.rolled_back().collect();
        (broker.epoch, broker.is_fenced, broker.is_leaving) = (BrokerEpoch(facts.next_offset.0), true, false);
        let (id, epoch) = (broker.id, broker.epoch);
        let directories: BTreeSet<_> = broker.directories.iter().copied().collect();
        let is_new = |directory: &&DirectoryId| before.is_some_and(|before| !before.has(**directory));
        let mut replacements = directories.iter().filter(is_new).copied().cycle();
        let registration = vec![MetadataRecord::Broker(Arc::new(broker))];
        let after = image.with(&registration);
        let mut partitions = PartitionChanges::new(&after, facts);
        let rolled_back: BTreeSet<_> = after.brokers().flat_map(|it| it.rolled_back()).collect();
        partitions.change_all_on([id], |record, brokers, config| {
            match record.replicas.get(&id).copied().filter(|it| own_rolled_back.contains(it)) {
                Some(directory) => {
                    record.roll_back(id, &|it| rolled_back.contains(&it));
                    record.register(id, directory, false, brokers, config);
                }
                None => take_back(record, id, is_clean, &directories, &mut replacements, brokers, config),
            }
        });
        let (records, is_all) = partitions.into_batch(registration);
        Ok(Decision { records, outcome: is_all.then_some(epoch) })
    }
}

/// Put on record what the new life of a broker still has of a partition. If its directory is gone, it is copied anew to one of the
/// `replacements`; without any it waits for that directory.
fn take_back(
    record: &mut PartitionRecord,
    node: NodeId,
    is_clean: bool,
    directories: &BTreeSet<DirectoryId>,
    replacements: &mut impl Iterator<Item = DirectoryId>,
    brokers: &Brokers,
    config: ReplicaConfig,
) {
    let Some(directory) = record.replicas.get(&node).copied() else { return };
    // What is durable there alone is durable there.
    let has_all = is_clean || record.durable.directories().eq([directory]);
    let is_there = directories.contains(&directory);
    let directory = if is_there { directory } else { replacements.next().unwrap_or(directory) };
    record.register(node, directory, has_all && is_there, brokers, config);
}

/// Keep on record that the cluster comes from 0.1.0, for as long as a broker may go back.
fn note_upgrade(image: &MetadataImage, broker: &mut BrokerImage) {
    broker.features.retain(|it| it.name != FROM_FIRST_RELEASE);
    let is_held =
        image.brokers().flat_map(|it| &it.features).chain(&broker.features).any(|it| it.name == VERSION_HOLD);
    if is_held && !broker.features.is_empty() && image.expects_first_release() {
        broker.features.push(SupportedFeature { name: FROM_FIRST_RELEASE.to_owned(), min: 0, max: 1 });
    }
}

/// Check that a broker understands what the cluster uses.
fn check_features(image: &MetadataImage, broker: &BrokerImage) -> Result<(), ControllerError> {
    for told in &broker.features {
        let level =
            all_features().find(|feature| feature.name == told.name).map(|feature| image.level_of(feature));
        if let Some(level) = level.filter(|level| *level > told.max) {
            let message = format!(
                "The cluster has feature {} at version {level}, but this broker supports at most version {}. Upgrade the broker.",
                told.name, told.max
            );
            return Err(ControllerError::new(ErrorCode::UnsupportedVersion, message));
        }
    }
    Ok(())
}

fn check_directories(
    image: &MetadataImage,
    id: NodeId,
    directories: &[DirectoryId],
) -> Result<(), ControllerError> {
    let refuse = |message| Err(ControllerError::new(ErrorCode::InvalidRegistration, message));
    if directories.is_empty() {
        return refuse("No directories specified in request".to_owned());
    }
    // Kafka's words for "unassigned", "lost" and the like are below 100.
    if directories.iter().any(|directory| directory.0[..15] == [0; 15] && directory.0[15] < 100) {
        return refuse("Reserved directory ID in request".to_owned());
    }
    let distinct: BTreeSet<_> = directories.iter().collect();
    if distinct.len() < directories.len() {
        return refuse("Duplicate directory ID in request".to_owned());
    }
    for other in image.brokers().filter(|other| other.id != id) {
        if let Some(directory) = other.directories.iter().find(|it| distinct.contains(it)) {
            return refuse(format!("Broker {} is already registered with directory {directory}", other.id));
        }
    }
    Ok(())
}

/// Has the only broker of a cluster serve: registers it, fences whoever else is on record, since nobody hears them, and gives it
/// its role. Yields whether that is done: else it is to be asked for again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServeAlone {
    /// As in [`RegisterBroker`].
    pub broker: BrokerImage,
    /// Whether its last life has stopped with everything on stable storage.
    pub was_clean: bool,
}

impl Command for ServeAlone {
    type Outcome = bool;

    fn decide(self, image: &MetadataImage, facts: &Facts) -> Result<Decision<bool>, ControllerError> {
        let id = self.broker.id;
        let others = image.brokers().filter(|other| other.id != id && !other.is_fenced);
        let fenced = others.map(|it| RoleChange { id: it.id, epoch: it.epoch, role: BrokerRole::Fenced });
        let fence = ChangeRoles(fenced.collect()).decide(image, facts)?;
        if !fence.outcome {
            return Ok(fence);
        }
        let mut records = fence.records;
        let last = image.broker(id).map(|broker| broker.epoch);
        let clean_stop = last.filter(|_| self.was_clean);
        let mut broker = self.broker;
        if let Some(own) = image.broker(id).filter(|own| own.incarnation == broker.incarnation) {
            // The running broker may have reported them since the start.
            broker.cordoned.clone_from(&own.cordoned);
            // Only once the broker runs, because a start on a full disk must not have to write.
            records.extend(level_for_inherited_acls(image, facts));
        }
        let register = RegisterBroker { broker, clean_stop, is_heard: false };
        let registered = register.decide(&image.with(&records), facts)?;
        records.extend(registered.records);
        let Some(epoch) = registered.outcome else { return Ok(Decision { records, outcome: false }) };
        let serve = ChangeRoles(vec![RoleChange { id, epoch, role: BrokerRole::Active }]);
        let served = serve.decide(&image.with(&records), facts)?;
        records.extend(served.records);
        Ok(Decision { records, outcome: served.outcome })
    }
}

/// The records that raise the feature level if Kafka has left an ACL for an address range. A broker that would ignore the range then cannot
/// join. There are none while the level cannot rise, and the next start tries again.
fn level_for_inherited_acls(image: &MetadataImage, facts: &Facts) -> Vec<MetadataRecord> {
    let has_range = image.access().acls.iter().any(|(_, acl)| acl.host.contains('/'));
    if has_range { require_level(image, facts, RECOVERY_LEVEL).unwrap_or_default() } else { Vec::new() }
}

/// Takes a broker out of the cluster that has no replicas left.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnregisterBroker(pub NodeId);

impl Command for UnregisterBroker {
    type Outcome = ();

    fn decide(self, image: &MetadataImage, _facts: &Facts) -> Result<Decision<()>, ControllerError> {
        let Self(id) = self;
        let Some(broker) = image.broker(id) else {
            let message = format!("Broker ID {id} is not currently registered");
            return Err(ControllerError::new(ErrorCode::BrokerIdNotRegistered, message));
        };
        let mut left = image.partitions_on(id);
        if let Some((topic, partition, _)) = left.next() {
            let message = format!(
                "Broker {id} still has replicas of {} partition(s), including {}-{partition}. Move them to other brokers first, for example with `millrace cluster decommission {id}`.",
                left.count() + 1,
                topic.name
            );
            return Err(ControllerError::new(ErrorCode::InvalidRequest, message));
        }
        let mut records = vec![MetadataRecord::RemoveBroker { id, epoch: broker.epoch }];
        // The id may be given to another broker.
        let own = image.broker_configs(Some(id));
        let stores = own.keys().map(String::as_str).filter(|key| key.starts_with(STORED_PREFIX));
        for key in [DRAINING, "cordoned.log.dirs"].into_iter().chain(stores) {
            if image.broker_config(Some(id), key).is_some() {
                records.push(MetadataRecord::BrokerConfig {
                    node: Some(id),
                    key: key.to_owned(),
                    value: None,
                });
            }
        }
        Ok(Decision { records, outcome: () })
    }
}
