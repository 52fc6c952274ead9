//! Enforces the limits of virtual hosts and users on connections and channels, over the whole cluster.
//!
//! Each shard counts its own. A client that has a limit first records a claim, and then sums the counts and claims of all brokers.
//! So of two concurrent clients at least one sees the other, and the limit holds among the brokers that respond.
//! A client without a limit asks no other shard.

mod tally;

use std::rc::Rc;
use std::time::Duration;

use ::topology::{RoutingTable, VhostLimit};
use bytes::Bytes;
use futures_util::future::{LocalBoxFuture, join, join_all};
use model::NodeId;
use runtime::{Clock, Effects};
use security::UserLimit;

pub(crate) use self::tally::Share;
use self::tally::{Stage, Subject, Tallies};
use super::pipes::{self, Place, Service};
use crate::shard::services::ShardServices;
use crate::transport::IN_PROCESS;

/// The clients of a broker that takes longer are not counted.
const COUNT_TIMEOUT: Duration = Duration::from_millis(500);
/// While more clients claim the last places than there are, each retries after a random pause of up to this long.
const PAUSES_MS_MAX: [u64; 7] = [10, 40, 160, 500, 1000, 1000, 0];

/// The numbers of those admitted and of claims.
type Counts = [u64; 2];

/// Counts a connection for its virtual host and its user, until it is dropped.
pub(crate) struct Admission {
    _shares: [Share; 2],
}

/// Returns `None` for a relay's connection, which is neither limited nor counted. The error is RabbitMQ's text for the client.
pub(crate) async fn admit_connection<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    table: Rc<RoutingTable>,
    listener: &str,
    vhost: &str,
    user: &str,
) -> Result<Option<Admission>, String> {
    if listener == IN_PROCESS {
        return Ok(None);
    }
    let vhost_limit = table.vhost(vhost).and_then(|it| it.limit(VhostLimit::Connections));
    drop(table);
    // The user comes first, so that one over its limit takes no places from the others in the virtual host.
    let limit = user_limit(shard, user, UserLimit::Connections);
    let of_user = admit(shard, Subject::UserConnections(user.into()), limit).await.map_err(|limit| {
        format!("connection refused for user '{user}': user connection limit ({limit}) is reached")
    })?;
    let of_vhost =
        admit(shard, Subject::VhostConnections(vhost.into()), vhost_limit).await.map_err(|limit| {
            format!(
                "access to vhost '{vhost}' refused for user '{user}': connection limit ({limit}) is reached"
            )
        })?;
    Ok(Some(Admission { _shares: [of_user, of_vhost] }))
}

/// A connection's share of its user's channels, which starts at 0.
pub(crate) fn channel_share<E: Effects>(shard: &ShardServices<E>, user: &str) -> Share {
    shard.extension(Tallies::default).add(&Subject::UserChannels(user.into()), Stage::Admitted, 0)
}

/// The caller must add the channel to its [`channel_share`] before it yields.
pub(crate) async fn admit_channel<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    user: &str,
    limit: u64,
) -> Result<(), String> {
    admit(shard, Subject::UserChannels(user.into()), Some(limit)).await.map(drop).map_err(|limit| {
        format!("number of channels opened for user '{user}' has reached the maximum allowed user limit of ({limit})")
    })
}

pub(crate) fn user_limit<E: Effects>(shard: &ShardServices<E>, user: &str, limit: UserLimit) -> Option<u64> {
    shard.image().access().users.account(user)?.limit(limit)
}

/// The error is the limit that is reached.
async fn admit<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    subject: Subject,
    limit: Option<u64>,
) -> Result<Share, u64> {
    let tallies = shard.extension(Tallies::default);
    let Some(limit) = limit else { return Ok(tallies.add(&subject, Stage::Admitted, 1)) };
    for pause_ms_max in PAUSES_MS_MAX {
        let claim = tallies.add(&subject, Stage::Claimed, 1);
        let [admitted, claimed] = Box::pin(count_in_cluster(shard, &subject)).await;
        drop(claim);
        if admitted >= limit {
            break;
        }
        if claimed <= limit - admitted {
            return Ok(tallies.add(&subject, Stage::Admitted, 1));
        }
        let pause = Duration::from_millis(shard.effects.random() % (pause_ms_max + 1));
        shard.effects.clock().sleep(pause).await;
    }
    Err(limit)
}

async fn count_in_cluster<E: Effects>(shard: &Rc<ShardServices<E>>, subject: &Subject) -> Counts {
    let (image, request) = (shard.image(), Bytes::from(postcard::to_vec(subject).unwrap_or_default()));
    let others = image.brokers().filter(|it| !it.is_fenced && it.id != shard.identity.node_id);
    let calls = others
        .map(|it| pipes::call(shard, Place::Broker(it.id), Service::Limits, request.clone(), COUNT_TIMEOUT));
    let (own, answers) = join(count_in_broker(shard, subject.clone()), join_all(calls)).await;
    answers.into_iter().filter_map(|answer| postcard::from_bytes(&answer.ok()?).ok()).fold(own, add)
}

async fn count_in_broker<E: Effects>(shard: &Rc<ShardServices<E>>, subject: Subject) -> Counts {
    let counts = shard.call_all(move |shard| async move {
        [Stage::Admitted, Stage::Claimed]
            .map(|stage| shard.extension(Tallies::default).count(&subject, stage))
    });
    counts.await.into_iter().fold([0, 0], add)
}

const fn add(left: Counts, right: Counts) -> Counts {
    [left[0].saturating_add(right[0]), left[1].saturating_add(right[1])]
}

pub(crate) fn answer_peer<E: Effects>(
    shard: Rc<ShardServices<E>>,
    _: NodeId,
    request: Bytes,
) -> LocalBoxFuture<'static, Bytes> {
    Box::pin(async move {
        let Ok(subject) = postcard::from_bytes(&request) else { return Bytes::new() };
        postcard::to_vec(&count_in_broker(&shard, subject).await).unwrap_or_default().into()
    })
}
