//! A random walk of one feed. Each record that is not cancelled reaches its target once, not early, and in the order of the due times.

use std::collections::BTreeMap;

use queue_types::*;

use super::rig::Rig;

pub(super) fn run(seed: u64) {
    let (mut rig, mut cursor) = (Rig::faulty(seed), 10);
    rig.feed_copies(cursor, &[], FeedTarget::Topic("direct".into()));
    // The final topic and the due time of each offset.
    let mut expected = BTreeMap::new();
    for _ in 0..120 {
        let few = rig.rng.u64(1..10);
        match rig.rng.u8(..20) {
            0..7 => {
                let targets = [
                    ("direct", FeedTarget::Topic("direct".into())),
                    ("bound", FeedTarget::Exchange("/".into())),
                ];
                let ((topic, target), from) =
                    (rig.rng.choice(targets).unwrap(), cursor - rig.rng.u64(..6) / 5);
                let delays: Vec<_> = (0..few).map(|_| 100 * rig.rng.u64(..30).saturating_sub(10)).collect();
                if rig.feed_copies(from, &delays, target).cursor != cursor {
                    expected.extend((cursor..).zip(delays.iter().map(|delay| (topic, rig.now_ms + delay))));
                    cursor += few;
                }
            }
            7..10 => {
                let offset = cursor - few;
                if rig.feed(FeedCommand::Cancel(vec![offset])) == TopicOutcome::Count(1) {
                    assert!(expected.remove(&offset).is_some());
                }
                assert!(
                    expected.get(&offset).is_none_or(|it| it.1 <= rig.now_ms),
                    "{offset} was not cancelled"
                );
            }
            10..15 => rig.wait(50 * few),
            15 | 16 => rig.now_ms += 50 * few,
            17 if few < 4 => rig.topology.bind("out", &[], Some("bound")),
            18 => rig.has_topics = few > 3,
            _ => rig.change_limits(),
        }
    }
    rig.topology.bind("out", &[], Some("bound"));
    rig.end_faults();
    rig.assert_space_returns();
    let mut last = BTreeMap::new();
    for (topic, offset, at) in &rig.appended {
        let (target, due) = expected.remove(offset).expect("it is appended once, unless it is cancelled");
        assert!(topic == target && *at >= due, "{offset} is early or in the wrong topic");
        assert!(last.insert(target, (due, *offset)) < Some((due, *offset)), "{offset} is out of order");
    }
    assert!(expected.is_empty(), "lost: {expected:?}");
    let empty = FeedStatus { cursor, ..FeedStatus::default() };
    assert_eq!(rig.feed(FeedCommand::List { from: 0, limit: 9 }), TopicOutcome::Feed(empty));
}
