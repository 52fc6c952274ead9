//! Offers the records that a dead-letter topic refers to to their share group again.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::Instant;

use net::protocol::ErrorCode;
use net::protocol::metadata::{MetadataRequest, MetadataRequestTopic};

use super::{origin, redrive};
use crate::brokers::{Brokers, EARLIEST, LATEST, only};
use crate::consumer::{Consumer, Cursor, Decompress};
use crate::{Client, Error, Result, check, groups};

/// The group setting that names its dead-letter topic.
pub const DEAD_LETTER_SETTING: &str = "errors.deadletterqueue.topic.name";
/// The resource type of a group in DescribeConfigs.
const GROUP: i8 = 32;

/// A group's dead-letter topic, if it has one.
///
/// # Errors
/// The group's settings cannot be read.
pub fn dead_letter_topic(client: &mut Client, group: &str) -> Result<Option<String>> {
    let setting =
        client.describe_configs(GROUP, group)?.into_iter().find(|it| it.name == DEAD_LETTER_SETTING);
    Ok(setting.and_then(|it| Some(it.value?.trim().to_owned())).filter(|it| !it.is_empty()))
}

/// A redrive of what a dead-letter topic holds when it starts.
#[derive(Debug, Clone, Copy)]
pub struct Redrive<'a> {
    /// The share group.
    pub group: &'a str,
    /// The dead-letter topic.
    pub topic: &'a str,
    /// Only count the records.
    pub is_dry_run: bool,
    /// No fetch starts after this.
    pub deadline: Option<Instant>,
}

/// What a redrive has done.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Redriven {
    /// The numbers of records offered and skipped, by their topic and partition.
    pub counts: BTreeMap<(String, i32), (usize, usize)>,
    /// False if the deadline has ended it. Another redrive continues there.
    pub is_complete: bool,
}

impl Redrive<'_> {
    /// The consumer group that keeps the position in the dead-letter topic, so that no letter is used twice.
    #[must_use]
    pub fn reader(&self) -> String {
        format!("{}.redrive", self.group)
    }

    /// Run it. `brokers` must have the metadata of all topics.
    ///
    /// # Errors
    /// As [`Brokers::ask`].
    pub fn run(&self, brokers: &mut Brokers<'_>, decompress: Decompress) -> Result<Redriven> {
        let (topic, before, mut spans) =
            (self.topic, groups::committed(brokers, &self.reader())?, Vec::new());
        for partition in brokers.chosen(topic, None)? {
            let start = brokers.offset_at(topic, partition, EARLIEST)?;
            let start = before.get(&(topic.to_owned(), partition)).map_or(start, |done| start.max(*done));
            // A missing permission then stops the redrive before it has changed anything.
            self.commit(brokers, partition, start)?;
            spans.push((Cursor::new(partition, start, false), brokers.offset_at(topic, partition, LATEST)?));
        }
        let (consumer, mut done) = (Consumer::new(topic, decompress), Redriven::default());
        for (mut cursor, end) in spans {
            while cursor.next < end && !cursor.is_done() {
                if self.deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                    return Ok(done);
                }
                let mut dead = BTreeMap::<_, BTreeSet<_>>::new();
                let _never_breaks = consumer.read(brokers, &mut cursor, |letter| {
                    if let Some((topic, partition, offset)) =
                        origin(letter, self.group).filter(|_| letter.offset.0 < end)
                    {
                        dead.entry((topic.to_owned(), partition)).or_default().insert(offset);
                    }
                    ControlFlow::<()>::Continue(())
                })?;
                for (source, offsets) in dead {
                    let all = offsets.len();
                    let offered = self.offer(brokers, (&source.0, source.1), offsets)?;
                    let count = done.counts.entry(source).or_default();
                    *count = (count.0 + offered, count.1 + all - offered);
                }
                self.commit(brokers, cursor.partition, cursor.next.min(end))?;
            }
        }
        Ok(Redriven { is_complete: true, ..done })
    }

    fn commit(&self, brokers: &mut Brokers<'_>, partition: i32, offset: i64) -> Result<()> {
        let offsets = [((self.topic.to_owned(), partition), offset)].into();
        if self.is_dry_run { Ok(()) } else { groups::commit(brokers, &self.reader(), &offsets) }
    }

    /// Returns how many records were offered. The others have been deleted, or the group's state for them has.
    fn offer(
        &self,
        brokers: &mut Brokers<'_>,
        (topic, partition): (&str, i32),
        mut offsets: BTreeSet<i64>,
    ) -> Result<usize> {
        let start = match brokers.offset_at(topic, partition, EARLIEST) {
            Err(Error::UnknownTopic(_) | Error::UnknownPartition { .. }) => {
                return require_visible(&mut brokers.any, topic).map(|()| 0);
            }
            start => start?,
        };
        let stored = start..brokers.offset_at(topic, partition, LATEST)?;
        offsets.retain(|offset| stored.contains(offset));
        if self.is_dry_run {
            return Ok(offsets.len());
        }
        match redrive(brokers, self.group, (topic, partition), &offsets) {
            Err(error) if error.is(ErrorCode::InvalidRecordState) => Ok(0),
            outcome => outcome.map(|()| offsets.len()),
        }
    }
}

/// A topic that ACLs hide looks deleted, but its dead letters must not be skipped.
fn require_visible(client: &mut Client, topic: &str) -> Result<()> {
    let topics = [MetadataRequestTopic { name: Some(topic), ..Default::default() }];
    let request = MetadataRequest {
        topics: Some(topics[..].into()),
        allow_auto_topic_creation: false,
        ..Default::default()
    };
    match check(only(client.call(12, &request)?.topics)?.error_code, None) {
        Err(error) if error.is(ErrorCode::TopicAuthorizationFailed) => Err(error),
        _ => Ok(()),
    }
}
