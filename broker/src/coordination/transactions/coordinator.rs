//! The state machine of one partition of `__transaction_state`.
//!
//! A request that meets a change under way waits for it, where Kafka answers CONCURRENT_TRANSACTIONS and has its client pause. That a
//! transaction is complete counts at once, and is written only if the next one does not begin: who misses it writes the markers again.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::sync::Arc;

use model::{EndMarker, ProducerId, Ticket};
use net::protocol::DecodeError;
use net::protocol::records::TransactionRecord;

use super::rules::{Ruling, decide};
use super::transaction::record;
use super::{
    Ending, ListFilter, Operation, Request, Response, Transaction, TransactionConfig, TransactionError,
    TransactionState,
};
use crate::coordination::groups::MemoryShare;
use crate::coordination::runner::{
    Action, AppendToken, CoordinatorMachine, Input, Now, Refusal, RequestToken, WriteError,
};
use crate::metadata::TRANSACTION_TOPIC;
use crate::mutant::{Mutant, planted};

type Reply = Result<Response, TransactionError>;

/// The transactional ids that hash to one partition.
///
/// Invariant: an id has one timer at most; nothing is decided of it while it `is_changing`.
#[derive(Debug)]
pub struct TransactionCoordinator {
    config: TransactionConfig,
    ids: BTreeMap<Arc<str>, Entry>,
    /// The producer ids from before an unclean election. Partitions may know later epochs of them than this log does.
    outdated: BTreeSet<ProducerId>,
    timers: BTreeSet<(u64, Arc<str>)>,
    changes: BTreeMap<AppendToken, Change>,
    appended: u64,
    ticket: Ticket,
    /// Whose markers nobody writes yet, and who waits for such.
    endings: Vec<Ending>,
    writers: Vec<RequestToken>,
    memory: MemoryShare,
    now: Now,
    actions: Vec<Action<Reply>>,
}

#[derive(Debug, Default)]
struct Entry {
    /// What is on record.
    known: Option<Transaction>,
    is_changing: bool,
    /// Of the markers that are due.
    ending: Option<Ticket>,
    waiting: VecDeque<Asked>,
    /// When its transaction times out, or it expires.
    due_ms: u64,
    timer: Option<u64>,
}

#[derive(Debug)]
struct Asked {
    token: RequestToken,
    operation: Operation,
    spare: Option<ProducerId>,
    until_ms: u64,
}

/// A record that is being written, and who is answered from it.
#[derive(Debug)]
struct Change {
    id: Arc<str>,
    next: Option<Transaction>,
    asked: Option<Asked>,
}

/// How long a request waits for its turn, and a timeout for another try.
const PATIENCE_MS: u64 = 1_000;
/// Requests that wait for one id.
const WAITING_MAX: usize = 256;
/// Ids that one tick sees to.
const DUE_AT_ONCE: usize = 256;

impl CoordinatorMachine for TransactionCoordinator {
    const TOPIC: &'static str = TRANSACTION_TOPIC;
    const COORDINATES: &'static str = "transactional ids";
    type Config = TransactionConfig;
    type Request = Request;
    type Response = Reply;
    type Notice = std::convert::Infallible;
    type ReplayError = DecodeError;

    fn new(config: TransactionConfig) -> Self {
        let mut memory = MemoryShare::lasting();
        memory.count_for(&config.memory);
        Self {
            ticket: config.first_ticket,
            config,
            ids: BTreeMap::new(),
            outdated: BTreeSet::new(),
            timers: BTreeSet::new(),
            changes: BTreeMap::new(),
            appended: 0,
            endings: Vec::new(),
            writers: Vec::new(),
            memory,
            now: Now::default(),
            actions: Vec::new(),
        }
    }

    fn replay(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), DecodeError> {
        match TransactionRecord::decode(key, value) {
            Ok(TransactionRecord::TransactionLog(key, None)) => drop(self.ids.remove(&*key.transactional_id)),
            Ok(TransactionRecord::TransactionLog(key, Some(value))) => {
                self.ids.entry(key.transactional_id.into()).or_default().known = Some(Transaction::of(value)?)
            }
            // Written by a newer broker. Kafka skips such records as well.
            Err(DecodeError::UnknownRecordType(_)) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn replay_loss(&mut self) {
        self.outdated =
            self.ids.values().filter_map(|entry| Some(entry.known.as_ref()?.producer.id)).collect();
    }

    fn step(&mut self, input: Input<Request, Self::Notice>, now: Now) -> Vec<Action<Reply>> {
        self.now = now;
        match input {
            Input::Request { token, request } => self.on_request(token, request),
            Input::Tick => self.on_tick(),
            Input::Appended { token, result } => self.on_appended(token, result),
            Input::LoadDone => {
                for (id, entry) in mem::take(&mut self.ids) {
                    self.apply(&id, entry.known);
                    self.decide_waiting(&id);
                }
                self.endings.retain(|_| !planted(Mutant::ForgetsPrepared));
            }
            Input::Resign => {
                let waiting = mem::take(&mut self.ids).into_values().flat_map(|entry| entry.waiting);
                let asked = mem::take(&mut self.changes)
                    .into_values()
                    .filter_map(|change| change.asked)
                    .chain(waiting);
                for token in asked.map(|asked| asked.token).chain(mem::take(&mut self.writers)) {
                    self.reply(token, Err(TransactionError::NotCoordinator));
                }
            }
        }
        if let Some(writer) = self.writers.pop_if(|_| !self.endings.is_empty()) {
            let endings = mem::take(&mut self.endings);
            self.reply(writer, Ok(Response::Markers(endings)));
        }
        mem::take(&mut self.actions)
    }

    fn next_deadline(&self) -> Option<u64> {
        self.timers.first().map(|(at, _)| *at)
    }

    fn count(&self) -> usize {
        self.ids.len()
    }

    fn refuse(_: &Request, refusal: Refusal) -> Reply {
        Err(match refusal {
            Refusal::Loading => TransactionError::Loading,
            Refusal::NotCoordinator => TransactionError::NotCoordinator,
        })
    }

    fn answer_while_loading(_: &Request) -> Option<Reply> {
        None
    }
}

impl TransactionCoordinator {
    fn on_request(&mut self, token: RequestToken, request: Request) {
        match request {
            Request::Operate { id, operation, spare } => {
                let until_ms = self.now.monotonic_ms + PATIENCE_MS;
                if self.entry(&id).waiting.len() >= WAITING_MAX {
                    return self.reply(token, Err(TransactionError::Concurrent));
                }
                self.entry(&id).waiting.push_back(Asked { token, operation, spare, until_ms });
                self.decide_waiting(&id);
            }
            Request::Describe(id) => {
                let known = self.ids.get(&id).and_then(|entry| entry.known.clone());
                self.reply(token, known.map(Response::Described).ok_or(TransactionError::NotFound));
            }
            Request::List(filter) => self.reply(token, Ok(self.list(&filter))),
            Request::NextMarkers => self.writers.push(token),
            Request::Marked(id, ticket) => {
                self.complete(&id, ticket);
                self.reply(token, Ok(Response::Markers(Vec::new())));
            }
        }
    }

    /// Decide on the requests that wait for an id, as far as that can be done now, and set its timer.
    fn decide_waiting(&mut self, id: &Arc<str>) {
        let now = self.now;
        while let entry = self.ids.entry(Arc::clone(id)).or_default()
            && !entry.is_changing
            && let Some(asked) = entry.waiting.pop_front()
        {
            let before = entry.known.as_ref().map_or(0, |known| id.len() + known.bytes());
            // A producer that starts with an outdated id gets a new one, as if its transactional id had expired.
            let is_replaced = |known: &Transaction| {
                matches!(asked.operation, Operation::Init { .. })
                    && known.state != TransactionState::Ongoing
                    && !known.state.is_prepared()
                    && self.outdated.contains(&known.producer.id)
            };
            match decide(
                entry.known.as_ref().filter(|it| !is_replaced(it)),
                &asked.operation,
                asked.spare,
                now.wall_ms,
            ) {
                Err(TransactionError::Concurrent) => {
                    entry.waiting.push_front(asked);
                    break;
                }
                Err(error) => self.reply(asked.token, Err(error)),
                Ok(Ruling::Keep) => self.answer(id, &asked),
                Ok(Ruling::AbortFirst(next)) => {
                    entry.waiting.push_front(asked);
                    self.write(id, Some(next), None);
                }
                // Ids that nobody uses leave room for the transactions of the others.
                Ok(Ruling::Change(next)) => match (before, id.len() + next.bytes()) {
                    (0, bytes) if self.config.memory.has_lasting_room(bytes) => {
                        self.write(id, Some(next), Some(asked))
                    }
                    (1.., bytes) if self.config.memory.has_room_in_all(before, bytes) => {
                        self.write(id, Some(next), Some(asked))
                    }
                    _ => self.reply(asked.token, Err(TransactionError::NoRoom)),
                },
            }
        }
        let entry = self.entry(id);
        let is_at_rest =
            !entry.is_changing && entry.known.as_ref().is_some_and(|known| !known.state.is_prepared());
        let timer = entry.waiting.front().map(|asked| asked.until_ms).or(is_at_rest.then_some(entry.due_ms));
        let (former, is_gone) =
            (mem::replace(&mut entry.timer, timer), entry.known.is_none() && !entry.is_changing);
        if let Some(at) = former {
            self.timers.remove(&(at, Arc::clone(id)));
        }
        self.timers.extend(timer.map(|at| (at, Arc::clone(id))));
        if is_gone {
            self.ids.remove(id);
        }
    }

    fn on_tick(&mut self) {
        let now = self.now.monotonic_ms;
        let due: Vec<_> =
            self.timers.iter().take_while(|(at, _)| *at <= now).take(DUE_AT_ONCE).cloned().collect();
        for (_, id) in due {
            while let Some(asked) = self.entry(&id).waiting.pop_front_if(|asked| asked.until_ms <= now) {
                self.reply(asked.token, Err(TransactionError::Concurrent));
            }
            let entry = self.entry(&id);
            if let Some(known) = entry
                .known
                .as_ref()
                .filter(|known| entry.due_ms <= now && !entry.is_changing && !known.state.is_prepared())
            {
                let mut aborted =
                    (known.state == TransactionState::Ongoing).then(|| known.fenced(Some(known.producer)));
                if let Some(aborted) = &mut aborted {
                    tracing::info!(
                        transactional_id = &*id,
                        timeout_ms = known.timeout_ms,
                        "aborting a transaction that has timed out"
                    );
                    if planted(Mutant::CommitsOnTimeout) {
                        aborted.state = TransactionState::PrepareCommit;
                    }
                }
                entry.due_ms = now + PATIENCE_MS;
                self.write(&id, aborted, None);
            }
            self.decide_waiting(&id);
        }
    }

    fn write(&mut self, id: &Arc<str>, next: Option<Transaction>, asked: Option<Asked>) {
        let next = next.map(|next| Transaction { updated_ms: self.now.wall_ms, ..next });
        let Some(token) = self.append(id, next.as_ref()) else {
            if let Some(asked) = asked {
                self.reply(asked.token, Err(TransactionError::NoRoom));
            }
            return;
        };
        self.entry(id).is_changing = true;
        self.changes.insert(token, Change { id: Arc::clone(id), next, asked });
        if planted(Mutant::DecidesEarly) {
            self.on_appended(token, Ok(()));
        }
    }

    fn append(&mut self, id: &str, next: Option<&Transaction>) -> Option<AppendToken> {
        self.appended += 1;
        let token = AppendToken(self.appended);
        self.actions.push(Action::Append { token, records: vec![record(id, next)?], continues: false });
        Some(token)
    }

    fn on_appended(&mut self, token: AppendToken, result: Result<(), WriteError>) {
        let Some(Change { id, next, asked }) = self.changes.remove(&token) else { return };
        self.entry(&id).is_changing = false;
        if let Err(error) = result {
            let error = match error {
                WriteError::Unavailable => TransactionError::NotAvailable,
                WriteError::NotLeader | WriteError::StaleEpoch => TransactionError::NotCoordinator,
                WriteError::TooLarge => TransactionError::NoRoom,
            };
            for asked in asked.into_iter().chain(mem::take(&mut self.entry(&id).waiting)) {
                self.reply(asked.token, Err(error));
            }
        } else {
            self.ticket.number += 1;
            self.apply(&id, next);
            if let Some(asked) = asked {
                self.answer(&id, &asked);
            }
        }
        self.decide_waiting(&id);
    }

    fn complete(&mut self, id: &Arc<str>, ticket: Ticket) {
        let entry = self.ids.get(id).filter(|entry| entry.ending == Some(ticket));
        let Some(completed) = entry.and_then(|entry| entry.known.as_ref()).map(Transaction::completed) else {
            return;
        };
        self.apply(id, Some(completed.clone()));
        self.decide_waiting(id);
        if !self.entry(id).is_changing {
            self.append(id, Some(&completed));
        }
    }

    /// Go by what is on record of an id from now on.
    fn apply(&mut self, id: &Arc<str>, next: Option<Transaction>) {
        let (now, ticket) = (self.now, self.ticket);
        let entry = self.ids.entry(Arc::clone(id)).or_default();
        let before = mem::replace(&mut entry.known, next);
        let bytes = |known: &Option<Transaction>| known.as_ref().map_or(0, |known| id.len() + known.bytes());
        self.memory.set(self.memory.bytes() + bytes(&entry.known) - bytes(&before));
        let Some(known) = &entry.known else { return };
        // The wall clock only says how much had passed before this coordinator.
        let passed = |since_ms: i64| {
            if before.is_some() {
                0
            } else {
                u64::try_from(now.wall_ms.saturating_sub(since_ms)).unwrap_or(0)
            }
        };
        let due = |since_ms, time_ms: u64| {
            now.monotonic_ms.saturating_add(time_ms.saturating_sub(passed(since_ms)))
        };
        entry.due_ms = match known.state {
            TransactionState::Ongoing if planted(Mutant::NeverTimesOut) => entry.due_ms,
            TransactionState::Ongoing if before.as_ref().is_some_and(|it| it.state == known.state) => {
                entry.due_ms
            }
            TransactionState::Ongoing => due(known.started_ms, known.timeout_ms.unsigned_abs().into()),
            _ => due(known.updated_ms, self.config.expiration_ms),
        };
        entry.ending = known.state.is_prepared().then_some(ticket);
        if known.state.is_prepared() {
            let marker = EndMarker {
                producer: known.producer,
                commits: known.state == TransactionState::PrepareCommit,
                coordinator_epoch: ticket.coordinator_epoch,
            };
            self.endings.push(Ending {
                id: Arc::clone(id),
                marker,
                ticket,
                partitions: known.partitions.iter().cloned().collect(),
            });
        }
    }

    fn answer(&mut self, id: &str, asked: &Asked) {
        let known = self.ids[id].known.as_ref().expect("what is not known is refused");
        let response = match &asked.operation {
            Operation::Init { .. } | Operation::End { .. } => Response::Producer(known.successor()),
            Operation::Add { partitions, .. } => Response::Added(
                partitions.iter().map(|it| known.partitions.contains(it)).collect(),
                self.ticket,
            ),
        };
        self.reply(asked.token, Ok(response));
    }

    fn list(&self, filter: &ListFilter) -> Response {
        let all = self.ids.iter().filter_map(|(id, entry)| Some((id, entry.known.as_ref()?)));
        let listed = all.filter(|(_, known)| {
            filter.states.as_ref().is_none_or(|states| states.contains(&known.state))
                && filter.producers.as_ref().is_none_or(|producers| producers.contains(&known.producer.id))
                && filter
                    .older_than_ms
                    .is_none_or(|ms| self.now.wall_ms.saturating_sub(known.started_ms) > ms)
        });
        Response::Listed(listed.map(|(id, known)| (Arc::clone(id), known.producer.id, known.state)).collect())
    }

    fn entry(&mut self, id: &Arc<str>) -> &mut Entry {
        self.ids.entry(Arc::clone(id)).or_default()
    }

    fn reply(&mut self, token: RequestToken, response: Reply) {
        self.actions.push(Action::Reply { token, response });
    }
}
