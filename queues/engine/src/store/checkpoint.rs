//! Writes checkpoints in slices, and decides when to mark.

use queue_types::{QueueId, StoreId};

use super::Store;
use super::context::Held;
use super::mark::Mark;
use crate::clock::RETRY_MS;
use crate::log::PAGE_BYTES;
use crate::log::format::{self, Header};
use crate::state::Effect;
use crate::state::timers::TimerChange;

/// Encoding this many bytes counts as one unit of work.
const BYTES_PER_WORK: usize = 64;

/// A checkpoint that has begun.
#[derive(Debug, Clone, Copy)]
struct Running {
    begin: u64,
    /// Whether the MQTT state has yet to be saved.
    saves_mqtt: bool,
    /// The next queue to save.
    cursor: Option<QueueId>,
    /// The header before the checkpoint, if a mark follows it.
    before_mark: Option<Header>,
}

#[derive(Debug, Default)]
pub(super) struct Checkpoints {
    pub(super) count: u64,
    pub(super) live_bytes: u64,
    /// The size of the newest checkpoint.
    bytes: u64,
    running: Option<Running>,
    mark: Option<(Mark, Header)>,
    marked_at: u64,
}

impl Store {
    pub(super) fn run_checkpoint(&mut self) {
        if self.checkpoints.running.is_none() {
            let is_due = self.cx.log.since_checkpoint >= self.checkpoint_interval();
            let marks = self.checkpoints.mark.is_none() && self.is_mark_due(is_due);
            if is_due || marks || self.cx.must_renumber() {
                self.begin_checkpoint(marks);
            }
        }
        if let Some(running) = self.checkpoints.running.take() {
            self.continue_checkpoint(running);
            self.cx.poll_again();
        } else if let Some((mark, before)) =
            self.checkpoints.mark.take_if(|it| it.0.advance(&self.queues, &mut self.cx))
        {
            self.finish_mark(mark, &before);
        }
    }

    fn checkpoint_interval(&self) -> u64 {
        self.cx.config.checkpoint_bytes.max(4 * self.checkpoints.bytes)
    }

    fn is_mark_due(&mut self, is_checkpoint_due: bool) -> bool {
        let Header { garbage, log_bytes, stamp, .. } = self.cx.log.header;
        let is_half_dead = garbage >= log_bytes / 2;
        if garbage == 0 || (is_half_dead && is_checkpoint_due) {
            return garbage > 0;
        }
        let interval = self.checkpoint_interval();
        let is_worthwhile = garbage >= (interval / 64).max(4 * self.checkpoints.bytes);
        let is_urgent = (is_half_dead && garbage >= interval)
            || (self.cx.is_disk_full() && is_worthwhile)
            || self.cx.copied_bytes >= self.cx.config.checkpoint_bytes;
        let written_at = if self.cx.log.open_bytes() > 0 { self.cx.now.time } else { stamp.time };
        (is_urgent && self.cx.is_due(self.checkpoints.marked_at + RETRY_MS))
            || (garbage >= log_bytes / 64
                && self.cx.is_due(written_at.saturating_add(self.cx.config.rest_ms)))
    }

    fn begin_checkpoint(&mut self, marks: bool) {
        let cx = &mut self.cx;
        // Drop what would keep records alive for no reason: notes that were seen, and cancelled timers.
        for pipe in
            cx.common.pipes.select(|pipe| pipe.notes.front().is_some_and(|it| it.0 <= pipe.session.seen))
        {
            cx.session(pipe).must_log = true;
            cx.log_applied(pipe);
        }
        if cx.common.timers.first().is_some() && self.queues.values().all(|queue| queue.delayed.count == 0) {
            cx.change_timers(&TimerChange::Clear);
        }
        cx.log.close(cx.now);
        let mut running = Running {
            begin: cx.log.end(),
            saves_mqtt: false,
            cursor: None,
            before_mark: marks.then_some(cx.log.header),
        };
        // A local store is never loaded, so it saves no state.
        if matches!(cx.config.id, StoreId::Shared(_)) {
            cx.renumber();
            let common = format::encode(&cx.common);
            self.checkpoints.bytes = common.len() as u64;
            cx.log.add_effect(&Effect::Begin(common));
            running.cursor = Some(QueueId(0));
            running.saves_mqtt = true;
        }
        self.checkpoints.running = Some(running);
    }

    fn continue_checkpoint(&mut self, mut running: Running) {
        running.saves_mqtt = running.saves_mqtt && !self.cx.save_mqtt(&mut self.checkpoints.bytes);
        if running.saves_mqtt {
            self.checkpoints.running = Some(running);
            return;
        }
        let mut work = 0;
        for (&id, queue) in running.cursor.into_iter().flat_map(|cursor| self.queues.range(cursor..)) {
            if work >= self.cx.config.work_per_poll {
                self.checkpoints.running = Some(Running { cursor: Some(id), ..running });
                return;
            }
            let state = queue.snapshot();
            work += 1 + state.len() / BYTES_PER_WORK;
            self.checkpoints.bytes += state.len() as u64;
            self.cx.log.add_effect(&Effect::Snapshot(id, state));
            self.cx.end_step();
        }
        self.cx.log.add_effect(&Effect::End);
        self.cx.log.header.anchors.replay_from = running.begin;
        self.cx.log.close(self.cx.now);
        self.cx.log.since_checkpoint = 0;
        self.cx.finish_renumbering();
        self.checkpoints.count += 1;
        if let Some(before) = running.before_mark {
            self.checkpoints.mark = Some((self.begin_mark(running.begin), before));
        }
    }

    fn finish_mark(&mut self, mark: Mark, before: &Header) {
        let (live, log) = (mark.live, &mut self.cx.log);
        self.checkpoints.live_bytes = live.bytes();
        self.checkpoints.marked_at = self.cx.now.time;
        log.header.garbage = (log.header.garbage - before.garbage).saturating_add(mark.borrowed_bytes);
        log.header.log_bytes = log.header.log_bytes - before.log_bytes + live.bytes();
        if mark.is_partial {
            // Enough for an idle store to mark again, since the page may become readable or be purged.
            log.add_garbage(log.header.log_bytes / 32 + u64::from(PAGE_BYTES));
        }
        log.header.anchors.live = Some(log.add_record(live.encode()));
        self.cx.hold(Held::Live(live));
        self.cx.copied_bytes = 0;
        self.cx.release_stalled();
    }
}
