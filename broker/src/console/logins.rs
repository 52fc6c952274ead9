//! Answers other nodes' questions about the console sessions that this node owns.

use std::sync::Arc;

use ::console::{Error, LoginStore, Result};
use bytes::Bytes;
use runtime::Effects;

use super::{Asker, Shard, backend, off_shard};

pub(super) async fn answer<E: Effects>(shard: &Shard<E>, asker: &Asker, question: Bytes) -> Result<Vec<u8>> {
    if asker.client().is_some() {
        return Err(Error::forbidden("only a broker may ask about sessions"));
    }
    let store = shard.existing_extension::<Arc<LoginStore>>();
    let store = Arc::clone(&*store.ok_or_else(|| Error::not_found("this broker serves no console"))?);
    let users = backend::current_rules(shard).await?.users;
    off_shard(shard, move || store.answer(&question, &users)).await
}
