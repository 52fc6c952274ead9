//! Decides the changes that links make to the metadata.

use std::collections::{BTreeMap, BTreeSet};

use model::{ErrorCode, Offset, TopicId};
use security::acl::{Acl, AclId, Operation, PatternType, Permission, ResourceType, WILDCARD};
use serde::Serialize;

use super::partition_changes::PartitionChanges;
use super::update_features::require_level;
use super::{
    AlterClientQuotas, Command, CreatePartitions, Facts, NewTopic, PARTITIONS_PER_REQUEST_MAX,
    TopicAssignment, TopicCreation,
};
use crate::config::Settings;
use crate::config::mirrors::{COPIED_SETTINGS, MIRROR};
use crate::metadata::client_quotas::QuotaEntity;
use crate::metadata::mirrors::{
    DEFINITION, Link, Mirror, OFFSETS_PER_SETTING, PROMOTED, Promoted, QUOTA, RESYNC, SECURITY,
    offsets_setting,
};
use crate::metadata::{
    AccessChange, ControllerError, Entry, EntryKind, MetadataImage, MetadataRecord, RECOVERY_LEVEL,
    TopicImage,
};

const LINKS_MAX: usize = 32;

/// One change of a link and its topics, which is committed as a whole.
pub(crate) struct LinkChange<'a> {
    pub(crate) image: &'a MetadataImage,
    facts: &'a Facts,
    link: &'a Link,
    pub(crate) records: Vec<MetadataRecord>,
    pub(crate) others: Vec<AccessChange>,
}

/// A topic as its source has it.
pub(crate) struct SourceTopic {
    pub(crate) name: String,
    pub(crate) id: TopicId,
    pub(crate) partitions: usize,
    /// Empty if they cannot be read.
    pub(crate) settings: Settings,
}

/// The ACL with which a promotion denies all writes to a topic at the source.
pub(crate) fn fence(topic: &str) -> Acl {
    Acl {
        resource_type: ResourceType::Topic,
        pattern_type: PatternType::Literal,
        name: topic.to_owned(),
        principal: format!("User:{WILDCARD}"),
        host: WILDCARD.to_owned(),
        operation: Operation::Write,
        permission: Permission::Deny,
    }
}

pub(crate) fn refused(message: impl Into<String>) -> ControllerError {
    ControllerError::new(ErrorCode::InvalidConfig, message)
}

fn json(value: &impl Serialize) -> Option<String> {
    serde_json::to_string(value).ok()
}

impl<'a> LinkChange<'a> {
    /// `link` is what the caller has acted on. A link with revision 0 is new.
    pub(crate) fn new(
        image: &'a MetadataImage,
        facts: &'a Facts,
        link: &'a Link,
    ) -> Result<Self, ControllerError> {
        let expected = (link.revision > 0).then_some((link.id, link.revision));
        if image.link(&link.name).map(|it| (it.id, it.revision)) != expected {
            return Err(refused("the link was changed meanwhile; try again"));
        }
        if expected.is_none() && image.links().count() >= LINKS_MAX {
            return Err(refused(format!("a cluster has at most {LINKS_MAX} links")));
        }
        Ok(Self {
            image,
            facts,
            link,
            records: require_level(image, facts, RECOVERY_LEVEL)?,
            others: Vec::new(),
        })
    }

    fn set_entry(&mut self, key: String, value: Option<String>) {
        self.others.push(AccessChange::Entry(Entry {
            kind: EntryKind::Link,
            name: self.link.name.clone(),
            key,
            value,
        }));
    }

    fn remove_entries(&mut self, prefix: &str) {
        for (rest, _) in self.image.entries(EntryKind::Link, &self.link.name, prefix) {
            self.set_entry(format!("{prefix}{rest}"), None);
        }
    }

    fn set_setting(&mut self, topic: &str, key: &str, value: Option<String>) {
        self.records.push(MetadataRecord::TopicConfig {
            topic: topic.to_owned(),
            key: key.to_owned(),
            value,
        });
    }

    /// Store the link as its next revision.
    pub(crate) fn save(&mut self, security: Option<&Settings>) {
        let saved = Link { revision: self.link.revision + 1, ..self.link.clone() };
        self.set_entry(DEFINITION.to_owned(), json(&saved));
        if let Some(text) = security.and_then(json) {
            self.remove_entries(SECURITY);
            for (number, piece) in client::links::pieces(&text).enumerate() {
                self.set_entry(format!("{SECURITY}{number:03}"), Some(piece.to_owned()));
            }
        }
    }

    /// Remove the link. The ACLs and quotas that it has copied stay.
    pub(crate) fn delete(&mut self) -> Result<(), ControllerError> {
        if let Some((topic, _)) = self.image.mirrors(&self.link.name).next() {
            return Err(refused(format!(
                "topic {} is still a mirror; promote the link's topics, or pause it and delete them",
                topic.name
            )));
        }
        self.remove_entries("");
        Ok(())
    }

    /// Change the link's mirrors.
    pub(crate) fn update(&mut self, mut update: impl FnMut(&TopicImage, &mut Mirror)) {
        for (topic, before) in self.image.mirrors(&self.link.name) {
            let mut mirror = before.clone();
            update(topic, &mut mirror);
            if mirror != *before {
                self.set_setting(&topic.name, MIRROR, json(&mirror));
            }
        }
    }

    pub(crate) fn can_adopt(&self, source: &SourceTopic) -> bool {
        self.image
            .topic(&source.name)
            .is_some_and(|it| it.mirror().is_none() && it.partitions.len() <= source.partitions)
    }

    /// Make an existing topic a mirror.
    pub(crate) fn adopt(&mut self, source: &SourceTopic, now_ms: i64) {
        if self.can_adopt(source) {
            self.set_setting(&source.name, MIRROR, json(&Mirror::new(self.link, source.id.0, now_ms, true)));
        }
    }

    /// Create the mirrors that are missing, and have the others follow their sources. Returns why a topic does not.
    pub(crate) fn follow(
        &mut self,
        sources: &[SourceTopic],
        now_ms: i64,
        mut new_id: impl FnMut() -> TopicId,
    ) -> BTreeMap<String, String> {
        let (mut creation, mut problems) = (TopicCreation::new(self.image, self.facts), BTreeMap::new());
        for source in sources {
            if self
                .image
                .entry(EntryKind::Link, &self.link.name, &format!("{PROMOTED}{}", source.name))
                .is_some()
            {
                continue;
            }
            let followed = match self.image.topic(&source.name) {
                Some(topic) => self.follow_existing(topic, source),
                None => self.create(&mut creation, source, now_ms, new_id()),
            };
            problems.extend(followed.err().map(|error| (source.name.clone(), error.message)));
        }
        self.records.splice(..0, creation.into_records());
        problems
    }

    fn create(
        &mut self,
        creation: &mut TopicCreation<'_>,
        source: &SourceTopic,
        now_ms: i64,
        id: TopicId,
    ) -> Result<(), ControllerError> {
        let key = format!("{RESYNC}{}", source.name);
        let kept = self.image.entry(EntryKind::Link, &self.link.name, &key);
        let (replication_factor, mut settings): (i16, Settings) =
            kept.as_ref().and_then(|it| serde_json::from_str(it).ok()).unwrap_or((-1, Settings::new()));
        // Local defaults must not delete what the source would keep.
        let unlimited = [("retention.ms", "-1"), ("retention.bytes", "-1"), ("cleanup.policy", "delete")];
        settings.extend(unlimited.map(|(key, value)| (key.to_owned(), value.to_owned())));
        settings.extend(source.settings.clone());
        let assignment = TopicAssignment::Count { partitions: next_count(0, source), replication_factor };
        let configs = settings.into_iter().map(|(key, value)| (key, Some(value))).collect();
        creation.create(NewTopic { name: source.name.clone(), assignment, configs }, id)?;
        self.set_setting(&source.name, MIRROR, json(&Mirror::new(self.link, source.id.0, now_ms, false)));
        if kept.is_some() {
            self.set_entry(key, None);
        }
        Ok(())
    }

    fn follow_existing(&mut self, topic: &TopicImage, source: &SourceTopic) -> Result<(), ControllerError> {
        let mirror = match self.image.mirror(&topic.name) {
            Some(mirror) if mirror.link == self.link.name => mirror,
            Some(other) => return Err(refused(format!("link {} mirrors a topic of this name", other.link))),
            None if topic.partitions.len() > source.partitions => {
                return Err(refused(
                    "a topic of this name exists here, with more partitions than at the source",
                ));
            }
            None => {
                return Err(refused(
                    "a topic of this name exists here; delete it, or use --adopt if it is a copy",
                ));
            }
        };
        if !mirror.copies() || ![[0; 16], source.id.0].contains(&mirror.source_id) {
            return Ok(());
        }
        for (key, value) in
            source.settings.iter().filter(|(key, value)| topic.configs.get(*key) != Some(value))
        {
            self.set_setting(&topic.name, key, Some(value.clone()));
        }
        if source.partitions > topic.partitions.len() {
            let more = CreatePartitions {
                name: source.name.clone(),
                count: next_count(topic.partitions.len(), source),
                assignments: None,
            };
            self.records.extend(more.add(self.image, self.facts)?.records);
        }
        Ok(())
    }

    /// Delete a mirror, and keep its local settings for its successor.
    pub(crate) fn discard(&mut self, topic: &TopicImage) {
        let mut local = topic.configs.clone();
        local.retain(|key, _| !key.starts_with(MIRROR) && !COPIED_SETTINGS.contains(&key.as_str()));
        local.remove(crate::config::tiered_topics::TIERED_SINCE);
        let factor = topic.partitions.first().map_or(1, |it| it.factor());
        self.set_entry(format!("{RESYNC}{}", topic.name), json(&(factor, local)));
        self.records.push(MetadataRecord::RemoveTopic { topic_id: topic.id });
    }

    /// Make a mirror writable. `ends` has the end of each partition, as its present leader has reported it.
    pub(crate) fn promote(&mut self, topic: &TopicImage, ends: &[Offset], promoted: &Promoted) {
        self.set_setting(&topic.name, MIRROR, None);
        for (number, some) in ends.chunks(OFFSETS_PER_SETTING).enumerate() {
            let offsets: Vec<_> = some.iter().map(Offset::to_string).collect();
            self.set_setting(&topic.name, &offsets_setting(number), Some(offsets.join(",")));
        }
        self.set_entry(format!("{PROMOTED}{}", topic.name), json(promoted));
        // In a new epoch, a follower learns the promotion offset before it copies a batch after it.
        let mut partitions = PartitionChanges::new(self.image, self.facts);
        for (id, before) in
            topic.partition_ids().zip(&topic.partitions).filter(|(_, it)| it.replicas.len() > 1)
        {
            partitions.change(topic, id, before, |record, _, _| {
                record.move_replica(before.leader, before.directory(before.leader))
            });
        }
        self.records.extend(partitions.into_records());
        let (fence, acls) = (fence(&topic.name), &self.image.access().acls);
        if topic.mirror().is_some_and(|it| it.is_adopted) && acls.contains(&fence) {
            let fences = acls.iter().filter(|(id, acl)| **acl == fence && !is_added_by(self.link, *id));
            self.others.extend(fences.map(|(id, _)| AccessChange::RemoveAcl(id)));
        }
    }

    /// Add the source's ACLs, and remove those that this link has added and the source no longer has.
    pub(crate) fn follow_acls(&mut self, source: &BTreeSet<Acl>, mut random: impl FnMut() -> u64) {
        let acls = &self.image.access().acls;
        let gone = acls.iter().filter(|(id, acl)| is_added_by(self.link, *id) && !source.contains(acl));
        self.others.extend(gone.map(|(id, _)| AccessChange::RemoveAcl(id)));
        for acl in source.iter().filter(|acl| !acls.contains(acl)) {
            let id = (u128::from(self.link.id) << 64) | u128::from(random());
            self.others.push(AccessChange::AddAcl(id.to_be_bytes(), acl.clone()));
        }
    }

    /// The same for quotas. One that was set here stays. Returns why a quota is not copied.
    pub(crate) fn follow_quotas(
        &mut self,
        source: &BTreeMap<(QuotaEntity, String), f64>,
    ) -> Result<Option<String>, ControllerError> {
        let entries = self.image.entries(EntryKind::Link, &self.link.name, QUOTA);
        let copied: BTreeMap<(QuotaEntity, String), f64> = entries
            .filter_map(|(key, value)| Some((serde_json::from_str(key).ok()?, value.parse().ok()?)))
            .collect();
        let mut problem = None;
        for quota @ (entity, key) in source.keys().chain(copied.keys()).collect::<BTreeSet<_>>() {
            let (wanted, before) = (source.get(quota).copied(), copied.get(quota).copied());
            let here = self.image.client_quotas().of(entity).and_then(|it| it.get(key)).map(|it| it.0);
            if wanted == before || here.is_some_and(|here| Some(here) != before) {
                continue;
            }
            let alterations = vec![(entity.clone(), vec![(key.clone(), wanted)])];
            let decision = AlterClientQuotas { alterations }.decide(self.image, self.facts)?;
            match decision.outcome.into_values().find_map(Result::err) {
                Some(error) => problem = Some(error.message),
                None => self.set_entry(
                    format!("{QUOTA}{}", json(quota).unwrap_or_default()),
                    wanted.map(|it| it.to_string()),
                ),
            }
            self.records.extend(decision.records);
        }
        Ok(problem)
    }
}

fn is_added_by(link: &Link, id: AclId) -> bool {
    id.starts_with(&link.id.to_be_bytes())
}

/// The number of partitions after one step towards the source's.
fn next_count(present: usize, source: &SourceTopic) -> i32 {
    i32::try_from(source.partitions.min(present + PARTITIONS_PER_REQUEST_MAX)).unwrap_or(i32::MAX)
}

/// Keep what links have written among a topic's settings, which a client wants to be `altered`.
pub(super) fn keep_settings(topic: &TopicImage, altered: &mut Settings) -> Result<(), ControllerError> {
    if COPIED_SETTINGS.iter().any(|key| topic.configs.get(*key) != altered.get(*key)) {
        topic.check_not_mirrored()?;
    }
    let own = topic.configs.iter().filter(|(key, _)| key.starts_with(MIRROR));
    altered.extend(own.map(|(key, value)| (key.clone(), value.clone())));
    Ok(())
}
