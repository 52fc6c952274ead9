//! What only each broker knows about itself: whether it accepts new replicas, and which of its single-copy partitions it cannot open.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use net::protocol::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use security::ClientSecurity;

use super::plan::Key;
use super::seen::ask_topics;
use super::{BROKER, DRAINING};
use crate::{Client, Result};

/// How long all brokers together may take. One that has not answered by then is judged by the cluster's metadata alone.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Brokers that are asked at the same time.
const THREADS_MAX: usize = 32;

const CORDONED: &str = "cordoned.log.dirs";
const LOG_DIRS: &str = "log.dirs";

/// A broker to ask.
#[derive(Debug, Clone)]
pub(super) struct Respondent {
    pub(super) id: i32,
    pub(super) address: String,
    /// The topics of which it holds a partition's only replica.
    pub(super) sole_topics: BTreeSet<String>,
}

/// What a broker says about itself.
#[derive(Debug, Default)]
pub struct Report {
    /// It is in maintenance or being decommissioned.
    pub is_draining: bool,
    /// All its log directories are cordoned.
    pub is_cordoned: bool,
    /// Partitions of which it holds the only replica and cannot serve it.
    pub offline: BTreeSet<Key>,
}

/// Ask the brokers in parallel; return the reports that arrive in time.
pub(super) fn survey(brokers: &[Respondent], security: &Arc<ClientSecurity>) -> BTreeMap<i32, Report> {
    let (sender, receiver) = mpsc::channel();
    for some in brokers.chunks(brokers.len().div_ceil(THREADS_MAX).max(1)).map(<[_]>::to_vec) {
        let (sender, security) = (sender.clone(), Arc::clone(security));
        std::thread::spawn(move || {
            for broker in some {
                let _too_late = ask(&broker, &security).map(|report| sender.send((broker.id, report)));
            }
        });
    }
    drop(sender);
    let deadline = Instant::now() + TIMEOUT;
    std::iter::from_fn(|| receiver.recv_timeout(deadline.saturating_duration_since(Instant::now())).ok())
        .collect()
}

fn ask(broker: &Respondent, security: &Arc<ClientSecurity>) -> Result<Report> {
    let mut client = Client::connect_with(&broker.address, security)?;
    let (name, keys) = (broker.id.to_string(), [DRAINING, CORDONED, LOG_DIRS]);
    let resources = [DescribeConfigsResource {
        resource_type: BROKER,
        resource_name: &name,
        configuration_keys: Some(keys[..].into()),
    }];
    let request = DescribeConfigsRequest { resources: resources[..].into(), ..Default::default() };
    let configs: Vec<_> = client.call(4, &request)?.results.into_iter().flat_map(|it| it.configs).collect();
    let value = |key: &str| configs.iter().find(|it| it.name == key).and_then(|it| it.value.as_deref());
    let mut report = Report {
        is_draining: value(DRAINING) == Some("true"),
        is_cordoned: are_all_cordoned(value(CORDONED).unwrap_or(""), value(LOG_DIRS).unwrap_or("")),
        offline: BTreeSet::new(),
    };
    if !broker.sole_topics.is_empty() {
        for topic in ask_topics(&mut client, Some(&broker.sole_topics))? {
            let name = topic.name.unwrap_or_default();
            let offline =
                topic.partitions.into_iter().filter(|it| it.leader_id < 0 && it.replica_nodes == [broker.id]);
            report.offline.extend(offline.map(|it| (name.clone(), it.partition_index)));
        }
    }
    Ok(report)
}

fn are_all_cordoned(cordoned: &str, log_dirs: &str) -> bool {
    let is_listed = |path: &str| cordoned.split(',').any(|entry| entry.trim() == path.trim());
    !cordoned.is_empty() && (is_listed("*") || log_dirs.split(',').all(is_listed))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_is_cordoned_when_all_its_directories_are() {
        for (cordoned, log_dirs, expected) in
            [("", "", false), ("*", "/a", true), ("/a", "/a,/b", false), ("/b, /a", "/a,/b", true)]
        {
            assert_eq!(are_all_cordoned(cordoned, log_dirs), expected, "{cordoned} of {log_dirs}");
        }
    }
}
