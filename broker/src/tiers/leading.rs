//! One task for each tiered partition that this shard leads.

use std::cell::Cell;
use std::rc::Rc;

use model::{LeaderEpoch, Offset};
use runtime::sync::Notify;
use runtime::{Clock, Effects};
use tiering::{Change, Claim, Directory, Error, Leader, Led, Remote, View};

use super::failures::Failures;
use super::rounds::{Policies, free_disk};
use super::task_interval;
use crate::config::delivery::DeliverTo;
use crate::health::Kind;
use crate::metadata::decide::tiers::TierRequest;
use crate::replicas::Partition;
use crate::shard::services::ShardServices;

/// Lasts for one leader epoch and one generation.
pub(super) struct Leadership<E: Effects> {
    shard: Rc<ShardServices<E>>,
    partition: Rc<Partition<E>>,
    policies: Rc<Policies>,
    directory: Directory,
    epoch: LeaderEpoch,
    has_ended: Cell<bool>,
    pub(super) due: Notify,
}

impl<E: Effects> Leadership<E> {
    pub(super) fn begin(
        shard: &Rc<ShardServices<E>>,
        partition: &Rc<Partition<E>>,
        policies: &Rc<Policies>,
    ) -> Option<Rc<Self>> {
        let remote = Rc::clone(shard.replicas.tiers().remote.get()?);
        let leadership = Rc::new(Self {
            directory: partition.tier.directory.get().filter(|_| partition.leads())?,
            shard: Rc::clone(shard),
            partition: Rc::clone(partition),
            policies: Rc::clone(policies),
            epoch: partition.leader_epoch(),
            has_ended: Cell::new(false),
            due: Notify::new(),
        });
        shard.effects.spawn(Rc::clone(&leadership).run(remote));
        Some(leadership)
    }

    /// Once it is false, it stays false.
    pub(super) fn is_current(&self) -> bool {
        let partition = &self.partition;
        let holds = partition.leads()
            && partition.leader_epoch() == self.epoch
            && !partition.is_being_cut()
            && partition.log.offline().is_none()
            && partition.tier.directory.get() == Some(self.directory)
            && !self.shard.stopping();
        self.has_ended.update(|has_ended| has_ended || !holds);
        !self.has_ended.get()
    }

    async fn run(self: Rc<Self>, remote: Rc<Remote<E>>) {
        let (shard, partition) = (&self.shard, &self.partition);
        let mut leader =
            Leader::new(remote, self.directory, Rc::clone(&partition.log), &*self, task_interval(shard));
        let [mut uploads, mut deletions] = [Kind::UploadsFailing, Kind::RemoteDeletionsFailing]
            .map(|kind| Failures::new(kind, &partition.name));
        while self.is_current() {
            match Box::pin(leader.delete_garbage()).await {
                Ok(true) => deletions.clear(),
                Ok(false) => {}
                Err(error) => _ = deletions.note(shard, &error),
            }
            match Box::pin(leader.advance()).await.inspect(|_| uploads.clear()) {
                Ok(true) => Box::pin(free_disk(shard, partition, &self.policies)).await,
                Ok(false) => self.due.notified().await,
                Err(error) if self.is_current() => {
                    shard.effects.clock().sleep(uploads.note(shard, &error)).await
                }
                Err(_) => {}
            }
        }
    }
}

impl<E: Effects> Led for &Leadership<E> {
    fn view(&self) -> Option<View> {
        let (image, partition) = (self.shard.image(), &self.partition);
        let topic = image.topic_by_id(partition.topic_id).filter(|_| self.is_current())?;
        let needed =
            DeliverTo::of(&topic.configs).map_or(Offset(i64::MAX), |_| partition.tier.delivered.get());
        Some(View::new(
            partition.pointer()?.1,
            self.policies.of(&self.shard, topic),
            needed,
            image.backup().is_some(),
        ))
    }

    async fn claim(&self) -> Result<Claim, Error> {
        self.partition.ask_controller(TierRequest::Claim(self.shard.effects.random())).await
    }

    async fn commit(&self, change: Change, claim: Option<Claim>) -> Result<(), Error> {
        self.partition
            .ask_controller(TierRequest::change(self.directory, self.epoch, change, claim))
            .await
            .map(drop)
    }
}
