//! Answers the console's questions about this node's statistics. Shards only copy; sums and JSON are made on worker threads.
//!
//! The console shares the answers among its users, and applies the ACLs to what it returns.

mod layout;
mod status;
mod traffic;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use ::console::Result;
use ::console::statistics::{History, Question};
use bytes::Bytes;
use runtime::Effects;

pub(crate) use self::status::node_status;
use super::{Asker, decode, encode, off_shard};
use crate::metrics::Recent;
use crate::shard::services::ShardServices;

/// A larger question is parsed on a worker thread.
const INLINE_BYTES_MAX: usize = 4_096;

/// The part of an answer that needs no shard.
type Finish = Box<dyn FnOnce() -> Result<Vec<u8>> + Send>;

pub(super) async fn answer<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    _asker: &Asker,
    question: Bytes,
) -> Result<Vec<u8>> {
    let question = match question.len() {
        ..=INLINE_BYTES_MAX => decode(&question)?,
        _ => off_shard(shard, move || decode(&question)).await?,
    };
    let finish: Finish = match question {
        Question::Status => status::gather(shard).await,
        Question::Layout(known) => layout::gather(shard, known),
        Question::Topics => traffic::of_topics(shard).await,
        Question::Replicas(keys) => traffic::of_replicas(shard, keys).await,
        Question::History(since) => {
            let parts = from_all(shard, move |recent| recent.recorder.history().since(since)).await;
            Box::new(move || encode(&History::sum(&Vec::from_iter(&parts))))
        }
        Question::Lags => {
            let parts = from_all(shard, |recent| recent.recorder.lags()).await;
            Box::new(move || {
                encode(&BTreeMap::from_iter(
                    parts.iter().flat_map(|it| it.iter()).map(|(group, lag)| (&**group, lag)),
                ))
            })
        }
        Question::LagHistory(group) => {
            let parts = from_all(shard, move |recent| recent.recorder.lag_history(&group)).await;
            Box::new(move || encode(&parts))
        }
    };
    off_shard(shard, finish).await
}

fn recent<E: Effects>(shard: &ShardServices<E>) -> Rc<RefCell<Recent>> {
    shard.extension(RefCell::default)
}

async fn from_all<E: Effects, T: Send + 'static>(
    shard: &Rc<ShardServices<E>>,
    read: impl FnOnce(&Recent) -> T + Clone + Send + 'static,
) -> Vec<T> {
    shard.call_all(|shard| async move { read(&recent(&shard).borrow()) }).await
}
