//! Asks the owners of what a fetch wants, until there is enough of it or the time is up.
//!
//! If one shard owns all of it, one call does everything: the request waits there. If several do, each is asked once; while
//! that gives too little, each is called again, waits until it has more, and reads; the first that has more has the others
//! read as well.

use std::cell::Cell;
use std::pin::pin;
use std::rc::Rc;

use futures_util::future::{Either, join_all, select};
use net::protocol::ErrorCode;
use runtime::{Clock, Effects, Monotonic};

use crate::kafka::handlers::records::fetch::cold::read_cold;
use crate::kafka::handlers::records::fetch::owners::{Item, Owners, Permitted};
use crate::kafka::handlers::records::fetch::positive;
use crate::listeners::session::Session;
use crate::partitions::read::fetched::{Fetched, Limits, awaits_bucket, enough, is_starved};
use crate::partitions::read::visit::{Poll, Stay, Visited, visit};
use crate::replicas::fetch_waits::ConnectionKey;
use crate::shard::services::ShardServices;

/// Read until there are enough bytes, something urgent has happened, or the time is up.
pub(super) async fn fetch_until<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    session: &Session,
    asked: &Permitted<'_, E>,
    limits: Limits,
    deadline: Monotonic,
) -> Vec<Fetched<E>> {
    let (began, mut poll) = (
        shard.effects.clock().recently(),
        Poll { who: (shard.index, session.connection_id), limits, deadline },
    );
    loop {
        let fetched = fetch_in_order(shard, session, asked, poll).await;
        // As in Kafka. Tools that do not wait would take an empty response for the end.
        match awaits_bucket(&fetched).then(|| began + shard.config().remote_fetch_wait()) {
            Some(extended) if extended > poll.deadline || poll.limits.min_bytes == 0 => {
                (poll.deadline, poll.limits.min_bytes) = (extended, 1)
            }
            _ => return fetched,
        }
    }
}

async fn fetch_in_order<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    session: &Session,
    asked: &Permitted<'_, E>,
    poll: Poll,
) -> Vec<Fetched<E>> {
    let limits = poll.limits;
    let wanted: usize = asked.asked.wishes.iter().map(|wish| positive(wish.max_bytes)).sum();
    if wanted > limits.max_bytes && asked.asked.wishes.len() > 1 && shard.placement.shards() > 1 {
        let from_memory = Poll { limits: Limits { reads_disk: false, ..limits }, ..poll };
        let mut fetched = ask_owners(shard, session, asked, from_memory).await;
        if !fetched.iter().any(|answer| answer.is_cold) {
            return fetched;
        }
        Box::pin(read_cold(shard, asked.find_owners(shard).by_shard, &mut fetched, poll)).await;
        // Otherwise the owners have to wait, for records or for memory.
        let mut with_records = fetched.iter().filter(|answer| answer.bytes > 0 || answer.starved);
        if enough(&fetched, limits) && with_records.next().is_some_and(|first| !first.starved) {
            name_reasons(shard, asked, &mut fetched);
            return fetched;
        }
    }
    ask_owners(shard, session, asked, poll).await
}

async fn ask_owners<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    session: &Session,
    asked: &Permitted<'_, E>,
    poll: Poll,
) -> Vec<Fetched<E>> {
    let Poll { limits, deadline, .. } = poll;
    let mut without_owner = Vec::new();
    for first_round in std::iter::once(true).chain(std::iter::repeat(false)) {
        let Owners { by_shard, none } = asked.find_owners(shard);
        by_shard.groups().iter().for_each(|(owner, _)| session.visit(*owner));
        let failed = none.iter().map(|(slot, code)| Fetched {
            urgent: if first_round {
                asked.asked.is_news(*slot, *code, by_shard.groups().is_empty())
            } else {
                !without_owner.contains(&(*slot, *code))
            },
            ..Fetched::failed(*slot, *code)
        });
        let mut fetched: Vec<Fetched<E>> = failed.collect();
        without_owner = none;
        let is_last =
            is_over(shard, session, deadline) || enough(&fetched, limits) || asked.asked.wishes.is_empty();
        let answers = match by_shard.groups() {
            owners if is_last => read_once(shard, owners, poll).await,
            [owner] if without_owner.is_empty() => wait_at_owner(shard, session, owner, poll).await,
            owners => {
                let end = WaitEnd { shard, session, asked, without_owner: &without_owner };
                wait_at_owners(shard, &end, owners, poll).await
            }
        };
        let starved = is_starved(&answers);
        fetched.extend(answers);
        if is_last || starved || enough(&fetched, limits) || without_owner.is_empty() {
            name_reasons(shard, asked, &mut fetched);
            return fetched;
        }
    }
    unreachable!("the last round returns")
}

fn is_over<E: Effects>(shard: &ShardServices<E>, session: &Session, deadline: Monotonic) -> bool {
    shard.effects.clock().now() >= deadline || shard.stopping() || session.is_ending()
}

/// Say of partitions that went away during the wait what the metadata says of them by now.
fn name_reasons<E: Effects>(shard: &ShardServices<E>, asked: &Permitted<'_, E>, fetched: &mut [Fetched<E>]) {
    let is_unknown = |answer: &&mut Fetched<E>| answer.error == ErrorCode::UnknownTopicOrPartition;
    let mut unknown = fetched.iter_mut().filter(is_unknown).peekable();
    if unknown.peek().is_none() {
        return;
    }
    let none = asked.find_owners(shard).none;
    for answer in unknown {
        if let Some((_, code)) = none.iter().find(|(slot, _)| *slot == answer.slot) {
            answer.error = *code;
        }
    }
}

/// Read what there is.
async fn read_once<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    owners: &[(usize, Vec<Item>)],
    poll: Poll,
) -> Vec<Fetched<E>> {
    let visits = owners.iter().map(|owner| visit(shard, owner, poll, Stay::Last, owners.len() == 1));
    let mut visited = join_all(visits).await;
    feed_starved(shard, owners, &mut visited, poll, Stay::Last).await;
    visited.into_iter().flat_map(|visited| visited.fetched).collect()
}

/// Have the only owner read until there is enough.
async fn wait_at_owner<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    session: &Session,
    owner: &(usize, Vec<Item>),
    poll: Poll,
) -> Vec<Fetched<E>> {
    let (target, who) = (owner.0, poll.who);
    let mut call = pin!(visit(shard, owner, poll, Stay::UntilEnough, true));
    if let Either::Left((visited, _)) = select(&mut call, pin!(session.end_begun())).await {
        return visited.fetched;
    }
    shard.tell(target, move |shard| shard.replicas.fetch_waits.cancel(who)).await;
    let visited = call.await;
    shard.tell(target, move |shard| shard.replicas.fetch_waits.forget(who)).await;
    visited.fetched
}

/// What ends a wait at several owners before there is enough or the time is up.
struct WaitEnd<'a, E: Effects> {
    shard: &'a ShardServices<E>,
    session: &'a Session,
    asked: &'a Permitted<'a, E>,
    /// The partitions that had no owner when the wait began.
    without_owner: &'a [(usize, ErrorCode)],
}

impl<E: Effects> WaitEnd<'_, E> {
    /// Whether the connection ends, or there is something else to say of partitions without an owner.
    fn has_come(&self) -> bool {
        let before = self.without_owner;
        self.session.is_ending() || (!before.is_empty() && self.asked.find_owners(self.shard).none != before)
    }

    async fn comes(&self) {
        while !self.has_come() {
            select(pin!(self.session.end_begun()), pin!(self.shard.current.image_changed())).await;
        }
    }
}

/// Have several owners read until there is enough of all together.
async fn wait_at_owners<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    end: &WaitEnd<'_, E>,
    owners: &[(usize, Vec<Item>)],
    poll: Poll,
) -> Vec<Fetched<E>> {
    let visits = owners.iter().map(|owner| visit(shard, owner, poll, Stay::First, owners.len() == 1));
    let mut visited = join_all(visits).await;
    loop {
        let fed = feed_starved(shard, owners, &mut visited, poll, Stay::First).await;
        let waiting = visited.iter().map(|visited| visited.waits).collect::<Vec<bool>>();
        let fetched: Vec<Fetched<E>> = visited.into_iter().flat_map(|visited| visited.fetched).collect();
        let starved = is_starved(&fetched);
        let is_over = end.has_come() || is_over(shard, end.session, poll.deadline);
        if fed || starved || is_over || enough(&fetched, poll.limits) {
            for ((target, _), _) in owners.iter().zip(waiting).filter(|(_, waits)| *waits) {
                shard.tell(*target, move |shard| shard.replicas.fetch_waits.forget(poll.who)).await;
            }
            return fetched;
        }
        drop(fetched);
        if owners.is_empty() {
            let sleep = pin!(shard.effects.clock().sleep_until(poll.deadline));
            select(sleep, pin!(end.comes())).await;
        }
        visited = visit_again(shard, end, owners, poll).await;
    }
}

/// Have every owner read when one of them has more, or the time is up.
async fn visit_again<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    end: &WaitEnd<'_, E>,
    owners: &[(usize, Vec<Item>)],
    poll: Poll,
) -> Vec<Visited<E>> {
    let is_first = &Cell::new(true);
    let visits = owners.iter().map(|owner| async move {
        let visited = visit(shard, owner, poll, Stay::Again, owners.len() == 1).await;
        // At the end of the time all come by themselves.
        if is_first.replace(false) && shard.effects.clock().now() < poll.deadline {
            wake(shard, owners.iter().filter(|other| other.0 != owner.0), poll.who).await;
        }
        visited
    });
    let mut all = pin!(join_all(visits));
    if let Either::Left((visited, _)) = select(&mut all, pin!(end.comes())).await {
        return visited;
    }
    wake(shard, owners.iter(), poll.who).await;
    all.await
}

async fn wake<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    owners: impl Iterator<Item = &(usize, Vec<Item>)>,
    who: ConnectionKey,
) {
    for (target, _) in owners {
        shard.tell(*target, move |shard| shard.replicas.fetch_waits.wake(who)).await;
    }
}

/// If there was no memory on one of several shards, the first in order or one that would have given the only records, the
/// others leave their records for the next request and that one reads again, with patience; says whether that was so.
async fn feed_starved<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    owners: &[(usize, Vec<Item>)],
    visited: &mut [Visited<E>],
    poll: Poll,
    stay: Stay,
) -> bool {
    let found_any = visited.iter().flat_map(|visited| &visited.fetched).any(|answer| answer.bytes > 0);
    let starved = visited.iter().position(|visited| is_starved(&visited.fetched));
    let Some(at) = starved.filter(|at| owners.len() > 1 && (*at == 0 || !found_any)) else { return false };
    visited.iter_mut().flat_map(|visited| &mut visited.fetched).for_each(Fetched::leave);
    visited[at] = visit(shard, &owners[at], poll, stay, true).await;
    visited[at].fetched.iter().any(|answer| answer.bytes > 0)
}
