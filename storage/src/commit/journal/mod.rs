//! A shard's use of the journal: when several logs have a little pending each, one durable write acknowledges all of them, and
//! their segments are written later in larger pieces (docs/internals/adr/0003-journal.md).
//!
//! The file has two halves, which are filled in turn. A half is used again only when everything in it stands, durably,
//! in the segments. Each use begins with an entry without pieces, which is durable before the next one is written: it fits
//! in a sector, so that a power cut leaves the half either in its old use or in the new one.
//!
//! Few entries are in flight at a time, and they are acknowledged in order, so that a log may be in several: nothing behind
//! an unfinished entry counts. An entry says which before it were not acknowledged yet, and the first of a half, before which all
//! are, how many the other half has; a bad one that a later one knew to be durable is damaged, another is an unfinished write.
//!
//! What an entry says of a segment is never contradicted later: a log grows at its end only. So replaying old entries
//! changes nothing. Whoever cuts a log or takes it away ends it in the journal, see [`end_log`]; who rewrites segments ends
//! those, see [`end_segments`].
//!
//! A log that is in an entry in flight does not write to its segment beyond what the journal has acknowledged.
//!
//! A shard writes to one of three journals at a time: [`SHARED`], [`LARGE`] or [`OWN`].
//!
//! Invariants: a half has `users` as long as a log has bytes in it that its segment does not have. Only one journal has such bytes of a log.

pub(crate) mod correct;
mod emptying;
mod ending;
pub(crate) mod entry;
mod file;
pub(crate) mod replay;
mod sequencer;
mod writer;

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use runtime::sync::oneshot;
use runtime::{Clock, Effects, Monotonic};

use self::emptying::Emptying;
pub(crate) use self::emptying::empty;
pub(crate) use self::ending::{end_log, end_segments};
use self::entry::{EntryBuilder, HEADER_SIZE};
use self::file::JournalFile;
use self::sequencer::{ENTRIES_IN_FLIGHT_MAX, ENTRY_BYTES_MAX, Notice, Parcel};
use self::writer::{Event, Port};
use crate::commit::commit_loop::{self, start_commit};
use crate::commit::merging::Merger;
use crate::commit::prewriting::start_prewrite;
use crate::device::Device;
use crate::log::Log;
use crate::mutant::{Mutant, planted};
use crate::segment::{LogSegment, page_up};
use crate::shard::StorageShard;
use crate::{CommitMode, StorageError};

/// The journal that all shards of a directory begin with.
const SHARED: usize = 0;
/// Replaces it when so many logs are written that a small journal takes too many writes to empty.
const LARGE: usize = 1;
/// One for each shard, while the device has operations to spare.
const OWN: usize = 2;

/// Another shard may start the next entry at any time, so a shard submits its records early, in up to so many parcels.
const SHARED_PARCELS_MAX: usize = 8;

/// The large journal is at most this many times as large as the others.
const LARGE_FACTOR: u64 = 8;

/// A log with more than this pending writes to its segment, where the write into new blocks costs little beside the bytes...
const PIECE_BYTES_MAX: u64 = 128 << 10;

/// ... or with more than this, if the bandwidth is short or the journal is small.
const SMALL_PIECE_BYTES_MAX: u64 = 16 << 10;

/// At most so many logs bypass the journal to save bandwidth.
const HEAVY_LOGS_MAX: u64 = 48;

/// A journal has space for at least so many large pieces.
const LARGE_PIECES_MIN: u64 = 64;

/// A log whose segment lacks this much does without the journal until it has been written.
const UNFLUSHED_BYTES_MAX: u64 = 2 << 20;

/// What one shard has in the journals of a directory. Lives on every shard.
pub(crate) struct Journal<E: Effects> {
    /// Logs that wait for the next entry.
    lane: RefCell<Vec<Rc<Log<E>>>>,
    seats: [Seat<E>; 3],
    /// The journal that takes new records.
    active: Cell<usize>,
    /// For each half of each journal, the logs with bytes in it that their segments do not have.
    users: [Cell<usize>; 6],
    /// The memory of an earlier entry.
    spare: Cell<EntryBuilder>,
    last_commit: Cell<Monotonic>,
    /// At the last change of halves.
    was_crowded: Cell<bool>,
    has_left: Cell<bool>,
    pub(crate) merger: RefCell<Merger>,
}

/// What a shard has in one journal.
struct Seat<E: Effects> {
    /// With the shard's number in it.
    file: OnceCell<(Arc<JournalFile<E>>, usize)>,
    port: OnceCell<Port<E>>,
    /// Parcels that are not answered yet, oldest first.
    in_flight: RefCell<VecDeque<Flight<E>>>,
    refusals: Cell<u64>,
    emptying: RefCell<Option<Emptying<E>>>,
}

/// A parcel that has been submitted.
enum Flight<E: Effects> {
    /// With the appends since the parcel before.
    Records { members: Vec<Member<E>>, started: Monotonic, appends: u64 },
    /// The sender is dropped if the parcel is refused.
    End(oneshot::Sender<()>),
}

/// What a parcel has of one log.
struct Member<E: Effects> {
    log: Rc<Log<E>>,
    segment: Rc<LogSegment<E>>,
    piece: Range<u64>,
}

impl<E: Effects> Seat<E> {
    fn join(&self, file: impl FnOnce() -> Arc<JournalFile<E>>) -> &(Arc<JournalFile<E>>, usize) {
        self.file.get_or_init(|| {
            let file = file();
            let number = file.join();
            (file, number)
        })
    }

    fn is_ready(&self) -> bool {
        self.file.get().is_some_and(|(file, _)| file.writer.get().is_some())
    }

    fn prepare(&self, shard: &Rc<StorageShard<E>>) {
        self.file.get().iter().for_each(|(file, _)| file.prepare(shard));
    }
}

impl<E: Effects> Flight<E> {
    fn members(&self) -> &[Member<E>] {
        if let Self::Records { members, .. } = self { members } else { &[] }
    }
}

impl<E: Effects> Journal<E> {
    pub(crate) fn new() -> Self {
        let seat = |_| Seat {
            file: OnceCell::new(),
            port: OnceCell::new(),
            in_flight: RefCell::default(),
            refusals: Cell::new(0),
            emptying: RefCell::new(None),
        };
        Self {
            lane: RefCell::default(),
            seats: std::array::from_fn(seat),
            active: Cell::new(SHARED),
            users: Default::default(),
            spare: Cell::default(),
            last_commit: Cell::default(),
            was_crowded: Cell::new(false),
            has_left: Cell::new(false),
            merger: RefCell::default(),
        }
    }

    /// Nothing waits any more.
    pub(crate) fn forget_lane(&self) {
        self.lane.take();
    }

    /// Release the logs of the entries in flight, whose writes may never complete.
    pub(crate) fn forget_members(&self) {
        for flight in &mut *self.seat().in_flight.borrow_mut() {
            if let Flight::Records { members, .. } = flight {
                members.clear();
            }
        }
    }

    /// Have a log wait for the next entry.
    pub(crate) fn join(&self, log: Rc<Log<E>>) {
        log.commit.join_lane();
        self.lane.borrow_mut().push(log);
    }

    /// Whether the file exists.
    pub(crate) fn is_ready(&self) -> bool {
        self.seat().is_ready()
    }

    /// Whether the file exists or is being created.
    pub(crate) fn is_begun(&self) -> bool {
        self.seat().file.get().is_some_and(|(file, _)| file.is_begun())
    }

    /// Whether other shards write to it too.
    pub(crate) fn is_shared(&self) -> bool {
        self.seat().port.get().is_some_and(Port::is_shared)
    }

    /// Whether so many segments are being written to free a half that they should share their syncs.
    pub(crate) fn is_crowded(&self, device: &Device) -> bool {
        self.seat().emptying.borrow().as_ref().is_some_and(|it| it.is_crowded(device))
    }

    pub(crate) fn note_flush(&self, bytes: u64) {
        self.seat().port.get().iter().for_each(|port| port.writer.debt.note_flush(bytes));
    }

    /// A log's segment has all that the journal has of it, or the log is gone.
    pub(crate) fn release(&self, log: &Log<E>) {
        if let Some(half) = log.commit.release_half() {
            self.drop_user(half);
        }
    }

    /// How often the lane has a log, and how many entries under way; for tests.
    pub(crate) fn places_of(&self, log: &Log<E>) -> (usize, usize) {
        let is_log = |other: &Rc<Log<E>>| std::ptr::eq(Rc::as_ptr(other), log);
        let in_lane = self.lane.borrow().iter().filter(|other| is_log(other)).count();
        let in_flight = self.seat().in_flight.borrow();
        (in_lane, in_flight.iter().flat_map(Flight::members).filter(|member| is_log(&member.log)).count())
    }

    fn seat(&self) -> &Seat<E> {
        &self.seats[self.active.get()]
    }

    fn drop_user(&self, half: usize) {
        self.users[half].update(|users| users - 1);
        if let Some(port) = self.seats[half / 2].port.get().filter(|_| self.users[half].get() == 0) {
            port.inbox().waker.wake();
        }
    }

    fn new_parcel(&self) -> EntryBuilder {
        let mut builder = self.spare.take();
        builder.begin();
        builder
    }
}

/// The least time between two entries that a set limit allows; zero when the shard has been idle for a second.
pub(crate) fn interval_in_use<E: Effects>(shard: &StorageShard<E>, now: Monotonic) -> Duration {
    let is_in_use = shard.journal.is_ready() && now.since(shard.journal.last_commit.get()).as_secs() == 0;
    if is_in_use { shard.dir.device.entry_spacing() } else { Duration::ZERO }
}

/// Share the journals with the directory's other shards, `shards` in all. The large one takes at most `large_bytes_max`.
pub(crate) fn share<E: Effects>(shard: &StorageShard<E>, shards: usize, large_bytes_max: u64) {
    let (seats, bytes) = (&shard.journal.seats, shard.options().journal_bytes);
    let large_bytes = large_bytes_max.min(bytes.saturating_mul(LARGE_FACTOR));
    for (kind, bytes, bytes_min) in [(SHARED, bytes, 0), (LARGE, large_bytes, bytes.saturating_mul(2))] {
        seats[kind].join(|| shard.dir.shared_journal(kind, || JournalFile::new(shards, bytes, bytes_min)));
    }
    if shards > 1 {
        seats[OWN].join(|| JournalFile::new(1, bytes, 0));
    }
}

/// Note a commit of so many bytes to a segment. If small ones queue up, the journal is created before any log has the blocks to use it.
pub(crate) fn note_bypassed<E: Effects>(shard: &Rc<StorageShard<E>>, bytes: u64) {
    if bytes <= PIECE_BYTES_MAX && shard.dir.device.has_long_queue() && shard.options().journal_bytes > 0 {
        shard.journal.seat().prepare(shard);
    }
}

/// The journal that should take the shard's records.
fn wanted<E: Effects>(shard: &StorageShard<E>) -> usize {
    let seats = &shard.journal.seats;
    match () {
        () if seats[OWN].is_ready() && shard.dir.device.has_spare_operations() => OWN,
        () if seats[LARGE].is_ready() => LARGE,
        () => SHARED,
    }
}

/// Whether logs that wait may go on. While a parcel is in flight, the next one starts only if it has at least as many logs. Otherwise
/// pipelined requests split into a large and a tiny group, and the tiny one costs a whole write.
#[inline]
pub(crate) fn is_due<E: Effects>(shard: &StorageShard<E>) -> bool {
    let journal = &shard.journal;
    let (in_flight, waiting) = (journal.seat().in_flight.borrow(), journal.lane.borrow().len());
    let may_follow = |ahead: &Flight<E>| {
        in_flight.len() < if journal.is_shared() { SHARED_PARCELS_MAX } else { ENTRIES_IN_FLIGHT_MAX }
            && waiting >= ahead.members().len()
            && !journal.merger.borrow().is_on()
            && wanted(shard) == journal.active.get()
    };
    waiting > 0 && in_flight.front().is_none_or(may_follow)
}

/// Whether what a log has pending is for the journal: little, and the segment has its blocks already, so that neither its
/// own write nor a replay can meet a full disk.
#[inline]
pub(crate) fn takes<E: Effects>(log: &Log<E>) -> bool {
    log.shard.options().journal_bytes > 0 && pending_piece(log).is_some()
}

/// The position from which a log's active segment needs blocks, if nothing else keeps its pending bytes out of the journal.
#[inline]
pub(crate) fn lacks_blocks_from<E: Effects>(log: &Log<E>) -> Option<u64> {
    let (segment, piece) = log.shard.journal.is_ready().then(|| small_piece(log))??;
    let state = segment.state.borrow();
    (!state.has_blocks() && !state.has_prewrite_failed).then(|| page_up(piece.start))
}

/// The segment, and the bytes that the next entry has to have of it.
fn pending_piece<E: Effects>(log: &Log<E>) -> Option<(Rc<LogSegment<E>>, Range<u64>)> {
    small_piece(log).filter(|(segment, _)| segment.state.borrow().has_blocks())
}

/// The same, whether or not the segment has blocks for them.
fn small_piece<E: Effects>(log: &Log<E>) -> Option<(Rc<LogSegment<E>>, Range<u64>)> {
    if log.offline().is_some() || log.config().commit_mode != CommitMode::Fsync {
        return None;
    }
    // A log changes journals by writing to its segment once.
    let is_elsewhere = log.commit.half().is_some_and(|half| half / 2 != log.shard.journal.active.get());
    if is_elsewhere && !planted(Mutant::UsesTwoJournals) {
        return None;
    }
    let segment = log.state.borrow().first_dirty().filter(|segment| Rc::ptr_eq(segment, &log.active()))?;
    let range = {
        let state = segment.state.borrow();
        // A replay finds the file by its name.
        let fits = state.created && state.buffered_to == 0;
        let range = state.acknowledged_size().max(state.entered_size)..state.size;
        let bytes = range.end - range.start;
        let may_be_large = || {
            bytes * LARGE_PIECES_MIN <= log.shard.options().journal_bytes
                && !(log.shard.dir.device.lacks_bandwidth() && is_heavy(log))
        };
        let little = (1..=SMALL_PIECE_BYTES_MAX).contains(&bytes)
            || ((1..=PIECE_BYTES_MAX).contains(&bytes) && may_be_large());
        let flushed = range.end - state.durable_size <= UNFLUSHED_BYTES_MAX;
        (fits && little && flushed).then_some(range)?
    };
    let opened = segment.writer.borrow().is_some();
    opened.then_some((segment, range))
}

/// Whether a log is one of the few that take most of the bandwidth. Writing many logs directly would take more operations than a volume has.
fn is_heavy<E: Effects>(log: &Log<E>) -> bool {
    log.append_rate
        .get()
        .bytes_per_s()
        .is_none_or(|rate| rate >= log.shard.dir.device.appended_per_s() / HEAVY_LOGS_MAX)
}

/// Submit a parcel for the logs that wait, or have them write to their segments if there is no journal.
#[inline]
pub(crate) fn commit<E: Effects>(shard: &Rc<StorageShard<E>>) {
    let mut lane = shard.journal.lane.take();
    commit_lane(shard, &mut lane);
    // Keep the allocation.
    let mut next = shard.journal.lane.borrow_mut();
    if next.is_empty() {
        *next = lane;
    }
}

fn commit_lane<E: Effects>(shard: &Rc<StorageShard<E>>, lane: &mut Vec<Rc<Log<E>>>) {
    let (journal, now) = (&shard.journal, shard.effects.clock().recently());
    if journal.seat().in_flight.borrow().is_empty() {
        journal.active.set(wanted(shard));
    }
    let Some(port) = active_port(shard, lane.len(), now) else {
        return lane.drain(..).for_each(|log| start_commit(shard, log));
    };
    if port.kind != OWN && shard.dir.device.has_spare_operations() {
        journal.seats[OWN].prepare(shard);
    }
    let mut builder = journal.new_parcel();
    let members = gather(shard, lane.drain(..), &mut builder);
    if members.is_empty() {
        return journal.spare.set(builder);
    }
    // They may wait for the next parcel at once.
    for Member { log, segment, piece } in &members {
        segment.state.borrow_mut().entered_size = piece.end;
        log.commit.enter_entry(port.kind);
    }
    journal.last_commit.set(now);
    let appends = journal.merger.borrow_mut().note_started();
    submit(shard, port, builder, Flight::Records { members, started: now, appends });
}

/// The shard's end of the active journal, if its file exists.
fn active_port<E: Effects>(shard: &Rc<StorageShard<E>>, logs: usize, now: Monotonic) -> Option<&Port<E>> {
    let (seat, kind) = (shard.journal.seat(), shard.journal.active.get());
    let (file, number) = seat.join(|| JournalFile::new(1, shard.options().journal_bytes, 0));
    let Some(writer) = file.writer.get() else {
        // One log alone is not worth the file. Once that exists it takes single logs too: their own blocks are only reserved, not written.
        if logs >= 2 || shard.stats.borrow().writes_in_flight >= 2 || file.note_missed(*number, now) {
            file.prepare(shard);
        }
        return None;
    };
    Some(seat.port.get_or_init(|| {
        let port = Port { writer: Arc::clone(writer), kind, number: *number };
        shard.effects.spawn(listen(Rc::clone(shard), port.clone()));
        port
    }))
}

/// Collect the pieces of a parcel. Logs that have become too much for it write to their segments, those beyond the limit
/// wait for the next.
fn gather<E: Effects>(
    shard: &Rc<StorageShard<E>>,
    lane: impl ExactSizeIterator<Item = Rc<Log<E>>>,
    builder: &mut EntryBuilder,
) -> Vec<Member<E>> {
    let mut members = Vec::with_capacity(lane.len());
    for log in lane {
        if builder.len() >= ENTRY_BYTES_MAX {
            shard.journal.lane.borrow_mut().push(log);
            continue;
        }
        let Some((segment, range)) = pending_piece(&log) else {
            start_commit(shard, log);
            continue;
        };
        let length = usize::try_from(range.end - range.start).expect("pieces are small");
        {
            let state = segment.state.borrow();
            let parts = state.tail.slices(range.start, range.end);
            builder.add((log.topic_id(), &log.tp), (segment.base, range.start), length, parts);
        }
        members.push(Member { log, segment, piece: range });
    }
    members
}

fn submit<E: Effects>(shard: &Rc<StorageShard<E>>, port: &Port<E>, content: EntryBuilder, flight: Flight<E>) {
    let seat = &shard.journal.seats[port.kind];
    shard.unreported.borrow_mut().report_appends(&shard.dir.device);
    seat.in_flight.borrow_mut().push_back(flight);
    // A close waits for the answer, whichever shard writes the entry.
    shard.begin_task();
    let (refusals, bytes) = (seat.refusals.get(), content.len() - HEADER_SIZE);
    exchange(shard, port, Event::Parcel(Parcel { shard: port.number, refusals, bytes, content }));
}

/// Send an event to a journal, and handle what it has for this shard.
fn exchange<E: Effects>(shard: &Rc<StorageShard<E>>, port: &Port<E>, event: Event) {
    port.send(shard, event);
    receive(shard, port);
}

/// Handle the notices that other shards cause, until this one leaves.
async fn listen<E: Effects>(shard: Rc<StorageShard<E>>, port: Port<E>) {
    poll_fn(|context| {
        if shard.journal.has_left.get() {
            return Poll::Ready(());
        }
        port.inbox().waker.register(context.waker());
        receive(&shard, &port);
        Poll::Pending
    })
    .await;
}

fn receive<E: Effects>(shard: &Rc<StorageShard<E>>, port: &Port<E>) {
    let (journal, seat) = (&shard.journal, &shard.journal.seats[port.kind]);
    let note_filled = |filled| {
        if let Some(emptying) = &mut *seat.emptying.borrow_mut() {
            emptying.note_filled(filled);
            emptying.proceed(shard);
        }
    };
    while let Some(notice) = port.inbox().notices.pop() {
        match notice {
            Notice::Written { half, filled } => {
                let flight = seat.in_flight.borrow_mut().pop_front().expect("each parcel is answered once");
                finish(shard, port, flight, 2 * port.kind + half);
                note_filled(filled);
            }
            Notice::Refused { kept } => {
                if port.kind == SHARED && journal.is_crowded(&shard.dir.device) {
                    journal.seats[LARGE].prepare(shard);
                }
                seat.refusals.update(|refusals| refusals + 1);
                let refused = seat.in_flight.borrow_mut().split_off(kept);
                refused.iter().rev().for_each(|flight| take_back(shard, flight));
            }
            Notice::Turned(turn) => {
                let emptying = Emptying::new(shard, 2 * port.kind + turn.half, turn);
                let is_crowded = emptying.is_crowded(&shard.dir.device);
                // A backlog can fill one half quickly, and changing journals makes every log write once.
                let is_lasting = journal.was_crowded.replace(is_crowded) || emptying.is_overcrowded();
                if port.kind == SHARED && is_crowded && is_lasting {
                    journal.seats[LARGE].prepare(shard);
                }
                seat.emptying.replace(Some(emptying));
                note_filled(0);
            }
            Notice::Filled(filled) => note_filled(filled),
            Notice::TakeOver => port.send(shard, Event::PauseEnded),
        }
    }
    if seat.emptying.borrow_mut().take_if(|it| journal.users[it.half].get() == 0).is_some() {
        exchange(shard, port, Event::Freed(port.number));
    }
}

/// Have the logs of a refused parcel write to their segments.
fn take_back<E: Effects>(shard: &Rc<StorageShard<E>>, flight: &Flight<E>) {
    for Member { log, segment, piece } in flight.members() {
        segment.state.borrow_mut().entered_size = piece.start;
        let _claims_none = log.commit.leave_entry(None);
        if log.commit.queue() {
            start_commit(shard, Rc::clone(log));
        }
    }
    shard.end_task();
    shard.commit_wake.notify_one();
}

/// Acknowledge a parcel whose entry, and all before it, were written.
fn finish<E: Effects>(shard: &Rc<StorageShard<E>>, port: &Port<E>, flight: Flight<E>, half: usize) {
    let journal = &shard.journal;
    shard.end_task();
    let members = match flight {
        Flight::Records { members, started, appends } => {
            let device = &shard.dir.device;
            let is_paced = !device.commit_interval().max(device.entry_spacing()).is_zero();
            let limit = if is_paced { Duration::ZERO } else { device.delay_max() };
            journal.merger.borrow_mut().note_acknowledged(
                appends,
                started,
                shard.effects.clock().now(),
                limit,
            );
            members
        }
        Flight::End(written) => {
            let _may_have_given_up = written.send(());
            Vec::new()
        }
    };
    port.writer.debt.note_journaled(members.iter().map(|it| it.piece.end - it.piece.start).sum());
    // Another shard may have seen a failure while this write was under way: then nothing is trusted any more.
    let failed = shard.dir.is_failed();
    for member in &members {
        if member.log.commit.leave_entry((!failed).then_some(half)) {
            journal.users[half].set(journal.users[half].get() + 1);
        }
        if !failed {
            note_journaled(member);
        }
    }
    for Member { log, segment, .. } in members {
        if failed {
            shard.dir_failure().iter().for_each(|error| log.notify_failed(error));
        }
        if log.is_closed() || failed {
            // Its deletion waits for that.
            log.progress.notify_all();
            continue;
        }
        let durable_end = log.durable_end();
        start_prewrite(&log, &segment);
        let unflushed = {
            let state = segment.state.borrow();
            state.journaled_size.saturating_sub(state.durable_size)
        };
        if port.writer.debt.is_due(unflushed, shard.dir.device.appended_per_s()) {
            commit_loop::start_flush(&log);
        }
        log.queue_if_pending();
        log.notify_durable(durable_end);
    }
    shard.commit_wake.notify_one();
}

fn note_journaled<E: Effects>(member: &Member<E>) {
    let Member { log, segment, piece: Range { end, .. } } = member;
    let mut segment = segment.state.borrow_mut();
    let bytes = end - segment.acknowledged_size();
    let durable_end = segment.journaled(*end);
    let mut state = log.state.borrow_mut();
    state.durable_end = state.durable_end.max(durable_end);
    state.note_write(bytes);
    log.shard.stats.borrow_mut().durable_lag_bytes -= bytes;
}

/// Leave the journals. All logs must be closed.
pub(crate) async fn leave<E: Effects>(shard: &Rc<StorageShard<E>>) -> Result<(), StorageError> {
    if shard.journal.has_left.replace(true) {
        return Ok(());
    }
    for seat in &shard.journal.seats {
        if let Some(port) = seat.port.get() {
            port.send(shard, Event::Left(port.number));
            port.inbox().waker.wake();
        }
        if let Some((file, _)) = seat.file.get() {
            file.leave(shard).await?;
        }
    }
    Ok(())
}
