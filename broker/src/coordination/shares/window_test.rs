//! Seeded runs of members that fetch, acknowledge late or never, of writes that fail and of leaders that go, against a model of single records.

use std::collections::BTreeMap;

use model::Offset;
use replication::link::ShareState;

use super::AcknowledgeType::{Complete, Release, Renew};
use super::{Acknowledgement, Acquirer, DeliveryLimits, Lock, ShareWindow};
use crate::mutant::{Mutant, plant};

const LIMITS: DeliveryLimits = DeliveryLimits { count: 3, in_flight: 12 };

/// The records that are not complete: how often each was delivered, and who has it.
type Model = BTreeMap<i64, (u8, Option<Lock>)>;

fn run(seed: u64) {
    let mut rng = fastrand::Rng::with_seed(seed);
    // Batches of 8, and gaps that may be larger than the window.
    let log: Vec<_> = (0..20).filter(|_| rng.bool()).map(|batch| 8 * batch..8 * batch + 8).collect();
    let mut model: Model = log.iter().cloned().flatten().map(|offset| (offset, (0, None))).collect();
    let mut window = ShareWindow::from_state(&ShareState { start: Offset(0), deliveries: String::new() });
    let mut got = Vec::new();
    for now_ms in 0..10_000 {
        let lock = Lock { by: Acquirer(rng.u64(..2)), until_ms: now_ms + 20 };
        let before = (window.version(), window.state());
        window.release(|lock| lock.until_ms <= now_ms, LIMITS);
        model.values_mut().for_each(|(_, held)| *held = held.filter(|held| held.until_ms > now_ms));
        model.retain(|_, (count, held)| held.is_some() || *count < LIMITS.count);
        if model.is_empty() {
            return;
        }
        if rng.bool()
            && let Some(Offset(from)) = window.next_available(LIMITS)
            && let Some(batch) = log.iter().find(|batch| batch.end > from)
        {
            let mut acquired = Vec::new();
            window.skip(from..batch.start, LIMITS);
            window.acquire(batch.clone(), (lock, rng.usize(1..9)), LIMITS, &mut acquired);
            let all = acquired.iter().flat_map(|(offsets, _)| offsets.clone()).count();
            for (offsets, count) in acquired {
                assert!(count < LIMITS.count || all == 1, "{seed}");
                for offset in offsets.clone() {
                    assert_eq!(
                        model.insert(offset, (count, Some(lock))),
                        Some((count - 1, None)),
                        "{seed}: {offset}"
                    );
                    assert!(offset - model.keys().next().unwrap() < LIMITS.in_flight.into());
                }
                got.push(offsets);
            }
        } else if !got.is_empty() {
            let offsets = got.swap_remove(rng.usize(..got.len()));
            let types: Vec<_> =
                offsets.clone().map(|_| rng.choice([Complete, Release, Renew]).unwrap()).collect();
            let has = offsets
                .clone()
                .all(|offset| model.get(&offset).and_then(|it| it.1).is_some_and(|held| held.by == lock.by));
            let is_stored = rng.u8(..4) > 0;
            for (offset, said) in offsets.clone().zip(&types).filter(|_| has) {
                let count = if *said == Complete { LIMITS.count } else { model[&offset].0 };
                if is_stored || *said == Renew {
                    model.insert(offset, (count, (*said == Renew).then_some(lock)));
                }
            }
            let said = [Acknowledgement { offsets: offsets.clone(), types }];
            assert_eq!(window.acknowledge(lock, &said, LIMITS), has, "{seed}");
            if has {
                let written = (window.version(), window.state());
                window.settle(&said, is_stored);
                assert_eq!(written == (window.version(), window.state()), is_stored, "{seed}");
                got.extend((!is_stored).then_some(offsets));
            }
        }
        assert!(
            window.version() > before.0 || window.state() == before.1,
            "{seed}: a change that would not be stored"
        );
        if rng.u8(..40) == 0 {
            window = ShareWindow::from_state(&window.state());
            model.values_mut().for_each(|(count, held)| *count -= u8::from(held.take().is_some()));
        }
    }
    panic!("{seed}: never complete: {model:?}");
}

#[test]
fn each_record_is_with_one_member_at_a_time_until_it_is_complete() {
    (0..500).for_each(run);
}

#[test]
fn planted_bugs_are_noticed() {
    for mutant in [Mutant::IgnoresAcquirer, Mutant::StoresAcquiredComplete, Mutant::IgnoresDeliveryLimit] {
        plant(Some(mutant));
        assert!(std::panic::catch_unwind(|| (0..10).for_each(run)).is_err(), "{mutant:?}");
    }
}

#[test]
fn a_record_is_neither_delivered_nor_expired_while_its_acknowledgement_is_being_stored() {
    let mut window = ShareWindow::from_state(&ShareState { start: Offset(0), deliveries: String::new() });
    let [first, second] = [1, 2].map(|id| Lock { by: Acquirer(id), until_ms: 10 });
    window.acquire(0..2, (first, 2), LIMITS, &mut Vec::new());
    let said = [Acknowledgement { offsets: 0..2, types: vec![Complete, Release] }];
    assert!(window.acknowledge(first, &said, LIMITS));
    assert_eq!(window.state(), ShareState { start: Offset(1), deliveries: "1".into() });
    assert!(!window.release(|_| true, LIMITS));
    assert_eq!(window.acquire(0..2, (second, 2), LIMITS, &mut Vec::new()), 0);
    window.settle(&said, false);
    assert_eq!(window.state(), ShareState { start: Offset(0), deliveries: String::new() });
    assert!(window.release(|lock| lock == first, LIMITS));
    assert_eq!(window.acquire(0..2, (second, 2), LIMITS, &mut Vec::new()), 2);
}
