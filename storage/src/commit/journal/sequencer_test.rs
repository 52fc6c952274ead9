//! Random walks of several shards whose messages are delayed: whatever is acknowledged is in the file until its shard frees it, without gaps.

use super::*;
use crate::mutant::plant;

const SHARDS: usize = 4;
const HALF_BYTES: u64 = 8 * PAGE;

/// A shard, and the number of one of its parcels.
type Content = (usize, u64);

#[derive(Default)]
struct Shard {
    next: u64,
    refusals: u64,
    unanswered: VecDeque<u64>,
    /// Parcels, and `None` for a half that is freed.
    outbox: VecDeque<Option<Parcel<Content>>>,
    inbox: VecDeque<Notice>,
    needs_half: [bool; 2],
    emptying: Option<usize>,
    placed: u64,
}

fn check(holds: bool, broken: &'static str) -> Result<(), &'static str> {
    if holds { Ok(()) } else { Err(broken) }
}

impl Shard {
    fn receive(&mut self, is_durable: impl Fn(u64) -> bool) -> Result<(), &'static str> {
        match self.inbox.pop_front() {
            Some(Notice::Written { half, .. }) => {
                check(self.unanswered.pop_front().is_some_and(is_durable), "acknowledged too early")?;
                self.needs_half[half] = true;
            }
            Some(Notice::Refused { kept }) => {
                self.next = *self.unanswered.get(kept).ok_or("nothing to refuse")?;
                self.unanswered.truncate(kept);
                self.refusals += 1;
            }
            Some(Notice::Turned(turn)) => self.emptying = Some(turn.half),
            _ => {}
        }
        Ok(())
    }
}

/// Returns the number of durable parcels.
fn walk(seed: u64) -> Result<usize, &'static str> {
    let (mut rng, now) = (fastrand::Rng::with_seed(seed), Monotonic::default());
    let mut sequencer = Sequencer::new(SHARDS, HALF_BYTES, 0, now);
    let mut shards: [Shard; SHARDS] = Default::default();
    let (mut writes, mut durable) = (Vec::<Placed<Content, usize>>::new(), BTreeSet::new());
    for _ in 0..4_000 {
        let shard = rng.usize(..SHARDS);
        let it = &mut shards[shard];
        match rng.u8(..10) {
            0 | 1 if it.unanswered.len() < 2 => {
                let (refusals, bytes, content) = (it.refusals, rng.usize(1..9_000), (shard, it.next));
                it.outbox.push_back(Some(Parcel { shard, refusals, bytes, content }));
                it.unanswered.push_back(it.next);
                it.next += 1;
            }
            2 => match it.outbox.pop_front() {
                Some(Some(parcel)) => sequencer.submit(parcel),
                Some(None) => sequencer.note_freed(shard),
                None => {}
            },
            3 if !writes.is_empty() => {
                let write = writes.swap_remove(rng.usize(..writes.len()));
                durable.extend(write.contents);
                sequencer.note_written(write.id);
            }
            4 => it.emptying.take().into_iter().for_each(|half| {
                it.needs_half[half] = false;
                it.outbox.push_back(None);
            }),
            _ => it.receive(|number| durable.contains(&(shard, number)))?,
        }
        while let Some(entry) = sequencer.next_entry(now, |bytes| (rng.u8(..20) > 0).then_some(bytes)) {
            let half = usize::from(entry.position >= HALF_BYTES);
            check(entry.position % HALF_BYTES + to_u64(entry.memory) <= HALF_BYTES, "beyond its half")?;
            check(
                writes.iter().all(|it| it.id.sequence > 0 && entry.id.sequence > 0),
                "beside a first entry",
            )?;
            check(writes.is_empty() || entry.history == 1, "takes an unfinished entry for durable")?;
            check(
                entry.id.sequence > 0 || shards.iter().all(|it| !it.needs_half[half]),
                "overwrites a needed half",
            )?;
            for (shard, number) in &entry.contents {
                check(shards[*shard].placed == *number, "a gap")?;
                shards[*shard].placed += 1;
            }
            writes.push(entry);
        }
        sequencer.notices.drain(..).for_each(|(shard, notice)| shards[shard].inbox.push_back(notice));
    }
    Ok(durable.len())
}

#[test]
fn acknowledged_parcels_stay_in_the_file_in_order() {
    for seed in 0..300 {
        let outcome = walk(seed);
        assert!(outcome.is_ok_and(|parcels| parcels > 20), "seed {seed}: {outcome:?}");
    }
}

#[test]
fn parcels_wait_for_the_older_half_for_a_limited_time_in_each_half() {
    let (at, wait_max) = (|ms| Monotonic(0) + Duration::from_millis(ms), Duration::from_millis(10));
    let mut sequencer = Sequencer::new(1, 2 * PAGE, 0, at(0));
    // Each half takes one parcel.
    let submit_and_write = |sequencer: &mut Sequencer<()>, now| {
        if sequencer.waiting.is_empty() {
            sequencer.submit(Parcel { shard: 0, refusals: 0, bytes: 100, content: () });
        }
        while sequencer.first_due().is_some() && !sequencer.awaits_half(now, wait_max) {
            let Some(entry) = sequencer.next_entry(now, Some) else { break };
            sequencer.note_written(entry.id);
        }
        sequencer.notices.drain(..).next_back().map(|(_, notice)| notice)
    };
    for _ in 0..2 {
        assert!(matches!(submit_and_write(&mut sequencer, at(0)), Some(Notice::Written { .. })));
    }
    assert_eq!(submit_and_write(&mut sequencer, at(5)), Some(Notice::Filled(WHOLE)));
    assert_eq!(submit_and_write(&mut sequencer, at(14)), None);
    sequencer.note_freed(0);
    assert!(matches!(submit_and_write(&mut sequencer, at(14)), Some(Notice::Written { .. })));
    assert_eq!(submit_and_write(&mut sequencer, at(20)), Some(Notice::Filled(WHOLE)));
    assert_eq!(submit_and_write(&mut sequencer, at(30)), Some(Notice::Refused { kept: 0 }));
}

#[test]
fn every_planted_bug_is_noticed() {
    for (mutant, broken) in [
        (Mutant::WritesAfterRefusal, "a gap"),
        (Mutant::AcknowledgesEarlierEntry, "acknowledged too early"),
        (Mutant::FreesHalfForAll, "overwrites a needed half"),
    ] {
        plant(Some(mutant));
        let is_noticed = (0..50).any(|seed| walk(seed) == Err(broken));
        plant(None);
        assert!(is_noticed, "{mutant:?}");
    }
}
