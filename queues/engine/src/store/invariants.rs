//! Checks a store's counters and indexes against its contents.

use std::collections::BTreeSet;

use super::Store;
use crate::invariant::{Checked, require, same};
use crate::state::source::is_share;

impl Store {
    /// Check the structure of the state in memory. It holds between any two calls, and takes time in proportion to that state.
    ///
    /// # Errors
    /// The first invariant that does not hold.
    pub fn check_invariants(&self) -> Result<(), String> {
        for (id, queue) in &self.queues {
            queue.check_invariants().map_err(|broken| format!("{id:?}: {broken}"))?;
        }
        self.cx.common.check_invariants(&self.queues, self.cx.config.window_bytes)?;
        let held = self.cx.held.iter().map(|(end, _)| *end);
        require(held.chain([self.cx.log.end()]).is_sorted(), "held output is in the order of the log")?;
        self.check_schedule()?;
        self.check_sources()?;
        self.check_memory()
    }

    fn check_schedule(&self) -> Checked {
        let runnable = BTreeSet::from_iter(&self.cx.runnable);
        let mut alarms = 0;
        for (id, queue) in &self.queues {
            require(!queue.volatile.is_scheduled || runnable.contains(id), "a scheduled queue is runnable")?;
            if let Some(at) = queue.volatile.alarm {
                require(self.cx.alarms.contains(&(at, *id)), "a queue's alarm is set in the store")?;
                alarms += 1;
            }
        }
        same("the alarms", self.cx.alarms.len(), alarms)
    }

    fn check_sources(&self) -> Checked {
        let mut sources = 0;
        for (id, queue) in &self.queues {
            if let Some(source) = &queue.source {
                same("the queue of a source", self.sources.ids.get(&source.key()), Some(id))?;
                sources += 1;
            }
        }
        same("the sources", self.sources.ids.len(), sources)
    }

    fn check_memory(&self) -> Checked {
        let all = self.queues.values().map(|queue| &queue.volatile);
        let shares = self.queues.iter().filter(|(id, _)| is_share(**id)).map(|(_, queue)| &queue.volatile);
        same("the memory of queues", self.cx.queue_memory, all.clone().map(|it| it.memory).sum())?;
        same("the memory of share-partitions", self.cx.share_memory, shares.map(|it| it.memory).sum())?;
        same("the pages of sessions", self.cx.session_pages, all.map(|it| it.session_pages).sum())
    }
}

#[cfg(test)]
mod tests {
    use queue_types::QueueId;

    use super::*;
    use crate::state::queue::Queue;
    use crate::tests::busy_store;

    type Corruption = fn(&mut Store);

    fn queue(store: &mut Store) -> &mut Queue {
        store.queues.values_mut().next().unwrap()
    }

    #[test]
    fn corrupted_state_is_noticed() {
        let give_two_holders: Corruption = |it| {
            let queue = queue(it);
            queue.fifos[0].tail[0].id = *queue.open.keys().next().unwrap();
        };
        let forget_a_delivery: Corruption = |it| {
            let consumers = &mut queue(it).consumers;
            let key = consumers.keys().next().unwrap();
            consumers.update(key, |consumer| consumer.unacked = 0);
        };
        let cases: [(Corruption, &str); 13] = [
            (|it| queue(it).ready.payload += 1, "the ready totals"),
            (|it| queue(it).ready_dead_letters = 1, "dead letters"),
            (|it| _ = queue(it).fifos[0].tail.pop_back(), "the length of a FIFO"),
            (|it| queue(it).fifos[0].tail.swap(0, 1), "ids ascend"),
            (give_two_holders, "an open entry is in no FIFO"),
            (|it| queue(it).open.clear(), "the unacknowledged totals"),
            (forget_a_delivery, "a consumer's unacknowledged count"),
            (|it| it.cx.common.timers.heap.clear(), "the delayed totals"),
            (|it| _ = it.cx.common.transfers.by_source.insert(QueueId(0), 1), "counted by source"),
            (|it| it.cx.common.pipes.newest.0 = 0, "no pipe is newer"),
            (|it| it.cx.common.mqtt.indexes.online = 1, "the online sessions"),
            (|it| queue(it).volatile.is_scheduled = true, "is runnable"),
            (|it| it.cx.queue_memory += 1, "the memory of queues"),
        ];
        assert_eq!(busy_store().check_invariants(), Ok(()));
        for (corrupt, expected) in cases {
            let mut store = busy_store();
            corrupt(&mut store);
            let broken = store.check_invariants().expect_err(expected);
            assert!(broken.contains(expected), "{broken}");
        }
    }
}
