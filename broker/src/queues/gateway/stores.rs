//! Sends any command to any store, for clients that do not use declared queues.

use std::rc::Rc;

use ::topology::Error;
use queue_types::{Command, Outcome, StoreId};
use runtime::Effects;

use super::state::Token;
use super::{Answer, Client};
use crate::metadata::MetadataImage;
use crate::queues::{pipes, store, topology};
use crate::shard::services::ShardServices;

/// Create the stores unless they exist, and wait until this shard may use them.
pub(crate) async fn ensure_stores<E: Effects>(shard: &Rc<ShardServices<E>>) -> Result<(), Error> {
    topology::current(shard).await?;
    topology::ensure_topics(shard).await
}

/// The shared store for a key, once the stores exist. It never changes.
pub(crate) fn store_for(image: &MetadataImage, key: &[u8]) -> Option<StoreId> {
    let count = store::count(image);
    (count > 0).then(|| queue_types::mqtt::store_of(key, count))
}

/// This shard's unreplicated store.
pub(crate) fn local_store<E: Effects>(shard: &ShardServices<E>) -> StoreId {
    StoreId::Local(pipes::gateway_id(shard))
}

impl<E: Effects> Client<E> {
    /// Queue a command. With a `tag`, its outcome arrives as [`super::Event::Answered`], unless the client is lost first.
    pub(crate) fn send(&self, store: StoreId, command: Command, tag: Option<u64>) {
        self.session().state().send(self.id(), (store, self.table()), command, tag.map(Token::Tag));
    }

    /// Queue a command, and return its outcome. No outcome means success.
    pub(crate) fn call(&self, store: StoreId, command: Command) -> Answer<Option<Outcome>> {
        let (token, awaited) = Token::caller();
        self.session().state().send(self.id(), (store, self.table()), command, Some(token));
        Box::pin(async move { Ok(awaited.await?) })
    }

    /// Keep the pipe to a store open. The client gets [`super::Event::Resumed`] for each new link, and is lost if the pipe closes.
    pub(crate) fn watch(&self, store: StoreId) {
        self.session().state().watch(self.id(), store);
    }

    /// Whether it has got [`super::Event::Lost`], or is about to.
    pub(crate) fn is_lost(&self) -> bool {
        self.session().state().is_lost(self.id())
    }
}
