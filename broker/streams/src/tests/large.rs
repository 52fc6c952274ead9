//! Groups at the task limit. The test prints the CPU time of the longest step of each kind, which ADR 0024 quotes.

use std::collections::BTreeMap;
use std::time::Duration;

use net::protocol::records::streams_group_member_metadata::{Endpoint, KeyValue};

use super::{Broker, join};
use crate::{Context, Group, Heartbeat};

fn cpu_time() -> Duration {
    // Yielding makes the kernel update the counter.
    std::thread::yield_now();
    let counters = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap();
    Duration::from_nanos(counters.split(' ').next().unwrap().parse().unwrap())
}

struct Timed {
    broker: Broker,
    longest: BTreeMap<&'static str, Duration>,
}

impl Timed {
    /// A step, with the accounting and the records that follow it in a coordinator.
    fn step<T>(&mut self, kind: &'static str, step: impl FnOnce(&mut Group, &Context<'_>) -> T) -> T {
        let start = cpu_time();
        let outcome = self.broker.step(step);
        self.broker.group.member_bytes();
        self.broker.group.take_unwritten();
        let longest = self.longest.entry(kind).or_default();
        *longest = cpu_time().saturating_sub(start).max(*longest);
        outcome
    }

    fn join(&mut self, number: usize) {
        let tag = |key: &String| KeyValue { key: key.clone(), value: number.to_string() };
        let request = Heartbeat {
            tags: Some(self.broker.settings.tags.iter().map(tag).collect()),
            endpoint: (number < 200).then(Endpoint::default),
            ..join(&number.to_string(), "in +log")
        };
        self.untimed(request);
    }

    fn untimed(&mut self, request: Heartbeat) {
        let endpoint_epoch = self.broker.group.endpoint_epoch;
        self.broker.heartbeat(Heartbeat { endpoint_epoch, ..request }).unwrap();
        self.broker.group.take_unwritten();
    }

    fn rebalance(&mut self) {
        let job = self.step("take the job", Group::take_job).unwrap();
        let targets = self.step("assignor (worker thread)", |_, _| job.run());
        self.step("store the targets", |group, context| group.finish_job(Some(targets), context));
        for _ in 0..3 {
            for (index, member_id) in
                Vec::from_iter(self.broker.group.members.keys().cloned()).into_iter().enumerate()
            {
                let current = &self.broker.group.members[&member_id].current;
                let (epoch, owned) = (current.epoch, Some(current.assigned.clone()));
                let request = Heartbeat { member_id, epoch, owned, ..Heartbeat::default() };
                if index % 50 == 0 {
                    self.step("heartbeat", |group, context| group.heartbeat(request, context)).unwrap();
                } else {
                    self.untimed(request);
                }
            }
        }
        assert_eq!((self.broker.group.state(), self.broker.group.copies_in_targets()), ("Stable", 60_000));
    }
}

#[test]
#[ignore = "needs an optimized build"]
fn the_largest_groups_become_stable() {
    for (members, tags) in [(3, 0), (200, 0), (200, 16), (5_000, 16)] {
        let mut broker = Broker::new(&[("in", 20_000), ("log", 20_000)]);
        (broker.inline_size_max, broker.settings.standbys, broker.settings.members_max) = (0, 2, usize::MAX);
        broker.settings.tags = (0..tags).map(|key: u8| key.to_string()).collect();
        let mut timed = Timed { broker, longest: BTreeMap::new() };
        (0..members).for_each(|number| timed.join(number));
        timed.rebalance();
        timed.join(members);
        timed.rebalance();
        timed.step("resume", Group::resume);
        println!("{members} members, {tags} tags: {:.1?}", timed.longest);
    }
}
