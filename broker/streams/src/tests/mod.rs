//! Tests of the whole machine, and what they share.

mod assignment;
mod large;
mod protocol;
mod simulation;

use std::collections::BTreeMap;

use model::Uuid;
use net::protocol::records::streams_group_topology::{StreamsGroupTopologyValue, Subtopology, TopicInfo};

use crate::task::Tasks;
use crate::topology::Topology;
use crate::{Context, Error, Group, Heartbeat, Reply, Settings};

/// A group and its surroundings.
struct Broker {
    group: Group,
    now_ms: u64,
    settings: Settings,
    topics: BTreeMap<String, i32>,
    topics_version: u64,
    growth_max: usize,
    inline_size_max: usize,
}

impl Broker {
    fn new(topics: &[(&str, i32)]) -> Self {
        Self {
            group: Group::new("app"),
            now_ms: 1_000_000,
            settings: Settings { session_timeout_ms: 1_000, members_max: 100, ..Settings::default() },
            topics: topics.iter().map(|(name, count)| ((*name).to_owned(), *count)).collect(),
            topics_version: 0,
            growth_max: usize::MAX,
            inline_size_max: usize::MAX,
        }
    }

    fn step<T>(&mut self, step: impl FnOnce(&mut Group, &Context<'_>) -> T) -> T {
        let context = Context {
            now_ms: self.now_ms,
            wall_ms: self.now_ms.cast_signed(),
            settings: &self.settings,
            topics_version: self.topics_version,
            topic: &|name| Some((Uuid::default(), *self.topics.get(name)?)),
            has_room: &|before, after| after.saturating_sub(before) <= self.growth_max,
            inline_size_max: self.inline_size_max,
        };
        step(&mut self.group, &context)
    }

    fn heartbeat(&mut self, request: Heartbeat) -> Result<Reply, Error> {
        self.step(|group, context| group.heartbeat(request, context))
    }

    fn advance(&mut self, ms: u64) {
        self.now_ms += ms;
        if self.group.next_deadline().is_some_and(|deadline| deadline <= self.now_ms) {
            self.step(Group::tick);
        }
    }

    fn set_topic(&mut self, name: &str, partitions: i32) {
        self.topics.insert(name.to_owned(), partitions);
        self.topics_version += 1;
    }
}

/// A subtopology from words: `a` is a source topic, `>r` a repartition sink, `<r` or `<r=3` a repartition source, and `+c` a changelog.
fn subtopology(id: usize, words: &str) -> Subtopology {
    let mut it = Subtopology { subtopology_id: id.to_string(), ..Subtopology::default() };
    for word in words.split(' ') {
        let (name, count) = word[1..].split_once('=').unwrap_or((&word[1..], "0"));
        let topic =
            TopicInfo { name: name.into(), partitions: count.parse().unwrap(), ..TopicInfo::default() };
        match &word[..1] {
            ">" => it.repartition_sink_topics.push(topic.name),
            "<" => it.repartition_source_topics.push(topic),
            "+" => it.state_changelog_topics.push(topic),
            _ => it.source_topics.push(word.into()),
        }
    }
    it
}

/// Subtopologies are separated by `; `.
fn topology(text: &str) -> Topology {
    let subtopologies = text.split("; ").enumerate().map(|(id, words)| subtopology(id, words)).collect();
    Topology::new(StreamsGroupTopologyValue { epoch: 0, subtopologies })
}

/// The heartbeat of a joining member that is alone in its process.
fn join(id: &str, text: &str) -> Heartbeat {
    Heartbeat {
        member_id: id.into(),
        process_id: Some(id.into()),
        rebalance_timeout_ms: Some(700),
        topology: Some(topology(text)),
        owned: Some(Tasks::new()),
        ..Heartbeat::default()
    }
}
