//! Offsets in topics that were removed are forgotten in passes over all offsets, a bounded number of them in each step.

use std::rc::Rc;
use std::sync::Arc;

use model::Uuid;

use super::api::{DeletedTopics, GroupNotice, RemovalCheck};
use super::group_coordinator::GroupCoordinator;
use super::offset_cursor::{LOOKED_AT_MAX, OffsetCursor, PASS_PAUSE_MS};
use super::offset_store::CommittedOffset;
use super::timers::TimerKey;

/// The present pass, and what comes after it. All topics that are removed during a pass share the next one.
#[derive(Debug, Default)]
pub(super) struct RemovedTopicsPass {
    /// How far the present pass has come, if there is one.
    at: Option<OffsetCursor>,
    sought: Sought,
    next: Sought,
}

/// Removed topics. Bounded by the topics that there were.
#[derive(Debug, Default)]
struct Sought {
    /// As they were told, but for small lists, which are put together: each is asked about every offset.
    deleted: Vec<Rc<DeletedTopics>>,
    before: Option<RemovalCheck>,
}

/// From so many topics on, a list stays as it is: to copy it would cost every coordinator as much.
const PUT_TOGETHER_MAX: usize = 100;

impl Sought {
    fn add(&mut self, notice: GroupNotice) {
        match notice {
            GroupNotice::Marked(..) | GroupNotice::Metadata { .. } => {}
            GroupNotice::TopicsDeleted(topics) => self.add_deleted(topics),
            GroupNotice::RemovedBefore(topics) => self.before = Some(topics),
        }
    }

    fn add_deleted(&mut self, topics: Rc<DeletedTopics>) {
        match self.deleted.last_mut() {
            Some(last) if last.len() + topics.len() <= PUT_TOGETHER_MAX => {
                let last = Rc::make_mut(last);
                for (name, ids) in &*topics {
                    last.entry(Arc::clone(name)).or_default().extend(ids);
                }
            }
            _ => self.deleted.push(topics),
        }
    }

    fn is_empty(&self) -> bool {
        self.deleted.is_empty() && self.before.is_none()
    }

    /// Whether an offset was committed in one of them.
    fn contains(&self, topic: &str, offset: &CommittedOffset) -> bool {
        let is_in = |ids: &Vec<Uuid>| ids.iter().any(|id| offset.is_in(*id));
        self.deleted.iter().any(|deleted| deleted.get(topic).is_some_and(is_in))
            || self.before.as_ref().is_some_and(|before| before.contains(topic, offset.topic_id))
    }
}

impl GroupCoordinator {
    /// Topics are gone, and with them the offsets in them: not in this step, since many may go at the same time.
    pub(super) fn topics_removed(&mut self, notice: GroupNotice) {
        self.removed_topics.next.add(notice);
        if self.removed_topics.at.is_none() {
            self.context.schedule(TimerKey::RemovedTopics, PASS_PAUSE_MS);
        }
    }

    /// Go on with the present pass, or start the next.
    pub(super) fn on_removed_topics_timer(&mut self) {
        let pass = &mut self.removed_topics;
        let from = pass.at.take().unwrap_or_else(|| {
            pass.sought = std::mem::take(&mut pass.next);
            OffsetCursor::default()
        });
        self.removed_topics.at = self.forget_removed(&from);
        if self.is_forgetting() {
            self.context.schedule(TimerKey::RemovedTopics, PASS_PAUSE_MS);
        } else {
            self.removed_topics.sought = Sought::default();
        }
    }

    /// Whether a pass is under way or due.
    pub(super) fn is_forgetting(&self) -> bool {
        self.removed_topics.at.is_some() || !self.removed_topics.next.is_empty()
    }

    /// Forget what is sought, as far as one step goes; yield where to go on.
    fn forget_removed(&mut self, from: &OffsetCursor) -> Option<OffsetCursor> {
        let sought = &self.removed_topics.sought;
        let (mut doomed, mut next) = (Vec::new(), None);
        let offsets = self.offsets.groups_from(&from.group).flat_map(|group| {
            let behind = self.offsets.latest_behind(group, from.after_in(group));
            behind.map(move |(topic, partition, committed)| (group, topic, partition, committed))
        });
        for (looked_at, (group, topic, partition, committed)) in offsets.enumerate() {
            if committed.is_some_and(|offset| sought.contains(topic, offset)) {
                doomed.push((group.to_owned(), topic.to_owned(), partition));
            }
            if looked_at + 1 == LOOKED_AT_MAX {
                next = Some(OffsetCursor::behind(group, topic, partition));
                break;
            }
        }
        if !doomed.is_empty() {
            self.append_deletions(false, Vec::new(), doomed);
        }
        next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topics(from: usize, to: usize) -> Rc<DeletedTopics> {
        Rc::new((from..to).map(|topic| (topic.to_string().into(), vec![Uuid::ZERO])).collect())
    }

    #[test]
    fn many_deleted_topics_are_shared_and_few_are_put_together() {
        let mut sought = Sought::default();
        let many = topics(0, 5_000);
        sought.add(GroupNotice::TopicsDeleted(Rc::clone(&many)));
        for topic in 5_000..5_250 {
            sought.add(GroupNotice::TopicsDeleted(topics(topic, topic + 1)));
        }
        assert_eq!(Rc::strong_count(&many), 2);
        assert_eq!(sought.deleted.len(), 4);
        assert_eq!(sought.deleted.iter().map(|deleted| deleted.len()).sum::<usize>(), 5_250);
    }
}
