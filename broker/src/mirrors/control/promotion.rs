//! The part of a planned promotion that needs the source: the fence, the wait until all is copied, and the last offsets.

use std::collections::BTreeMap;
use std::rc::Rc;

use anyhow::{Context, ensure};
use futures_util::future::try_join_all;
use model::ErrorCode;
use runtime::{Clock, Effects};

use super::Keeper;
use super::readiness::{Observation, Quiet, check_caught_up};
use crate::metadata::GROUP_TOPIC;
use crate::metadata::mirrors::{Mirror, MirrorState, Promotion};
use crate::mirrors::describe;
use crate::mirrors::source::Refusal;
use crate::mirrors::source::topics::Bound;

/// Waiting does not help against these.
const FATAL: [ErrorCode; 3] =
    [ErrorCode::SecurityDisabled, ErrorCode::ClusterAuthorizationFailed, ErrorCode::UnsupportedVersion];

impl<E: Effects> Keeper<E> {
    pub(super) async fn promote(self: Rc<Self>) {
        let mut quiet = BTreeMap::<Promotion, Quiet>::new();
        loop {
            let (image, mut promotions, mut cancelled) =
                (self.shard.image(), BTreeMap::<_, Vec<&str>>::new(), Vec::new());
            for (topic, mirror) in image.mirrors(&self.link.name) {
                match mirror.state {
                    MirrorState::Promoting(promotion) => {
                        promotions.entry(promotion).or_default().push(&topic.name)
                    }
                    _ if has_stale_fence(mirror) => cancelled.push(&*topic.name),
                    _ => {}
                }
            }
            self.note("remove the fence at the source", self.remove_fences(&cancelled).await);
            quiet.retain(|promotion, _| promotions.contains_key(promotion));
            self.findings.borrow_mut().obstacles.retain(|id, _| promotions.keys().any(|it| it.id == *id));
            for (promotion, topics) in &promotions {
                if let Err(error) =
                    Box::pin(self.attempt(*promotion, topics, quiet.entry(*promotion).or_default())).await
                {
                    self.findings.borrow_mut().obstacles.insert(promotion.id, describe(&error));
                    if Refusal::is_among(&error, &FATAL) {
                        let _retried =
                            self.end(*promotion, &MirrorState::Mirroring, Some(describe(&error))).await;
                    }
                }
            }
            self.pause_after(&image, !promotions.is_empty()).await;
        }
    }

    async fn remove_fences(&self, topics: &[&str]) -> anyhow::Result<()> {
        if !topics.is_empty() {
            self.source.remove_fences(topics).await?;
            self.update(&mut |topic, mirror| {
                mirror.owns_fence &= topics.binary_search(&&*topic.name).is_err()
            })
            .await?;
        }
        Ok(())
    }

    /// Seal the topics, which are sorted, or say what keeps them from it.
    async fn attempt(&self, promotion: Promotion, topics: &[&str], quiet: &mut Quiet) -> anyhow::Result<()> {
        if promotion.fences {
            self.fence(promotion, topics)
                .await
                .context("cannot fence the source (without --fence, stop the producers yourself)")?;
        }
        let (seen, clock) = (self.observe(promotion, topics).await?, self.shard.effects.clock());
        let ends = quiet.check(seen, clock.now())?;
        self.copy_topics(Some(topics)).await?;
        let (reports, image) = (self.reports().await, self.shard.image());
        for ((topic, partition), end) in ends {
            let report = image.topic(topic).and_then(|it| reports.get(&(it.id.0, *partition)));
            check_caught_up(report, *end).with_context(|| format!("{topic}-{partition}"))?;
        }
        self.note("copy ACLs", self.copy_acls().await);
        self.note("copy quotas", self.copy_quotas().await);
        self.copy_final_offsets(topics).await?;
        quiet.check(self.observe(promotion, topics).await?, clock.now())?;
        self.end(promotion, &MirrorState::Sealing { id: promotion.id, is_planned: true }, None).await
    }

    async fn fence(&self, promotion: Promotion, topics: &[&str]) -> anyhow::Result<()> {
        let (unfenced, mut recorded) = (self.source.unfenced(None, topics).await?, Vec::new());
        if unfenced.is_empty() {
            return Ok(());
        }
        self.update(&mut |topic, mirror| {
            if let Ok(at) = unfenced.binary_search(&&*topic.name)
                && mirror.state == MirrorState::Promoting(promotion)
            {
                mirror.owns_fence = true;
                recorded.push(unfenced[at]);
            }
        })
        .await?;
        self.source.add_fences(&recorded).await
    }

    async fn observe(&self, promotion: Promotion, topics: &[&str]) -> anyhow::Result<Observation> {
        let layout = self.source.layout(Some(&[topics, &[GROUP_TOPIC]].concat()), false).await?;
        for topic in topics {
            layout
                .topic(topic)
                .with_context(|| format!("leave {topic} out with --topics, or use `link failover`"))?;
        }
        if promotion.fences {
            let unfenced = try_join_all(
                layout.brokers.values().map(|broker| self.source.unfenced(Some(broker), topics)),
            )
            .await?;
            ensure!(unfenced.concat().is_empty(), "the fence has not reached all brokers of the source");
        }
        let coordinators = layout.topics.get(GROUP_TOPIC).map(|it| it.leaders.clone()).unwrap_or_default();
        let ends = async {
            ensure!(
                coordinators.iter().all(|(id, _)| layout.brokers.contains_key(id)),
                "a group coordinator of the source is down"
            );
            self.source.bounds(&layout, topics, Bound::End).await
        };
        Ok(Observation { ends: ends.await.inspect_err(|_| self.source.prefer_next())?, coordinators })
    }

    async fn end(
        &self,
        promotion: Promotion,
        state: &MirrorState,
        cancelled: Option<String>,
    ) -> anyhow::Result<()> {
        self.update(&mut |_, mirror| {
            if mirror.state == MirrorState::Promoting(promotion) {
                (mirror.state, mirror.cancelled) = (state.clone(), cancelled.clone());
            }
        })
        .await?;
        Ok(())
    }
}

/// Whether the promotion that has added the fence was cancelled.
const fn has_stale_fence(mirror: &Mirror) -> bool {
    mirror.owns_fence && matches!(mirror.state, MirrorState::Mirroring | MirrorState::Stopped { .. })
}
