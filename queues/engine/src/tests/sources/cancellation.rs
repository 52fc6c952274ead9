//! Each record of a feed is either counted as cancelled or delivered.

use queue_types::*;

use super::rig::Rig;
use crate::Config;
use crate::tests::single::config;

#[test]
fn records_that_wait_for_a_missing_topic_are_cancelled_or_delivered() {
    for fails_over in [false, true] {
        let mut it = Rig::new(Config { transfers_max: 3, ..config() });
        let target = || FeedTarget::Topic("target".into());
        it.has_topics = false;
        it.feed_copies(0, &[0, 0, 0, 0, 0, 5000], target());
        assert_eq!(it.feed(FeedCommand::CancelAll), TopicOutcome::Count(3));
        if fails_over {
            it.fail_over();
        }
        (0..10).for_each(|_| it.wait(1000));
        let status = FeedStatus { cursor: 6, sending: 3, ..FeedStatus::default() };
        assert_eq!(it.feed(FeedCommand::List { from: 0, limit: 9 }), TopicOutcome::Feed(status));

        it.feed_copies(6, &[100], target());
        it.has_topics = true;
        (0..3).for_each(|_| it.wait(1000));
        assert_eq!(it.appended_numbers(), [0, 1, 2, 6]);
        it.assert_space_returns();
    }
}
