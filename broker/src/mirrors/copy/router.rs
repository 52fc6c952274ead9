//! Gives each mirrored partition a lane to its leader at the source.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use futures_util::{StreamExt, stream};
use runtime::{Clock, Effects};

use super::Partitions;
use super::cursor::Fault;
use super::lane::{LANES, Lane};
use super::mirrored::{Mirrored, retry};
use crate::metadata::mirrors::Link;
use crate::mirrors::source::topics::Layout;
use crate::mirrors::source::{Address, OtherCluster, Source};
use crate::mirrors::{TICK, Task, describe};
use crate::shard::services::ShardServices;

/// Last batches that are read from the disk at a time.
const READS_MAX: usize = 8;

type Running<E> = (Rc<Lane<E>>, Task);

struct Router<E: Effects> {
    shard: Rc<ShardServices<E>>,
    link: Link,
    source: Rc<Source<E>>,
    lanes: BTreeMap<Address, Vec<Running<E>>>,
}

/// The lanes end with this task.
pub(super) async fn run<E: Effects>(shard: Rc<ShardServices<E>>, link: Link, partitions: Rc<Partitions<E>>) {
    let source = Source::new(&shard, &link, shard.image().link_security(&link.name));
    let (clock, mut router) =
        (shard.effects.clock(), Router { shard: Rc::clone(&shard), link, source, lanes: BTreeMap::new() });
    // The lanes of the link's previous revision have ended by now.
    runtime::yield_now().await;
    partitions.borrow().values().for_each(|it| it.source_epoch.set(None));
    loop {
        let now = clock.now();
        let waiting: Vec<_> = partitions.borrow().values().filter(|it| it.needs_lane(now)).cloned().collect();
        if !waiting.is_empty() {
            router.route(waiting).await;
        }
        clock.sleep(TICK).await;
    }
}

impl<E: Effects> Router<E> {
    async fn route(&mut self, waiting: Vec<Rc<Mirrored<E>>>) {
        let names = Vec::from_iter(BTreeSet::from_iter(waiting.iter().map(|it| &*it.partition.name.topic)));
        let layout = match self.source.layout(Some(&names), false).await {
            Ok(layout) => layout,
            Err(error) => {
                let fault = error
                    .downcast_ref::<OtherCluster>()
                    .map_or_else(|| retry(&error), |it| Fault::Stop(describe(it)));
                return waiting.iter().for_each(|it| it.fail(fault.clone()));
            }
        };
        if waiting.iter().any(|it| it.has_failed_repeatedly()) {
            self.source.prefer_next();
        }
        let prepared: Vec<_> =
            stream::iter(&waiting).map(|it| prepare(&layout, it)).buffered(READS_MAX).collect().await;
        self.lanes.retain(|_, lanes| {
            lanes.retain(|(lane, _)| lane.size.get() > 0);
            !lanes.is_empty()
        });
        for (member, leader) in waiting.iter().zip(prepared) {
            match leader {
                Ok((broker, epoch)) => {
                    member.source_epoch.set(Some(epoch));
                    self.lane_to(broker).add(Rc::clone(member));
                }
                Err(fault) => member.fail(fault),
            }
        }
    }

    fn lane_to(&mut self, broker: &Address) -> &Lane<E> {
        let lanes = self.lanes.entry(broker.clone()).or_default();
        if lanes.len() < LANES {
            let lane = Rc::new(Lane {
                shard: Rc::clone(&self.shard),
                source: Rc::clone(&self.source),
                broker: broker.clone(),
                throttle: self.link.throttle.map(|rate| (rate, self.shard.replicas.link_usage(self.link.id))),
                round_trip: Cell::default(),
                received_bytes: Cell::new(0),
                joining: RefCell::default(),
                size: Cell::new(0),
            });
            lanes.push((Rc::clone(&lane), Task::spawn(&self.shard.effects, Box::pin(lane.run()))));
        }
        lanes.iter().map(|(lane, _)| lane).min_by_key(|it| it.size.get()).expect("there is one")
    }
}

/// Find a partition's leader and its epoch, and rewind the partition.
async fn prepare<'a, E: Effects>(
    layout: &'a Layout,
    member: &Mirrored<E>,
) -> Result<(&'a Address, i32), Fault> {
    let name = &member.partition.name;
    let id = layout.topic(&name.topic).map_err(retry)?.id;
    if !id.is_zero() && !member.source_id.is_zero() && id != member.source_id {
        return Err(Fault::Stop("the source's topic was deleted and created again".to_owned()));
    }
    let leader = layout.leader(&name.topic, name.partition.0).map_err(retry)?;
    member.rewind().await.map(|()| leader)
}
