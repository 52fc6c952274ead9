//! The source's groups and their offsets.

use std::collections::BTreeMap;

use model::ErrorCode;
use net::protocol::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
};
use net::protocol::list_groups::ListGroupsRequest;
use net::protocol::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestGroup};
use runtime::Effects;

use super::{Address, Refusal, Source};
use crate::coordination::groups::copied_offsets::CopiedOffset;

pub(crate) struct Group {
    pub(crate) id: String,
    pub(crate) is_share_group: bool,
    pub(crate) has_members: bool,
}

/// One group's offsets, by topic.
pub(crate) type GroupOffsets = Result<Vec<(String, Vec<Result<CopiedOffset, Refusal>>)>, Refusal>;

fn offset(code: i16, partition: i32, offset: i64, metadata: Option<String>) -> Result<CopiedOffset, Refusal> {
    Refusal::check(code)?;
    Ok(CopiedOffset { partition, offset, metadata: metadata.unwrap_or_default(), is_capped: false })
}

/// OffsetFetch has the same fields in two sets of types.
macro_rules! offsets_of {
    ($group:expr) => {{
        let topics = $group.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.into_iter();
            (
                topic.name,
                partitions
                    .map(|it| offset(it.error_code, it.partition_index, it.committed_offset, it.metadata))
                    .collect(),
            )
        });
        Refusal::check($group.error_code).map(|()| topics.collect())
    }};
}

impl<E: Effects> Source<E> {
    /// The groups that a broker coordinates, and that the link may describe.
    pub(crate) async fn groups(&self, broker: &Address) -> anyhow::Result<Vec<Group>> {
        let response = self.call(Some(broker), 0..=5, |_| ListGroupsRequest::default()).await?;
        Refusal::check(response.error_code)?;
        let groups = response.groups.into_iter().map(|it| Group {
            is_share_group: it.group_type.eq_ignore_ascii_case("share"),
            has_members: !["", "Empty", "Dead"].contains(&it.group_state.as_str()),
            id: it.group_id,
        });
        Ok(groups.collect())
    }

    /// The offsets of some of them. With `require_stable`, an offset that an open transaction may change is an error.
    pub(crate) async fn offsets(
        &self,
        broker: &Address,
        groups: &[Group],
        require_stable: bool,
    ) -> anyhow::Result<BTreeMap<String, GroupOffsets>> {
        let ids = |of_share_groups| {
            Vec::from_iter(
                groups.iter().filter(|it| it.is_share_group == of_share_groups).map(|it| it.id.as_str()),
            )
        };
        let (ids, mut found) = (ids(false), self.start_offsets(broker, &ids(true)).await?);
        if ids.is_empty() {
            return Ok(found);
        }
        let asked: Vec<_> = ids
            .iter()
            .map(|group_id| OffsetFetchRequestGroup { group_id, topics: None, ..Default::default() })
            .collect();
        match self
            .call(Some(broker), 8..=9, |_| OffsetFetchRequest {
                groups: asked[..].into(),
                require_stable,
                ..Default::default()
            })
            .await
        {
            Err(error) if Refusal::is_among(&error, &[ErrorCode::UnsupportedVersion]) => {
                for group_id in ids {
                    let request = |version| OffsetFetchRequest {
                        group_id,
                        topics: None,
                        require_stable: require_stable && version >= 7,
                        ..Default::default()
                    };
                    let response = self.call(Some(broker), 2..=7, request).await?;
                    found.insert(group_id.to_owned(), offsets_of!(response));
                }
            }
            response => {
                found.extend(response?.groups.into_iter().map(|group| (group.group_id, offsets_of!(group))))
            }
        }
        Ok(found)
    }

    async fn start_offsets(
        &self,
        broker: &Address,
        share_groups: &[&str],
    ) -> anyhow::Result<BTreeMap<String, GroupOffsets>> {
        if share_groups.is_empty() {
            return Ok(BTreeMap::new());
        }
        let asked: Vec<_> = share_groups
            .iter()
            .map(|group_id| DescribeShareGroupOffsetsRequestGroup { group_id, topics: None })
            .collect();
        let response = self
            .call(Some(broker), 0..=0, |_| DescribeShareGroupOffsetsRequest { groups: asked[..].into() })
            .await?;
        let groups = response.groups.into_iter().map(|group| {
            let topics = group.topics.into_iter().map(|topic| {
                (
                    topic.topic_name,
                    topic
                        .partitions
                        .iter()
                        .map(|it| offset(it.error_code, it.partition_index, it.start_offset, None))
                        .collect(),
                )
            });
            (group.group_id, Refusal::check(group.error_code).map(|()| topics.collect()))
        });
        Ok(groups.collect())
    }
}
