//! What /health/ready says. A pure function of the statistics.

use std::collections::{BTreeMap, BTreeSet};

use super::cluster_stats::ReplicationStats;
use super::shard_stats::ShardStats;

/// The answer while the broker is not ready; its log has the reason.
const NOT_READY: &str = "starting or stopping, opening logs, waiting to join a cluster, refused by the cluster, or waiting for a stalled disk; see the log\n";

/// Whether clients should be sent here, as a status of HTTP, and what keeps the broker from being whole, a line each.
pub(super) fn ready(serves: bool, shards: &[ShardStats]) -> (u16, String) {
    if !serves {
        return (503, NOT_READY.to_owned());
    }
    if shards.iter().any(|stats| stats.storage.failed) {
        return (503, "the data directory has failed: nothing can be written, see the log\n".to_owned());
    }
    let mut body = "ready\n".to_owned();
    let log_dirs = || shards.iter().flat_map(|stats| &stats.log_dirs);
    let full: BTreeSet<_> = log_dirs().filter(|dir| dir.is_full).map(|dir| &dir.path).collect();
    let failed = log_dirs().filter_map(|dir| Some((&dir.path, dir.failure.as_ref()?)));
    let failed: BTreeMap<_, _> = failed.collect();
    // Of one directory among several its name is told.
    let are_several = shards.iter().any(|stats| stats.log_dirs.len() > 1);
    if are_several {
        for path in full {
            let path = path.display();
            body.push_str(&format!("degraded: {path} is low on free space; writes to it are refused\n"));
        }
        for (path, reason) in failed {
            let (path, reason) = (path.display(), reason.replace('\n', " "));
            body.push_str(&format!("degraded: the log directory {path} is offline: {reason}\n"));
        }
    } else if shards.iter().any(|stats| stats.storage.disk_full) {
        body.push_str("degraded: the disk is low on free space; writes are refused\n");
    }
    for stats in shards.iter().filter(|stats| stats.offline.count > 0) {
        body.push_str(&format!("degraded: offline partitions: {}\n", stats.offline.count));
        for partition in &stats.offline.some {
            body.push_str(&format!("offline: {}\n", partition.replace('\n', " ")));
        }
    }
    tell_cluster(&mut body, shards);
    (200, body)
}

/// What this broker does not do, or not have, of what the cluster has given it.
fn tell_cluster(body: &mut String, shards: &[ShardStats]) {
    let cluster = shards.iter().find_map(|stats| stats.cluster);
    if cluster.is_some_and(|cluster| !cluster.has_controller) {
        body.push_str(
            "degraded: the cluster has no active controller; topics and settings cannot be changed\n",
        );
    }
    if cluster.is_some_and(|cluster| cluster.is_fenced) {
        body.push_str("degraded: this broker is fenced and leads no replicated partitions\n");
    }
    let sum = |value: fn(&ReplicationStats) -> u64| -> u64 {
        shards.iter().map(|stats| value(&stats.replication)).sum()
    };
    for (what, count) in [
        ("out-of-sync replicas on this broker", sum(|stats| stats.out_of_sync)),
        ("under-replicated partitions led by this broker", sum(|stats| stats.under_replicated)),
        (
            "partitions led by this broker that are below min.insync.replicas",
            sum(|stats| stats.under_min_isr),
        ),
    ] {
        if count > 0 {
            body.push_str(&format!("degraded: {what}: {count}\n"));
        }
    }
}

#[cfg(test)]
mod tests {
    use storage::LogDirStats;

    use super::super::cluster_stats::ClusterStats;
    use super::super::shard_stats::OfflineStats;
    use super::*;

    #[test]
    fn what_is_wrong_is_told() {
        let mut shards = vec![ShardStats::default(), ShardStats::default()];
        assert_eq!(ready(false, &shards).0, 503);
        assert_eq!(ready(true, &shards), (200, "ready\n".to_owned()));
        shards[0].offline = OfflineStats { count: 12, some: vec!["t-3: gone\nreally".to_owned()] };
        shards[1].storage.disk_full = true;
        let (status, body) = ready(true, &shards);
        assert_eq!(status, 200);
        let lines: Vec<&str> = body.lines().collect();
        assert_eq!(lines[0], "ready");
        assert_eq!(lines[2..], ["degraded: offline partitions: 12", "offline: t-3: gone really"]);
        shards[1].storage.failed = true;
        assert_eq!(ready(true, &shards).0, 503, "a start would have refused that directory");
        assert_eq!(ready(false, &shards).1, NOT_READY);
    }

    #[test]
    fn what_the_cluster_lacks_of_it_is_told() {
        let whole = ClusterStats { has_controller: true, ..ClusterStats::default() };
        let mut shards =
            vec![ShardStats { cluster: Some(whole), ..ShardStats::default() }, ShardStats::default()];
        assert_eq!(ready(true, &shards), (200, "ready\n".to_owned()));
        shards[0].replication.out_of_sync = 2;
        shards[1].replication.out_of_sync = 1;
        shards[0].cluster = Some(ClusterStats { is_fenced: true, ..ClusterStats::default() });
        let (status, body) = ready(true, &shards);
        assert_eq!(status, 200, "clients are served");
        let lines: Vec<&str> = body.lines().skip(1).collect();
        assert!(lines[0].contains("no active controller") && lines[1].contains("fenced"), "{body}");
        assert_eq!(lines[2..], ["degraded: out-of-sync replicas on this broker: 3"]);
    }

    #[test]
    fn one_of_several_directories_is_named() {
        let dir = |path: &str| LogDirStats { path: path.into(), ..LogDirStats::default() };
        let mut shards = vec![ShardStats::default(), ShardStats::default()];
        shards.iter_mut().for_each(|stats| stats.log_dirs = vec![dir("/a"), dir("/b"), dir("/c")]);
        assert_eq!(ready(true, &shards), (200, "ready\n".to_owned()));
        shards.iter_mut().for_each(|stats| stats.log_dirs[1].failure = Some("EIO".to_owned()));
        shards[1].log_dirs[2].is_full = true;
        shards[1].storage.disk_full = true;
        let lines = "ready\ndegraded: /c is low on free space; writes to it are refused\n\
                     degraded: the log directory /b is offline: EIO\n";
        assert_eq!(ready(true, &shards), (200, lines.to_owned()));
    }
}
