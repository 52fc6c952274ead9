//! Brokers, partitions and moves from the metadata image. Unlike a Metadata request, this costs the shard nothing for each partition.

use std::cell::RefCell;
use std::sync::{Arc, Weak};

use ::console::statistics::{BrokerLayout, Layout, PartitionLayout};
use client::cluster::THROTTLED_RATES;
use model::NodeId;
use runtime::Effects;

use super::{Finish, encode};
use crate::config::parse_byte_count;
use crate::metadata::decide::is_draining;
use crate::metadata::{MIXED_GROUPS_LEVEL, MetadataImage, PartitionImage};
use crate::shard::services::ShardServices;

/// Numbers the images that the console has asked about.
#[derive(Default)]
struct LastImage(RefCell<(Weak<MetadataImage>, u64)>);

pub(super) fn gather<E: Effects>(shard: &ShardServices<E>, known: Option<u64>) -> Finish {
    let (image, last) = (shard.image(), shard.extension(LastImage::default));
    let mut last = last.0.borrow_mut();
    if !last.0.ptr_eq(&Arc::downgrade(&image)) {
        *last = (Arc::downgrade(&image), last.1 + 1);
    }
    let version = last.1;
    Box::new(move || encode(&(known != Some(version)).then(|| layout(&image, version))))
}

fn ids<'a>(nodes: impl IntoIterator<Item = &'a NodeId>) -> Vec<i32> {
    nodes.into_iter().map(|node| node.0).collect()
}

fn layout(image: &MetadataImage, version: u64) -> Layout {
    let brokers = image.brokers().map(|broker| BrokerLayout {
        id: broker.id.0,
        // The first listener is the one between brokers.
        address: broker
            .endpoints
            .get(1)
            .or(broker.endpoints.first())
            .map(|it| (it.host.clone(), it.port))
            .unwrap_or_default(),
        rack: broker.rack.clone(),
        has_statistics: image.broker_supports_level(broker.id, MIXED_GROUPS_LEVEL),
        is_fenced: broker.is_fenced,
        is_draining: is_draining(image, broker.id),
        is_cordoned: !broker.directories.is_empty()
            && broker.directories.iter().all(|it| broker.is_cordoned(*it)),
    });
    let throttle = image.broker_config(None, THROTTLED_RATES[0]).and_then(|rate| parse_byte_count(rate).ok());
    let mut layout = Layout { version, brokers: brokers.collect(), throttle, ..Layout::default() };
    for topic in image.topics() {
        let partitions = topic.partitions.iter().map(|partition| replicas(image, partition));
        layout.topics.push((topic.name.to_string(), topic.internal, partitions.collect()));
        layout.moves.extend((0..).zip(&topic.partitions).filter_map(|(index, partition)| {
            let moves = partition.moves.as_ref()?;
            let lists = [
                ids(&partition.replicas),
                ids(moves.adding.difference(&moves.removing)),
                ids(&moves.removing),
            ];
            Some(((topic.name.to_string(), index), lists))
        }));
    }
    layout
}

fn replicas(image: &MetadataImage, partition: &PartitionImage) -> PartitionLayout {
    let is_up = |node: &&NodeId| {
        image.broker(**node).is_some_and(|broker| !broker.is_fenced)
            && !image.is_replica_lost(partition, **node)
    };
    let leader = Some(&partition.leader).filter(is_up).unwrap_or(&PartitionImage::NO_LEADER);
    let offline = partition.replicas.iter().filter(|node| !is_up(node));
    (leader.0, [ids(&partition.replicas), ids(partition.isr.iter().filter(is_up)), ids(offline)])
}
