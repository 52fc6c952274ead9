//! Copies ACLs and quotas, and finds the users that this cluster lacks.

use anyhow::{anyhow, ensure};
use model::ErrorCode;
use runtime::Effects;

use super::Keeper;
use crate::metadata::MetadataImage;
use crate::metadata::decide::mirrors::fence;
use crate::mirrors::source::Refusal;

const MISSING_USERS_MAX: usize = 1_000;

impl<E: Effects> Keeper<E> {
    /// Not after the last promotion: clearing out the old cluster must not lock clients out of this one.
    fn follows_access(&self) -> bool {
        let (image, name) = (self.shard.image(), &self.link.name);
        self.link.copies_acls && (image.mirrors(name).next().is_some() || image.promoted(name).is_empty())
    }

    pub(super) fn check_authorizer(&self) -> anyhow::Result<()> {
        ensure!(
            self.shard.current.guard.security.authorizer.is_some(),
            "this cluster enforces no ACLs; set authorizer.class.name"
        );
        Ok(())
    }

    pub(super) async fn copy_acls(&self) -> anyhow::Result<()> {
        if !self.follows_access() {
            return Ok(());
        }
        let (before, mut found) = (self.shard.image(), self.source.acls().await?);
        self.change(&[], &mut |change| {
            // A fence may have come or gone while the ACLs were read.
            for topic in fenced(&before).into_iter().chain(fenced(change.image)) {
                found.acls.remove(&fence(&topic));
            }
            change.follow_acls(&found.acls, || self.shard.effects.random());
            Ok(())
        })
        .await?;
        self.check_authorizer()?;
        found.skipped.map_or(Ok(()), |problem| Err(anyhow!(problem)))
    }

    pub(super) async fn copy_quotas(&self) -> anyhow::Result<()> {
        if !self.follows_access() {
            return Ok(());
        }
        let (quotas, mut skipped) = (self.source.quotas().await?, None);
        self.change(&[], &mut |change| change.follow_quotas(&quotas).map(|problem| skipped = problem))
            .await?;
        skipped.map_or(Ok(()), |problem| Err(anyhow!(problem)))
    }

    pub(super) async fn compare_users(&self) -> anyhow::Result<()> {
        if !self.link.copies_acls {
            return Ok(());
        }
        let mut users = match self.source.scram_users().await {
            Err(error) if Refusal::is_among(&error, &[ErrorCode::UnsupportedVersion]) => Vec::new(),
            users => users?,
        };
        let image = self.shard.image();
        users.retain(|user| !image.access().users.contains(user));
        users.sort();
        users.truncate(MISSING_USERS_MAX);
        self.findings.borrow_mut().missing_users = users;
        Ok(())
    }
}

/// The topics that any link may have fenced. Several links can have the same source.
fn fenced(image: &MetadataImage) -> Vec<String> {
    let mirrors =
        image.all_mirrors().filter(|(_, it)| it.owns_fence).map(|(topic, _)| topic.name.to_string());
    let promoted = image.links().flat_map(|link| image.promoted(&link.name)).filter(|(_, it)| it.owns_fence);
    mirrors.chain(promoted.map(|(topic, _)| topic)).collect()
}
