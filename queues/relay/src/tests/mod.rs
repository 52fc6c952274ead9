//! Relays against scripted brokers, for what a well-behaved broker never does. `tests/scripted` simulates them between clusters.

mod bridges;
mod definitions;
mod retained;
mod shovels;

use bytes::BytesMut;
use serde_json::Value as Json;

use crate::{Context, Definition, ENDS_MAX, End, Kind, Relay};

const BYTES_MAX: usize = 20_000;

struct Rig {
    relay: Relay,
    now_ms: u64,
    inputs: [(usize, BytesMut); ENDS_MAX],
    /// All that the brokers have sent.
    script: Vec<(End, Vec<u8>)>,
}

impl Rig {
    fn new(kind: Kind, definition: &Json) -> Self {
        let context = Context { message_bytes_max: BYTES_MAX, ..Context::default() };
        let relay = Relay::new(&Definition::parse(kind, "/", "name", definition).unwrap(), &context);
        let mut rig = Self { relay, now_ms: 0, inputs: Default::default(), script: Vec::new() };
        rig.wait(0);
        rig
    }

    fn wait(&mut self, ms: u64) {
        self.now_ms += ms;
        self.relay.advance(self.now_ms, 0, BYTES_MAX);
    }

    fn attempt(&self, end: End) -> Option<usize> {
        self.relay.connection(end).map(|it| it.0)
    }

    /// The bytes arrive in small pieces.
    fn feed(&mut self, end: End, bytes: &[u8]) {
        self.script.push((end, bytes.to_vec()));
        for piece in bytes.chunks(7) {
            let Some(attempt) = self.attempt(end) else { break };
            if self.inputs[end].0 != attempt {
                self.inputs[end] = (attempt, BytesMut::new());
            }
            self.inputs[end].1.extend_from_slice(piece);
            self.relay.receive(end, &mut self.inputs[end].1);
        }
        self.wait(0);
    }

    fn reason(&self) -> String {
        self.relay.status().reason.unwrap_or_default()
    }

    /// Replay the script with each byte damaged in turn. After enough silence, no connection of that time may be left.
    fn check_damaged_replays(&self, new: impl Fn() -> Self) {
        let places =
            self.script.iter().enumerate().flat_map(|(step, it)| (0..it.1.len()).map(move |at| (step, at)));
        for ((step, at), mask) in places.flat_map(|place| [1, 2, 0x10, 0x80, 0xFF].map(|mask| (place, mask)))
        {
            let (mut rig, mut script) = (new(), self.script.clone());
            script[step].1[at] ^= mask;
            script.iter().for_each(|(end, bytes)| rig.feed(*end, bytes));
            let before = [0, 1, 2].map(|end| rig.attempt(end));
            (0..100).for_each(|_| rig.wait(1000));
            assert!(
                [0, 1, 2].iter().all(|end| before[*end].is_none() || rig.attempt(*end) != before[*end]),
                "{step} {at} {mask}"
            );
        }
    }
}
