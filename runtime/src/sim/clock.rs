//! Virtual time.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use super::slab::Key;
use super::state::{Boot, Shared};
use crate::effects::Clock;
use crate::time::Monotonic;

/// The clock of a node, or of the world.
#[derive(Clone)]
pub struct SimClock {
    shared: Shared,
    node: Option<usize>,
}

impl SimClock {
    pub(super) fn new(shared: Shared, boot: Option<Boot>) -> Self {
        Self { shared, node: boot.map(|boot| boot.node) }
    }
}

impl Clock for SimClock {
    fn now(&self) -> Monotonic {
        Monotonic(self.shared.lock().clock(self.node))
    }

    fn unix_ms(&self) -> i64 {
        let state = self.shared.lock();
        let offset = self.node.map_or(0, |node| state.nodes[node].clock.wall_offset_ms);
        offset.saturating_add_unsigned(state.clock(self.node) / 1_000_000)
    }

    fn unix_us(&self) -> i64 {
        self.unix_ms().saturating_mul(1000).saturating_add_unsigned(self.now().0 / 1000 % 1000)
    }

    fn sleep_until(&self, deadline: Monotonic) -> impl Future<Output = ()> + 'static {
        Sleep { clock: self.clone(), deadline_ns: deadline.0, timer: None }
    }
}

struct Sleep {
    clock: SimClock,
    deadline_ns: u64,
    timer: Option<Key>,
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = &mut *self;
        let node = this.clock.node;
        let mut state = this.clock.shared.lock();
        if state.clock(node) >= this.deadline_ns {
            return Poll::Ready(());
        }
        state.set_timer(&mut this.timer, node, this.deadline_ns, cx.waker());
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        if let Some(timer) = self.timer.take() {
            self.clock.shared.lock().clear_timer(timer);
        }
    }
}
