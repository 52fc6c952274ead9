//! Decides which frames a pipe sends.

use std::mem;

use queue_types::{Command, PipeId, ToStore};

use super::{Phase, Pipe, encoded_bytes};
use crate::state::windows::WINDOW_BYTES_MIN;

/// The longest time between two frames. A store closes a pipe after five times as much silence.
pub(super) const KEEP_ALIVE_MS: u64 = 2_000;
/// A pipe without commands, consumers and unsettled deliveries is closed after this long.
pub(super) const IDLE_MS: u64 = 60_000;
/// A frame ends with the command that reaches either limit.
const FRAME_BYTES: usize = 1 << 20;
const FRAME_COMMANDS: usize = 4_096;

impl<T> Pipe<T> {
    /// The frames to send now. Call it after any input, and at least once a second. It may add outputs, and close an idle pipe.
    pub fn take_frames(&mut self, now_ms: u64) -> Vec<ToStore> {
        if self.is_kept_open || !self.is_answered() || !self.consumers.is_empty() || !self.held.is_empty() {
            self.last_used_ms = now_ms;
        } else if now_ms >= self.last_used_ms + IDLE_MS {
            return self.close();
        }
        self.admit();
        let mut frames = Vec::new();
        // A store opens no pipe while it takes the gateway's broker for fenced.
        let is_opening = self.phase == Phase::Greeting && self.id.is_none();
        if self.phase == Phase::Connected || (is_opening && now_ms >= self.last_frame_ms + KEEP_ALIVE_MS) {
            frames.push(self.greet());
            self.last_frame_ms = now_ms;
        }
        let Some(pipe) = self.id.filter(|_| matches!(self.phase, Phase::Greeting | Phase::Live)) else {
            return frames;
        };
        while self.sent < self.unanswered.len() || now_ms >= self.last_frame_ms + KEEP_ALIVE_MS {
            frames.push(self.next_commands(pipe));
            self.last_frame_ms = now_ms;
        }
        // A smaller amount cannot have filled a window, so it waits for the next frame.
        if self.drained_bytes >= WINDOW_BYTES_MIN || (self.drained_bytes > 0 && !frames.is_empty()) {
            self.drained_bytes = 0;
            let drained = mem::take(&mut self.drained).into_iter();
            let bytes = drained.filter_map(|(id, bytes)| Some((self.consumers.get(&id)?.queue, id, bytes)));
            frames.push(ToStore::Sent { pipe, bytes: bytes.collect() });
        }
        frames
    }

    /// Close the pipe for good. Returns its last frames.
    pub fn close(&mut self) -> Vec<ToStore> {
        self.phase = Phase::Closed;
        self.id.map(|pipe| ToStore::Close { pipe }).into_iter().collect()
    }

    fn greet(&mut self) -> ToStore {
        (self.phase, self.sent, self.drained_bytes) = (Phase::Greeting, 0, 0);
        self.drained.clear();
        let Some(pipe) = self.id else { return ToStore::Open { attempt: self.attempt } };
        // The store would report a consumer that it does not know yet as cancelled.
        let known = self.consumers.iter().filter(|(_, it)| it.is_attached || it.received > 0);
        ToStore::Resume { pipe, received: known.map(|(id, it)| (it.queue, *id, it.received)).collect() }
    }

    fn next_commands(&mut self, pipe: PipeId) -> ToStore {
        let unsent = self.unanswered.range(self.sent..).take(FRAME_COMMANDS);
        let (mut commands, mut bytes) = (Vec::<Command>::with_capacity(unsent.len()), 0);
        for request in unsent {
            let mut command = request.command.clone();
            bytes += encoded_bytes(&mut command);
            commands.push(command);
            if bytes >= FRAME_BYTES {
                break;
            }
        }
        let first = self.seen + 1 + self.sent as u64;
        self.sent += commands.len();
        self.sent_through = self.sent_through.max(self.seen + self.sent as u64);
        ToStore::Commands { pipe, first, seen: self.seen, table: self.table, commands }
    }
}
