//! Steps the schedule against models of a device, and checks that each planted bug is noticed.

use std::cell::Cell;

use super::*;

thread_local! {
    static PLANTED: Cell<Option<Bug>> = const { Cell::new(None) };
}

pub(super) fn planted(bug: Bug) -> bool {
    PLANTED.get() == Some(bug)
}

const SECOND_US: u64 = 1_000_000;

/// Serves operations in order of arrival, `channels` at a time.
#[derive(Clone, Copy)]
struct Device {
    channels: usize,
    operation_us: u64,
    bytes_per_us: u64,
    budget: Option<u64>,
}

const SERIAL: Device = Device { channels: 1, operation_us: 50, bytes_per_us: 1_000, budget: None };
const NETWORKED: Device = Device { channels: 16, operation_us: 500, bytes_per_us: 1_000, budget: None };

/// One commit at a time, each a write and then a flush, with a random pause of this mean in between.
#[derive(Clone, Copy)]
struct Committer {
    bytes: u64,
    pause_us: u64,
}

const LIGHT: Committer = Committer { bytes: 4096, pause_us: 1_000 };
const SATURATING: Committer = Committer { bytes: 1 << 20, pause_us: 0 };

/// Has one operation under way at all times, from `from_us` on.
#[derive(Clone, Copy)]
struct Stream {
    class: IoClass,
    from_us: u64,
    /// Its operations hold their grant for ever, like a call on a stuck helper thread.
    hangs: bool,
}

const fn stream(class: IoClass) -> Stream {
    Stream { class, from_us: 0, hangs: false }
}

enum Event {
    CommitBegins,
    CommitWritten(u64),
    CommitEnds(u64),
    Requests(usize),
    Finishes(Grant),
    Timer,
}

#[derive(Default)]
struct Outcome {
    commits_us: Vec<u64>,
    /// By stream.
    bytes: Vec<u64>,
    longest_wait_us: Vec<u64>,
}

impl Outcome {
    fn p99_us(&self) -> u64 {
        let mut sorted = self.commits_us.clone();
        sorted.sort_unstable();
        sorted[sorted.len() * 99 / 100]
    }
}

struct Simulation {
    device: Device,
    free_at: Vec<u64>,
    rng: fastrand::Rng,
    events: std::collections::BTreeMap<(u64, u64), Event>,
    serial: u64,
    now: u64,
}

impl Simulation {
    fn at(&mut self, time: u64, event: Event) {
        self.serial += 1;
        self.events.insert((time, self.serial), event);
    }

    fn submit(&mut self, bytes: u64, event: Event) {
        let mean = self.device.operation_us + bytes / self.device.bytes_per_us;
        let channel = self.free_at.iter_mut().min().unwrap();
        *channel = self.now.max(*channel) + self.rng.u64(mean * 9 / 10..=mean * 11 / 10);
        let end = *channel;
        self.at(end, event);
    }
}

fn run(seed: u64, device: Device, committer: Option<Committer>, streams: &[Stream]) -> Outcome {
    let (rng, free_at) = (fastrand::Rng::with_seed(seed), vec![0; device.channels]);
    let mut sim = Simulation { device, free_at, rng, events: Default::default(), serial: 0, now: 0 };
    let zeros = vec![0; streams.len()];
    let mut outcome =
        Outcome { commits_us: Vec::new(), bytes: zeros.clone(), longest_wait_us: zeros.clone() };
    let (mut schedule, mut asked_at, mut is_committing) = (Schedule::default(), zeros, false);
    schedule.bytes_per_s = device.budget;
    committer.inspect(|_| sim.at(0, Event::CommitBegins));
    streams.iter().enumerate().for_each(|(index, it)| sim.at(it.from_us, Event::Requests(index)));
    sim.at(0, Event::Timer);
    while let Some(((time, _), event)) = sim.events.pop_first().filter(|((time, _), _)| *time < 5 * SECOND_US)
    {
        sim.now = time;
        let now = Monotonic(time * 1_000);
        let commits =
            |is_gap| committer.map_or(Commits::Idle, |it| Commits::Recent { bytes: it.bytes, is_gap });
        match event {
            Event::CommitBegins => {
                is_committing = true;
                sim.submit(committer.unwrap().bytes, Event::CommitWritten(time));
            }
            Event::CommitWritten(began) => sim.submit(0, Event::CommitEnds(began)),
            Event::CommitEnds(began) => {
                is_committing = false;
                outcome.commits_us.push(time - began);
                let pause = sim.rng.u64(0..=2 * committer.unwrap().pause_us);
                sim.at(time + pause, Event::CommitBegins);
            }
            Event::Requests(index) => {
                let (class, bytes) = (streams[index].class, commits(true).piece_bytes().min(1 << 20));
                asked_at[index] = time;
                schedule.enqueue(Request { id: index as u64, class, bytes, is_read: true }, now);
            }
            Event::Finishes(grant) => {
                let index = usize::try_from(grant.request.id).unwrap();
                schedule.finish(&grant, now);
                outcome.bytes[index] += grant.request.bytes;
                sim.at(time, Event::Requests(index));
            }
            Event::Timer => sim.at(time + 1_000, Event::Timer),
        }
        while let Some(grant) = schedule.grant(commits(!is_committing), now) {
            let index = usize::try_from(grant.request.id).unwrap();
            outcome.longest_wait_us[index] = outcome.longest_wait_us[index].max(time - asked_at[index]);
            if !streams[index].hangs {
                sim.submit(grant.request.bytes, Event::Finishes(grant));
            }
        }
    }
    outcome
}

type Check = fn(u64) -> Result<(), String>;

fn expect(holds: bool, what: String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(what) }
}

/// A commit waits for at most one piece, however many streams there are.
fn commits_stay_fast(seed: u64) -> Result<(), String> {
    let streams = [IoClass::ColdRead, IoClass::CatchUp, IoClass::Compaction].repeat(4);
    let streams: Vec<_> = streams.into_iter().map(stream).collect();
    let [alone, beside] = [&[][..], &streams].map(|streams| run(seed, SERIAL, Some(LIGHT), streams));
    let piece_us = (SERIAL.operation_us + PIECE_BYTES / SERIAL.bytes_per_us) * 11 / 10;
    let (alone_us, beside_us, read) = (alone.p99_us(), beside.p99_us(), beside.bytes.iter().sum::<u64>());
    expect(beside_us <= alone_us + piece_us, format!("p99 {beside_us} us beside, {alone_us} us alone"))?;
    expect(read > 5 * SECOND_US * SERIAL.bytes_per_us / 2, format!("only {read} bytes were read"))
}

fn classes_get_their_shares(seed: u64) -> Result<(), String> {
    let classes = [IoClass::Replication, IoClass::CatchUp, IoClass::ColdRead, IoClass::Compaction];
    let streams: Vec<_> = classes.iter().flat_map(|class| [stream(*class); 2]).collect();
    let bytes = run(seed, SERIAL, Some(LIGHT), &streams).bytes;
    let per_weight: Vec<u64> =
        bytes.iter().zip(&streams).map(|(bytes, it)| bytes / it.class.weight()).collect();
    let (least, most) = (per_weight.iter().min().unwrap(), per_weight.iter().max().unwrap());
    expect(most * 10 <= least * 11, format!("bytes for each unit of weight: {per_weight:?}"))
}

fn a_late_class_gets_no_more_than_its_share(seed: u64) -> Result<(), String> {
    let late = Stream { from_us: 4 * SECOND_US, ..stream(IoClass::Deletion) };
    let early = stream(IoClass::Compaction);
    let bytes = run(seed, SERIAL, Some(LIGHT), &[early, early, late, late]).bytes;
    // Half of the last second is a ninth of the rest.
    expect(bytes[2] * 8 <= bytes[0], format!("{bytes:?}"))
}

fn a_stuck_operation_starves_no_other_class(seed: u64) -> Result<(), String> {
    let stuck = Stream { hangs: true, ..stream(IoClass::Deletion) };
    let other = Stream { from_us: 10_000, ..stream(IoClass::ColdRead) };
    let outcome = run(seed, SERIAL, Some(LIGHT), &[stuck, other]);
    let (bytes, waited) = (outcome.bytes[1], Duration::from_micros(outcome.longest_wait_us[1]));
    expect(
        bytes > 0 && waited <= WAIT_MAX + Duration::from_millis(1),
        format!("{bytes} bytes, waited {waited:?}"),
    )
}

fn a_stuck_deletion_does_not_slow_replication(seed: u64) -> Result<(), String> {
    let stuck = Stream { hangs: true, ..stream(IoClass::Deletion) };
    let other = Stream { from_us: 10_000, ..stream(IoClass::Replication) };
    let [alone, beside] =
        [&[other][..], &[other, stuck]].map(|it| run(seed, SERIAL, Some(LIGHT), it).bytes[0]);
    expect(beside * 10 >= alone * 9, format!("{beside} bytes beside, {alone} alone"))
}

fn a_parallel_device_is_used_in_parallel(seed: u64) -> Result<(), String> {
    let [one, eight] =
        [1, 8].map(|count| run(seed, NETWORKED, Some(LIGHT), &vec![stream(IoClass::ColdRead); count]));
    let [one_bytes, eight_bytes] = [&one, &eight].map(|it| it.bytes.iter().sum::<u64>());
    expect(eight_bytes >= 6 * one_bytes, format!("{eight_bytes} bytes by eight, {one_bytes} by one"))?;
    expect(eight.p99_us() * 10 <= one.p99_us() * 11, format!("p99 {} us", eight.p99_us()))
}

/// Else a follower could never catch up.
fn reads_keep_up_with_saturating_commits(seed: u64) -> Result<(), String> {
    let outcome = run(seed, SERIAL, Some(SATURATING), &[stream(IoClass::CatchUp)]);
    let written = outcome.commits_us.len() as u64 * SATURATING.bytes;
    expect(
        outcome.bytes[0] * 10 >= written * 9,
        format!("{} bytes read, {written} written", outcome.bytes[0]),
    )
}

fn nothing_waits_without_commits(seed: u64) -> Result<(), String> {
    let waits = run(seed, SERIAL, None, &[stream(IoClass::Deletion); 8]).longest_wait_us;
    expect(waits == [0; 8], format!("{waits:?}"))
}

fn a_budget_limits_compaction_but_not_replication(seed: u64) -> Result<(), String> {
    let streams = [IoClass::Compaction, IoClass::Replication].map(stream);
    let limited = Device { budget: Some(20_000_000), ..SERIAL };
    let mb_per_s =
        Vec::from_iter(streams.map(|it| run(seed, limited, Some(LIGHT), &[it]).bytes[0] / 5_000_000));
    ((19..=20).contains(&mb_per_s[0]) && mb_per_s[1] > 200).then_some(()).ok_or(format!("{mb_per_s:?}"))
}

const CHECKS: [Check; 9] = [
    a_budget_limits_compaction_but_not_replication,
    a_stuck_deletion_does_not_slow_replication,
    commits_stay_fast,
    classes_get_their_shares,
    a_late_class_gets_no_more_than_its_share,
    a_stuck_operation_starves_no_other_class,
    a_parallel_device_is_used_in_parallel,
    reads_keep_up_with_saturating_commits,
    nothing_waits_without_commits,
];

#[test]
fn every_property_holds() {
    for (index, check) in CHECKS.iter().enumerate() {
        (0..3).for_each(|seed| assert_eq!(check(seed), Ok(()), "check {index}, seed {seed}"));
    }
}

#[test]
fn every_planted_bug_is_noticed() {
    let cases: [(Bug, Check); 7] = [
        (Bug::IgnoresBudget, a_budget_limits_compaction_but_not_replication),
        (Bug::IgnoresWindow, commits_stay_fast),
        (Bug::NeverShrinks, commits_stay_fast),
        (Bug::IgnoresWeights, classes_get_their_shares),
        (Bug::SavesUp, a_late_class_gets_no_more_than_its_share),
        (Bug::Starves, a_stuck_operation_starves_no_other_class),
        (Bug::NeverGrows, a_parallel_device_is_used_in_parallel),
    ];
    for (bug, check) in cases {
        PLANTED.set(Some(bug));
        assert!(check(0).is_err(), "{bug:?} went unnoticed");
    }
}

#[test]
fn a_cancelled_request_is_not_granted() {
    let (mut schedule, now) = (Schedule::default(), Monotonic(0));
    let [first, second] = [1, 2].map(|id| Request { id, class: IoClass::ColdRead, bytes: 1, is_read: true });
    [first, second].into_iter().for_each(|request| schedule.enqueue(request, now));
    schedule.cancel(first);
    assert_eq!(schedule.grant(Commits::Idle, now).map(|grant| grant.request), Some(second));
    assert_eq!(schedule.grant(Commits::Idle, now), None);
}
