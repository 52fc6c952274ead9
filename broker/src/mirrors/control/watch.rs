//! Collects the leaders' reports, and makes the changes that need no source: a failover works without one.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use futures_util::future::join_all;
use runtime::Effects;

use super::{Keeper, readiness, status};
use crate::metadata::decide::PARTITIONS_PER_REQUEST_MAX;
use crate::metadata::mirrors::MirrorState;
use crate::mirrors::calls::{Call, ask};
use crate::mirrors::copy::Progress;

/// By topic id and partition.
pub(super) type Reports = BTreeMap<([u8; 16], i32), Progress>;

impl<E: Effects> Keeper<E> {
    /// The reports of the leaders that respond.
    pub(super) async fn reports(&self) -> Reports {
        let (image, call) = (self.shard.image(), Call::Progress(self.link.name.clone()));
        let leaders: BTreeSet<_> = image
            .mirrors(&self.link.name)
            .flat_map(|(topic, _)| &topic.partitions)
            .map(|it| it.leader)
            .collect();
        let asked =
            leaders.into_iter().map(|node| Box::pin(ask::<E, Vec<Progress>>(&self.shard, node, &call)));
        let mut all: Vec<Progress> = join_all(asked).await.into_iter().flatten().flatten().collect();
        all.sort_by_key(|it| it.epoch);
        all.into_iter().map(|it| ((it.topic, it.partition), it)).collect()
    }

    pub(super) async fn watch(self: Rc<Self>) {
        let mut raised = status::Alerts::default();
        loop {
            let (image, reports) = (self.shard.image(), self.reports().await);
            self.note("change the states of topics", self.advance(&reports).await);
            self.publish(&reports, &mut raised);
            let is_urgent = image
                .mirrors(&self.link.name)
                .any(|(_, it)| !matches!(it.state, MirrorState::Mirroring | MirrorState::Stopped { .. }));
            self.pause_after(&image, is_urgent).await;
        }
    }

    async fn advance(&self, reports: &Reports) -> anyhow::Result<()> {
        let link = &self.link.name;
        let obstacle = |id| {
            self.findings
                .borrow()
                .obstacles
                .get(&id)
                .cloned()
                .unwrap_or_else(|| "the source does not respond".to_owned())
        };
        self.update(&mut |topic, mirror| {
            let before = mirror.clone();
            readiness::advance(topic, mirror, reports, self.now_ms(), obstacle);
            if let Some(missed) = mirror.missed.as_ref().filter(|_| mirror.missed != before.missed) {
                tracing::warn!(link, topic = &*topic.name, "{missed}");
            }
            if let MirrorState::Stopped { reason } = &mirror.state
                && mirror.state != before.state
            {
                tracing::error!(
                    link,
                    topic = &*topic.name,
                    reason,
                    "the mirror has stopped; see `millrace link status`"
                );
            }
        })
        .await?;
        let mut promoted = Vec::new();
        self.change(&[], &mut |change| {
            let mut by_command = BTreeMap::<u64, Vec<_>>::new();
            for (topic, mirror) in change.image.mirrors(link) {
                if let MirrorState::Sealing { id, .. } = mirror.state {
                    by_command
                        .entry(id)
                        .or_default()
                        .push(readiness::sealed(topic, mirror, reports).map(|it| (topic, it)));
                }
            }
            let mut partitions = 0;
            for (topic, (ends, outcome)) in
                by_command.into_values().filter_map(Option::<Vec<_>>::from_iter).flatten()
            {
                if partitions < PARTITIONS_PER_REQUEST_MAX {
                    change.promote(topic, &ends, &outcome);
                    promoted.push(topic.name.clone());
                }
                partitions += ends.len();
            }
            Ok(())
        })
        .await?;
        promoted.iter().for_each(|topic| tracing::info!(link, topic = &**topic, "mirror promoted"));
        Ok(())
    }
}
