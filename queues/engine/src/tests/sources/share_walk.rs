//! A random walk of one share-partition, compared with the model after each command.

use queue_types::*;

use super::rig::{Rig, copy};
use super::share_model::Model;

const VERDICTS: [Verdict; 7] = {
    use Verdict::{Accept, Expire, Reject, Release, Renew, Unseen};
    [Accept, Release, Release, Reject, Renew, Unseen, Expire]
};

struct Walk {
    rig: Rig,
    model: Model,
    status: ShareStatus,
    /// The dead letters that the store has accepted.
    letters: Vec<u64>,
}

pub(super) fn run(seed: u64) {
    let mut rig = Rig::faulty(seed);
    let settings = ShareSettings {
        lock_ms: 500,
        max_locks: rig.rng.u32(1..40),
        delivery_limit: rig.rng.u32(1..5),
        backoff_ms: 100 * rig.rng.u64(..2),
        backoff_max_ms: 300,
        dead_letter_topic: Some("dead".into()),
    };
    let model = Model { settings, ..Model::default() };
    let mut walk = Walk { rig, model, status: ShareStatus::default(), letters: Vec::new() };
    walk.open(true);
    for _ in 0..200 {
        walk.act();
        let (status, model) = (walk.status, &walk.model);
        assert_eq!(
            (status.start, status.cursor, status.unfinished),
            (model.start(), model.cursor, model.records.len() as u64)
        );
    }
    walk.finish();
}

impl Walk {
    fn act(&mut self) {
        let (member, few, verdict) =
            (self.rig.rng.u64(..2), self.rig.rng.u32(1..12), self.rig.rng.choice(VERDICTS).unwrap());
        match self.rig.rng.u8(..50) {
            0..6 => self.feed(),
            6..18 => self.take(member, few),
            18..28 => self.settle(member, verdict),
            28..31 => self.settle_all(member, verdict),
            31..36 => self.dead_letters(few),
            36..44 => self.wait(u64::from(few) * 30),
            44 | 45 => self.open(few == 1),
            46 => self.trim(self.model.start() + u64::from(few)),
            47 => self.redrive(),
            48 => self.rig.has_topics = few > 3,
            _ => self.rig.change_limits(),
        }
    }

    fn op(&mut self, op: ShareOp) -> ShareReply {
        let outcome = self.rig.share(ShareCommand::Step(self.status.epochs, vec![op]));
        let TopicOutcome::Share(status, mut replies) = outcome else { panic!("{outcome:?}") };
        self.status = status;
        replies.remove(0)
    }

    fn random_feed(&mut self, from: u64) -> ShareFeed {
        let (rng, mut feed) = (&mut self.rig.rng, ShareFeed { from, to: from, runs: Vec::new() });
        for _ in 0..rng.u8(1..10) {
            let (count, priority, deliveries) = (rng.u32(1..6), rng.u8(..3), rng.u32(..9) / 8);
            let (delay_ms, ttl_ms) =
                (rng.u64(..3000).saturating_sub(1500), Some(rng.u64(..6000)).filter(|&ms| ms < 1500));
            feed.runs.push(ShareRun {
                first: feed.to,
                count,
                bytes: 10 * count,
                delay_ms,
                ttl_ms,
                priority,
                deliveries,
            });
            feed.to += u64::from(count) + rng.u64(..2);
        }
        feed
    }

    fn fed(&mut self, feed: &ShareFeed) {
        self.model.cursor = feed.to;
        feed.runs.iter().for_each(|run| self.model.add(run));
    }

    /// A new partition leader takes over, and the old one tries to continue.
    fn open(&mut self, resets: bool) {
        let (old, old_sender, new_sender) = (self.status.epochs, self.rig.sender, self.rig.rng.usize(..2));
        let epochs = ShareEpochs { state: old.state + u64::from(resets), leader: old.leader + 1 };
        // The offsets cross a boundary in the set of unfinished ones.
        let initial = self.random_feed((1 << 32) - 100);
        if resets {
            (self.model.log_start, self.model.records) = Default::default();
            self.fed(&initial);
        }
        self.model.settle(self.model.locked(|_, _| true), Verdict::Unseen);
        if self.rig.rng.bool() {
            self.rig.restart_sender();
        }
        let open = ShareOpen {
            client: 0,
            epochs,
            settings: self.model.settings.clone(),
            initial,
            log_end: u64::MAX,
        };
        self.rig.sender = new_sender;
        let TopicOutcome::Share(status, _) = self.rig.share(ShareCommand::Open(open.clone())) else {
            panic!("not opened")
        };
        (self.status, self.rig.sender) = (status, old_sender);
        for stale in [
            ShareCommand::Step(old, vec![ShareOp::Trim(u64::MAX)]),
            ShareCommand::Open(ShareOpen { epochs: old, ..open }),
        ] {
            assert_eq!(self.rig.share(stale), TopicOutcome::Fenced(epochs));
        }
        self.rig.sender = new_sender;
    }

    fn feed(&mut self) {
        let from = self.model.cursor - self.rig.rng.u64(..8) / 7;
        let feed = self.random_feed(from);
        if self.op(ShareOp::Feed(feed.clone())) == ShareReply::Done {
            assert_eq!(from, self.model.cursor);
            self.fed(&feed);
        }
    }

    fn take(&mut self, member: u64, max_records: u32) {
        let (whole_runs, isolates_last_attempt) = (self.rig.rng.bool(), self.rig.rng.bool());
        let take = ShareTake { member, max_records, max_bytes: 90, whole_runs, isolates_last_attempt };
        let ShareReply::Taken(taken) = self.op(ShareOp::Take(take)) else { panic!("not taken") };
        taken.iter().for_each(|records| self.model.taken(member, records));
        let (count, excess) =
            (taken.iter().flat_map(|it| it.offsets.clone()).count(), 4 * u32::from(whole_runs));
        assert!(
            count <= (max_records + excess) as usize && taken.iter().map(|it| it.bytes).sum::<u32>() <= 90
        );
        assert!(count == 0 || self.status.locked <= self.model.settings.max_locks.into());
    }

    fn settle(&mut self, member: u64, verdict: Verdict) {
        let rng = &mut self.rig.rng;
        let first = rng.choice(self.model.locked(|_, _| true)).unwrap_or(self.model.start() - 1);
        let mut ranges =
            vec![(first..first + rng.u64(1..3), verdict), (first + 2..first + 3, Verdict::Accept)];
        ranges.truncate(rng.usize(1..3));
        let is_valid = ranges.iter().all(|(range, _)| self.model.may_settle(member, range.clone()));
        assert_eq!(self.op(ShareOp::Settle { member, ranges: ranges.clone() }) == ShareReply::Done, is_valid);
        if is_valid {
            ranges.into_iter().for_each(|(range, verdict)| self.model.settle(range, verdict));
        }
    }

    fn settle_all(&mut self, member: u64, verdict: Verdict) {
        self.op(ShareOp::SettleAll { member, verdict });
        self.model.settle(self.model.locked(|holder, _| holder == member), verdict);
    }

    fn dead_letters(&mut self, limit: u32) {
        let ShareReply::Dead(dead) = self.op(ShareOp::ListDead(limit)) else { panic!("not listed") };
        dead.iter().for_each(|(records, reason)| self.model.check_dead(records, *reason));
        let letters: Vec<_> =
            dead.into_iter().flat_map(|it| it.0.offsets).map(|offset| (offset, Some(copy(offset)))).collect();
        // The first attempt is refused if the page has left the memory, and the second if the first was not.
        for _ in 0..2 {
            if self.op(ShareOp::DeadLetters(letters.clone())) == ShareReply::Done {
                letters.iter().for_each(|(offset, _)| _ = self.model.records.remove(offset));
                self.letters.extend(letters.iter().map(|it| it.0));
            }
        }
    }

    fn wait(&mut self, ms: u64) {
        self.rig.wait(ms);
        self.model.now += ms;
        self.model.settle(self.model.locked(|_, until| until < self.model.now), Verdict::Release);
        if self.model.top_priority().is_some() && self.status.locked < self.model.settings.max_locks.into() {
            assert!(self.rig.work[self.rig.sender].can_take, "the owner does not know of available records");
        }
    }

    fn trim(&mut self, log_start: u64) {
        self.op(ShareOp::Trim(log_start));
        (self.model.log_start, self.model.cursor) = (log_start, self.model.cursor.max(log_start));
        self.model.records.retain(|&offset, _| offset >= log_start);
    }

    fn redrive(&mut self) {
        let first = self.rig.rng.choice(&self.letters).copied().unwrap_or(self.model.cursor);
        let is_finished = (self.model.log_start..self.model.cursor).contains(&first)
            && !self.model.records.contains_key(&first);
        assert_eq!(
            self.rig.share(ShareCommand::Redrive(vec![first, first])),
            TopicOutcome::Count(is_finished.into())
        );
        self.model.add(&ShareRun { first, count: is_finished.into(), ..ShareRun::default() });
        self.op(ShareOp::Trim(0));
    }

    /// The owner acts only on what the store tells it.
    fn finish(&mut self) {
        self.rig.end_faults();
        for _ in 0..4 {
            self.wait(3000);
            while self.rig.work[self.rig.sender] != ShareWork::default() {
                self.take(0, 10);
                self.settle_all(0, Verdict::Accept);
                self.dead_letters(100);
            }
        }
        self.op(ShareOp::Trim(0));
        let ShareStatus { unfinished, ready, delayed, locked, dead, .. } = self.status;
        assert_eq!(([unfinished, ready, delayed, locked, dead], self.model.records.len()), ([0; 5], 0));
        assert_eq!(self.rig.appended_numbers(), self.letters);
        self.rig.assert_space_returns();
    }
}
