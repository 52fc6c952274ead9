//! Proves that no other cluster, and no clone of this one, has used the prefix since this cluster last did.

use bytes::Bytes;
use futures_util::TryStreamExt;
use runtime::Effects;

use crate::mutant::{Mutant, planted};
use crate::{Claim, Error, Remote, Result};

const OWNER: &str = "owner";

/// So many earlier claims stay, so that a rival's conditional write finds one even if its listing is out of date.
const KEPT: u64 = 16;

const DELETED_AT_ONCE: usize = 1_000;

fn key(number: u64) -> String {
    format!("{OWNER}/{number:020}")
}

fn content(token: u64) -> Bytes {
    format!("{token:016x}").into()
}

impl<E: Effects> Remote<E> {
    /// Store the controller's pending claim in the bucket. The caller confirms it together with its change.
    ///
    /// # Errors
    /// [`Error::NotOwner`], or a failed request.
    pub async fn claim(&self, ask_controller: impl AsyncFn() -> Result<Claim>) -> Result<Claim> {
        let claim = ask_controller().await?;
        match self.store_claim(claim).await {
            // Another shard of this cluster has confirmed it and gone on.
            Err(Error::NotOwner { .. }) if ask_controller().await?.number > claim.number => Ok(claim),
            outcome => outcome.map(|()| claim),
        }
    }

    /// Check that this node's bucket is the one in which another node has just stored a claim.
    ///
    /// # Errors
    /// It is another, or the request has failed.
    pub async fn find_claim(&self, claim: Claim) -> Result<()> {
        if self.unless_stalled(self.has_claim(claim.number, claim.token)).await? {
            return Ok(());
        }
        Err(Error::Refused("the prefix belongs to another cluster".to_owned()))
    }

    /// Whether any cluster has claimed the prefix.
    ///
    /// # Errors
    /// The listing has failed.
    pub async fn is_claimed(&self) -> Result<bool> {
        let keys = self.bucket.list(OWNER).try_any(async |keys| !keys.is_empty());
        self.unless_stalled(async { Ok(keys.await?) }).await
    }

    async fn store_claim(&self, claim: Claim) -> Result<()> {
        if planted(Mutant::IgnoresOwner) {
            return Ok(());
        }
        let marker = format!("{OWNER}/take-over-{:016x}", claim.token);
        let (mut numbers, mut takes_over) = (Vec::<u64>::new(), false);
        let mut listing = self.bucket.list(OWNER);
        while let Some(keys) = listing.try_next().await? {
            takes_over |= keys.contains(&marker);
            numbers.extend(keys.iter().filter_map(|key| key.rsplit_once('/')?.1.parse::<u64>().ok()));
            numbers.sort_unstable_by(|a, b| b.cmp(a));
            numbers.truncate(DELETED_AT_ONCE);
        }
        if takes_over {
            self.bucket.put(&key(claim.number), vec![content(claim.token)]).await?;
            self.bucket
                .delete(numbers.into_iter().filter(|it| *it != claim.number).map(key).collect())
                .await?;
            return Ok(self.bucket.delete(vec![marker]).await?);
        }
        let highest = numbers.first().copied().unwrap_or(0);
        if !self.continues(highest, claim).await? {
            let cause = if highest == 0 && claim.number > 1 {
                "the prefix lacks this cluster's objects: the URL is wrong, or the directory is not shared"
            } else {
                "another cluster, or a copy of this one, has used the prefix"
            };
            return Err(Error::NotOwner { cause, marker });
        }
        numbers.retain(|number| number + KEPT < claim.number);
        if numbers.len() as u64 >= KEPT {
            // Uploads must go on without the permission to delete. The deletion of garbage reports that.
            let _retried = self.bucket.delete(numbers.into_iter().map(key).collect()).await;
        }
        Ok(())
    }

    /// Whether the bucket has this claim now, and no other has come in between.
    async fn continues(&self, highest: u64, claim: Claim) -> Result<bool> {
        if highest == claim.number {
            return self.has_claim(claim.number, claim.token).await;
        }
        Ok(highest == claim.number - 1
            && (highest == 0 || self.has_claim(highest, claim.previous_token).await?)
            && (self.bucket.create(&key(claim.number), content(claim.token)).await?
                || self.has_claim(claim.number, claim.token).await?))
    }

    async fn has_claim(&self, number: u64, token: u64) -> Result<bool> {
        let expected = content(token);
        Ok(self.bucket.get(&key(number), 0..expected.len() as u64).await? == expected)
    }
}
