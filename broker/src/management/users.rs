//! Changes users for the user routes and for imports.

use std::collections::BTreeSet;

use ::management::{AclChange, Error, LoginSettings, Need, Result, UserChange};
use model::{ErrorCode, Uuid};
use runtime::Effects;
use security::ConfiguredUser;
use security::sasl::{SaslServer, ScramHash};

use super::Shard;
use super::actions::Actor;
use crate::metadata::{AccessChange, Entry, EntryKind, RECOVERY_LEVEL};
use crate::partitions::features::ensure_level;
use crate::shard::access_changes::{self, Condition};

/// Raise `millrace.version` before a change that release 0.2.0 would ignore.
pub(super) async fn ensure_new_records<E: Effects>(shard: &Shard<E>) -> Result<()> {
    ensure_level(shard, RECOVERY_LEVEL).await.map_err(|error| match error.code {
        ErrorCode::UnsupportedVersion => Error::bad_request(error.message),
        _ => Error::unavailable(error.message),
    })
}

impl<E: Effects> Actor<E> {
    pub(super) fn login_settings(&self) -> Result<LoginSettings> {
        self.require(&Need::Administrator)?;
        let (security, image) = (&self.shard.current.guard.security, self.shard.image());
        let plain = security.client_logins().into_iter().flat_map(SaslServer::plain_users);
        let mut settings = LoginSettings::default();
        settings.configured = plain
            .chain(security.default_user.as_ref().map(ConfiguredUser::name))
            .map(str::to_owned)
            .collect();
        settings.is_open =
            security.is_open() && security.guest().is_some_and(|it| !image.access().users.contains(it));
        settings.obstacle = if image.supports_level(RECOVERY_LEVEL) {
            image.check_not_held(&self.shard.config(), RECOVERY_LEVEL).err().and_then(|it| it.into_message())
        } else {
            Some("a broker runs an older release; upgrade all brokers".to_owned())
        };
        Ok(settings)
    }

    pub(super) async fn change_users(&self, users: Vec<UserChange>, acls: AclChange) -> Result<()> {
        self.require(&Need::Administrator)?;
        let (shard, mut changes) = (Shard::clone(&self.shard), Vec::new());
        ensure_new_records(&shard).await?;
        for UserChange { name, credentials, attributes, .. } in users {
            let request = if credentials == Some([None, None]) { "user.delete" } else { "user.put" };
            self.user.audit(&shard, request, "", &name);
            let credentials = ScramHash::VALUES.into_iter().zip(credentials.into_iter().flatten());
            changes.extend(credentials.map(|(hash, it)| AccessChange::Credential(name.clone(), hash, it)));
            changes.extend(attributes.into_iter().map(|(key, value)| {
                AccessChange::Entry(Entry { kind: EntryKind::User, name: name.clone(), key, value })
            }));
        }
        let new_id = || Uuid::random(|| shard.effects.random()).0;
        changes.extend(acls.added.iter().map(|acl| AccessChange::AddAcl(new_id(), acl.clone())));
        if !acls.removed.is_empty() {
            let (image, removed) = (shard.image(), BTreeSet::from_iter(&acls.removed));
            let found = image.access().acls.iter().filter(|(_, acl)| removed.contains(acl));
            changes.extend(found.map(|(id, _)| AccessChange::RemoveAcl(id)));
        }
        let commit = async move { access_changes::commit(&shard, Condition::Always, changes).await };
        let outcome = self.await_controller(Box::pin(commit)).await;
        self.audit_acls(acls, outcome.is_ok());
        outcome
    }
}
