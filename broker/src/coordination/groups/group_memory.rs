//! What groups and their offsets take of a shard's memory: counted as it changes, so that growth can be refused before the
//! process has too much.

use std::cell::Cell;
use std::rc::Rc;

/// The memory of the groups of one shard, or of its transactional ids. Clones are the same.
#[derive(Debug, Clone)]
pub struct GroupMemory(Rc<Shared>);

#[derive(Debug)]
struct Shared {
    /// What the log says when it is full.
    warning: &'static str,
    bytes_max: usize,
    used: Cell<usize>,
    /// The part of it that stays when members go: groups and their offsets.
    lasting: Cell<usize>,
    /// There was no room lately, and the log says so.
    is_told: Cell<bool>,
}

impl GroupMemory {
    /// Nothing is taken of `bytes_max` yet.
    #[must_use]
    pub fn new(bytes_max: usize) -> Self {
        Self::with_warning(
            bytes_max,
            "memory limit for groups and offsets reached: new members and offsets for new partitions are refused; delete unused groups, lower offsets.retention.minutes",
        )
    }

    /// The same for something other than groups; `warning` says what is refused, and what helps.
    pub(crate) fn with_warning(bytes_max: usize, warning: &'static str) -> Self {
        let (used, lasting, is_told) = (Cell::new(0), Cell::new(0), Cell::new(false));
        Self(Rc::new(Shared { warning, bytes_max, used, lasting, is_told }))
    }

    /// About what all groups take. More than there is if a log had more, which is loaded in any case.
    #[must_use]
    pub fn used_bytes(&self) -> usize {
        self.0.used.get()
    }

    /// Whether what members take may grow from `before` bytes to `after`. What lasts leaves them a part: offsets that nobody
    /// uses stay for days, and a consumer that is refused ends.
    pub(crate) fn has_room(&self, before: usize, after: usize) -> bool {
        let lasting = self.0.lasting.get();
        let used = self.used_bytes() - lasting + lasting.min(self.lasting_max());
        self.tell(after <= before || used.saturating_add(after - before) <= self.0.bytes_max)
    }

    /// Whether something that lasts may grow for a while from `before` bytes to `after`.
    pub(crate) fn has_room_in_all(&self, before: usize, after: usize) -> bool {
        self.tell(after <= before || self.used_bytes().saturating_add(after - before) <= self.0.bytes_max)
    }

    /// Whether there is room for another group or offset of so many bytes.
    pub(crate) fn has_lasting_room(&self, bytes: usize) -> bool {
        let fits = |used: usize, bytes_max| used.saturating_add(bytes) <= bytes_max;
        self.tell(fits(self.0.lasting.get(), self.lasting_max()) && fits(self.used_bytes(), self.0.bytes_max))
    }

    fn lasting_max(&self) -> usize {
        self.0.bytes_max / 4 * 3
    }

    /// Pass on whether there is room. If not, the log says what helps, once for each time that it gets full.
    fn tell(&self, has_room: bool) -> bool {
        let (used, bytes_max) = (self.used_bytes(), self.0.bytes_max);
        if used < bytes_max / 3 * 2 {
            self.0.is_told.set(false);
        }
        if !has_room && !self.0.is_told.replace(true) {
            tracing::warn!(used, bytes_max, "{}, or raise millrace.memory.per.shard.bytes", self.0.warning);
        }
        has_room
    }
}

/// As much as one likes.
impl Default for GroupMemory {
    fn default() -> Self {
        Self::new(usize::MAX)
    }
}

impl PartialEq for GroupMemory {
    fn eq(&self, other: &Self) -> bool {
        Rc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for GroupMemory {}

/// What one thing takes, given back when it is dropped. Counts for nobody until it is [told](MemoryShare::count_for) for whom.
#[derive(Debug, Default)]
pub(crate) struct MemoryShare {
    of: Option<GroupMemory>,
    bytes: usize,
    /// It stays when members go.
    is_lasting: bool,
}

impl MemoryShare {
    /// For what stays when members go.
    pub(crate) fn lasting() -> Self {
        Self { of: None, bytes: 0, is_lasting: true }
    }

    /// Count for `memory` from now on.
    pub(crate) fn count_for(&mut self, memory: &GroupMemory) {
        let bytes = self.bytes;
        self.set(0);
        self.of = Some(memory.clone());
        self.set(bytes);
    }

    /// Note that it takes so much now.
    pub(crate) fn set(&mut self, bytes: usize) {
        if let Some(GroupMemory(shared)) = &self.of {
            shared.used.set(shared.used.get() - self.bytes + bytes);
            if self.is_lasting {
                shared.lasting.set(shared.lasting.get() - self.bytes + bytes);
            }
        }
        self.bytes = bytes;
    }

    /// What it takes.
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Drop for MemoryShare {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// A copy counts for nobody yet.
impl Clone for MemoryShare {
    fn clone(&self) -> Self {
        Self { of: None, bytes: self.bytes, is_lasting: self.is_lasting }
    }
}

impl PartialEq for MemoryShare {
    fn eq(&self, other: &Self) -> bool {
        self.bytes == other.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_count_from_the_moment_that_they_belong_somewhere_until_they_are_dropped() {
        let memory = GroupMemory::new(100);
        let (mut first, mut second) = (MemoryShare::default(), MemoryShare::default());
        first.set(60);
        assert_eq!(memory.used_bytes(), 0);
        first.count_for(&memory);
        first.count_for(&memory);
        second.count_for(&memory);
        assert!(memory.used_bytes() == 60 && memory.has_room(0, 40) && !memory.has_room(0, 41));
        second.set(50);
        let copy = second.clone();
        assert!(memory.used_bytes() == 110 && !memory.has_room(7, 8) && memory.has_room(8, 8));
        drop((first, copy));
        assert!(memory.used_bytes() == 50 && memory.has_room(7, 8));
        drop(second);
        assert_eq!(memory.used_bytes(), 0);
    }

    #[test]
    fn what_lasts_leaves_room_for_members_however_much_it_is() {
        let memory = GroupMemory::new(100);
        let (mut lasting, mut members) = (MemoryShare::lasting(), MemoryShare::default());
        lasting.count_for(&memory);
        members.count_for(&memory);
        lasting.set(70);
        assert!(memory.has_lasting_room(5) && !memory.has_lasting_room(6));
        for loaded in [75, 1_000] {
            lasting.set(loaded);
            assert!(memory.has_room(0, 25) && !memory.has_room(0, 26), "beside {loaded}");
        }
        lasting.set(0);
        members.set(90);
        assert!(memory.has_lasting_room(10) && !memory.has_lasting_room(11));
    }
}
