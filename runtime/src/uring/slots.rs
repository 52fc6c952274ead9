//! The table of operations under way.

use std::task::Waker;

use super::fd::own;
use super::payload::Payload;

/// Where an operation stands, and which of those that stood there it is. Generations start at one, so no key
/// is zero in the kernel's form.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Key {
    index: u32,
    generation: u32,
}

impl Key {
    pub(crate) fn user_data(self) -> u64 {
        u64::from(self.generation) << 32 | u64::from(self.index)
    }

    pub(crate) fn from_user_data(data: u64) -> Option<Self> {
        let generation = u32::try_from(data >> 32).expect("32 bits are left");
        let index = u32::try_from(data & u64::from(u32::MAX)).expect("32 bits are left");
        (generation != 0).then_some(Self { index, generation })
    }
}

#[derive(Debug)]
struct Slot {
    generation: u32,
    state: State,
    /// Present unless the slot is free. It is large, and stays in place while the state changes.
    payload: Option<Payload>,
}

#[derive(Debug)]
enum State {
    Free,
    /// The kernel works; a future waits.
    Waiting(Option<Waker>),
    /// The kernel works; nobody waits.
    Orphan,
    /// The kernel is done; the future has not looked yet.
    Done {
        result: i32,
        flags: u32,
    },
}

/// All operations of a shard.
#[derive(Debug, Default)]
pub(crate) struct Slots {
    slots: Vec<Slot>,
    free: Vec<u32>,
    in_flight: usize,
}

/// What is left to do after a completion, when the table is not borrowed.
#[derive(Debug)]
pub(crate) enum Finished {
    Nothing,
    Wake(Waker),
    /// The operation was abandoned. [`Slots::take`] frees its slot.
    Orphan,
}

/// What a future has left behind.
#[derive(Debug, Default)]
pub(crate) struct Abandoned {
    pub(crate) in_flight: bool,
    pub(crate) finished: Option<Payload>,
}

impl Slots {
    /// Take over the payload of an operation that is about to start.
    pub(crate) fn insert(&mut self, payload: Payload) -> Key {
        let index = self.free.pop().unwrap_or_else(|| {
            self.slots.push(Slot { generation: 1, state: State::Free, payload: None });
            u32::try_from(self.slots.len() - 1).expect("fewer than 2^32 operations fit into memory")
        });
        let slot = &mut self.slots[index as usize];
        slot.state = State::Waiting(None);
        slot.payload = Some(payload);
        self.in_flight += 1;
        Key { index, generation: slot.generation }
    }

    /// The payload of an operation in flight.
    pub(crate) fn payload(&mut self, key: Key) -> &mut Payload {
        self.slot(key).and_then(|slot| slot.payload.as_mut()).expect("the operation is in flight")
    }

    fn slot(&mut self, key: Key) -> Option<&mut Slot> {
        self.slots.get_mut(key.index as usize).filter(|slot| slot.generation == key.generation)
    }

    /// Note a completion.
    pub(crate) fn complete(&mut self, key: Key, result: i32, flags: u32, more: bool) -> Finished {
        let Some(slot) = self.slot(key).filter(|_| !more) else { return Finished::Nothing };
        let finished = match &mut slot.state {
            State::Waiting(waker) => waker.take().map_or(Finished::Nothing, Finished::Wake),
            State::Orphan => {
                slot.close_accepted(result);
                Finished::Orphan
            }
            State::Free | State::Done { .. } => return Finished::Nothing,
        };
        slot.state = State::Done { result, flags };
        self.in_flight -= 1;
        finished
    }

    /// What has become of an operation; if it is under way, `waker` is woken when it ends.
    #[inline]
    pub(crate) fn poll(&mut self, key: Key, waker: &Waker) -> Option<(i32, u32, Payload)> {
        if let State::Waiting(kept) = &mut self.slot(key)?.state {
            match kept {
                Some(kept) => kept.clone_from(waker),
                None => *kept = Some(waker.clone()),
            }
            return None;
        }
        self.take(key)
    }

    /// Take out an operation that has ended.
    #[inline]
    pub(crate) fn take(&mut self, key: Key) -> Option<(i32, u32, Payload)> {
        let slot = self.slots.get_mut(key.index as usize).filter(|slot| slot.generation == key.generation)?;
        let State::Done { result, flags } = slot.state else { return None };
        slot.state = State::Free;
        slot.generation = slot.generation.checked_add(1).unwrap_or(1);
        self.free.push(key.index);
        Some((result, flags, slot.payload.take()?))
    }

    /// The future of an operation is gone.
    pub(crate) fn abandon(&mut self, key: Key) -> Abandoned {
        let Some(slot) = self.slot(key) else { return Abandoned::default() };
        match slot.state {
            State::Waiting(_) => {
                slot.state = State::Orphan;
                Abandoned { in_flight: true, finished: None }
            }
            State::Done { result, .. } => {
                slot.close_accepted(result);
                Abandoned { in_flight: false, finished: self.take(key).map(|(.., payload)| payload) }
            }
            State::Free | State::Orphan => Abandoned::default(),
        }
    }

    /// Operations that the kernel has not finished.
    pub(crate) const fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// The keys of all operations that the kernel has not finished.
    pub(crate) fn pending(&self) -> Vec<Key> {
        let in_flight = |slot: &Slot| matches!(slot.state, State::Waiting(_) | State::Orphan);
        let slots = self.slots.iter().zip(0..).filter(|(slot, _)| in_flight(slot));
        slots.map(|(slot, index)| Key { index, generation: slot.generation }).collect()
    }
}

impl Slot {
    /// A connection that was accepted for nobody is closed.
    fn close_accepted(&self, result: i32) {
        if matches!(self.payload, Some(Payload::Accept { .. })) {
            drop(own(result));
        }
    }
}
