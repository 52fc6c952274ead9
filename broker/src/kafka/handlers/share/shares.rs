//! What ShareFetch and ShareAcknowledge have in common: the session, and acknowledgements.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use futures_util::future::join_all;
use model::{LeaderEpoch, NodeId};
use net::protocol::{Array, ErrorCode};
use replication::lane::PartitionKey;
use runtime::sync::oneshot;
use runtime::{Clock, Effects};

use crate::coordination::shares::{AcknowledgeType, Acknowledgement, Acquirer};
use crate::kafka::access::Access;
use crate::kafka::request::RequestContext;
use crate::listeners::share_session::ShareSession;
use crate::metadata::MetadataImage;
use crate::partitions::brokers::PATIENCE;
use crate::queues::sharer::Sharer;
use crate::shard::services::ShardServices;

/// The epoch of a request that opens a session, and of one that closes it.
pub(crate) const OPEN: i32 = 0;
pub(crate) const CLOSE: i32 = -1;

/// What a request says of each partition; `None` where that makes no sense.
pub(crate) type Acknowledgements = BTreeMap<PartitionKey, Option<Vec<Acknowledgement>>>;

/// Take the connection's session for a request, or open one.
pub(crate) fn take_session<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    (group_id, member_id): (Option<&str>, Option<&str>),
    epoch: i32,
) -> Result<Box<ShareSession>, ErrorCode> {
    let (group_id, member_id) = group_id
        .zip(member_id)
        .filter(|ids| !ids.0.is_empty() && !ids.1.is_empty())
        .ok_or(ErrorCode::InvalidRequest)?;
    let mut kept = context.session.share.borrow_mut();
    if epoch == OPEN {
        *kept = None;
        return Ok(open(shard, group_id.into(), member_id));
    }
    let last = kept
        .as_ref()
        .filter(|it| *it.group_id == *group_id && it.member_id == member_id)
        .ok_or(ErrorCode::ShareSessionNotFound)?
        .epoch;
    let mut session = kept
        .take_if(|_| epoch == CLOSE || epoch == last.checked_add(1).unwrap_or(1))
        .ok_or(ErrorCode::InvalidShareSessionEpoch)?;
    session.epoch = epoch;
    Ok(session)
}

/// Keep it for the next request, unless this one has closed it.
pub(crate) fn keep_session(context: &RequestContext, session: Box<ShareSession>) {
    context.session.share.replace(Some(session).filter(|it| it.epoch != CLOSE));
}

fn open<E: Effects>(shard: &Rc<ShardServices<E>>, group_id: Arc<str>, member_id: &str) -> Box<ShareSession> {
    let (id, (ended, end)) = (Acquirer(shard.effects.random()), oneshot::channel());
    let (leaving, group) = (Rc::clone(shard), Arc::clone(&group_id));
    shard.effects.spawn(async move {
        let entered = end.await.unwrap_or_default();
        leave(&leaving, &Sharer::new(&leaving, id, &group), entered).await;
    });
    Box::new(ShareSession {
        id,
        group_id,
        member_id: member_id.to_owned(),
        epoch: OPEN,
        fetched: BTreeSet::new(),
        entered: BTreeSet::new(),
        ended: Some(ended),
    })
}

/// Give up what a session has in these partitions.
pub(crate) async fn leave<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    sharer: &Sharer,
    keys: BTreeSet<PartitionKey>,
) {
    at_owners(shard, sharer, keys.into_iter().map(|key| (key, ())), async |shard, sharer, key, ()| {
        sharer.leave(&shard, key).await
    })
    .await;
}

/// Enter partitions together, so that the group has its start in all of them whichever has records. What takes too long is left to the fetches.
pub(crate) async fn add<E: Effects>(shard: &Rc<ShardServices<E>>, sharer: &Sharer, keys: Vec<PartitionKey>) {
    let deadline = shard.effects.clock().now() + PATIENCE;
    at_owners(
        shard,
        sharer,
        keys.into_iter().map(|key| (key, deadline)),
        async |shard, sharer, key, deadline| sharer.add(&shard, key, deadline).await,
    )
    .await;
}

/// Read the first offset, the last one and the types of each batch of a partition. They have to ascend.
pub(crate) fn read_batches<'a>(
    batches: impl Iterator<Item = (i64, i64, Array<'a, i8>)>,
    may_renew: bool,
) -> Option<Vec<Acknowledgement>> {
    let read_type = |number| match number {
        // Gap and accept.
        0 | 1 => Some(AcknowledgeType::Complete),
        2 => Some(AcknowledgeType::Release),
        3 => Some(AcknowledgeType::Reject),
        4 if may_renew => Some(AcknowledgeType::Renew),
        _ => None,
    };
    let mut end = 0;
    batches
        .map(|(first, last, types)| {
            let ascends = (end..=last).contains(&first);
            end = last.checked_add(1)?;
            let types: Vec<_> = types.iter().map(read_type).collect::<Option<_>>()?;
            (ascends && [1, end.abs_diff(first)].contains(&(types.len() as u64)))
                .then_some(Acknowledgement { offsets: first..end, types })
        })
        .collect()
}

/// Have the owners take acknowledgements; yield a code for each partition when they are stored.
pub(crate) async fn acknowledge<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    sharer: &Sharer,
    mut all: Acknowledgements,
) -> BTreeMap<PartitionKey, ErrorCode> {
    let (image, access, mut refused) = (shard.image(), Access::of(shard, context), BTreeMap::new());
    all.retain(|key, _| {
        check_readable(&access, &image, *key).map_err(|code| refused.insert(*key, code)).is_ok()
    });
    let codes = at_owners(shard, sharer, all.into_iter(), async |shard, sharer, key, said| {
        check_exists(&shard.image(), key)?;
        sharer.acknowledge(&shard, key, &said.ok_or(ErrorCode::InvalidRequest)?).await
    });
    codes
        .await
        .into_iter()
        .map(|(key, taken)| (key, taken.err().unwrap_or(ErrorCode::None)))
        .chain(refused)
        .collect()
}

/// Do something for each partition on its shard, for many at a time.
async fn at_owners<E: Effects, Q: Send + 'static, A: Send + 'static>(
    shard: &Rc<ShardServices<E>>,
    sharer: &Sharer,
    mut all: impl ExactSizeIterator<Item = (PartitionKey, Q)>,
    act: impl AsyncFnOnce(Rc<ShardServices<E>>, Sharer, PartitionKey, Q) -> A + Copy + Send + 'static,
) -> Vec<(PartitionKey, A)> {
    let mut answers = Vec::new();
    while all.len() > 0 {
        let piece = all.by_ref().take(PARTITIONS_AT_ONCE).map(|(key, what)| {
            let sharer = sharer.clone();
            shard.call(shard.owner(key.topic, key.partition), move |shard| async move {
                shard.replicas.opened([(key.topic, key.partition)]).await;
                (key, act(shard, sharer, key, what).await)
            })
        });
        answers.extend(join_all(piece).await);
    }
    answers
}

pub(super) const PARTITIONS_AT_ONCE: usize = 64;

pub(crate) fn check_exists(image: &MetadataImage, key: PartitionKey) -> Result<(), ErrorCode> {
    let topic = image.topic_by_id(key.topic).ok_or(ErrorCode::UnknownTopicId)?;
    if topic.has_partition(key.partition) { Ok(()) } else { Err(ErrorCode::UnknownTopicOrPartition) }
}

/// Id and epoch that name no leader: the client asks for metadata.
const NO_LEADER: (i32, i32) = (-1, LeaderEpoch::NONE.0);

/// The leader and its epoch, if one of a partition's error codes sends the client elsewhere (KIP-951). It is added to `named`.
pub(super) fn leader_hint<E: Effects>(
    shard: &ShardServices<E>,
    key: PartitionKey,
    codes: &[i16],
    named: &mut BTreeSet<NodeId>,
) -> (i32, i32) {
    if !codes.contains(&ErrorCode::NotLeaderOrFollower.code()) || !shard.replicas.has_lease() {
        return NO_LEADER;
    }
    let image = shard.image();
    image.partition(key).filter(|it| it.leader.0 >= 0 && it.leader != shard.identity.node_id).map_or(
        NO_LEADER,
        |it| {
            named.insert(it.leader);
            (it.leader.0, it.leader_epoch.0)
        },
    )
}

/// Check that the topic of a partition exists, and that the client may read it.
#[cfg_attr(feature = "mutants", track_caller)]
pub(in crate::kafka) fn check_readable<E: Effects>(
    access: &Access<'_, E>,
    image: &MetadataImage,
    key: PartitionKey,
) -> Result<(), ErrorCode> {
    access.named_topic(image, true, ("", key.topic)).map(drop)
}
