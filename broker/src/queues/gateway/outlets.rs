//! Batches the messages that a gateway sends to the `QoS` 0 subscribers of each gateway, including its own.
//!
//! One batch is in flight to each, until its messages have been passed to the subscribers. Publishers pause when the next one is full.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;

use queue_engine::pipe::ClientId;
use queue_types::GatewayId;

use super::inbox::Obstacle;
use super::state::State;
use crate::queues::pipes::LiveMessage;

/// A batch ends with the message that reaches this size.
const BATCH_BYTES: usize = 512 << 10;
/// What a message on its way costs besides its bytes.
const OVERHEAD_BYTES: usize = 64;
/// Stores do not pause, and each new publisher can add a message. So messages beyond this multiple of the gateway's credit are dropped.
const CREDITS_MAX: usize = 2;
/// Publishers stop waiting for another broker that has answered no batch for this many ticks.
const SILENT_TICKS_MAX: u32 = 3;

#[derive(Default)]
pub(super) struct Outlets {
    by_gateway: BTreeMap<GatewayId, Outlet>,
    bytes: usize,
    pub(super) dropped: u64,
}

#[derive(Default)]
struct Outlet {
    waiting: VecDeque<LiveMessage>,
    bytes: usize,
    /// The number of messages in flight.
    sent: usize,
    silent_ticks: u32,
    paused: BTreeSet<ClientId>,
}

const fn cost((_, message): &LiveMessage) -> usize {
    OVERHEAD_BYTES + message.as_bytes().len()
}

impl State {
    /// Queue a message from a client, or from a store.
    pub(super) fn send_live(&mut self, from: Option<ClientId>, to: GatewayId, message: LiveMessage) {
        let outlet = self.outlets.by_gateway.entry(to).or_default();
        let is_silent = outlet.silent_ticks >= SILENT_TICKS_MAX;
        if outlet.bytes >= BATCH_BYTES && (is_silent || self.outlets.bytes >= CREDITS_MAX * self.credit_bytes)
        {
            self.outlets.dropped += 1;
        } else {
            if outlet.sent == 0 && outlet.waiting.is_empty() {
                self.has_work.notify_one();
            }
            outlet.bytes += cost(&message);
            self.outlets.bytes += cost(&message);
            outlet.waiting.push_back(message);
        }
        if let Some(client) =
            from.filter(|it| outlet.bytes >= BATCH_BYTES && !is_silent && outlet.paused.insert(*it))
        {
            self.with_inbox(client, |inbox| inbox.stall(Obstacle::Subscribers(to), None));
        }
    }

    /// The batches to send now. [`Self::batch_answered`] must follow for each.
    pub(super) fn take_batches(&mut self) -> Vec<(GatewayId, Vec<LiveMessage>)> {
        let mut batches = Vec::new();
        for (to, outlet) in self.outlets.by_gateway.iter_mut().filter(|(_, it)| it.sent == 0 && it.bytes > 0)
        {
            let mut bytes = 0;
            while let Some(message) = outlet.waiting.get(outlet.sent).filter(|_| bytes < BATCH_BYTES) {
                bytes += cost(message);
                outlet.sent += 1;
            }
            outlet.bytes -= bytes;
            self.outlets.bytes -= bytes;
            batches.push((*to, outlet.waiting.drain(..outlet.sent).collect()));
        }
        batches.iter().for_each(|(to, _)| self.resume_publishers(*to));
        batches
    }

    pub(super) fn batch_answered(&mut self, to: GatewayId, has_arrived: bool) {
        let Some(outlet) = self.outlets.by_gateway.get_mut(&to) else { return };
        let sent = mem::take(&mut outlet.sent);
        if has_arrived {
            outlet.silent_ticks = 0;
        } else {
            self.outlets.dropped += sent as u64;
        }
        if !outlet.waiting.is_empty() {
            self.has_work.notify_one();
        }
    }

    pub(super) fn tick_outlets(&mut self, own_node: i32) {
        self.outlets.by_gateway.retain(|_, outlet| outlet.sent > 0 || outlet.bytes > 0);
        let mut remote = Vec::new();
        for (to, outlet) in self.outlets.by_gateway.iter_mut().filter(|(to, _)| to.node != own_node) {
            outlet.silent_ticks += 1;
            remote.push(*to);
        }
        remote.into_iter().for_each(|to| self.resume_publishers(to));
    }

    fn resume_publishers(&mut self, to: GatewayId) {
        let outlet = self.outlets.by_gateway.get_mut(&to);
        if let Some(outlet) =
            outlet.filter(|it| it.bytes < BATCH_BYTES || it.silent_ticks >= SILENT_TICKS_MAX)
        {
            for client in mem::take(&mut outlet.paused) {
                self.with_inbox(client, |inbox| inbox.release(Obstacle::Subscribers(to)));
            }
        }
    }
}
