//! Frames from senders: opening and closing pipes, and applying each command once.

use queue_types::{Catalog, Command, FromStore, Outcome, PipeId, Sender, StoreId, ToStore};

use super::Store;
use super::context::{Context, Held};
use crate::mutant::{Mutant, planted};
use crate::state::pipes::{Note, Pipe, PipeChange};
use crate::{Notice, Now};

impl Store {
    /// Handle a frame. If it needs a newer table or a read, it waits in the store, and so do the sender's later commands.
    pub fn receive(&mut self, from: Sender, frame: ToStore, now: Now, catalog: &dyn Catalog) {
        self.cx.set_time(now);
        let named = match frame {
            ToStore::Open { attempt } => return self.cx.open_pipe(from, attempt),
            ToStore::Resume { pipe, .. }
            | ToStore::Commands { pipe, .. }
            | ToStore::Sent { pipe, .. }
            | ToStore::Close { pipe } => pipe,
        };
        let Some(pipe) = self.cx.find_pipe(from, named) else {
            return self.cx.hold(Held::Events(from, vec![FromStore::Closed { pipe: named }]));
        };
        let time = self.cx.now.time;
        let session = self.cx.session(pipe);
        session.heard_at = time;
        match &frame {
            ToStore::Sent { bytes, .. } => {
                let window_bytes = self.cx.config.window_bytes;
                for &(id, consumer, bytes) in bytes {
                    self.cx.session(pipe).windows.drain(consumer, bytes, window_bytes);
                    let Some(queue) = self.queues.get_mut(&id) else { continue };
                    queue.consumers.update((pipe, consumer), |_| ());
                    self.cx.schedule(id, queue);
                }
                return;
            }
            ToStore::Resume { .. } => self.cx.disconnect(from, pipe),
            ToStore::Commands { .. } if !session.is_connected && session.parked.is_empty() => return,
            ToStore::Commands { seen, commands, .. } => {
                // A parked `Resume` needs the notes that its sender had not seen when it was sent.
                if session.is_connected {
                    session.acknowledge(*seen);
                }
                let is_parked = session.parked.back().is_some_and(|last| end_of(last) >= end_of(&frame));
                if commands.is_empty() || is_parked {
                    return session.answer();
                }
            }
            ToStore::Open { .. } | ToStore::Close { .. } => {}
        }
        let parked = &mut self.cx.session(pipe).parked;
        parked.push_back(frame);
        if parked.len() == 1 && self.cx.accept_table(catalog) {
            self.run_frames(pipe, catalog);
        }
    }

    pub(super) fn run_parked(&mut self, catalog: &dyn Catalog) {
        for pipe in self.cx.common.pipes.select(|pipe| !pipe.session.parked.is_empty()) {
            self.run_frames(pipe, catalog);
        }
    }

    fn run_frames(&mut self, pipe: PipeId, catalog: &dyn Catalog) {
        let limit = self.cx.work + 4 * self.cx.config.work_per_poll;
        while let Some(frame) = self.cx.session(pipe).parked.pop_front() {
            let is_done = match &frame {
                ToStore::Close { .. } => return self.cx.close_pipe(pipe),
                ToStore::Resume { received, .. } if self.lacks_deliveries(pipe, received) => {
                    if let Sender::Gateway(gateway) = self.cx.common.pipes.open[&pipe].sender {
                        self.cx.close_pipe(pipe);
                        self.cx.notify(Notice::DeliveriesLost { gateway });
                    }
                    return;
                }
                ToStore::Resume { received, .. } => self.resume(pipe, received),
                ToStore::Commands { first, seen, table, commands, .. } => {
                    self.cx.session(pipe).acknowledge(*seen);
                    *table <= catalog.version() && self.run_commands(pipe, *first, commands, limit, catalog)
                }
                ToStore::Open { .. } | ToStore::Sent { .. } => true,
            };
            if !is_done {
                return self.cx.session(pipe).parked.push_front(frame);
            }
        }
    }

    /// Apply the commands that are new, until the work counter reaches `limit`. Returns false if some are left.
    fn run_commands(
        &mut self,
        pipe: PipeId,
        first: u64,
        commands: &[Command],
        limit: usize,
        catalog: &dyn Catalog,
    ) -> bool {
        let is_transfer = matches!(self.cx.common.pipes.open[&pipe].sender, Sender::Store(_));
        let before = self.cx.session(pipe).applied;
        let Some(repeated) = before.saturating_add(1).checked_sub(first) else { return true };
        let mut repeated = usize::try_from(repeated).unwrap_or(usize::MAX);
        if planted(Mutant::NoDedup) && repeated >= commands.len() {
            repeated = 0;
        }
        let mut is_done = true;
        for (number, command) in (first..u64::MAX).zip(commands).skip(repeated) {
            if self.cx.work >= limit {
                self.cx.poll_again();
            }
            is_done = self.cx.work < limit
                && self.run_command(pipe, number, command, is_transfer, catalog).is_ready();
            if !is_done {
                break;
            }
            if self.cx.is_batch_full() {
                if !planted(Mutant::SplitsStep) {
                    self.cx.log_applied(pipe);
                }
                self.cx.end_step();
            }
        }
        self.cx.log_applied(pipe);
        let session = self.cx.session(pipe);
        if is_done || session.applied != before {
            session.answer();
        }
        is_done
    }
}

/// The number after a frame's last command.
fn end_of(frame: &ToStore) -> u64 {
    match frame {
        ToStore::Commands { first, commands, .. } => first.saturating_add(commands.len() as u64),
        _ => 0,
    }
}

impl Context {
    /// The pipe that a frame belongs to. Another store's pipe opens with its first frame.
    fn find_pipe(&mut self, from: Sender, named: PipeId) -> Option<PipeId> {
        if matches!(from, Sender::Gateway(_)) && !planted(Mutant::ReopensClosedPipe) {
            return self.common.pipes.open.get(&named).filter(|pipe| pipe.sender == from).map(|_| named);
        }
        let pipe = self.common.pipes.of(from).unwrap_or_else(|| self.add_pipe(from, 0));
        self.session(pipe).is_connected |= matches!(from, Sender::Store(_));
        Some(pipe)
    }

    fn add_pipe(&mut self, sender: Sender, attempt: u64) -> PipeId {
        self.change_pipes(&PipeChange::Open { sender, attempt });
        self.common.pipes.newest
    }

    fn open_pipe(&mut self, from: Sender, attempt: u64) {
        let earlier = self.common.pipes.of(from).map(|pipe| (pipe, self.common.pipes.open[&pipe].attempt));
        let pipe = match earlier {
            Some((_, newer)) if newer > attempt => return,
            Some((pipe, same)) if same == attempt => pipe,
            Some((pipe, _)) => {
                self.close_pipe(pipe);
                self.add_pipe(from, attempt)
            }
            None => self.add_pipe(from, attempt),
        };
        let (time, blocked) = (self.now.time, self.blocked);
        let session = self.session(pipe);
        session.heard_at = time;
        session.is_connected |= session.applied == 0;
        session.send(FromStore::Opened { attempt, pipe });
        if blocked.is_some() {
            session.send(FromStore::Blocked(blocked));
        }
    }

    /// Forget what belongs to the sender's previous link. On the new one, those events would follow a gap.
    fn disconnect(&mut self, sender: Sender, pipe: PipeId) {
        self.held.retain(|(_, item)| !matches!(item, Held::Events(to, _) if *to == sender));
        let session = self.session(pipe);
        session.is_connected = false;
        session.collected_at = None;
        session.events.clear();
        session.parked.clear();
    }

    /// Close a pipe. Each queue removes the pipe's consumers and returns its entries at the next visit.
    pub(super) fn close_pipe(&mut self, pipe: PipeId) {
        let sender = self.common.pipes.open[&pipe].sender;
        let mut events = std::mem::take(&mut self.session(pipe).events);
        events.push(FromStore::Closed { pipe });
        self.change_pipes(&PipeChange::Close(pipe));
        self.hold(Held::Events(sender, events));
        self.pipe_epoch += 1;
    }

    pub(super) fn close_silent_pipes(&mut self) {
        let (own, silence_ms, now) = (self.config.id, self.config.silence_ms, self.now.time);
        let timeout = |pipe: &Pipe| {
            matches!(pipe.sender, Sender::Gateway(gateway) if StoreId::Local(gateway) != own)
                .then(|| pipe.session.heard_at.saturating_add(silence_ms))
        };
        let Some(first) = self.common.pipes.open.values().filter_map(timeout).min() else { return };
        self.wake((now + 1).next_multiple_of(silence_ms.div_ceil(4).max(1)));
        if self.is_due(first) {
            for pipe in self.common.pipes.select(|pipe| timeout(pipe).is_some_and(|at| at <= now)) {
                self.close_pipe(pipe);
            }
        }
    }

    /// Log the pipe's command number and notes, if its commands have changed anything.
    pub(super) fn log_applied(&mut self, pipe: PipeId) {
        let session = self.session(pipe);
        if std::mem::take(&mut session.must_log) {
            let mut notes = std::mem::take(&mut session.unlogged);
            if planted(Mutant::ForgetsRefusal) {
                notes.retain(|(_, note)| !matches!(note, Note::Outcome(Outcome::Refused(_))));
            }
            let change = PipeChange::Applied { pipe, last: session.applied, seen: session.seen, notes };
            self.change_pipes(&change);
        }
    }
}
