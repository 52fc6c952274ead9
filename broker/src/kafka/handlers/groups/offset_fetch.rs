//! OffsetFetch: where groups go on.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::rc::Rc;

use futures_util::future::join_all;
use model::TopicId;
use net::protocol::ErrorCode;
use net::protocol::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchResponse, OffsetFetchResponseGroup,
    OffsetFetchResponsePartition, OffsetFetchResponsePartitions, OffsetFetchResponseTopic,
    OffsetFetchResponseTopics,
};
use runtime::Effects;

use crate::coordination::groups::{
    FetchOffsetsRequest, FetchOffsetsResponse, FetchTopic, FetchedOffset, FetchedTopic, Request,
};
use crate::kafka::access::Access;
use crate::kafka::answer_room::AnswerRoom;
use crate::kafka::named_topic::named_topic;
use crate::kafka::request::RequestContext;
use crate::metadata::MetadataImage;
use crate::partitions::groups::{ask, code_of};
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 1..=10;

/// From this version on a response has an error of its own, and a null list of topics asks for all.
const VERSION_GROUP_ERROR: i16 = 2;
/// From this version on a request asks for several groups.
const VERSION_BATCH: i16 = 8;
/// From this version on topics are named by id (KIP-848).
const VERSION_TOPIC_IDS: i16 = 10;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: OffsetFetchRequest<'_>,
) -> OffsetFetchResponse {
    let access = &Access::of(shard, context);
    if context.api_version < VERSION_BATCH {
        return one_group(shard, access, context.api_version, &request).await;
    }
    let by_id = context.api_version >= VERSION_TOPIC_IDS;
    let mut groups = Vec::with_capacity(request.groups.len());
    let mut room = AnswerRoom::new(shard, context, request.groups.len()).await;
    let mut asked = request.groups.iter();
    while asked.len() > 0 && room.is_left() {
        let piece = asked.by_ref().take(GROUPS_AT_ONCE);
        let found = join_all(piece.map(|group| async move {
            many_groups_entry(shard, access, by_id, request.require_stable, &group).await
        }));
        let found = found.await;
        room.take(found.iter().map(size_bytes).sum());
        groups.extend(found);
    }
    // A group that is asked for all of its offsets may have many, and may be named often.
    groups.extend(asked.map(|group| OffsetFetchResponseGroup {
        group_id: group.group_id.to_owned(),
        error_code: ErrorCode::PolicyViolation.code(),
        ..OffsetFetchResponseGroup::default()
    }));
    OffsetFetchResponse { groups, ..OffsetFetchResponse::default() }
}

/// Groups that are looked up at the same time.
const GROUPS_AT_ONCE: usize = 16;

/// About what a group takes, as built and as encoded.
fn size_bytes(group: &OffsetFetchResponseGroup) -> usize {
    let partition =
        |found: &OffsetFetchResponsePartitions| 128 + 2 * found.metadata.as_ref().map_or(0, String::len);
    let topic = |topic: &OffsetFetchResponseTopics| {
        128 + 2 * topic.name.len() + topic.partitions.iter().map(partition).sum::<usize>()
    };
    128 + group.topics.iter().map(topic).sum::<usize>()
}

/// The old form: one group, topics by name.
async fn one_group<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    access: &Access<'_, E>,
    version: i16,
    request: &OffsetFetchRequest<'_>,
) -> OffsetFetchResponse {
    let image = shard.image();
    let mut asked = request.topics.map(|topics| {
        let topic = |topic: net::protocol::offset_fetch::OffsetFetchRequestTopic<'_>| FetchTopic {
            name: topic.name.to_owned(),
            topic_id: id_of(&image, topic.name),
            partitions: topic.partition_indexes.iter().collect(),
        };
        topics.iter().map(topic).collect::<Vec<_>>()
    });
    if let Err(code) = access.group(request.group_id) {
        let named = asked.into_iter().flatten().filter(|_| version < VERSION_GROUP_ERROR);
        let topics = named.map(|topic| single_group_topic(unknown_topic(topic), code.code())).collect();
        return OffsetFetchResponse {
            topics,
            error_code: if version < VERSION_GROUP_ERROR { 0 } else { code.code() },
            ..Default::default()
        };
    }
    let refused = take_denied(access, asked.as_mut());
    let mut fetched = fetch(shard, request.group_id, None, request.require_stable, asked.clone()).await;
    if asked.is_none() {
        fetched.topics = current_topics(&image, fetched.topics, false);
        fetched.topics.retain(|topic| access.has_topic(&topic.name));
    }
    let mut partition_error = 0;
    if version < VERSION_GROUP_ERROR
        && let Some(error) = fetched.error.take()
    {
        // The only place for the error are the partitions.
        partition_error = code_of(Some(error));
        fetched.topics = asked.unwrap_or_default().into_iter().map(unknown_topic).collect();
    }
    let topics = fetched.topics.into_iter().map(|topic| single_group_topic(topic, partition_error));
    let refused = refused.into_iter().filter(|_| fetched.error.is_none());
    let topics = topics
        .chain(refused.map(|topic| single_group_topic(topic, ErrorCode::TopicAuthorizationFailed.code())));
    OffsetFetchResponse {
        topics: topics.collect(),
        error_code: code_of(fetched.error),
        ..OffsetFetchResponse::default()
    }
}

async fn many_groups_entry<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    access: &Access<'_, E>,
    by_id: bool,
    require_stable: bool,
    group: &OffsetFetchRequestGroup<'_>,
) -> OffsetFetchResponseGroup {
    if let Err(code) = access.group(group.group_id) {
        return OffsetFetchResponseGroup {
            group_id: group.group_id.to_owned(),
            topics: Vec::new(),
            error_code: code.code(),
        };
    }
    let image = shard.image();
    let mut unknown = Vec::new();
    let mut asked = group.topics.map(|topics| {
        let mut known = Vec::new();
        for topic in topics.iter() {
            let partitions: Vec<i32> = topic.partition_indexes.iter().collect();
            match named_topic(&image, by_id, (topic.name, topic.topic_id)) {
                Ok(found) => {
                    known.push(FetchTopic { name: found.name.to_string(), topic_id: found.id, partitions });
                }
                // Offsets without an id may be known by a name that no topic has now.
                Err(_) if !by_id => {
                    let (name, topic_id) = (topic.name.to_owned(), TopicId::ZERO);
                    known.push(FetchTopic { name, topic_id, partitions });
                }
                Err(_) => {
                    let (name, topic_id) = (String::new(), topic.topic_id);
                    unknown.push(FetchTopic { name, topic_id, partitions });
                }
            }
        }
        known
    });
    let (wants_all, refused) = (asked.is_none(), take_denied(access, asked.as_mut()));
    let member = Some((group.member_id.unwrap_or_default().to_owned(), group.member_epoch))
        .filter(|(_, epoch)| *epoch >= 0);
    let mut fetched = fetch(shard, group.group_id, member, require_stable, asked).await;
    let found_nothing = fetched.error.is_some();
    if wants_all {
        fetched.topics = current_topics(&image, fetched.topics, by_id);
        fetched.topics.retain(|topic| access.has_topic(&topic.name));
    }
    let mut topics: Vec<_> = fetched.topics.into_iter().map(|topic| response_topic(topic, 0)).collect();
    if !found_nothing {
        let code = ErrorCode::UnknownTopicId.code();
        topics.extend(unknown.into_iter().map(|topic| response_topic(unknown_topic(topic), code)));
        topics.extend(
            refused
                .into_iter()
                .map(|topic| response_topic(topic, ErrorCode::TopicAuthorizationFailed.code())),
        );
    }
    OffsetFetchResponseGroup {
        group_id: group.group_id.to_owned(),
        topics,
        error_code: code_of(fetched.error),
    }
}

/// The id of the topic that has a name now; zero if none has.
pub(crate) fn id_of(image: &MetadataImage, name: &str) -> TopicId {
    image.topic(name).map(|topic| topic.id).unwrap_or_default()
}

/// Leave out the offsets of removed topics, whose name may belong to another by now. A client that knows topics by id
/// has no use for those without one either.
pub(crate) fn current_topics(
    image: &MetadataImage,
    topics: Vec<FetchedTopic>,
    by_id: bool,
) -> Vec<FetchedTopic> {
    let mut current: Vec<FetchedTopic> = Vec::with_capacity(topics.len());
    for mut topic in topics {
        let committed_in = topic.topic_id;
        topic.topic_id = id_of(image, &topic.name);
        let is_other = !committed_in.is_zero() && !topic.topic_id.is_zero() && committed_in != topic.topic_id;
        if is_other || image.was_removed(committed_in) || (by_id && topic.topic_id.is_zero()) {
            continue;
        }
        match current.last_mut().filter(|last| last.name == topic.name) {
            Some(last) => last.partitions.append(&mut topic.partitions),
            None => current.push(topic),
        }
    }
    current
}

pub(crate) async fn fetch<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    group_id: &str,
    member: Option<(String, i32)>,
    require_stable: bool,
    mut topics: Option<Vec<FetchTopic>>,
) -> FetchOffsetsResponse {
    topics.iter_mut().for_each(|topics| name_once(topics));
    let request = FetchOffsetsRequest { group_id: group_id.to_owned(), require_stable, member, topics };
    ask(shard, group_id, Request::FetchOffsets(request)).await.into_fetch_offsets()
}

/// Leave out partitions that were named before. Kafka tells each as often as it is named, with what its consumer has noted,
/// which may be much; who reads the answer by partition does not see the difference.
fn name_once(topics: &mut [FetchTopic]) {
    let mut named: BTreeMap<(String, TopicId), BTreeSet<i32>> = BTreeMap::new();
    for FetchTopic { name, topic_id, partitions } in topics {
        let named = named.entry((name.clone(), *topic_id)).or_default();
        partitions.retain(|partition| named.insert(*partition));
    }
}

/// A topic without committed offsets.
fn unknown_topic(topic: FetchTopic) -> FetchedTopic {
    let nothing = |partition| FetchedOffset {
        partition,
        offset: -1,
        leader_epoch: -1,
        metadata: String::new(),
        is_unstable: false,
    };
    FetchedTopic {
        name: topic.name,
        topic_id: topic.topic_id,
        partitions: topic.partitions.into_iter().map(nothing).collect(),
    }
}

fn response_topic(topic: FetchedTopic, error_code: i16) -> OffsetFetchResponseTopics {
    OffsetFetchResponseTopics {
        name: topic.name,
        topic_id: topic.topic_id,
        partitions: topic
            .partitions
            .into_iter()
            .map(|found| OffsetFetchResponsePartitions {
                partition_index: found.partition,
                committed_offset: found.offset,
                committed_leader_epoch: found.leader_epoch,
                metadata: Some(found.metadata),
                error_code: if found.is_unstable {
                    ErrorCode::UnstableOffsetCommit.code()
                } else {
                    error_code
                },
            })
            .collect(),
    }
}

fn single_group_topic(topic: FetchedTopic, partition_error: i16) -> OffsetFetchResponseTopic {
    OffsetFetchResponseTopic {
        name: topic.name,
        partitions: topic
            .partitions
            .into_iter()
            .map(|found| OffsetFetchResponsePartition {
                partition_index: found.partition,
                committed_offset: found.offset,
                committed_leader_epoch: found.leader_epoch,
                metadata: Some(found.metadata),
                error_code: if found.is_unstable {
                    ErrorCode::UnstableOffsetCommit.code()
                } else {
                    partition_error
                },
            })
            .collect(),
    }
}

/// Remove the topics that the client may not describe from a request, and return them without offsets.
pub(in crate::kafka) fn take_denied<E: Effects>(
    access: &Access<'_, E>,
    asked: Option<&mut Vec<FetchTopic>>,
) -> Vec<FetchedTopic> {
    asked
        .into_iter()
        .flat_map(|topics| topics.extract_if(.., |topic| access.topic(&topic.name).is_err()))
        .map(unknown_topic)
        .collect()
}
