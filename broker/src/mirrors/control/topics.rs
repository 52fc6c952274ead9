//! Creates mirrors, copies their partition counts and settings, and watches the source's topics after a promotion.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context;
use model::{ErrorCode, PartitionId, Uuid};
use runtime::Effects;

use super::Keeper;
use crate::config::{Settings, validate_topic_configs};
use crate::metadata::decide::mirrors::SourceTopic;
use crate::metadata::is_reserved;
use crate::mirrors::api::Pattern;
use crate::mirrors::describe;
use crate::mirrors::source::topics::{Bound, Layout};

/// Topics in one request for settings, and in one change of the metadata.
pub(super) const TOPICS_AT_ONCE: usize = 50;
/// A change has at most so many partitions, or one topic.
const PARTITIONS_AT_ONCE: usize = 5_000;

impl<E: Effects> Keeper<E> {
    /// The source's topics that the link applies to, without their settings.
    pub(super) async fn select(&self, layout: &Layout) -> anyhow::Result<Vec<SourceTopic>> {
        let (image, link) = (self.shard.image(), self.link.clone());
        let usable = layout
            .topics
            .iter()
            .filter(|(name, it)| !it.is_internal && !is_reserved(name) && !it.leaders.is_empty());
        let mut topics: Vec<_> = usable
            .map(|(name, it)| SourceTopic {
                name: name.clone(),
                id: it.id,
                partitions: it.leaders.len(),
                settings: Settings::new(),
            })
            .collect();
        let selected = self.shard.effects.compute(move || {
            let (pattern, promoted) = (Pattern::new(link.topics.as_deref())?, image.promoted(&link.name));
            let own: BTreeSet<&str> = image
                .mirrors(&link.name)
                .map(|(topic, _)| &*topic.name)
                .chain(image.awaiting_resync(&link.name))
                .collect();
            let matches =
                |name: &str| pattern.matches(name) && (link.topics.is_some() || !name.starts_with("__"));
            topics.retain(|it| {
                !promoted.contains_key(&it.name) && (own.contains(it.name.as_str()) || matches(&it.name))
            });
            Ok(topics)
        });
        selected.await?
    }

    /// Fill in the settings, and note what is missing. Returns the topics that can be followed.
    pub(super) async fn with_settings(
        &self,
        topics: Vec<SourceTopic>,
        problems: &mut BTreeMap<String, String>,
    ) -> anyhow::Result<Vec<SourceTopic>> {
        let mut found =
            self.source.settings(&Vec::from_iter(topics.iter().map(|it| it.name.as_str()))).await?;
        let mut usable = Vec::new();
        for mut topic in topics {
            match found.remove(&topic.name).context("the source's DescribeConfigs response is incomplete")? {
                Ok(settings) => topic.settings = settings,
                Err(refusal) if refusal.0 == ErrorCode::TopicAuthorizationFailed.code() => {
                    problems.insert(
                        topic.name.clone(),
                        "its settings are not copied without the DescribeConfigs permission".to_owned(),
                    );
                }
                Err(refusal) => {
                    problems.insert(topic.name, format!("cannot read its settings: {refusal}"));
                    continue;
                }
            }
            topic.settings.retain(|key, value| {
                let checked = validate_topic_configs(&Settings::from([(key.clone(), value.clone())]));
                checked
                    .map_err(|error| {
                        problems
                            .insert(topic.name.clone(), format!("{key} is not copied: {}", describe(&error)))
                    })
                    .is_ok()
            });
            usable.push(topic);
        }
        Ok(usable)
    }

    /// Follow these topics of the source, or all.
    pub(super) async fn copy_topics(&self, only: Option<&[&str]>) -> anyhow::Result<()> {
        let (layout, mut problems) = (self.source.layout(only, false).await?, BTreeMap::new());
        let mut rest = self.select(&layout).await?.into_iter().peekable();
        while rest.peek().is_some() {
            let mut partitions = 0;
            let some = std::iter::from_fn(|| {
                rest.next_if(|_| partitions < PARTITIONS_AT_ONCE).inspect(|it| partitions += it.partitions)
            });
            let topics = self.with_settings(some.take(TOPICS_AT_ONCE).collect(), &mut problems).await?;
            let names: Vec<_> = topics.iter().map(|it| it.name.as_str()).collect();
            let new_id = || Uuid::random(|| self.shard.effects.random());
            let changed = self
                .change(&names, &mut |change| {
                    problems.extend(change.follow(&topics, self.now_ms(), new_id));
                    Ok(())
                })
                .await;
            match changed {
                // The limit on metadata memory.
                Err(error) if error.code == ErrorCode::PolicyViolation => {
                    problems.extend(topics.into_iter().map(|it| (it.name, error.message.clone())))
                }
                changed => changed?,
            }
        }
        if only.is_none() {
            self.findings.borrow_mut().topics = problems;
        }
        Ok(())
    }

    pub(super) async fn find_late_writes(&self) -> anyhow::Result<()> {
        let image = self.shard.image();
        let promoted = image.promoted(&self.link.name);
        let mut names: Vec<_> = promoted.keys().map(String::as_str).collect();
        names.retain(|name| {
            image
                .topic(name)
                .is_some_and(|it| it.mirror().is_none() && it.promotion_offset(PartitionId(0)).is_some())
        });
        let mut late = BTreeMap::<String, i64>::new();
        if !names.is_empty() {
            let layout = self.source.layout(Some(&names), false).await?;
            names.retain(|name| layout.topic(name).is_ok());
            for ((topic, partition), end) in self.source.bounds(&layout, &names, Bound::HighWatermark).await?
            {
                let copied = image
                    .topic(&topic)
                    .and_then(|it| it.promotion_offset(PartitionId(partition)))
                    .unwrap_or_default();
                if end > copied {
                    let sum = late.entry(topic).or_default();
                    *sum = sum.saturating_add(end.0 - copied.0);
                }
            }
        }
        self.findings.borrow_mut().late_records = late;
        Ok(())
    }
}
