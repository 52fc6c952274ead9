//! Deletes expired points, and all objects that no kept point and no later attempt can name.
//!
//! An object is named by consecutive points, beginning with the first after it was written. So only the catalogs of the oldest and the
//! newest kept point are read, and whatever was written between the two stays.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::Offset;
use runtime::{Clock, Effects};

use super::BACKUP;
use super::catalog::Catalog;
use super::summary::{Summary, kept};
use crate::mutant::{Mutant, planted};
use crate::names::Name;
use crate::{Claim, Directory, Generation, Pointer, Remote, Result};

/// For readers that still have an earlier pointer.
const READERS_DELAY: Duration = Duration::from_secs(1);

const DELETED_AT_ONCE: usize = 1_000;

/// The cluster at a moment between two attempts. Later attempts may run during the collection.
pub struct Collection {
    claim: Claim,
    /// No attempt up to this number can still be committed.
    number: u64,
    newest: Option<Summary>,
    packs: BTreeSet<Name>,
    tiers: BTreeMap<Generation, Vec<(Directory, Pointer)>>,
}

impl Collection {
    /// `newest` is the last committed point, and `catalog` is what later attempts build on. `tiers` has every tiered topic.
    pub fn new(
        claim: Claim,
        (number, newest): (u64, Option<Summary>),
        catalog: &mut Catalog,
        tiers: BTreeMap<Generation, Vec<(Directory, Pointer)>>,
    ) -> Self {
        Self { claim, number, newest, packs: catalog.prune(), tiers }
    }
}

/// The manifests' numbers at each tiered partition's last sweep. It is listed again only when they change.
#[derive(Default)]
pub struct Swept(BTreeMap<Directory, [Option<u64>; 4]>);

/// What one point names.
#[derive(Default)]
struct Named {
    packs: BTreeSet<Name>,
    tiers: BTreeMap<Directory, Pointer>,
    metadata_end: Offset,
}

impl<E: Effects> Remote<E> {
    /// Delete the points before `since_ms`, except the newest complete one, and then all garbage.
    ///
    /// # Errors
    /// A request has failed. The next collection finds what is left.
    pub async fn collect(&self, now: Collection, since_ms: i64, swept: &mut Swept) -> Result<()> {
        self.effects.clock().sleep(READERS_DELAY).await;
        let mut points = self.points().await?;
        points.retain(|it| now.newest.is_some_and(|newest| it.number < newest.number));
        points.extend(now.newest);
        let (lone, recent) = kept(&points, since_ms);
        let expired = points[..points.len() - recent.len()].iter().filter(|it| Some(**it) != lone);
        for keys in Vec::from_iter(expired.map(Summary::key)).chunks(DELETED_AT_ONCE) {
            self.bucket.delete(keys.to_vec()).await?;
        }
        let (oldest, newest) = (recent.first().copied(), recent.last().copied());
        let named = [self.named_by(lone).await?, self.named_by(oldest).await?, self.named_by(newest).await?];
        let mut spared = oldest.map_or(0, |it| it.number + 1)..newest.map_or(0, |it| it.number + 1);
        if planted(Mutant::DeletesPacksOfPoints) {
            spared = 0..0;
        }
        let is_named =
            |name: &Name| now.packs.contains(name) || named.iter().any(|it| it.packs.contains(name));
        self.delete_where(BACKUP, |name| {
            name.number <= now.number && !spared.contains(&name.number) && !is_named(&name)
        })
        .await?;
        self.collect_tiers(&now, &named, swept).await
    }

    async fn named_by(&self, summary: Option<Summary>) -> Result<Named> {
        let Some(summary) = summary else { return Ok(Named::default()) };
        let mut point = self.point(summary).await?;
        self.compute(move || {
            let mut packs = point.catalog.prune();
            packs.insert(summary.name());
            Named { packs, tiers: point.catalog.tiers().collect(), metadata_end: point.metadata_end }
        })
        .await
    }

    async fn collect_tiers(&self, now: &Collection, named: &[Named; 3], swept: &mut Swept) -> Result<()> {
        let [_, oldest, newest] = named;
        let known = BTreeSet::from_iter(named.iter().flat_map(|it| it.tiers.keys()).map(|it| it.generation));
        let may_be_named = |it: Generation| {
            known.contains(&it) || (oldest.metadata_end..newest.metadata_end).contains(&it.since)
        };
        self.delete_ended(now.claim, |it| now.tiers.contains_key(&it) || may_be_named(it)).await?;
        swept.0.retain(|directory, _| now.tiers.contains_key(&directory.generation));
        for (directory, pointer) in now.tiers.values().flatten() {
            let earlier = named.each_ref().map(|it| it.tiers.get(directory).copied());
            let [lone, oldest, newest] = earlier.map(|it| it.map(|it| it.number()));
            let numbers = [lone, oldest, newest, Some(pointer.number())];
            if swept.0.get(directory) != Some(&numbers) {
                let spared = oldest.unwrap_or(0) + 1..newest.unwrap_or(0) + 1;
                self.sweep_except(
                    *directory,
                    pointer,
                    &Vec::from_iter(earlier.into_iter().flatten()),
                    spared,
                )
                .await?;
                swept.0.insert(*directory, numbers);
            }
        }
        Ok(())
    }
}
