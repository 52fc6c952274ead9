//! An application's topology, and the checks that do not depend on the cluster's topics.

use std::collections::{BTreeMap, BTreeSet};

use net::protocol::RecordValue;
use net::protocol::records::streams_group_topology::{
    CopartitionGroup, StreamsGroupTopologyValue, Subtopology, TopicConfig, TopicInfo,
};
use net::protocol::streams_group_heartbeat as wire;

use crate::context::Error;

/// The topology's record has to fit into a batch.
const ENCODED_BYTES_MAX: usize = 768 << 10;
/// These two keep the record of a member's tasks within a batch too.
const SUBTOPOLOGIES_MAX: usize = 2_000;
pub(crate) const ID_BYTES_MAX: usize = 64;

/// The memory of a name or setting without its text, with its copies in the layout.
const ELEMENT_BYTES: usize = 200;

/// Partition counts by topic.
pub(crate) type Counts<'a> = BTreeMap<&'a str, i32>;

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Topology {
    /// Its subtopologies are sorted by id.
    pub(crate) value: StreamsGroupTopologyValue,
    /// For each input topic, the indexes of the subtopologies that read it.
    readers: BTreeMap<String, BTreeSet<usize>>,
    encoded_bytes: usize,
    pub(crate) bytes: usize,
}

/// Every topic that the topology in a request names.
pub fn topics_of<'a>(topology: &wire::Topology<'a>) -> impl Iterator<Item = &'a str> + use<'a> {
    topology.subtopologies.into_iter().flat_map(|it| {
        let internal = it.repartition_source_topics.into_iter().chain(it.state_changelog_topics);
        it.source_topics.into_iter().chain(it.repartition_sink_topics).chain(internal.map(|topic| topic.name))
    })
}

/// The topics that a subtopology reads.
pub(crate) fn inputs(it: &Subtopology) -> impl Iterator<Item = &str> {
    it.source_topics
        .iter()
        .chain(it.repartition_source_topics.iter().map(|topic| &topic.name))
        .map(String::as_str)
}

/// The topics that the broker creates for a subtopology.
pub(crate) fn internal_topics(it: &Subtopology) -> impl Iterator<Item = &TopicInfo> {
    it.repartition_source_topics.iter().chain(&it.state_changelog_topics)
}

/// The items at those of the `indexes` that are in range.
pub(crate) fn picked<'a, T>(items: &'a [T], indexes: &'a [i16]) -> impl Iterator<Item = &'a T> {
    indexes.iter().filter_map(|&index| items.get(usize::try_from(index).ok()?))
}

impl Topology {
    pub(crate) fn new(mut value: StreamsGroupTopologyValue) -> Self {
        value.subtopologies.sort_by(|a, b| a.subtopology_id.cmp(&b.subtopology_id));
        let (mut readers, mut elements) = (BTreeMap::<String, BTreeSet<usize>>::new(), 0);
        for (index, it) in value.subtopologies.iter().enumerate() {
            for topic in inputs(it) {
                readers.entry(topic.to_owned()).or_default().insert(index);
            }
            elements +=
                2 + it.source_topics.len() + it.repartition_sink_topics.len() + it.copartition_groups.len();
            elements += internal_topics(it).map(|topic| 2 + topic.topic_configs.len()).sum::<usize>();
        }
        let encoded_bytes = value.encode(0).map_or(ENCODED_BYTES_MAX + 1, |encoded| encoded.len());
        Self { value, readers, encoded_bytes, bytes: 4 * encoded_bytes + elements * ELEMENT_BYTES }
    }

    pub(crate) fn parse(topology: &wire::Topology<'_>) -> Result<Self, Error> {
        if topology.subtopologies.iter().any(|it| !it.source_topic_regex.is_empty()) {
            return Err(Error::invalid_request(
                "Streams groups do not support source topic patterns. Name the topics, or set group.protocol=classic.",
            ));
        }
        let subtopologies = topology.subtopologies.iter().map(|it| owned(&it)).collect();
        let topology = Self::new(StreamsGroupTopologyValue { epoch: topology.epoch, subtopologies });
        topology.check().map_err(Error::invalid_topology)?;
        Ok(topology)
    }

    pub(crate) fn check(&self) -> Result<(), String> {
        let all = &self.value.subtopologies;
        if self.encoded_bytes > ENCODED_BYTES_MAX || all.len() > SUBTOPOLOGIES_MAX {
            let kib = ENCODED_BYTES_MAX >> 10;
            return Err(format!("The topology exceeds {kib} KiB or {SUBTOPOLOGIES_MAX} subtopologies."));
        }
        if self.value.epoch < 0 {
            return Err("The topology epoch must not be negative.".to_owned());
        }
        if let Some(pair) = all.windows(2).find(|pair| pair[0].subtopology_id == pair[1].subtopology_id) {
            return Err(format!("Two subtopologies have the id {}.", pair[0].subtopology_id));
        }
        if let Some((it, fault)) = all.iter().find_map(|it| Some((it, fault_of(it)?))) {
            return Err(format!("A subtopology {fault}: {}", it.subtopology_id));
        }
        let counts = self.with_repartition_counts(self.source_topics().map(|name| (name, 1)).collect());
        match self.readers.keys().find(|name| !counts.contains_key(name.as_str())) {
            Some(name) => {
                Err(format!("Repartition topic {name} has no partition count, and no source topic feeds it."))
            }
            None => Ok(()),
        }
    }

    pub(crate) fn source_topics(&self) -> impl Iterator<Item = &str> {
        self.value.subtopologies.iter().flat_map(|it| &it.source_topics).map(String::as_str)
    }

    /// The source, repartition and changelog topics.
    pub(crate) fn required_topics(&self) -> impl Iterator<Item = &str> {
        let internal = self.value.subtopologies.iter().flat_map(internal_topics);
        self.source_topics().chain(internal.map(|topic| topic.name.as_str()))
    }

    pub(crate) fn readers_of(&self, topic: &str) -> impl Iterator<Item = &Subtopology> + use<'_> {
        self.readers.get(topic).into_iter().flatten().map(|&index| &self.value.subtopologies[index])
    }

    /// Add the repartition topics to the counts of the source topics. One without a fixed count gets the largest count upstream.
    pub(crate) fn with_repartition_counts<'a>(&'a self, mut counts: Counts<'a>) -> Counts<'a> {
        let declared = self.value.subtopologies.iter().flat_map(|it| &it.repartition_source_topics);
        counts.extend(declared.filter(|it| it.partitions > 0).map(|it| (it.name.as_str(), it.partitions)));
        // The largest count spreads first, so one visit to each subtopology is enough, even in a cycle.
        let mut pending: BTreeSet<(i32, &str)> = counts.iter().map(|(name, count)| (*count, *name)).collect();
        let mut visited = BTreeSet::new();
        while let Some((count, topic)) = pending.pop_last() {
            let readers = self.readers_of(topic).filter(|it| visited.insert(&it.subtopology_id));
            for sink in readers.flat_map(|it| &it.repartition_sink_topics) {
                counts.entry(sink).or_insert_with(|| {
                    pending.insert((count, sink));
                    count
                });
            }
        }
        counts
    }
}

fn fault_of(it: &Subtopology) -> Option<&'static str> {
    let is_in_range = |group: &CopartitionGroup| {
        picked(&it.source_topics, &group.source_topics).count() == group.source_topics.len()
            && picked(&it.repartition_source_topics, &group.repartition_source_topics).count()
                == group.repartition_source_topics.len()
    };
    let faults = [
        (it.subtopology_id.len() > ID_BYTES_MAX, "has an id of more than 64 bytes"),
        (inputs(it).next().is_none(), "reads no topic"),
        (
            it.state_changelog_topics.iter().any(|it| it.partitions != 0),
            "sets the partition count of a changelog topic",
        ),
        (it.repartition_source_topics.iter().any(|it| it.partitions < 0), "has a negative partition count"),
        (!it.copartition_groups.iter().all(is_in_range), "copartitions a topic that it does not read"),
    ];
    faults.into_iter().find_map(|(is_present, fault)| is_present.then_some(fault))
}

fn owned(it: &wire::Subtopology<'_>) -> Subtopology {
    let config = |it: wire::KeyValue<'_>| TopicConfig { key: it.key.to_owned(), value: it.value.to_owned() };
    let topic = |it: wire::TopicInfo<'_>| TopicInfo {
        name: it.name.to_owned(),
        partitions: it.partitions,
        replication_factor: it.replication_factor,
        topic_configs: it.topic_configs.iter().map(config).collect(),
    };
    let group = |it: wire::CopartitionGroup<'_>| CopartitionGroup {
        source_topics: it.source_topics.iter().collect(),
        source_topic_regex: it.source_topic_regex.iter().collect(),
        repartition_source_topics: it.repartition_source_topics.iter().collect(),
    };
    Subtopology {
        subtopology_id: it.subtopology_id.to_owned(),
        source_topics: it.source_topics.iter().map(str::to_owned).collect(),
        source_topic_regex: Vec::new(),
        state_changelog_topics: it.state_changelog_topics.iter().map(topic).collect(),
        repartition_sink_topics: it.repartition_sink_topics.iter().map(str::to_owned).collect(),
        repartition_source_topics: it.repartition_source_topics.iter().map(topic).collect(),
        copartition_groups: it.copartition_groups.iter().map(group).collect(),
    }
}
