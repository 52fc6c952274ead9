//! What the shards of a broker ask of each other to answer clients. What most requests need has a kind of its own, which takes
//! no allocation on its way.

use std::rc::Rc;

use runtime::Effects;

use crate::mesh::calls::{AnswerTo, Calls, Job};
use crate::mesh::fan_out::Placed;
use crate::partitions::append::{Appends, Outcome, append};
use crate::partitions::read::visit::{Visit, Visited};
use crate::shard::services::ShardServices;

/// One message from shard to shard.
pub enum ShardMessage<E: Effects> {
    /// Append what a Produce request has for a shard; the answer is there when it is acknowledged.
    Append(Appends, AnswerTo<Vec<Placed<Outcome>>>),
    /// Read what a Fetch request wants of a shard.
    Read(Visit, AnswerTo<Visited<E>>),
    /// Anything else.
    Job(Job<ShardServices<E>>),
}

impl<E: Effects> ShardMessage<E> {
    /// Begin what is asked for, on the shard that it is asked of.
    pub(crate) fn begin(self, shard: &Rc<ShardServices<E>>) {
        let there = Rc::clone(shard);
        match self {
            Self::Append(appends, to) => {
                Calls::answer(shard, to, async move { append(&there, appends).await.await });
            }
            Self::Read(visit, to) => Calls::answer(shard, to, async move { visit.read(&there).await }),
            Self::Job(job) => job(shard),
        }
    }
}

impl<E: Effects> From<Job<ShardServices<E>>> for ShardMessage<E> {
    fn from(job: Job<ShardServices<E>>) -> Self {
        Self::Job(job)
    }
}
