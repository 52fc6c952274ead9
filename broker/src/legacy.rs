//! The paths that public items had in release 0.1.0. Programs that were written against it keep compiling; nothing in this
//! crate uses them.

use std::ops::Deref;

use runtime::Effects;

use crate::api::kafka_state::{KafkaState, kafka};
use crate::api::services::ShardServices;

/// Keeps `sessions`, `fetch_elements` and `metadata_answers` reachable as fields of [`ShardServices`].
#[doc(hidden)]
impl<E: Effects> Deref for ShardServices<E> {
    type Target = KafkaState;

    fn deref(&self) -> &KafkaState {
        kafka(self)
    }
}
