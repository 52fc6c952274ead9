//! Which brokers get the replicas of new partitions, in which log directories, and whether those that a client names will do.

use std::collections::{BTreeMap, BTreeSet};

use model::{DirectoryId, NodeId, PartitionId, TopicId};
use net::protocol::ErrorCode;
use replication::AckRule;

use super::super::broker::BrokerImage;
use super::super::error::ControllerError;
use super::super::image::MetadataImage;
use super::super::partition::PartitionImage;
use super::super::records::MetadataRecord;
use super::draining::accepts_new_replicas;
use super::majority::Copies;
use super::preferred_leaders::{leader_rack, rack_first};
use crate::config::BrokerConfig;

/// How far behind a leader its first follower is at most, in the order in which brokers take turns. So a broker shares partitions with a few
/// dozen others, however many there are: few connections, and few sets of brokers whose loss is the loss of a partition (copysets: Cidon and
/// others, ATC 2013).
const DISTANCE_MAX: usize = 16;

/// The replication factor of a new topic where neither the request nor the settings name one, if there are enough brokers.
const DEFAULT_FACTOR_MAX: usize = 3;

/// Chooses the brokers of new partitions.
pub(super) struct Placer<'a> {
    image: &'a MetadataImage,
    /// Who may lead, in turns one of each rack.
    active: Vec<&'a BrokerImage>,
    /// Who gets replicas only if there are not enough of those.
    others: Vec<&'a BrokerImage>,
}

impl<'a> Placer<'a> {
    /// One for the brokers of an image.
    #[must_use]
    pub(super) fn new(image: &'a MetadataImage) -> Self {
        let accepting = image.brokers().map(|broker| &**broker).filter(|it| accepts_new_replicas(image, it));
        let (active, others): (Vec<_>, Vec<_>) = accepting.partition(|broker| broker.is_active());
        Self { image, active: in_turns(active), others: in_turns(others) }
    }

    /// How many active brokers accept new replicas.
    pub(super) const fn active_count(&self) -> usize {
        self.active.len()
    }

    /// How many brokers accept new replicas, fenced ones included.
    pub(super) const fn accepting_count(&self) -> usize {
        self.active.len() + self.others.len()
    }

    /// The replication factor where none is configured. Fenced brokers count: a restart must not leave new topics with fewer copies.
    pub(super) fn default_factor(&self) -> usize {
        self.accepting_count().clamp(1, DEFAULT_FACTOR_MAX)
    }

    /// Check that there are enough brokers for so many replicas.
    ///
    /// # Errors
    /// There are not.
    pub(super) fn check_factor(&self, factor: usize) -> Result<(), ControllerError> {
        let registered = self.accepting_count();
        let excluded = self.image.brokers().filter(|broker| !accepts_new_replicas(self.image, broker));
        let excluded: Vec<String> = excluded.map(|broker| broker.id.to_string()).collect();
        let problem = if !excluded.is_empty() && (self.active.is_empty() || factor > registered) {
            format!(
                "Only {} running broker(s) accept new replicas. These are draining or have all their log directories cordoned: {}.",
                self.active.len(),
                excluded.join(", ")
            )
        } else if self.active.is_empty() && self.others.iter().all(|broker| broker.is_fenced) {
            "All brokers are currently fenced.".to_owned()
        } else if self.active.is_empty() {
            "All brokers are currently fenced or in controlled shutdown.".to_owned()
        } else if factor > registered {
            format!(
                "The target replication factor of {factor} cannot be reached because only {registered} broker(s) are registered."
            )
        } else {
            return Ok(());
        };
        let message = format!("Unable to replicate the partition {factor} time(s): {problem}");
        Err(ControllerError::new(ErrorCode::InvalidReplicationFactor, message))
    }

    /// The replicas of a partition, the preferred leader first. Leaders go around all brokers; topics start at different ones. The
    /// others follow it, at a distance that grows with each round, so that not one broker has all to take over from another. No
    /// rack gets a second one before each has one. The caller has checked the factor. If the topic prefers a `rack`, its leaders
    /// go around the active brokers there.
    pub(super) fn place(
        &self,
        topic_id: TopicId,
        partition: usize,
        factor: usize,
        rack: Option<&str>,
    ) -> Vec<NodeId> {
        let start = topic_id.0.iter().fold(0, |sum: usize, byte| sum.wrapping_mul(31) + usize::from(*byte));
        let (turn, count) = (start % self.active.len().max(1) + partition, self.active.len().max(1));
        let (first, distance) = (
            turn % count,
            (start / count % DISTANCE_MAX + turn / count) % (count - 1).clamp(1, DISTANCE_MAX),
        );
        let near = rack.map_or_else(Vec::new, |_| {
            (0..self.active.len()).filter(|at| self.active[*at].rack.as_deref() == rack).collect()
        });
        let first = turn.checked_rem(near.len()).map_or(first, |at| near[at]);
        let Some(leader) = self.active.get(first) else { return Vec::new() };
        let behind = (0..count - 1).map(|place| (first + 1 + (distance + place) % (count - 1)) % count);
        let mut candidates: Vec<&BrokerImage> = behind.map(|place| self.active[place]).collect();
        let mut chosen = vec![*leader];
        spread(&mut chosen, &mut candidates, factor);
        spread(&mut chosen, &mut self.others.clone(), factor);
        chosen.into_iter().map(|broker| broker.id).collect()
    }

    /// Check the replicas that a client names for a new partition, as [`check_replicas`] does, and that one of them can lead.
    ///
    /// # Errors
    /// What is wrong with them.
    pub(super) fn check_named(
        &self,
        partition: usize,
        replicas: &[i32],
        factor: Option<usize>,
    ) -> Result<Vec<NodeId>, ControllerError> {
        let replicas = check_replicas(self.image, replicas, factor)?;
        replicas.iter().try_for_each(|node| check_accepts(self.image, *node))?;
        if replicas.iter().any(|id| is_active(self.image, *id)) {
            return Ok(replicas);
        }
        let message = format!(
            "All brokers specified in the manual partition assignment for partition {partition} are fenced or in controlled shutdown."
        );
        Err(ControllerError::new(ErrorCode::InvalidReplicaAssignment, message))
    }
}

/// Brokers in turns, one of each rack.
fn in_turns(brokers: Vec<&BrokerImage>) -> Vec<&BrokerImage> {
    let mut racks: BTreeMap<Option<&str>, usize> = BTreeMap::new();
    let mut in_turns: Vec<_> = brokers
        .into_iter()
        .map(|broker| {
            let turn = racks.entry(broker.rack.as_deref()).or_default();
            *turn += 1;
            (*turn, broker.rack.as_deref(), broker)
        })
        .collect();
    in_turns.sort_by_key(|(turn, rack, broker)| (*turn, *rack, broker.id));
    in_turns.into_iter().map(|(_, _, broker)| broker).collect()
}

/// Choose more brokers until there are `count`, each time one of a rack that has fewest of the chosen.
fn spread<'a>(chosen: &mut Vec<&'a BrokerImage>, candidates: &mut Vec<&'a BrokerImage>, count: usize) {
    while chosen.len() < count && !candidates.is_empty() {
        let of_rack = |broker: &BrokerImage| match &broker.rack {
            Some(rack) => chosen.iter().filter(|other| other.rack.as_ref() == Some(rack)).count(),
            None => 0,
        };
        let mut best = (usize::MAX, 0);
        for (place, broker) in candidates.iter().enumerate() {
            best = best.min((of_rack(broker), place));
            if best.0 == 0 {
                break;
            }
        }
        chosen.push(candidates.remove(best.1));
    }
}

fn is_active(image: &MetadataImage, id: NodeId) -> bool {
    image.broker(id).is_some_and(|broker| broker.is_active())
}

/// Check that a broker which a client names may be given a new replica.
///
/// # Errors
/// It may not.
pub(super) fn check_accepts(image: &MetadataImage, node: NodeId) -> Result<(), ControllerError> {
    if image.broker(node).is_none_or(|broker| accepts_new_replicas(image, broker)) {
        return Ok(());
    }
    let message = format!(
        "Broker {node} accepts no new replicas: it is draining, or all its log directories are cordoned."
    );
    Err(ControllerError::new(ErrorCode::InvalidReplicaAssignment, message))
}

/// Check the replicas that a client names for one partition. All partitions of a topic have equally many: `factor`, or
/// whatever the first one has.
///
/// # Errors
/// What is wrong with them.
pub(super) fn check_replicas(
    image: &MetadataImage,
    replicas: &[i32],
    factor: Option<usize>,
) -> Result<Vec<NodeId>, ControllerError> {
    let refuse = |message: String| Err(ControllerError::new(ErrorCode::InvalidReplicaAssignment, message));
    if replicas.is_empty() {
        return refuse("The manual partition assignment includes an empty replica list.".into());
    }
    let mut seen = BTreeSet::new();
    for node in replicas {
        if image.broker(NodeId(*node)).is_none() {
            return refuse(format!(
                "The manual partition assignment includes broker {node}, but no such broker is registered."
            ));
        }
        if !seen.insert(node) {
            return refuse(format!(
                "The manual partition assignment includes the broker {node} more than once."
            ));
        }
    }
    match factor {
        Some(factor) if factor != replicas.len() => refuse(format!(
            "The manual partition assignment includes a partition with {} replica(s), but this is not consistent with previous partitions, which have {factor} replica(s).",
            replicas.len()
        )),
        _ => Ok(replicas.iter().copied().map(NodeId).collect()),
    }
}

/// Chooses log directories for the new replicas of one change: of those of its broker a replica goes to the one that has
/// fewest, as in Kafka, and to a cordoned one only if there is no other.
pub struct DirectoryChoice<'a> {
    image: &'a MetadataImage,
    here: &'a OwnDirectories,
    chosen: BTreeMap<DirectoryId, usize>,
}

/// The log directories of this broker that take new replicas, in its own order. It knows them better than the metadata: one may
/// have failed since it has registered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnDirectories {
    /// This broker.
    pub node: NodeId,
    /// Those that work.
    pub working: Vec<DirectoryId>,
}

impl<'a> DirectoryChoice<'a> {
    /// A change of this image.
    #[must_use]
    pub fn new(image: &'a MetadataImage, here: &'a OwnDirectories) -> Self {
        Self { image, here, chosen: BTreeMap::new() }
    }

    /// The directory for one more replica of a broker; [`DirectoryId::ZERO`] if none is known.
    pub fn next(&mut self, node: NodeId) -> DirectoryId {
        let rank = |directory: &&DirectoryId| {
            let is_cordoned = self.image.broker(node).is_some_and(|broker| broker.is_cordoned(**directory));
            (
                is_cordoned,
                self.image.replicas_in(**directory) + self.chosen.get(*directory).copied().unwrap_or(0),
            )
        };
        let registered = || self.image.broker(node).map(|broker| broker.directories.as_slice());
        let directories = match node == self.here.node {
            true => self.here.working.as_slice(),
            false => registered().unwrap_or_default(),
        };
        let directory = match directories {
            [only] => *only,
            _ => directories.iter().min_by_key(rank).copied().unwrap_or_default(),
        };
        *self.chosen.entry(directory).or_default() += 1;
        directory
    }

    /// The directories for a new partition.
    fn of(&mut self, replicas: &[NodeId]) -> Vec<DirectoryId> {
        let chosen: Vec<_> = replicas.iter().map(|node| self.next(*node)).collect();
        if chosen.iter().all(|directory| directory.is_zero()) { Vec::new() } else { chosen }
    }
}

/// What new partitions of a topic are made of.
pub(super) struct NewPartitions<'a> {
    pub(super) image: &'a MetadataImage,
    pub(super) config: &'a BrokerConfig,
    pub(super) topic_id: TopicId,
    /// The topic's own.
    pub(super) settings: &'a BTreeMap<String, String>,
}

impl NewPartitions<'_> {
    /// The records of partitions with these replicas, from the number `first` on: those of active brokers are in sync, the first of
    /// them leads.
    pub(super) fn records(
        &self,
        first: usize,
        replicas: Vec<Vec<NodeId>>,
        directories: &mut DirectoryChoice<'_>,
    ) -> Vec<MetadataRecord> {
        let copies = Copies::new(self.image, self.config, self.settings);
        let record = |(index, replicas): (usize, Vec<NodeId>)| {
            let replicas = rack_first(self.image, leader_rack(self.settings), replicas);
            let isr: Vec<_> = replicas.iter().copied().filter(|id| is_active(self.image, *id)).collect();
            let config = copies.of_replicas(replicas.len());
            let copies = config.copies(isr.len());
            let mut image = PartitionImage::created(directories.of(&replicas), replicas, isr, copies);
            if config.is_by_majority() {
                image.durable = Some(image.record().durable.with_rule(AckRule::Majority).into());
            }
            MetadataRecord::Partition {
                topic_id: self.topic_id,
                partition: PartitionId(i32::try_from(index).unwrap_or(i32::MAX)),
                image,
            }
        };
        (first..).zip(replicas).map(record).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::Uuid;

    use super::super::test_image::{applied, broker, counted, with_brokers};
    use super::*;

    fn cluster(count: i32) -> MetadataImage {
        with_brokers(&MetadataImage::default(), count)
    }

    /// Brokers 1 and up, in these racks; a capital letter is a broker that is fenced.
    fn in_racks(racks: &str) -> MetadataImage {
        let broker = |(id, rack): (i32, char)| {
            let rack_name = Some(rack.to_ascii_lowercase().to_string());
            let (rack, is_fenced) = (rack_name, rack.is_ascii_uppercase());
            MetadataRecord::Broker(Arc::new(BrokerImage { rack, is_fenced, ..broker(id) }))
        };
        MetadataImage::default().with(&(1..).zip(racks.chars()).map(broker).collect::<Vec<_>>())
    }

    #[test]
    fn leaders_go_around_and_replicas_differ() {
        let image = cluster(4);
        let placer = Placer::new(&image);
        for seed in 0..16 {
            let id = Uuid([seed; 16]);
            let mut led: BTreeMap<NodeId, usize> = BTreeMap::new();
            let mut next: BTreeMap<(NodeId, NodeId), usize> = BTreeMap::new();
            for partition in 0..12 {
                let replicas = placer.place(id, partition, 3, None);
                let distinct: BTreeSet<_> = replicas.iter().collect();
                assert_eq!((replicas.len(), distinct.len()), (3, 3), "{replicas:?}");
                *led.entry(replicas[0]).or_default() += 1;
                *next.entry((replicas[0], replicas[1])).or_default() += 1;
            }
            assert_eq!(led.into_values().collect::<Vec<_>>(), [3; 4]);
            assert!(next.len() >= 8, "not one broker takes over all from another: {next:?}");
        }
        assert_eq!(Placer::new(&cluster(1)).place(Uuid([9; 16]), 5, 1, None), [NodeId(1)]);
    }

    #[test]
    fn racks_get_one_replica_each_while_there_are_enough() {
        // Racks of the brokers, replicas, how many racks a partition has, who may lead.
        for (racks, factor, distinct, leaders) in [
            ("aabbcc", 3, 3, 6),
            ("aaabc", 3, 3, 5),
            ("aaaabb", 3, 2, 6),
            ("aabbcc", 5, 3, 6),
            ("aabbCC", 2, 2, 4),
            ("aabCC", 4, 3, 3),
        ] {
            let image = in_racks(racks);
            let placer = Placer::new(&image);
            let mut led = BTreeSet::new();
            for partition in 0..30 {
                let replicas = placer.place(Uuid([3; 16]), partition, factor, None);
                assert_eq!(replicas.iter().collect::<BTreeSet<_>>().len(), factor, "{racks}: {replicas:?}");
                let rack = |id: &NodeId| racks.as_bytes()[usize::try_from(id.0 - 1).expect("from 1 on")];
                let in_racks: BTreeSet<_> = replicas.iter().map(|id| rack(id).to_ascii_lowercase()).collect();
                assert_eq!(in_racks.len(), distinct, "{racks}: {replicas:?}");
                let fenced = replicas.iter().filter(|id| rack(id).is_ascii_uppercase()).count();
                let active = racks.bytes().filter(u8::is_ascii_lowercase).count();
                assert_eq!(fenced, factor.saturating_sub(active), "{racks}: {replicas:?}");
                led.insert(replicas[0]);
            }
            assert_eq!(led.len(), leaders, "{racks}");
        }
    }

    #[test]
    fn leaders_go_around_the_preferred_rack_while_it_has_active_brokers() {
        for (racks, leaders) in [("abcb", &[2, 4][..]), ("abcB", &[2]), ("aBcB", &[1, 3])] {
            let image = in_racks(racks);
            let placed = (0..12).map(|at| Placer::new(&image).place(Uuid([3; 16]), at, 2, Some("b")));
            assert_eq!(Vec::from_iter(BTreeSet::from_iter(placed.map(|it| it[0].0))), leaders, "{racks}");
        }
    }

    #[test]
    fn there_have_to_be_brokers() {
        for (racks, factor, problem) in [
            ("", 1, "All brokers are currently fenced."),
            ("AB", 1, "All brokers are currently fenced."),
            (
                "aB",
                3,
                "The target replication factor of 3 cannot be reached because only 2 broker(s) are registered.",
            ),
        ] {
            let message = format!("Unable to replicate the partition {factor} time(s): {problem}");
            let refused = Placer::new(&in_racks(racks)).check_factor(factor);
            assert_eq!(refused, Err(ControllerError::new(ErrorCode::InvalidReplicationFactor, message)));
        }
        assert_eq!(Placer::new(&in_racks("aB")).check_factor(2), Ok(()));
        let refused =
            Placer::new(&in_racks("aBC")).check_named(7, &[3, 2], None).map_err(|error| error.message);
        let message = "All brokers specified in the manual partition assignment for partition 7 are fenced or in controlled shutdown.";
        assert_eq!(refused, Err(message.to_owned()));
    }

    #[test]
    fn who_is_fenced_is_not_in_sync() {
        let image = in_racks("aB");
        let config = BrokerConfig::from_static(BTreeMap::new()).expect("defaults are valid");
        for (durability, copies) in [("quorum-fsync", 2), ("all-fsync", 2), ("kafka", 1)] {
            let settings = BTreeMap::from([("durability".to_owned(), durability.to_owned())]);
            let topic_id = Uuid([1; 16]);
            let partitions = NewPartitions { image: &image, config: &config, topic_id, settings: &settings };
            let here = OwnDirectories { node: NodeId(9), working: Vec::new() };
            let of = |replicas: &[i32], image: &MetadataImage| {
                let replicas = vec![replicas.iter().copied().map(NodeId).collect()];
                let mut directories = DirectoryChoice::new(image, &here);
                match partitions.records(0, replicas, &mut directories).pop() {
                    Some(MetadataRecord::Partition { image, .. }) => image,
                    other => panic!("{other:?}"),
                }
            };
            let alone = of(&[2, 1], &image);
            assert_eq!((&alone.isr[..], alone.leader), (&[NodeId(1)][..], NodeId(1)));
            assert_eq!((alone.record().durable.copies, alone.durable), (1, None));
            let both = cluster(2);
            let partitions = NewPartitions { image: &both, ..partitions };
            let mut directories = DirectoryChoice::new(&both, &here);
            let records = partitions.records(0, vec![vec![NodeId(2), NodeId(1)]], &mut directories);
            let [MetadataRecord::Partition { image, .. }] = &records[..] else { panic!("{records:?}") };
            assert_eq!((image.leader, image.record().durable.copies), (NodeId(2), copies), "{durability}");
        }
    }

    #[test]
    fn new_replicas_go_where_fewest_are() {
        let [a, b] = [1, 2].map(|id| Uuid([id; 16]));
        let image = applied(&MetadataImage::default(), 2, &[counted("t", 1, 1)]);
        let topic = image.topic("t").expect("created");
        let partition = topic.partition(PartitionId(0)).expect("one").clone();
        let in_a = PartitionImage { replicas: vec![NodeId(1)], directories: vec![a], ..partition };
        let in_a = PartitionImage { isr: vec![NodeId(1)], leader: NodeId(1), ..in_a };
        let (topic_id, partition) = (topic.id, PartitionId(0));
        let image = image.with(&[MetadataRecord::Partition { topic_id, partition, image: in_a }]);
        let here = OwnDirectories { node: NodeId(1), working: vec![a, b] };
        let mut choice = DirectoryChoice::new(&image, &here);
        let chosen: Vec<_> = (0..4).map(|_| choice.next(NodeId(1))).collect();
        assert_eq!(chosen, [b, a, b, a]);
        let registered = image.broker(NodeId(2)).expect("it is there").directories[0];
        assert_eq!(choice.of(&[NodeId(2), NodeId(1)]), [registered, b]);
        assert_eq!(choice.of(&[NodeId(3)]), [], "a broker that nobody knows");
    }

    #[test]
    fn named_replicas_are_registered_distinct_and_equally_many() {
        let three = cluster(3);
        assert_eq!(check_replicas(&three, &[2, 1], Some(2)), Ok(vec![NodeId(2), NodeId(1)]));
        assert_eq!(check_replicas(&three, &[3], None), Ok(vec![NodeId(3)]));
        for (replicas, factor, message) in [
            (&[][..], None, "includes an empty replica list."),
            (&[1, 4], None, "includes broker 4, but no such broker is registered."),
            (&[1, 2, 1], None, "includes the broker 1 more than once."),
            (
                &[1, 2],
                Some(3),
                "includes a partition with 2 replica(s), but this is not consistent with previous partitions, which have 3 replica(s).",
            ),
        ] {
            let error = check_replicas(&three, replicas, factor).expect_err(message);
            assert_eq!(error.code, ErrorCode::InvalidReplicaAssignment);
            assert_eq!(error.message, format!("The manual partition assignment {message}"));
        }
    }
}
