//! When a mirror changes its state. Pure.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use model::Offset;
use runtime::Monotonic;

use super::watch::Reports;
use crate::metadata::TopicImage;
use crate::metadata::mirrors::{Mirror, MirrorState, Promoted};
use crate::mirrors::copy::Progress;
use crate::mirrors::source::topics::Offsets;
use crate::mutant::links::{Mutant, planted};

/// How long the source must not change before a promotion.
const QUIET_TIME: Duration = Duration::from_secs(2);

/// The report of each partition's current leader, if it has made one.
pub(super) fn reports_of<'a>(
    topic: &'a TopicImage,
    reports: &'a Reports,
) -> impl Iterator<Item = Option<&'a Progress>> {
    (0..).zip(&topic.partitions).map(|(index, partition)| {
        reports.get(&(topic.id.0, index)).filter(|it| it.epoch == partition.leader_epoch.0)
    })
}

/// `None` unless the end of every source partition is known.
pub(super) fn lag_records(topic: &TopicImage, reports: &Reports) -> Option<i64> {
    reports_of(topic, reports).try_fold(0_i64, |sum, report| {
        let copied = report?.committed - i64::try_from(report?.aborted).ok()?;
        Some(sum.saturating_add((report?.source_end? - copied).max(0)))
    })
}

/// Apply what the leaders report, and the time. `obstacle` says what a promotion has been waiting for.
pub(super) fn advance(
    topic: &TopicImage,
    mirror: &mut Mirror,
    reports: &Reports,
    now_ms: i64,
    obstacle: impl Fn(u64) -> String,
) {
    let known = || reports_of(topic, reports).flatten();
    if let Some((partition, missed)) = known().find_map(|it| Some((it.partition, it.missed.clone()?))) {
        let (first, last) = (missed.start, missed.end - 1);
        mirror.missed = Some(format!(
            "the source deleted offsets {first} to {last} of partition {partition} before they were copied"
        ));
    }
    match (&mirror.state, known().find(|it| it.must_stop)) {
        (MirrorState::Sealing { .. } | MirrorState::Stopped { .. }, _) => {}
        (_, Some(report)) => {
            mirror.state = MirrorState::Stopped {
                reason: format!(
                    "partition {}: {}",
                    report.partition,
                    report.error.as_deref().unwrap_or_default()
                ),
            };
        }
        (MirrorState::Adopting, _)
            if reports_of(topic, reports).all(|it| it.is_some_and(|it| it.is_compared)) =>
        {
            mirror.state = MirrorState::Mirroring
        }
        (MirrorState::Promoting(promotion), _) if now_ms >= promotion.deadline_ms => {
            (mirror.cancelled, mirror.state) =
                (Some(format!("it timed out: {}", obstacle(promotion.id))), MirrorState::Mirroring);
        }
        _ => {}
    }
}

/// The ends of a mirror whose partitions are all sealed.
pub(super) fn sealed(
    topic: &TopicImage,
    mirror: &Mirror,
    reports: &Reports,
) -> Option<(Vec<Offset>, Promoted)> {
    let all: Vec<_> =
        reports_of(topic, reports).map(|it| it.filter(|it| it.is_sealed)).collect::<Option<_>>()?;
    let promoted = Promoted {
        owns_fence: mirror.owns_fence,
        source_id: matches!(mirror.state, MirrorState::Sealing { is_planned: true, .. })
            .then_some(mirror.source_id),
        lag_records: lag_records(topic, reports),
        aborted_transactions: all.iter().map(|it| it.aborted).sum(),
    };
    Some((all.iter().map(|it| Offset(it.committed)).collect(), promoted))
}

/// What a promotion sees of the source.
#[derive(PartialEq, Eq)]
pub(super) struct Observation {
    pub(super) ends: Offsets,
    /// A group whose coordinator moves could be missing from every broker's list.
    pub(super) coordinators: Vec<(i32, i32)>,
}

/// How long the source has not changed.
#[derive(Default)]
pub(super) struct Quiet {
    last: Option<(Observation, Monotonic)>,
    /// The partition that has last grown.
    written: Option<(String, i32)>,
}

impl Quiet {
    /// The source's ends, if they have not moved for long enough.
    pub(super) fn check(&mut self, seen: Observation, now: Monotonic) -> anyhow::Result<&Offsets> {
        if let Some((before, _)) = self.last.take_if(|(before, _)| *before != seen) {
            self.written = seen
                .ends
                .iter()
                .find(|(key, end)| before.ends.get(key) != Some(end))
                .map(|(key, _)| key.clone());
        }
        let (seen, since) = self.last.get_or_insert((seen, now));
        match &self.written {
            _ if now.since(*since) >= QUIET_TIME => Ok(&seen.ends),
            Some((topic, partition)) => {
                bail!("producers still write to {topic}-{partition} at the source; stop them, or use --fence")
            }
            None => bail!("the source has not been quiet for 2 s yet"),
        }
    }
}

/// Check that a mirror's partition has committed everything up to the source's `end`, and has no open transaction.
pub(super) fn check_caught_up(report: Option<&Progress>, end: Offset) -> anyhow::Result<()> {
    if planted(Mutant::PromotesWithLag) {
        return Ok(());
    }
    let report = report.context("its leader in this cluster has not reported")?;
    ensure!(
        report.is_compared && report.error.is_none(),
        "{}",
        report.error.as_deref().unwrap_or("it has not been fetched yet")
    );
    let cause = if report.is_throttled { ", and a quota at the source slows the link" } else { "" };
    ensure!(
        report.committed == end.0,
        "the mirror is at offset {}, and the source at {end}{cause}",
        report.committed
    );
    ensure!(
        !report.has_open_transaction,
        "a transaction is open; stop its producer, or wait for its timeout"
    );
    Ok(())
}
