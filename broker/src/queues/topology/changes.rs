//! Reads and changes the topology on behalf of a shard's clients.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use ::topology::cluster::{Reply, Request};
use ::topology::{Applied, Author, Change, Error, ErrorKind, Owner, RoutingTable, precheck};
use queue_types::{QueueId, TableVersion};
use runtime::{Clock, Effects};

use super::calls::{RETRY_PAUSE, call_leader};
use super::view::view;
use crate::queues::{pipes, store};
use crate::shard::services::ShardServices;

/// How long a client waits for the table, or for a change.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The pause between attempts grows up to this.
const RETRY_PAUSE_MAX: Duration = Duration::from_millis(160);

const SESSIONS_PER_CHANGE: usize = 1024;

/// What a shard remembers of its requests to the leader.
#[derive(Default)]
struct Requests {
    last_number: Cell<u64>,
    /// A version that all unfenced brokers have.
    settled: Cell<TableVersion>,
    /// Connections that have asked for an exclusive queue. After a timeout, the queue may exist although the table lacks it.
    owners: RefCell<BTreeSet<Owner>>,
    /// Persistent MQTT sessions whose subscriptions wait for their removal, and whether a task is removing them.
    ended_sessions: RefCell<BTreeSet<QueueId>>,
    is_ending_sessions: Cell<bool>,
}

/// The versions among which a change took effect. There are several only if it had to be repeated.
type Versions = RangeInclusive<TableVersion>;

fn unavailable(reason: &str) -> Error {
    Error::new(ErrorKind::Unavailable, format!("the queue topology is unavailable: {reason}"))
}

/// Fail if waiting for the leader is useless.
async fn check_outage<E: Effects>(shard: &Rc<ShardServices<E>>) -> Result<(), Error> {
    Box::pin(store::topology_outage(shard)).await.map_or(Ok(()), |cause| Err(unavailable(&cause)))
}

/// Wait until the shard may route, and return its table.
pub(crate) async fn current<E: Effects>(shard: &Rc<ShardServices<E>>) -> Result<Rc<RoutingTable>, Error> {
    let (view, clock) = (view(shard), shard.effects.clock());
    let mut deadline = None;
    loop {
        if let Some(table) = view.routable(shard) {
            return Ok(table);
        }
        let deadline = *deadline.get_or_insert_with(|| clock.now() + TIMEOUT);
        if shard.stopping() || clock.now() >= deadline {
            return Err(unavailable("this broker cannot reach the controller or the leader of __topology"));
        }
        if clock
            .finish_by(deadline.min(clock.now() + store::OUTAGE_INTERVAL), pin!(view.changed()))
            .await
            .is_none()
        {
            check_outage(shard).await?;
        }
    }
}

/// Make a change, and wait until every shard of every unfenced broker has it.
pub(crate) async fn change<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    change: Change,
) -> Result<Applied, Error> {
    change_for(shard, change, None).await
}

/// The same for a user, who becomes the owner of the change's routes.
pub(crate) async fn change_for<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    change: Change,
    author: Option<Author>,
) -> Result<Applied, Error> {
    let requests = shard.extension(Requests::default);
    let table = current(shard).await?;
    if let Some(applied) = precheck(&table, &change)?
        && table.version() <= requests.settled.get()
        && author.as_ref().is_none_or(|it| it.replaces.is_none())
    {
        return Ok(applied);
    }
    drop(table);
    ensure_topics(shard).await?;
    if let Change::DeclareQueue { spec, by: Some(owner), .. } = &change
        && spec.exclusive
    {
        requests.owners.borrow_mut().insert(*owner);
    }
    Box::pin(submit(shard, &requests, &change, author.as_ref())).await.map(|(applied, _)| applied)
}

/// As [`change`], but never answered from this shard's table, so that it is ordered after all changes that the leader has decided.
pub(crate) async fn change_at_leader<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    change: &Change,
) -> Result<Versions, Error> {
    current(shard).await?;
    submit(shard, &shard.extension(Requests::default), change, None).await.map(|(_, versions)| versions)
}

/// Create `__topology` and `__queues`, unless they exist.
pub(crate) async fn ensure_topics<E: Effects>(shard: &Rc<ShardServices<E>>) -> Result<(), Error> {
    if !store::is_ensured(&shard.image()) {
        Box::pin(store::ensure(shard)).await.map_err(|error| unavailable(&error.message))?;
    }
    Ok(())
}

/// Send a change to the leader until it is decided.
async fn submit<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    requests: &Requests,
    change: &Change,
    author: Option<&Author>,
) -> Result<(Applied, Versions), Error> {
    let (next, mut is_repeated) = (TableVersion(view(shard).newest().version().0 + 1), false);
    let clock = shard.effects.clock();
    let (deadline, mut pause) = (clock.now() + TIMEOUT, RETRY_PAUSE);
    let is_in_effect = || matches!(precheck(&view(shard).newest(), change), Ok(Some(_)));
    let was_in_effect = is_in_effect();
    loop {
        requests.last_number.update(|number| number + 1);
        let (gateway, number) = (pipes::gateway_id(shard), requests.last_number.get());
        // An earlier release ignores what follows the request.
        let request = |epoch| (Request::Change { epoch, gateway, number, change: change.clone() }, author);
        match call_leader(shard, request).await {
            // The leader has not waited for this broker if it was fenced meanwhile.
            Reply::Decided(result, settled) if view(shard).newest().version() >= settled => {
                requests.settled.update(|known| known.max(settled));
                let earliest = if is_repeated { next.min(settled) } else { settled };
                let mut applied = result?;
                // An attempt whose reply was lost may have made the change.
                applied.changed |= is_repeated && !was_in_effect && is_in_effect();
                return Ok((applied, earliest..=settled));
            }
            _ if clock.now() < deadline && !shard.stopping() => clock.sleep(pause).await,
            Reply::Retry(reason) => return Err(unavailable(&reason)),
            _ => return Err(unavailable("this broker is fenced")),
        }
        if pause == RETRY_PAUSE_MAX {
            check_outage(shard).await?;
        }
        is_repeated = true;
        pause = RETRY_PAUSE_MAX.min(2 * pause);
    }
}

/// Remove a queue that its store has closed.
pub(crate) async fn remove_closed<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    id: QueueId,
) -> Result<(), Error> {
    change(shard, Change::RemoveQueue { id }).await.map(drop)
}

/// Remove the subscriptions of persistent MQTT sessions that have ended.
///
/// A shard sends one such change at a time, so that a mass expiry delays no other change. If one is under way, this only adds to its work.
pub(crate) async fn end_sessions<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    sessions: Vec<QueueId>,
) -> Result<(), Error> {
    let requests = shard.extension(Requests::default);
    requests.ended_sessions.borrow_mut().extend(sessions);
    if requests.is_ending_sessions.replace(true) {
        return Ok(());
    }
    let mut result = Ok(());
    while !requests.ended_sessions.borrow().is_empty() {
        let ended = std::iter::from_fn(|| requests.ended_sessions.borrow_mut().pop_first());
        let sessions = ended.take(SESSIONS_PER_CHANGE).collect();
        result = result.and(change(shard, Change::EndSessions { sessions }).await.map(drop));
    }
    requests.is_ending_sessions.set(false);
    result
}

/// Remove the exclusive queues of a closed connection. Retries until that is done or the broker stops.
pub(crate) async fn release<E: Effects>(shard: &Rc<ShardServices<E>>, owner: Owner) {
    let requests = shard.extension(Requests::default);
    if requests.owners.borrow_mut().remove(&owner) {
        while Box::pin(submit(shard, &requests, &Change::Release { owner }, None)).await.is_err()
            && !shard.stopping()
        {
            shard.effects.clock().sleep(RETRY_PAUSE_MAX).await;
        }
    }
}
