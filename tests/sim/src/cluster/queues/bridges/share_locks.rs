//! Two members of the share group compete for one record. No other client runs, so no other request can hide a lost event.
//!
//! **Invariants**: a record has one holder, and no other member can acknowledge it. It is delivered again when its lock ends.
//! A lock that ends with its partition leader does not count as a delivery.

use std::pin::pin;

use futures_util::future::select;

use super::drills::{CUT, inject, move_leaders};
use super::layout::{DELIVERY_LIMIT, LOCK_MS};
use super::traffic::MS;
use super::{JOBS, producer};
use crate::cluster::clients::{Acquired, Client, RELEASE, ShareMember};
use crate::cluster::queues::drills::wait;
use crate::cluster::queues::links::{LinkFault, Trigger};

const DELIVERY_MS_MAX: u64 = 20_000;

/// What happens while the first member holds the record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Handover {
    /// The lock times out, and the event that reports this to the partition leader is lost.
    LostEvent,
    /// The partition gets another leader.
    Election,
    /// A former leader's request to open the share-partition arrives.
    LateOpen,
}

struct Lock {
    acquired: Acquired,
    deliveries: i16,
    asked_at: u64,
}

/// The record is left to the members that the run starts later.
pub(super) async fn pass_lock(client: &mut Client, handover: Handover) -> Option<()> {
    let partition = producer::produce_one(client, JOBS).await?;
    let [mut early, mut first, mut second] = ["early-member", "first-holder", "second-holder"]
        .map(|name| ShareMember::new(Client::new(&client.stage, name, client.rng.u64(..))));
    if handover == Handover::LateOpen && client.stage.brokers.len() > 1 {
        select(pin!(inject(client, Trigger::ShareOpen, CUT)), pin!(acquire(&mut early, partition))).await;
        early.client.disconnect();
        move_leaders(client, JOBS).await?;
        early.leave().await;
        wait(client, 50).await;
    }
    let old = acquire(&mut first, partition).await?;
    match handover {
        Handover::LostEvent => {
            let fault = (Trigger::ShareEvent, LinkFault::Cut { for_ms: 0 });
            client.stage.stores.borrow_mut().faults.links.armed.push(fault);
        }
        Handover::Election => move_leaders(client, JOBS).await?,
        Handover::LateOpen => client.stage.stores.borrow_mut().faults.links.heal(),
    }
    let (new, oracle) = (acquire(&mut second, partition).await?, &client.stage.oracle);
    if new.deliveries > old.deliveries && client.now() < old.asked_at + LOCK_MS * MS {
        oracle.broke("one holder", format!("delivery {} precedes the lock timeout", new.deliveries));
    }
    // After its last delivery the record may be finished, and an acknowledgement below the start offset succeeds.
    if new.deliveries < DELIVERY_LIMIT && first.acknowledge(&old.acquired, RELEASE).await.is_some() {
        oracle.broke("one holder", "a member has released a record after losing its lock".to_owned());
    }
    first.leave().await;
    second.leave().await;
    Some(())
}

async fn acquire(member: &mut ShareMember, partition: i32) -> Option<Lock> {
    let deadline = member.client.now() + DELIVERY_MS_MAX * MS;
    while member.client.now() < deadline {
        if member.choose_partition().await.is_some()
            && let Some((mut acquired, (_, asked_at), data)) = member.request_records(partition).await
            && let Some(range) = data.acquired_records.first()
        {
            acquired.ranges = vec![(range.first_offset..range.last_offset + 1, range.delivery_count)];
            return Some(Lock { acquired, deliveries: range.delivery_count, asked_at });
        }
        member.client.pause(100).await;
    }
    let what = format!("{} does not get a record that no member holds", member.client.name);
    member.client.stage.oracle.broke("all is delivered", what);
    None
}
