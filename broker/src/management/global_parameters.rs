//! Keeps global parameters in the metadata.

use std::collections::BTreeMap;
use std::time::Duration;

use ::management::{Need, Result};
use runtime::{Clock, Effects};

use super::Shard;
use super::actions::Actor;
use super::users::ensure_new_records;
use crate::metadata::{AccessChange, Entry, EntryKind};
use crate::shard::access_changes::{self, Condition};

/// An export must work without a controller, so after this time the broker's own metadata is used.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

impl<E: Effects> Actor<E> {
    pub(super) async fn global_parameters(&self) -> Result<BTreeMap<String, String>> {
        self.require(&Need::Administrator)?;
        let clock = self.shard.effects.clock();
        clock.finish_by(clock.now() + CATCH_UP_TIMEOUT, Box::pin(self.catch_up())).await;
        let image = self.shard.image();
        Ok(image
            .entries(EntryKind::GlobalParameter, "", "")
            .map(|(name, value)| (name.to_owned(), value))
            .collect())
    }

    pub(super) async fn set_global_parameter(&self, key: String, value: Option<String>) -> Result<()> {
        self.require(&Need::Administrator)?;
        let shard = Shard::clone(&self.shard);
        ensure_new_records(&shard).await?;
        let request = if value.is_some() { "global-parameter.put" } else { "global-parameter.delete" };
        self.user.audit(&shard, request, "", &key);
        let change =
            AccessChange::Entry(Entry { kind: EntryKind::GlobalParameter, name: String::new(), key, value });
        let commit = async move { access_changes::commit(&shard, Condition::Always, vec![change]).await };
        self.await_controller(Box::pin(commit)).await
    }
}
