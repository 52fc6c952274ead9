//! The processor graph that a member uploads for tools to show (KIP-1331). It is not stored: a new coordinator asks for it again.

use model::ErrorCode;
use net::protocol::streams_group_describe::{
    TopologyDescription, TopologyDescriptionGlobalStore, TopologyDescriptionNode,
    TopologyDescriptionSubtopology,
};
use net::protocol::streams_group_topology_description_update as wire;

use crate::context::{Context, Error};
use crate::group::Group;
use crate::request::Heartbeat;

const BYTES_MAX: usize = 4 << 20;
/// The memory of a name without its text, with its share of the node.
const NAME_BYTES: usize = 100;
/// Source, processor and sink.
const NODE_TYPES: std::ops::RangeInclusive<i8> = 1..=3;
const REQUEST_INTERVAL_MS: u32 = 30_000;

/// A valid topology description.
#[derive(Debug)]
pub struct Description {
    pub(crate) graph: TopologyDescription,
    bytes: usize,
}

impl Description {
    /// Check an uploaded description.
    ///
    /// # Errors
    /// It is too large, or has a node of an unknown type.
    pub fn parse(sent: &wire::TopologyDescription<'_>) -> Result<Self, Error> {
        let subtopologies = sent.subtopologies.iter().map(|it| TopologyDescriptionSubtopology {
            subtopology_id: it.subtopology_id.to_owned(),
            nodes: it.nodes.iter().map(|it| owned(&it)).collect(),
        });
        let stores = sent.global_stores.iter();
        let stores = stores.map(|it| TopologyDescriptionGlobalStore {
            source: owned(&it.source),
            processor: owned(&it.processor),
        });
        let graph =
            TopologyDescription { subtopologies: subtopologies.collect(), global_stores: stores.collect() };
        let global = graph.global_stores.iter().flat_map(|it| [&it.source, &it.processor]);
        let nodes = graph.subtopologies.iter().flat_map(|it| &it.nodes).chain(global);
        if let Some(node) = nodes.clone().find(|it| !NODE_TYPES.contains(&it.node_type)) {
            return Err(Error::invalid_request(format!(
                "The description has a node of unknown type {}.",
                node.node_type
            )));
        }
        let names = nodes.flat_map(|it| {
            [&it.source_topics, &it.stores, &it.successors]
                .into_iter()
                .flatten()
                .chain(&it.sink_topic)
                .chain([&it.name])
        });
        let names = names.chain(graph.subtopologies.iter().map(|it| &it.subtopology_id));
        let bytes = names.map(|name| NAME_BYTES + name.len()).sum();
        if bytes > BYTES_MAX {
            let message = "The topology description needs more than 4 MiB of memory.";
            return Err(Error::new(ErrorCode::StreamsTopologyDescriptionUpdateFailed, message));
        }
        Ok(Self { graph, bytes })
    }

    /// The memory that it takes.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.bytes
    }
}

fn owned(it: &wire::TopologyDescriptionNode<'_>) -> TopologyDescriptionNode {
    TopologyDescriptionNode {
        name: it.name.to_owned(),
        node_type: it.node_type,
        source_topics: it.source_topics.iter().map(str::to_owned).collect(),
        sink_topic: it.sink_topic.map(str::to_owned),
        stores: it.stores.iter().map(str::to_owned).collect(),
        successors: it.successors.iter().map(str::to_owned).collect(),
    }
}

impl Group {
    /// Whether the response to this heartbeat asks for the description.
    pub(crate) fn requests_description(&mut self, request: &Heartbeat, context: &Context<'_>) -> bool {
        let is_due = context.settings.keeps_descriptions
            && self.description.is_none()
            && request.version >= 1
            && self.members[&request.member_id].profile.topology_epoch == self.topology_epoch()
            && context.now_ms >= self.next_description_request_ms;
        if is_due {
            self.next_description_request_ms = context.after(REQUEST_INTERVAL_MS);
        }
        is_due
    }

    /// Keep a member's description of the topology with this epoch.
    ///
    /// # Errors
    /// The member is unknown, or the group has another topology epoch.
    pub fn set_description(
        &mut self,
        member: &str,
        epoch: i32,
        description: Description,
    ) -> Result<(), Error> {
        self.members.get(member).ok_or_else(|| Error::unknown_member(member))?;
        let own = self.topology_epoch();
        if epoch != own {
            return Err(Error::invalid_request(format!("The group's topology epoch is {own}, not {epoch}.")));
        }
        self.description = Some(description);
        Ok(())
    }
}
