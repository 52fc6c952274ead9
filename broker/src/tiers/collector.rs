//! Deletes the objects of topics that are deleted or no longer tiered. Any broker may do that, and the running one with the lowest id does.

use std::rc::Rc;

use runtime::{Clock, Effects};
use tiering::{Error, Remote, SWEEP_INTERVALS};

use super::calls::ask;
use super::failures::Failures;
use super::task_interval;
use crate::health::{Kind, Subject};
use crate::metadata::decide::tiers::TierRequest;
use crate::shard::services::ShardServices;

/// A second listing after so many task intervals finds the uploads that were in flight at the first.
const SECOND_LISTING_INTERVALS: u32 = 10;

pub(super) async fn run<E: Effects>(shard: Rc<ShardServices<E>>, remote: Rc<Remote<E>>) {
    let (clock, interval) = (shard.effects.clock(), task_interval(&shard));
    let (mut next_listing, mut failures) =
        (clock.now(), Failures::new(Kind::RemoteDeletionsFailing, Subject::Broker));
    while !shard.stopping() {
        clock.sleep(interval).await;
        if shard.image().brokers().find(|it| !it.is_fenced).is_none_or(|it| it.id != shard.identity.node_id) {
            failures.clear();
            next_listing = clock.now();
            continue;
        }
        let has_ended = shard.image().ended_directories().next().is_some();
        if has_ended || (clock.now() >= next_listing && shard.image().claim().is_some()) {
            next_listing = clock.now();
            match Box::pin(collect(&shard, &remote)).await {
                Ok(()) => {
                    failures.clear();
                    next_listing = clock.now()
                        + interval * if has_ended { SECOND_LISTING_INTERVALS } else { SWEEP_INTERVALS };
                }
                Err(error) => clock.sleep(failures.note(&shard, &error)).await,
            }
        }
    }
}

async fn collect<E: Effects>(shard: &Rc<ShardServices<E>>, remote: &Remote<E>) -> Result<(), Error> {
    let claim = remote.claim(async || ask(shard, TierRequest::Claim(shard.effects.random())).await).await?;
    ask(shard, TierRequest::Collect(claim.number)).await?;
    // An older image would take a new topic for a deleted one.
    if shard.image().claim().is_none_or(|it| it.number < claim.number) {
        return Err(Error::Interrupted);
    }
    // Recovery points may name an ended generation, so the backup deletes it.
    remote.delete_ended(claim, |it| shard.image().is_live(it) || shard.image().backup().is_some()).await
}
