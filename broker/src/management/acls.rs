//! Reads and changes ACLs for the permissions routes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ::management::{AccessRules, AclChange, Error, Need, Result};
use model::Uuid;
use runtime::sync::oneshot;
use runtime::{Clock, Effects};
use security::acl::Acl;

use super::Shard;
use super::actions::Actor;
use super::session::timed_out;
use crate::metadata::decide::access::create_acls;
use crate::metadata::{AccessChange, AccessImage, ControllerError};
use crate::shard::controller_requests::{across_elections, change_acls_elsewhere};

/// Shorter than the timeout of a call, so that a change is audited before the call is dropped.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(30);

impl<E: Effects> Actor<E> {
    pub(super) async fn access_rules(&self) -> Result<AccessRules> {
        self.require(&Need::Administrator)?;
        self.catch_up().await?;
        self.local_access_rules()
    }

    /// Even an empty change completes only when this broker has the controller's metadata.
    pub(super) async fn catch_up(&self) -> Result<()> {
        self.submit(AclChange::default()).await
    }

    pub(super) fn local_access_rules(&self) -> Result<AccessRules> {
        self.require(&Need::Administrator)?;
        let image = self.shard.image();
        Ok(AccessRules {
            authorizer: self.shard.current.guard.security.authorizer.clone(),
            acls: Arc::clone(&image.access().acls),
            users: Arc::clone(&image.access().users),
        })
    }

    pub(super) async fn change_acls(&self, change: AclChange) -> Result<()> {
        self.require(&Need::Administrator)?;
        if change.added.iter().any(Acl::is_pattern) {
            return self.change_users(Vec::new(), change).await;
        }
        let outcome = self.submit(change.clone()).await;
        self.audit_acls(change, outcome.is_ok());
        outcome
    }

    pub(super) fn audit_acls(&self, change: AclChange, is_confirmed: bool) {
        for (event, acls) in [("acl_created", change.added), ("acl_deleted", change.removed)] {
            acls.iter().for_each(|acl| self.user.audit_acl(&self.shard, event, acl, is_confirmed));
        }
    }

    async fn submit(&self, change: AclChange) -> Result<()> {
        let shard = Shard::clone(&self.shard);
        self.await_controller(async move { commit(&shard, change).await }).await
    }

    /// The change has a task of its own, so that a timeout does not interrupt the controller.
    pub(super) async fn await_controller(
        &self,
        change: impl Future<Output = std::result::Result<(), ControllerError>> + 'static,
    ) -> Result<()> {
        let (clock, (sender, done)) = (self.shard.effects.clock(), oneshot::channel());
        self.shard.effects.spawn(async move { drop(sender.send(change.await)) });
        match clock.finish_by(clock.now() + CONTROLLER_TIMEOUT, done).await {
            Some(Ok(outcome)) => outcome.map_err(|error| Error::unavailable(error.message)),
            _ => Err(timed_out()),
        }
    }
}

async fn commit<E: Effects>(shard: &Shard<E>, change: AclChange) -> std::result::Result<(), ControllerError> {
    across_elections(shard, || Box::pin(commit_once(shard, change.clone()))).await
}

async fn commit_once<E: Effects>(
    shard: &Shard<E>,
    AclChange { added, removed }: AclChange,
) -> std::result::Result<(), ControllerError> {
    if let Some(outcome) = change_acls_elsewhere(shard, &added, &removed).await {
        return outcome;
    }
    let added = added.into_iter().map(|acl| (Uuid::random(|| shard.effects.random()).0, acl)).collect();
    let decide = move |image: &AccessImage| {
        let (mut changes, removed) = (create_acls(image, added).0, BTreeSet::from_iter(removed));
        if !removed.is_empty() {
            let found = image.acls.iter().filter(|(_, acl)| removed.contains(acl));
            changes.extend(found.map(|(id, _)| AccessChange::RemoveAcl(id)));
        }
        Ok((changes, ()))
    };
    shard
        .call_controller(
            move |shard, controller| async move { controller.change_access(&shard, decide).await },
        )
        .await
}
