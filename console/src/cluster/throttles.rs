//! Removes a throttle when the moves have ended, as `millrace cluster reassign --throttle` does after it has waited for them.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;
use std::sync::{Arc, Mutex};

use client::{Client, cluster};

use crate::shared::lock;
use crate::{Background, Call, Cluster, Result, User, statistics};

/// By user name, the topics that each user has throttled through this node.
#[derive(Default)]
struct Throttles(Mutex<BTreeMap<String, (User, BTreeSet<String>)>>);

/// Throttle topics, and then `start` their moves. The throttle is removed later even if that fails.
pub(super) fn with_throttle(
    call: &Call<'_>,
    topics: &BTreeSet<&str>,
    rate: NonZeroU64,
    start: impl FnOnce(&mut Client) -> client::Result<()>,
) -> Result<()> {
    let (throttles, client) = (call.state::<Throttles>(), &mut call.client()?);
    // The lock keeps the throttle in place until the moves exist.
    let mut throttles = lock(&throttles.0);
    cluster::set_throttled_rate(client, Some(rate.get()))?;
    let (_, throttled) = throttles
        .entry(call.user().name().to_owned())
        .or_insert_with(|| (call.user.clone(), BTreeSet::new()));
    for &topic in topics {
        cluster::set_throttled(client, topic, true)?;
        throttled.insert(topic.to_owned());
    }
    Ok(start(client)?)
}

/// All moves share the rate, so it stays until none is left.
pub(crate) fn remove_finished_throttles(background: &Background<'_>) {
    let throttles = background.state::<Throttles>();
    let Ok(mut throttles) = throttles.0.try_lock() else { return };
    if throttles.is_empty() || statistics::has_moves(background).unwrap_or(true) {
        return;
    }
    throttles.retain(|name, (user, topics)| {
        let as_user = Cluster::new(Arc::clone(&background.console), Some(user.clone()), true);
        let Err(error) = remove(&as_user, topics) else { return false };
        let is_retried = error.status.is_server_error();
        if !is_retried {
            tracing::warn!(user = ?name, %error, "cannot remove the throttle of finished moves");
        }
        is_retried
    });
}

fn remove(as_user: &Cluster, topics: &mut BTreeSet<String>) -> Result<()> {
    let client = &mut as_user.client_of(as_user.node())?;
    cluster::set_throttled_rate(client, None)?;
    while let Some(topic) = topics.first() {
        cluster::set_throttled(client, topic, false)?;
        topics.pop_first();
    }
    Ok(())
}
