//! One connection that fetches some partitions from a broker of the source.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use model::{ErrorCode, Uuid};
use net::protocol::ApiKey;
use runtime::{Clock, Effects};

use super::fetch::{Fetched, Key, Limits, Positions, Session, VERSION_WITH_IDS, VERSIONS};
use super::mirrored::{Mirrored, retry};
use crate::mirrors::source::topics::Bound;
use crate::mirrors::source::{Address, Connection, Outgoing, Refusal, Source};
use crate::quotas::{Rate, Usage};
use crate::shard::services::ShardServices;

/// Connections from each shard to each broker. While one waits for a round trip, the others receive.
pub(super) const LANES: usize = 4;

const WAIT_MS: i32 = 500;
/// The wait while a partition is left out, and the pause after a response without records.
const SHORT_WAIT: Duration = Duration::from_millis(5);
const FETCH_BYTES_MAX: usize = 16 << 20;
const PARTITION_BYTES_MIN: usize = 1 << 20;
/// Fetches grow only while they take less than this, because a large response makes the other lanes wait for memory.
const GROWS_WITHIN: Duration = Duration::from_millis(500);
/// The bounds on how far a lane may run ahead of a throttle.
const WINDOW_MIN: Duration = Duration::from_millis(20);
const WINDOW_MAX: Duration = Duration::from_millis(250);
/// A throttled fetch of at least this size bypasses the journal, so that its bytes are written once.
const THROTTLED_BYTES_MIN: u128 = 208 << 10;
/// But a throttle's rate is spread over at least so many fetches a second.
const THROTTLED_FETCHES_MIN: u128 = 16;
/// How long the status mentions the source's quota after a pause.
const THROTTLE_REPORTED: Duration = Duration::from_secs(10);
const THROTTLE_MAX: Duration = Duration::from_mins(5);

pub(super) struct Lane<E: Effects> {
    pub(super) shard: Rc<ShardServices<E>>,
    pub(super) source: Rc<Source<E>>,
    pub(super) broker: Address,
    /// Bytes per second, and this broker's use of them.
    pub(super) throttle: Option<(u64, Arc<Usage>)>,
    /// They join before the next request.
    pub(super) joining: RefCell<Vec<Rc<Mirrored<E>>>>,
    /// Those that have joined or are joining. The lane has ended when it is 0.
    pub(super) size: Cell<usize>,
    /// How long the last fetch took.
    pub(super) round_trip: Cell<Duration>,
    /// The size of its response.
    pub(super) received_bytes: Cell<usize>,
}

type Members<E> = BTreeMap<Key, Rc<Mirrored<E>>>;

impl<E: Effects> Lane<E> {
    pub(super) fn add(&self, member: Rc<Mirrored<E>>) {
        self.joining.borrow_mut().push(member);
        self.size.update(|size| size + 1);
    }

    /// Fetch until no partition is left, or the connection fails.
    pub(super) async fn run(self: Rc<Self>) {
        let mut members = Members::new();
        let failure = self.fetch_all(&mut members).await.err().map(retry);
        for member in members.into_values().chain(self.joining.take()) {
            failure.clone().map_or_else(|| member.source_epoch.set(None), |fault| member.fail(fault));
        }
        self.size.set(0);
    }

    async fn fetch_all(&self, members: &mut Members<E>) -> anyhow::Result<()> {
        let (mut connection, mut session) =
            (Box::pin(Connection::open(&self.source, &self.broker)).await?, Session::default());
        let highest = connection.version(ApiKey::Fetch, &VERSIONS)?;
        let has_ids = self.joining.borrow().iter().all(|it| !it.source_id.is_zero());
        let version = if has_ids { highest } else { highest.min(VERSION_WITH_IDS - 1) };
        while !connection.must_log_in_again(&self.source) {
            if version == VERSION_WITH_IDS && self.joining.borrow().iter().any(|it| it.source_id.is_zero()) {
                break;
            }
            members
                .extract_if(.., |_, it| !it.wants_fetching())
                .for_each(|(_, it)| it.source_epoch.set(None));
            for member in self.joining.take() {
                let name = &member.partition.name;
                let topic = if version == VERSION_WITH_IDS {
                    (member.source_id, "".into())
                } else {
                    (Uuid::ZERO, Arc::clone(&name.topic))
                };
                let key = (topic, name.partition.0);
                session.start_over_if_known(&key);
                members.insert(key, member);
            }
            self.size.set(members.len());
            if members.is_empty() {
                break;
            }
            let fetched = self.fetch(&mut connection, &mut session, version, members).await;
            let pause = fetched.with_context(|| format!("cannot fetch from {}", self.broker))?;
            if !pause.is_zero() {
                self.shard.effects.clock().sleep(pause).await;
            }
        }
        Ok(())
    }

    /// One request. Returns the pause before the next.
    async fn fetch(
        &self,
        connection: &mut Connection<E>,
        session: &mut Session,
        version: i16,
        members: &mut Members<E>,
    ) -> anyhow::Result<Duration> {
        let ready = members.iter().filter(|(_, it)| !it.is_held());
        let wanted: Positions = ready
            .map(|(key, it)| {
                (key.clone(), (it.cursor.borrow().position(), it.source_epoch.get().unwrap_or(-1)))
            })
            .collect();
        if wanted.is_empty() {
            return Ok(SHORT_WAIT);
        }
        let (clock, limits) =
            (self.shard.effects.clock(), self.limits(wanted.len(), wanted.len() < members.len()));
        let (began, encode) =
            (clock.now(), |version, id, client: &str| session.encode(&wanted, limits, (version, id, client)));
        let frame = connection
            .exchange(
                &self.source,
                &Outgoing { api: ApiKey::Fetch, versions: version..=version, encode: &encode },
            )
            .await?;
        self.round_trip.set(clock.now().since(began));
        self.received_bytes.set(frame.size());
        let response: Fetched<'_> = frame.read()?;
        if ![ErrorCode::FetchSessionIdNotFound, ErrorCode::InvalidFetchSessionEpoch]
            .map(ErrorCode::code)
            .contains(&response.error_code)
        {
            Refusal::check(response.error_code)?;
        }
        let out_of_range = self.take(&response, &wanted, members).await;
        let (now_ms, mut has_advanced) = (clock.unix_ms(), false);
        for (member, (offset, _)) in
            wanted.iter().filter_map(|(key, position)| Some((members.get(key)?, position)))
        {
            let mut cursor = member.cursor.borrow_mut();
            has_advanced |= cursor.position() != *offset;
            if response.error_code == 0 && response.throttle_ms <= 0 {
                cursor.heard(now_ms);
            }
        }
        session.responded(wanted, &response);
        let by_source = Duration::from_millis(response.throttle_ms.try_into().unwrap_or(0)).min(THROTTLE_MAX);
        if !by_source.is_zero() {
            members
                .values()
                .for_each(|it| it.throttled_until.set(clock.now() + by_source + THROTTLE_REPORTED));
        }
        let by_link =
            self.throttle.as_ref().filter(|_| has_advanced).map_or(Duration::ZERO, |(rate, usage)| {
                let window = (2 * self.round_trip.get()).clamp(WINDOW_MIN, WINDOW_MAX);
                usage.record(
                    clock.now(),
                    frame.size() as f64,
                    &Rate { per_second: *rate as f64, window, delay_max: THROTTLE_MAX },
                )
            });
        drop(frame);
        if !out_of_range.is_empty() {
            Box::pin(self.find_starts(out_of_range, members)).await?;
        }
        // A source that responds at once with nothing must not keep the shard busy.
        let when_idle = if has_advanced { Duration::ZERO } else { (began + SHORT_WAIT).since(clock.now()) };
        Ok(by_source.max(by_link).max(when_idle))
    }

    fn limits(&self, partitions: usize, is_any_held: bool) -> Limits {
        let throttled = self.throttle.as_ref().map(|(rate, _)| throttled_bytes(*rate, self.round_trip.get()));
        let affordable =
            affordable_bytes(self.source.memory_bytes, self.received_bytes.get(), self.round_trip.get());
        let bytes = affordable.min(throttled.unwrap_or(usize::MAX)).clamp(1, FETCH_BYTES_MAX);
        let [bytes, partition_bytes] = [bytes, (bytes / partitions).max(PARTITION_BYTES_MIN)]
            .map(|it| i32::try_from(it).unwrap_or(i32::MAX));
        Limits {
            wait_ms: if is_any_held { SHORT_WAIT.subsec_millis().cast_signed() } else { WAIT_MS },
            bytes,
            partition_bytes,
        }
    }

    /// Append the records of a response. Returns the partitions whose offsets are out of range.
    async fn take(&self, response: &Fetched<'_>, wanted: &Positions, members: &mut Members<E>) -> Vec<Key> {
        let mut out_of_range = Vec::new();
        let partitions = response.topics.iter().take(wanted.len()).flat_map(|topic| {
            let name = (topic.id, Arc::<str>::from(topic.name));
            topic.partitions.iter().map(move |it| ((name.clone(), it.index), it))
        });
        for (key, fetched) in partitions.take(wanted.len()).filter(|(key, _)| wanted.contains_key(key)) {
            let Some(member) = members.get(&key) else { continue };
            let taken = match fetched.error_code {
                0 => member.take(&self.shard, fetched).await,
                code if code == ErrorCode::OffsetOutOfRange.code() => {
                    member.cursor.borrow_mut().source_end = None;
                    out_of_range.push(key);
                    continue;
                }
                code => Err(retry(Refusal(code))),
            };
            if let Err(fault) = taken {
                member.fail(fault);
                members.remove(&key);
            }
        }
        out_of_range
    }

    async fn find_starts(&self, mut keys: Vec<Key>, members: &mut Members<E>) -> anyhow::Result<()> {
        keys.sort();
        let lost: Vec<_> = keys.iter().filter_map(|key| Some((key, Rc::clone(members.get(key)?)))).collect();
        let asked: Vec<_> = lost
            .iter()
            .map(|(key, it)| (&*it.partition.name.topic, key.1, it.source_epoch.get().unwrap_or(-1)))
            .collect();
        let starts = self.source.bounds_at(&self.broker, &asked, Bound::Start).await?;
        for (key, member) in &lost {
            let start = starts[&(member.partition.name.topic.to_string(), key.1)];
            let found = member.cursor.borrow_mut().out_of_range(start, self.shard.effects.clock().unix_ms());
            if let Err(fault) = found {
                member.fail(fault);
                members.remove(*key);
            }
        }
        Ok(())
    }
}

/// The largest fetch after one that received so many bytes. A request takes no memory during its round trip, so the lanes of a link that
/// is catching up together ask for more than its memory, and take turns in receiving.
fn affordable_bytes(memory_bytes: usize, received_bytes: usize, round_trip: Duration) -> usize {
    let wanted = if round_trip < GROWS_WITHIN { 2 * received_bytes } else { received_bytes / 2 };
    wanted.clamp(memory_bytes / LANES, memory_bytes)
}

/// The smallest fetch with which one lane reaches `rate`. Larger ones would reach the shard and its disk in bursts, and delay local clients.
fn throttled_bytes(rate: u64, round_trip: Duration) -> usize {
    let rate = u128::from(rate);
    let needed = 2 * rate * round_trip.as_micros() / 1_000_000;
    usize::try_from(needed.max(THROTTLED_BYTES_MIN).min(rate / THROTTLED_FETCHES_MIN)).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fetch_grows_while_responses_are_large_and_quick() {
        let cases = [(0, 0), (400, 60), (1_600, 60), (1_600, 900), (400, 900)];
        let bytes = cases.map(|(received, ms)| affordable_bytes(1_600, received, Duration::from_millis(ms)));
        assert_eq!(bytes, [400, 800, 1_600, 800, 400]);
    }

    #[test]
    fn a_throttled_fetch_grows_with_the_round_trip() {
        let bytes = [0, 10, 500].map(|ms| throttled_bytes(50_000_000, Duration::from_millis(ms)));
        assert_eq!(bytes, [208 << 10, 1_000_000, 3_125_000]);
        assert_eq!(throttled_bytes(16_000, Duration::ZERO), 1_000);
    }
}
