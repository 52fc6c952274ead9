//! Finds garbage by listing, so that no list of it has to be stored.

use std::ops::Range;

use futures_util::TryStreamExt;
use runtime::Effects;

use crate::format::Page;
use crate::mutant::{Mutant, planted};
use crate::names::{Name, TOPICS};
use crate::{Claim, Directory, Generation, Pointer, Remote, Result};

impl<E: Effects> Remote<E> {
    /// Delete the objects of a partition that neither this committed pointer nor a later one can name.
    pub(crate) async fn sweep(&self, directory: Directory, pointer: &Pointer) -> Result<()> {
        self.sweep_except(directory, pointer, &[], 0..0).await
    }

    /// The same, but keep also what the `earlier` pointers name, and what was written for the manifests with the `spared` numbers.
    pub(crate) async fn sweep_except(
        &self,
        directory: Directory,
        pointer: &Pointer,
        earlier: &[Pointer],
        spared: Range<u64>,
    ) -> Result<()> {
        if planted(Mutant::NeverSweeps) || pointer.manifest.is_none() {
            return Ok(());
        }
        let mut live = Vec::new();
        for pointer in earlier.iter().chain([pointer]) {
            self.add_tokens(directory, pointer, &mut live).await?;
        }
        let sort = move || {
            live.sort_unstable();
            live
        };
        let live = self.compute(sort).await?;
        self.delete_where(&directory.to_string(), |name| {
            name.number <= pointer.number()
                && !spared.contains(&name.number)
                && live.binary_search(&name.token).is_err()
        })
        .await
    }

    /// Add the tokens of all that a pointer names.
    async fn add_tokens(&self, directory: Directory, pointer: &Pointer, live: &mut Vec<u64>) -> Result<()> {
        let manifest = self.manifest(directory, pointer).await?;
        live.extend(manifest.pages.iter().map(|it| it.place).chain(pointer.manifest).map(|it| it.name.token));
        let mut add =
            |page: &Page| live.extend(page.after(manifest.start).iter().map(|it| it.index.name.token));
        add(&manifest.recent);
        for entry in &manifest.pages {
            if planted(Mutant::SweepsPagedObjects) {
                break;
            }
            add(&*self.load(directory, entry.place).await?);
        }
        Ok(())
    }

    /// Delete the objects of deleted topics, and of topics that are no longer tiered. `is_live` must know the metadata up to the claim.
    ///
    /// # Errors
    /// A request has failed.
    pub async fn delete_ended(&self, claim: Claim, is_live: impl Fn(Generation) -> bool) -> Result<()> {
        for name in self.bucket.directories(TOPICS).await? {
            if Generation::parse(&name).is_some_and(|it| it.since < claim.offset && !is_live(it)) {
                self.delete_where(&format!("{TOPICS}/{name}"), |_| true).await?;
            }
        }
        Ok(())
    }

    /// An object whose name is not one of ours always stays.
    pub(crate) async fn delete_where(
        &self,
        directory: &str,
        is_garbage: impl Fn(Name) -> bool,
    ) -> Result<()> {
        let mut listing = self.bucket.list(directory);
        while let Some(mut keys) = listing.try_next().await? {
            keys.retain(|key| Name::of_key(key).is_some_and(&is_garbage));
            if !keys.is_empty() {
                self.bucket.delete(keys).await?;
            }
        }
        Ok(())
    }
}
