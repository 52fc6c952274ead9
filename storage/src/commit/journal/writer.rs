//! Runs a journal's [`Sequencer`] for all shards that use the journal, and writes its entries.
//!
//! No shard owns the journal. A shard queues its event, and handles the queue itself unless another shard is doing so. So no shard waits
//! for a lock, and at low load each writes its own entry without waking another.

use std::rc::Rc;
use std::sync::atomic::{AtomicUsize, Ordering::AcqRel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crossbeam::queue::SegQueue;
use crossbeam::utils::CachePadded;
use futures_util::task::AtomicWaker;
use runtime::buffer::{AppendChunk, ChunkSlice};
use runtime::{Clock, Effects, File, Monotonic, WriteMode};

use super::LARGE;
use super::emptying::FlushDebt;
use super::entry::{EntryBuilder, EntryId};
use super::file::Made;
use super::sequencer::{Notice, Parcel, Placed, Sequencer};
use crate::StorageError;
use crate::segment::FileOf;
use crate::segment::tail::to_u64;
use crate::shard::StorageShard;

/// The pause before an entry is written again to a full disk.
const FULL_DISK_PAUSE: Duration = Duration::from_millis(100);

/// How long entries wait for a full large journal, and how often they check it. If they are refused instead, hundreds of logs write at once.
const FULL_JOURNAL_WAIT_MAX: Duration = Duration::from_secs(1);
const FULL_JOURNAL_PAUSE: Duration = Duration::from_millis(2);

pub(super) enum Event {
    Parcel(Parcel<EntryBuilder>),
    Written(EntryId),
    Freed(usize),
    Left(usize),
    PauseEnded,
}

/// The notices for one shard.
#[derive(Default)]
pub(super) struct Inbox {
    pub(super) notices: SegQueue<Notice>,
    pub(super) waker: AtomicWaker,
}

/// A journal whose file exists. Shared by its shards.
pub(super) struct Writer<E: Effects> {
    pub(super) path: std::path::PathBuf,
    pub(super) inboxes: Box<[CachePadded<Inbox>]>,
    pub(super) debt: FlushDebt,
    events: SegQueue<Event>,
    /// The shard that raises this from zero handles events until it is zero again.
    unhandled: AtomicUsize,
    /// Only that shard locks it.
    state: Mutex<State<E>>,
}

struct State<E: Effects> {
    /// Closed when the last shard has left.
    file: Option<FileOf<E>>,
    sequencer: Sequencer<EntryBuilder>,
    last_start: Monotonic,
    is_paused: bool,
}

/// One shard's end of a journal.
#[derive(Clone)]
pub(super) struct Port<E: Effects> {
    pub(super) writer: Arc<Writer<E>>,
    /// Which of the shard's journals this is.
    pub(super) kind: usize,
    /// The shard's number in this journal.
    pub(super) number: usize,
}

impl<E: Effects> Writer<E> {
    pub(super) fn new(effects: &E, made: Made<E>, shards: usize) -> Self {
        // No client knows the generation, so no record can pass for an entry.
        let sequencer = Sequencer::new(shards, made.half_bytes, effects.random() >> 1, effects.clock().now());
        Self {
            path: made.path,
            inboxes: (0..shards).map(|_| CachePadded::default()).collect(),
            debt: FlushDebt::default(),
            events: SegQueue::new(),
            unhandled: AtomicUsize::new(0),
            state: Mutex::new(State {
                file: Some(made.file),
                sequencer,
                last_start: Monotonic::default(),
                is_paused: false,
            }),
        }
    }

    /// Close the file. All shards must have left.
    pub(super) fn close(&self) {
        self.state.lock().expect("a panic ends the broker").file = None;
    }
}

impl<E: Effects> Port<E> {
    pub(super) fn inbox(&self) -> &Inbox {
        &self.writer.inboxes[self.number]
    }

    pub(super) fn is_shared(&self) -> bool {
        self.writer.inboxes.len() > 1
    }

    /// Queue an event. The caller reads this shard's inbox afterwards; only other shards are woken.
    pub(super) fn send(&self, shard: &Rc<StorageShard<E>>, event: Event) {
        let writer = &*self.writer;
        writer.events.push(event);
        let mut count = usize::from(writer.unhandled.fetch_add(1, AcqRel) == 0);
        let (mut entries, mut notified) = (Vec::new(), Vec::new());
        while count > 0 {
            let mut state = writer.state.lock().expect("a panic ends the broker");
            for _ in 0..count {
                self.handle(shard, &mut state, writer.events.pop().expect("counted after it was queued"));
            }
            while let Some(entry) = self.next_entry(shard, &mut state) {
                entries.push((entry, state.file.clone().expect("a shard with a parcel has not left")));
            }
            for (to, notice) in state.sequencer.notices.drain(..) {
                writer.inboxes[to].notices.push(notice);
                notified.extend((to != self.number).then_some(to));
            }
            drop(state);
            count = writer.unhandled.fetch_sub(count, AcqRel) - count;
        }
        notified.into_iter().for_each(|to| writer.inboxes[to].waker.wake());
        for (entry, file) in entries {
            let place = (entry.id, entry.position);
            shard.spawn(self.clone().write(Rc::clone(shard), file, place, encode(shard, entry)));
        }
    }

    fn handle(&self, shard: &StorageShard<E>, state: &mut State<E>, event: Event) {
        match event {
            Event::Parcel(parcel) => state.sequencer.submit(parcel),
            Event::Written(id) => {
                state.sequencer.overlaps = !(self.is_shared() && shard.dir.device.is_networked());
                state.sequencer.note_written(id);
            }
            Event::Freed(number) => state.sequencer.note_freed(number),
            Event::Left(number) => state.sequencer.note_left(number),
            Event::PauseEnded => state.is_paused = false,
        }
    }

    fn next_entry(
        &self,
        shard: &Rc<StorageShard<E>>,
        state: &mut State<E>,
    ) -> Option<Placed<EntryBuilder, AppendChunk>> {
        let first = state.sequencer.first_due().filter(|_| !state.is_paused)?;
        if shard.closing.get() && first != self.number {
            state.sequencer.notices.push((first, Notice::TakeOver));
            return None;
        }
        // A single shard paces its whole commit loop instead.
        let paced = if self.is_shared() { shard.dir.device.commit_interval() } else { Duration::ZERO };
        let (now, mut due) =
            (shard.effects.clock().now(), state.last_start + shard.dir.device.entry_spacing().max(paced));
        if self.kind == LARGE && state.sequencer.awaits_half(now, FULL_JOURNAL_WAIT_MAX) {
            due = due.max(now + FULL_JOURNAL_PAUSE);
        }
        if now < due {
            state.is_paused = true;
            let (port, there) = (self.clone(), Rc::clone(shard));
            shard.spawn(async move {
                there.effects.clock().sleep_until(due).await;
                super::exchange(&there, &port, Event::PauseEnded);
            });
            return None;
        }
        let entry = state.sequencer.next_entry(now, |bytes| shard.effects.buffers().chunk(bytes).ok())?;
        if entry.id.sequence > 0 {
            state.last_start = now;
        }
        Some(entry)
    }

    async fn write(
        self,
        shard: Rc<StorageShard<E>>,
        file: FileOf<E>,
        (id, position): (EntryId, u64),
        slice: ChunkSlice,
    ) {
        let (clock, bytes) = (shard.effects.clock(), to_u64(slice.write_len()));
        // An entry after a failed one would state that it was durable, and the next start would take that for damage.
        while !shard.dir.is_failed() {
            let started = clock.now();
            let written = file.write_at(vec![slice.clone()], position, WriteMode::Durable).await;
            let ended = clock.now();
            shard.note_commit_write(started, ended);
            shard.note_written(bytes, ended.since(started));
            match written.map_err(|error| StorageError::io("write", &self.writer.path, &error)) {
                // A file system that copies on write needs space even for blocks that the file has.
                Err(error) if error.is_disk_full() && !shard.is_stopping.get() && !shard.dir.is_failed() => {
                    shard.note_disk_full();
                    clock.sleep(FULL_DISK_PAUSE).await;
                    continue;
                }
                // Every shard checks the directory before it acknowledges.
                Err(error) => shard.fail(&error),
                Ok(()) => {}
            }
            break;
        }
        drop(slice);
        super::exchange(&shard, &self, Event::Written(id));
    }
}

fn encode<E: Effects>(shard: &StorageShard<E>, entry: Placed<EntryBuilder, AppendChunk>) -> ChunkSlice {
    let Placed { id, history, contents, memory: mut chunk, .. } = entry;
    let mut contents = contents.into_iter();
    let mut builder = contents.next().unwrap_or_else(|| shard.journal.new_parcel());
    contents.for_each(|other| builder.add_all(&other));
    chunk.append(builder.finish(id, history));
    shard.journal.spare.set(builder);
    let slice = chunk.pages(0..chunk.len());
    let mut stats = shard.stats.borrow_mut();
    stats.journal_entries += u64::from(id.sequence > 0);
    stats.journal_bytes += to_u64(slice.write_len());
    slice
}
