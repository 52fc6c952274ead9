//! Turns the metadata of a recovery point into changes of a new cluster, which has other brokers.

use std::collections::BTreeSet;

use model::{ErrorCode, Offset};
use net::protocol::records::MetadataRecord as Wire;
use tiering::backup::Summary;

use super::placement::{DirectoryChoice, NewPartitions, Placer};
use super::update_features::require_level;
use super::{Changes, Facts};
use crate::config::Settings;
use crate::config::mirrors::MIRROR;
use crate::metadata::backup::Restore;
use crate::metadata::features::MILLRACE_VERSION;
use crate::metadata::mirrors::{DEFINITION, Link, Mirror, MirrorState};
use crate::metadata::queue_topics::{QUEUE_TOPIC, TOPOLOGY_TOPIC, is_queue_topic};
use crate::metadata::snapshot::settings_of;
use crate::metadata::{
    AccessChange, ControllerError, Entry, EntryKind, MetadataImage, MetadataRecord, RECOVERY_LEVEL,
    TopicImage,
};

/// The items of one change.
const IMPORTED_AT_ONCE: usize = 2_000;

/// The old cluster has gone on after the point. Clients must not take its later epochs and ids for those of the new one.
const EPOCHS_SKIPPED: i32 = 1_000;
const PRODUCER_IDS_SKIPPED: i64 = 1 << 32;

fn refused(message: impl Into<String>) -> ControllerError {
    ControllerError::new(ErrorCode::PolicyViolation, message.into())
}

/// A point's metadata as if these topics had been deleted. The two topics of queues refer to each other, so they go together.
pub(crate) fn without(old: &MetadataImage, names: &[String]) -> MetadataImage {
    let mut topics = Vec::from_iter(names.iter().filter_map(|name| old.topic(name)));
    if topics.iter().any(|it| is_queue_topic(&it.name, it.id)) {
        let both = [QUEUE_TOPIC, TOPOLOGY_TOPIC].into_iter().filter_map(|name| old.topic(name));
        topics.extend(both.filter(|it| is_queue_topic(&it.name, it.id)));
    }
    old.with(&Vec::from_iter(topics.iter().map(|it| MetadataRecord::RemoveTopic { topic_id: it.id })))
}

/// Begin the restore of a point whose metadata, without the `excluded` topics, is `old`.
pub(crate) fn begin(
    image: &MetadataImage,
    facts: &Facts,
    (old, excluded): (&MetadataImage, &[String]),
    (url, point, metadata_end, cluster): (&str, Summary, Offset, &str),
) -> Changes<()> {
    if image.restore().is_some() || image.topic_count() > 0 {
        return Err(refused("the cluster is not empty"));
    }
    let mut records = require_level(image, facts, RECOVERY_LEVEL)?;
    // The quorum is the new cluster's own, and Kafka has never written its log.
    let is_own = |name: &str| [MILLRACE_VERSION, "kraft.version", "metadata.version"].contains(&name);
    let levels = old.feature_records().into_iter();
    records.extend(levels.filter(|it| matches!(it, MetadataRecord::Feature { name, .. } if !is_own(name))));
    let restore = Restore {
        url: url.to_owned(),
        point,
        metadata_end,
        cluster: cluster.to_owned(),
        excluded: excluded.to_vec(),
        imported: Some(0),
        loading: BTreeSet::new(),
        serves_clients: false,
        lacks_tiers: point.tiered_bytes > 0 || !old.pointers.is_empty(),
    };
    Ok((records, vec![restore.to_change()], ()))
}

/// Change the state of the restore.
pub(crate) fn update(image: &MetadataImage, change: impl FnOnce(&mut Restore)) -> Changes<()> {
    let mut restore = image.restore().ok_or_else(|| refused("no restore has begun"))?.clone();
    change(&mut restore);
    Ok((Vec::new(), vec![restore.to_change()], ()))
}

enum Item<'a> {
    /// The first one creates its topic.
    Partition(&'a TopicImage, usize),
    Record(MetadataRecord),
    Access(AccessChange),
}

/// Import the next items of `old`.
pub(crate) fn import(image: &MetadataImage, facts: &Facts, old: &MetadataImage) -> Changes<()> {
    let Some(done) = image.restore().and_then(|it| it.imported) else { return Ok(Default::default()) };
    let (placer, mut directories) = (Placer::new(image), DirectoryChoice::new(image, &facts.here));
    placer.check_factor(1)?;
    let (mut records, mut changes, mut count) = (Vec::new(), Vec::new(), 0);
    for item in items(old).skip(done).take(IMPORTED_AT_ONCE) {
        count += 1;
        match item {
            Item::Partition(topic, index) => {
                if index == 0 {
                    records.extend(creation(image, topic)?);
                }
                let before = &topic.partitions[index];
                let factor = before.factor().clamp(1, placer.accepting_count());
                let replicas = placer.place(topic.id, index, factor, super::leader_rack(&topic.configs));
                let new = NewPartitions {
                    image,
                    config: &facts.config,
                    topic_id: topic.id,
                    settings: &topic.configs,
                };
                for mut record in new.records(index, vec![replicas], &mut directories) {
                    if let MetadataRecord::Partition { image, .. } = &mut record {
                        image.leader_epoch.0 = before.leader_epoch.0.saturating_add(EPOCHS_SKIPPED);
                    }
                    records.push(record);
                }
            }
            Item::Record(record) => records.push(record),
            // The new cluster's brokers may log in to each other as this user.
            Item::Access(AccessChange::Credential(user, hash, _))
                if image.access().users.get(&user, hash).is_some() => {}
            Item::Access(change) => changes.push(change),
        }
    }
    let (_, state, ()) = update(image, |restore| {
        restore.imported = (count == IMPORTED_AT_ONCE).then_some(done + count);
        restore.loading.extend(image.brokers().map(|it| it.id));
    })?;
    changes.extend(state);
    Ok((records, changes, ()))
}

/// Pointers and links follow their topics, without which they would be removed.
fn items(old: &MetadataImage) -> impl Iterator<Item = Item<'_>> {
    let partitions =
        old.topics().flat_map(|topic| (0..topic.partitions.len()).map(|index| Item::Partition(topic, index)));
    let removed = old.removed_topics().map(|topic_id| MetadataRecord::RemoveTopic { topic_id });
    let settings = settings_of(old).filter_map(|record| match record {
        MetadataRecord::BrokerConfig { node: Some(_), .. } => None,
        MetadataRecord::ProducerIds { next } => {
            Some(MetadataRecord::ProducerIds { next: next + PRODUCER_IDS_SKIPPED })
        }
        other => Some(other),
    });
    let access = old.carried_records().filter_map(|value| AccessChange::of(&Wire::decode(value).ok()?));
    let pointers = old
        .topics()
        .filter_map(|topic| Some((topic.generation()?, topic.partition_ids())))
        .flat_map(|(generation, ids)| ids.map(move |id| generation.directory(id)));
    let pointers =
        pointers.filter_map(|directory| Some(Entry::of_pointer(directory, Some(old.pointer(directory)?))));
    let links = old.entry_names(EntryKind::Link).flat_map(|name| {
        old.entries(EntryKind::Link, name, "").map(|(key, value)| {
            let paused =
                old.link(name).filter(|_| key == DEFINITION).map(|link| Link { is_paused: true, ..link });
            let value = paused.map_or(value, |link| serde_json::json!(link).to_string());
            Entry { kind: EntryKind::Link, name: name.to_owned(), key: key.to_owned(), value: Some(value) }
        })
    });
    let entries = access.chain(pointers.chain(links).map(AccessChange::Entry));
    partitions.chain(removed.chain(settings).map(Item::Record)).chain(entries.map(Item::Access))
}

fn creation(image: &MetadataImage, topic: &TopicImage) -> Result<Vec<MetadataRecord>, ControllerError> {
    if image.topic(&topic.name).is_some() {
        return Err(refused(format!("the topic {} was created during the restore", topic.name)));
    }
    let mut settings: Settings = topic.configs.clone();
    // They name the old brokers.
    settings.retain(|key, _| !key.ends_with(".replication.throttled.replicas"));
    // A promotion would change the ACLs of the source, and the fence there belongs to the old cluster.
    if let Some(mirror) = topic.mirror() {
        let state = if mirror.copies() { MirrorState::Mirroring } else { mirror.state.clone() };
        settings.insert(
            MIRROR.to_owned(),
            serde_json::json!(Mirror { state, owns_fence: false, ..mirror }).to_string(),
        );
    }
    let name = topic.name.to_string();
    let settings = settings.into_iter().map(|(key, value)| MetadataRecord::TopicConfig {
        topic: name.clone(),
        key,
        value: Some(value),
    });
    Ok([MetadataRecord::Topic { name: name.clone(), id: topic.id }].into_iter().chain(settings).collect())
}
