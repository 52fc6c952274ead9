//! What maintenance may do to a pinned log. A disk that is short of space breaks the pin.

use model::Offset;
use runtime::Effects;

use crate::log::Log;
use crate::upkeep::space;

impl<E: Effects> Log<E> {
    /// Whether records may be dropped because of the record at `offset`.
    pub fn may_sweep_for(&self, offset: Offset) -> bool {
        let Some(pin) = self.pin_state().filter(|it| offset >= it.stable) else { return true };
        pin.is_broken.set(space::is_short(&self.shard));
        pin.is_broken.get()
    }

    /// Whether the records before `end` may leave the disk. If not, retention runs again when the pin ends.
    pub(super) fn may_delete_before(&self, end: Offset) -> bool {
        let Some(pin) = self.pin_state().filter(|it| end > it.needed.get()) else { return true };
        pin.has_delayed_retention.set(true);
        pin.is_broken.set(space::is_short(&self.shard));
        pin.is_broken.get()
    }

    /// Where compaction has to stop.
    pub(super) fn cleanable_end(&self) -> Offset {
        self.pin_state()
            .map_or_else(|| self.last_stable_offset(), |pin| pin.stable.min(self.last_stable_offset()))
    }
}
