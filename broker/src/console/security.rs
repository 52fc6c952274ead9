//! Answers the console's questions about this node's certificates, configured users, denials and audit log.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use ::console::security::{AuditSearch, Certificate, Denial, Question};
use ::console::{Error, Result};
use ::security::AuditLog;
use ::security::acl::{CLUSTER, Operation, ResourceType};
use bytes::Bytes;
use runtime::{Clock, Effects};

use super::{Asker, decode, encode, off_shard};
use crate::access::{Denied, Resource};
use crate::config::Security;
use crate::shard::services::ShardServices;

const THE_CLUSTER: Resource<'static> = (ResourceType::Cluster, CLUSTER);
const SEARCHES_MAX: usize = 4;
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Searches of the audit log in progress.
static SEARCHES: AtomicUsize = AtomicUsize::new(0);

pub(super) async fn answer<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    asker: &Asker,
    question: Bytes,
) -> Result<Vec<u8>> {
    let (question, security) = (decode::<Question>(&question)?, Arc::clone(&shard.current.guard.security));
    if let Some(operation) = question.needs() {
        asker.require(shard, operation, THE_CLUSTER)?;
    }
    match question {
        Question::Certificates => off_shard(shard, move || certificates(&security)).await,
        Question::ConfiguredUsers => configured_users(&security),
        Question::Denials => {
            let all = shard.call_all(|shard| async move { shard.current.guard.recent_denials() }).await;
            let sees_all = asker.may(shard, Operation::Alter, THE_CLUSTER);
            // A user's own denial can name a topic that it did not ask for and may not see.
            let is_visible = |it: &Denied| {
                let resource = (it.resource_type, &*it.name);
                asker.client().is_some_and(|client| *client.principal == it.principal)
                    && (resource == THE_CLUSTER || asker.may(shard, Operation::Describe, resource))
            };
            let chosen = Vec::from_iter(all.into_iter().flatten().filter(|it| sees_all || is_visible(&it.1)));
            off_shard(shard, move || denials(&chosen)).await
        }
        Question::Audit(search) => {
            let Some(log) = security.audit.clone() else { return encode(&()) };
            let node = shard.identity.node_id.0;
            // A thread that the shard started would inherit its core.
            let thread = off_shard(shard, move || start_search(search, node, log)).await?;
            while !thread.is_finished() {
                shard.effects.clock().sleep(POLL_INTERVAL).await;
            }
            thread.join().map_err(|_| Error::internal("the search of the audit log failed"))?
        }
    }
}

fn certificates(security: &Security) -> Result<Vec<u8>> {
    let mut all = Vec::new();
    for (name, listener) in &security.listeners {
        if let Some(tls) = &listener.server.tls {
            all.extend(tls.certificates().iter().map(|it| Certificate::new(name, it)));
        }
    }
    encode(&all)
}

fn configured_users(security: &Security) -> Result<Vec<u8>> {
    let plain = security.client_logins().into_iter().flat_map(|it| it.plain_users());
    encode(&BTreeSet::from_iter(plain.chain(security.default_user.as_ref().map(|it| it.name()))))
}

fn denials(all: &[(i64, Denied)]) -> Result<Vec<u8>> {
    encode(&Vec::from_iter(all.iter().map(|(time_ms, it)| (time_ms, Denial::new(it.action())))))
}

/// The search has a thread of its own, because the worker threads must not wait for a disk.
fn start_search(search: AuditSearch, node: i32, log: Arc<AuditLog>) -> Result<JoinHandle<Result<Vec<u8>>>> {
    let release = || SEARCHES.fetch_sub(1, Ordering::Relaxed);
    let run = move || {
        let found = search.run(node, &log).and_then(|matches| encode(&matches));
        release();
        found
    };
    let has_slot = SEARCHES.fetch_add(1, Ordering::Relaxed) < SEARCHES_MAX;
    let thread = has_slot.then(|| std::thread::Builder::new().name("audit-search".into()).spawn(run).ok());
    thread.flatten().ok_or_else(|| {
        release();
        Error::unavailable("too many searches of the audit log are running; try again")
    })
}
