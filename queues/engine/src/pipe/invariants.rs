//! Checks a pipe's counters and indexes against its commands.

use std::collections::BTreeMap;

use super::{Pipe, Waiting, credit_of};
use crate::invariant::{require, same};

impl<T> Pipe<T> {
    /// Check the pipe's structure. It holds between any two calls.
    ///
    /// # Errors
    /// The first invariant that does not hold.
    pub fn check_invariants(&self) -> Result<(), String> {
        let end = self.seen + self.unanswered.len() as u64;
        let sent = self.seen + self.sent as u64;
        require((sent..=end).contains(&self.sent_through), "only numbered commands are sent")?;
        let unanswered = self.seen + 1..=end;
        require(
            self.barriers.keys().all(|it| unanswered.contains(it)),
            "barriers wait for unanswered commands",
        )?;
        for (&client, &number) in &self.last_numbers {
            let index = number.checked_sub(self.seen + 1).and_then(|index| usize::try_from(index).ok());
            let request = index.and_then(|index| self.unanswered.get(index));
            same("the client of an indexed command", Some(client), request.map(|it| it.client))?;
        }

        let unanswered_bytes = self.unanswered.iter().map(|it| credit_of(&it.command)).sum();
        same("the unanswered bytes", self.unanswered_bytes, unanswered_bytes)?;
        same("the waiting bytes", self.waiting_bytes, self.waiting.iter().map(Waiting::credit).sum())?;
        same("the drained bytes", self.drained_bytes, self.drained.values().sum())?;

        let mut waiting = BTreeMap::new();
        self.waiting.iter().for_each(|it| *waiting.entry(it.client()).or_default() += 1);
        same("the waiting commands of each client", &self.waiting_by_client, &waiting)?;
        require(
            self.stalled.is_subset(&self.affected()),
            "a stalled client has commands that cannot proceed",
        )?;
        require(self.held.values().all(|&count| count > 0), "a client that holds the pipe has deliveries")
    }
}

#[cfg(test)]
mod tests {
    use queue_types::{Command, QueueId, TableVersion};

    use super::*;

    #[test]
    fn corrupted_state_is_noticed() {
        type Corruption = fn(&mut Pipe<()>);
        let cases: [(Corruption, &str); 6] = [
            (|it| it.sent = 1, "only numbered commands are sent"),
            (|it| it.seen = 1, "only numbered commands are sent"),
            (|it| it.unanswered.clear(), "barriers wait"),
            (|it| it.unanswered_bytes += 1, "the unanswered bytes"),
            (|it| _ = it.waiting_by_client.insert(7, 1), "the waiting commands"),
            (|it| _ = it.stalled.insert(7), "a stalled client"),
        ];
        for (corrupt, expected) in cases {
            let mut pipe = Pipe::new(1, 1000);
            pipe.push(7, TableVersion(0), Command::Get { queue: QueueId(0) }, None);
            pipe.barrier(7, ());
            assert_eq!(pipe.check_invariants(), Ok(()));
            corrupt(&mut pipe);
            let broken = pipe.check_invariants().expect_err(expected);
            assert!(broken.contains(expected), "{broken}");
        }
    }
}
