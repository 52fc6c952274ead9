//! A link's status, its metrics, and the problems that it raises.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use runtime::{Clock, Effects};

use super::Keeper;
use super::readiness::{lag_records, reports_of};
use super::watch::Reports;
use crate::health::{Kind, Raised, Subject};
use crate::metadata::TopicImage;
use crate::metadata::mirrors::{Mirror, MirrorState};
use crate::metrics::links::LinkStats;
use crate::mirrors::api::{GroupState, LinkStatus, Query, TopicState, TopicStatus};
use crate::mirrors::{Links, within};
use crate::shard::services::ShardServices;

/// How long a status waits for fresh group offsets.
const REFRESH_TIME: Duration = Duration::from_secs(8);
/// A link is reported once it has had errors for this long.
const FAILING_TIME: Duration = Duration::from_secs(30);

/// The problems that a link has raised. They end when this is dropped.
pub(super) type Alerts = BTreeMap<(Kind, Subject), Raised>;

/// The figures of the links that this shard controls.
pub(crate) fn stats<E: Effects>(shard: &ShardServices<E>) -> Vec<LinkStats> {
    let Some(links) = Links::of(shard) else { return Vec::new() };
    links
        .keepers
        .borrow()
        .running
        .values()
        .filter_map(|(keeper, _)| keeper.findings.borrow().stats.clone())
        .collect()
}

/// `None` unless this shard has the active controller.
pub(crate) async fn status<E: Effects>(shard: Rc<ShardServices<E>>, query: Query) -> Option<Vec<LinkStatus>> {
    shard.controller.as_ref()?.leads_with_quorum().await.then_some(())?;
    let links = Links::of(&shard)?;
    super::reconcile(&mut links.keepers.borrow_mut(), &shard);
    let mut keepers: Vec<_> =
        links.keepers.borrow().running.values().map(|(keeper, _)| Rc::clone(keeper)).collect();
    drop(links);
    keepers.retain(|it| query.link.as_ref().is_none_or(|name| *name == it.link.name));
    Some(join_all(keepers.iter().map(|keeper| Box::pin(keeper.current_status(query.refresh)))).await)
}

impl<E: Effects> Keeper<E> {
    async fn current_status(&self, refreshes: bool) -> LinkStatus {
        let mut is_fresh = !self.findings.borrow().errors.contains_key("copy group offsets");
        if refreshes && !self.link.is_paused {
            let copied = within(&self.shard.effects, REFRESH_TIME, self.copy_offsets()).await;
            is_fresh = matches!(copied, Some(Ok(())));
            copied.into_iter().for_each(|outcome| self.note("copy group offsets", outcome));
        }
        let mut status = self.status(&self.reports().await);
        status
            .groups
            .iter_mut()
            .filter(|it| !is_fresh && it.state == GroupState::Copied)
            .for_each(|it| it.state = GroupState::Behind);
        status
    }

    fn status(&self, reports: &Reports) -> LinkStatus {
        let (image, findings, link) = (self.shard.image(), self.findings.borrow(), self.link.clone());
        let skipped = findings.topics.iter().map(|(topic, why)| TopicStatus {
            topic: topic.clone(),
            error: Some(why.clone()),
            ..Default::default()
        });
        let promoted = image.promoted(&link.name).into_iter().filter_map(|(name, promoted)| {
            let topic = image.topic(&name)?;
            Some(TopicStatus {
                state: TopicState::Promoted,
                lag_records: promoted.lag_records,
                fenced: promoted.owns_fence,
                promotion_offsets: topic
                    .partition_ids()
                    .map_while(|id| Some(topic.promotion_offset(id)?.0))
                    .collect(),
                aborted_transactions: promoted.aborted_transactions,
                late_records: findings.late_records.get(&name).copied().unwrap_or(0),
                topic: name,
                ..Default::default()
            })
        });
        let mirrors = image
            .mirrors(&link.name)
            .map(|(topic, mirror)| self.mirror_status(topic, mirror.clone(), reports));
        let topics: BTreeMap<_, _> =
            skipped.chain(promoted).chain(mirrors).map(|it| (it.topic.clone(), it)).collect();
        LinkStatus {
            link: link.name,
            source: link.source,
            source_cluster_id: link.cluster_id,
            topic_pattern: link.topics,
            group_pattern: link.groups,
            acls: link.copies_acls,
            throttle: link.throttle,
            paused: link.is_paused,
            errors: findings.errors.iter().map(|(what, error)| format!("cannot {what}: {error}")).collect(),
            missing_users: findings.missing_users.clone(),
            topics: topics.into_values().collect(),
            groups: findings.groups.clone(),
        }
    }

    fn mirror_status(&self, topic: &TopicImage, mirror: Mirror, reports: &Reports) -> TopicStatus {
        let findings = self.findings.borrow();
        let error = (0..).zip(reports_of(topic, reports)).find_map(|(index, report)| {
            let error =
                report.map_or(Some("its leader in this cluster has not reported"), |it| it.error.as_deref());
            error.map(|error| format!("partition {index}: {error}"))
        });
        let (state, error) = match mirror.state {
            MirrorState::Stopped { reason } => (TopicState::Stopped, Some(reason)),
            MirrorState::Promoting(promotion) => {
                (TopicState::Promoting, findings.obstacles.get(&promotion.id).cloned())
            }
            MirrorState::Sealing { .. } => {
                let open = reports_of(topic, reports).position(|it| it.is_none_or(|it| !it.is_sealed));
                (
                    TopicState::Promoting,
                    open.map(|index| {
                        format!("partition {index} waits for its leader and replicas in this cluster")
                    }),
                )
            }
            _ if self.link.is_paused => (TopicState::Paused, None),
            MirrorState::Adopting => (TopicState::Adopting, error),
            MirrorState::Mirroring => {
                (TopicState::Mirroring, error.or_else(|| findings.topics.get(&*topic.name).cloned()))
            }
        };
        TopicStatus {
            topic: topic.name.to_string(),
            state,
            lag_records: lag_records(topic, reports).filter(|_| {
                !matches!(state, TopicState::Paused | TopicState::Stopped)
                    && reports_of(topic, reports).flatten().all(|it| it.is_compared || it.error.is_none())
            }),
            lag_seconds: reports_of(topic, reports).flatten().map(|it| it.lag_ms / 1_000).max(),
            error,
            cancelled_promotion: mirror.cancelled,
            missed: mirror.missed,
            throttled_by_source: reports_of(topic, reports).flatten().any(|it| it.is_throttled),
            fenced: mirror.owns_fence,
            ..Default::default()
        }
    }

    /// Update the metrics and the problems.
    pub(super) fn publish(&self, reports: &Reports, alerts: &mut Alerts) {
        let (status, now) = (self.status(reports), self.shard.effects.clock().now());
        let (mut stats, mut found) =
            (LinkStats { name: status.link.clone(), ..LinkStats::default() }, BTreeMap::new());
        let mut error = status.errors.first().cloned();
        for topic in status.topics {
            let subject = Subject::Topic(topic.topic.as_str().into());
            if topic.state.is_mirror() {
                stats.mirrors += 1.0;
                stats.lag_records += topic.lag_records.unwrap_or(0) as f64;
                stats.lag_seconds = stats.lag_seconds.max(topic.lag_seconds.unwrap_or(0) as f64);
            }
            if topic.state == TopicState::Stopped {
                stats.stopped += 1.0;
                found.insert((Kind::MirrorStopped, subject), topic.error.unwrap_or_default());
            } else if topic.late_records > 0 {
                stats.late_records += topic.late_records as f64;
                found
                    .insert((Kind::LateWrites, subject), format!("link {} has not copied them", status.link));
            } else if topic.error.is_some() && topic.state != TopicState::Promoting {
                error.get_or_insert_with(|| "a topic is not copied in full".to_owned());
            }
        }
        let error = error.or_else(|| {
            status
                .groups
                .iter()
                .any(|it| it.error.is_some())
                .then(|| "a group's offsets are not copied".to_owned())
        });
        let mut findings = self.findings.borrow_mut();
        (findings.stats, findings.failing_since) =
            (Some(stats), error.as_ref().map(|_| findings.failing_since.unwrap_or(now)));
        let lasting =
            error.filter(|_| findings.failing_since.is_some_and(|since| now.since(since) >= FAILING_TIME));
        found.extend(lasting.map(|error| ((Kind::LinkFailing, Subject::Named(status.link)), error)));
        alerts.retain(|key, _| found.contains_key(key));
        for (key, cause) in found {
            alerts.entry(key).or_insert_with_key(|(kind, subject)| {
                self.shard.replicas.problems().raise_scoped(*kind, subject.clone(), cause)
            });
        }
    }
}
