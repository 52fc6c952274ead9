//! A node's list of problems on the admin port: the body of /health/ready, and the metrics.

use std::sync::Arc;
use std::time::Duration;

use client::cluster::{Diagnosis, Kind, Scope, Severity};

use super::cluster_stats::ReplicationStats;
use super::exposition::Exposition;
use super::exposition::Kind::Gauge;
use super::shard_stats::ShardStats;
use crate::logging::Escaped;

/// The answer while the broker is not ready; its log has the reason.
const NOT_READY: &str = "starting or stopping, opening logs, restoring a backup, waiting to join a cluster, refused by the cluster, or waiting for a stalled disk or a full one; see the log\n";

/// A list is renewed every second, unless a shard hangs.
const AGE_MAX: Duration = Duration::from_secs(20);

/// The health of one node.
#[derive(Debug, Clone, Default)]
pub(crate) struct Assessment {
    /// Its own problems and those of its cluster's metadata, most urgent first.
    pub(crate) problems: Vec<Diagnosis>,
    /// It moves its AMQP and MQTT clients to other brokers.
    pub(crate) is_shedding: bool,
    node: i32,
    cannot_write: bool,
    has_several_dirs: bool,
}

impl Assessment {
    /// The problems that the statistics of `node` show.
    pub(crate) fn of_stats(node: i32, shards: &[ShardStats]) -> Self {
        let (new, mut problems) = (|kind| Diagnosis::new(kind, node), Vec::new());
        for dir in shards.iter().flat_map(|stats| &stats.log_dirs) {
            let at = |kind, cause: &str| new(kind).with_cause(&dir.path.display().to_string(), None, cause);
            problems.extend(dir.is_full.then(|| at(Kind::DiskFull, "")));
            problems.extend(dir.failure.as_ref().map(|reason| at(Kind::DiskFailed, reason)));
        }
        for stats in shards.iter().filter(|stats| stats.offline.count > 0) {
            let offline = new(Kind::OfflineReplicas).with_count(stats.offline.count);
            problems.push(stats.offline.some.iter().fold(offline, |offline, line| {
                let (name, reason) = line.split_once(": ").unwrap_or((line, ""));
                offline.with_cause(name, name.rsplit_once('-').map(|(topic, _)| topic), reason)
            }));
        }
        let cluster = shards.iter().find_map(|stats| stats.cluster);
        let sum = |value: fn(&ReplicationStats) -> u64| -> u64 {
            shards.iter().map(|stats| value(&stats.replication)).sum()
        };
        let counts = [
            (Kind::DiskFull, u64::from(shards.iter().any(|stats| stats.storage.disk_full))),
            (Kind::NoController, u64::from(cluster.is_some_and(|it| !it.has_controller))),
            (Kind::Fenced, u64::from(cluster.is_some_and(|it| it.is_fenced))),
            (Kind::OutOfSync, sum(|stats| stats.out_of_sync)),
            (Kind::FollowersOutOfSync, sum(|stats| stats.under_replicated)),
            (Kind::UnderMinIsr, sum(|stats| stats.under_min_isr)),
            (Kind::UncleanableLogs, shards.iter().map(|stats| stats.storage.logs_uncleanable).sum()),
        ];
        problems.extend(
            counts.into_iter().filter(|it| it.1 > 0).map(|(kind, count)| new(kind).with_count(count)),
        );
        Self {
            problems: Diagnosis::merged(problems),
            is_shedding: false,
            node,
            cannot_write: shards.iter().any(|stats| stats.storage.failed),
            has_several_dirs: shards.iter().any(|stats| stats.log_dirs.len() > 1),
        }
    }

    /// The list as it is to be shown this long after it was made.
    pub(super) fn aged(self: Arc<Self>, age: Duration) -> Arc<Self> {
        if age < AGE_MAX {
            return self;
        }
        let cause = format!("for {} s", age.as_secs());
        let stalled = Diagnosis::new(Kind::ShardStalled, self.node).with_cause("", None, &cause);
        let problems = Diagnosis::merged(self.problems.iter().cloned().chain([stalled]));
        Arc::new(Self { problems, ..*self })
    }

    /// The status and body of /health/ready. After `ready` comes a line for each problem that a rolling restart has to wait for.
    pub(super) fn ready(&self, serves: bool) -> (u16, String) {
        if !serves {
            let is_stall = |it: &&Diagnosis| it.known_kind() == Some(Kind::DiskStalled);
            return (503, self.body(NOT_READY, self.problems.iter().filter(is_stall)));
        }
        if self.cannot_write {
            return (503, "the data directory has failed: nothing can be written, see the log\n".to_owned());
        }
        (200, self.body("ready\n", self.problems.iter()))
    }

    fn body<'a>(&self, first: &str, problems: impl Iterator<Item = &'a Diagnosis>) -> String {
        let lines = problems.flat_map(|problem| self.lines(problem));
        let lines = lines.map(|line| format!("{}\n", Escaped(line.replace('\n', " "))));
        std::iter::once(first.to_owned()).chain(lines).collect()
    }

    /// The status and body of /health/accepting, which tells load balancers whether to send new clients.
    pub(super) fn accepting(&self, serves: bool) -> (u16, String) {
        match self.ready(serves) {
            (200, _) if self.is_shedding => (503, "draining\n".to_owned()),
            (200, _) => (200, "accepting\n".to_owned()),
            not_ready => not_ready,
        }
    }

    /// Scripts match these texts.
    fn lines(&self, problem: &Diagnosis) -> Vec<String> {
        let Some(kind) = problem.known_kind() else { return Vec::new() };
        let (causes, count) = (problem.causes.iter(), problem.count);
        let line = match kind {
            Kind::DiskFull if self.has_several_dirs && causes.len() > 0 => {
                let line = |path| format!("degraded: {path} is low on free space; writes to it are refused");
                return causes.map(|it| line(&it.subject)).collect();
            }
            Kind::DiskFailed => {
                let line = |path, cause| format!("degraded: the log directory {path} is offline: {cause}");
                return causes.map(|it| line(&it.subject, &it.cause)).collect();
            }
            Kind::OfflineReplicas => {
                let named = causes.map(|it| format!("offline: {}: {}", it.subject, it.cause));
                return std::iter::once(format!("degraded: offline partitions: {count}"))
                    .chain(named)
                    .collect();
            }
            Kind::DiskFull => "the disk is low on free space; writes are refused".to_owned(),
            Kind::NoController => {
                "the cluster has no active controller; topics and settings cannot be changed".to_owned()
            }
            Kind::Fenced => "this broker is fenced and leads no replicated partitions".to_owned(),
            Kind::OutOfSync => format!("out-of-sync replicas on this broker: {count}"),
            Kind::FollowersOutOfSync => format!("under-replicated partitions led by this broker: {count}"),
            Kind::UnderMinIsr => {
                format!("partitions led by this broker that are below min.insync.replicas: {count}")
            }
            Kind::StoresLoading => format!("queue stores that are loading: {count}"),
            Kind::PublishersBlocked => format!("queue stores that block publishers: {count}"),
            _ if kind.scope() == Scope::Degraded => {
                let named = problem.cause_lines().into_iter().map(|line| format!("{}: {line}", kind.code()));
                return std::iter::once(format!("degraded: {}: {count}", kind.what())).chain(named).collect();
            }
            _ => return Vec::new(),
        };
        vec![format!("degraded: {line}")]
    }

    /// The body of /health/problems.
    pub(super) fn to_json(&self, serves: bool) -> String {
        let json = serde_json::json!({"healthy": self.is_healthy(serves), "problems": self.problems});
        crate::logging::escape_json(&format!("{json:#}\n")).into_owned()
    }

    fn is_healthy(&self, serves: bool) -> bool {
        serves
            && !self.cannot_write
            && self.problems.iter().all(|problem| problem.severity == Severity::Notice)
    }

    /// The metrics. Every kind has a series, so that an alert can tell a problem that has ended from a broker that is gone.
    pub(super) fn render(&self, serves: bool) -> String {
        let mut out = Exposition::default();
        out.family(
            "millrace_healthy",
            Gauge,
            "Whether this node is ready and knows of no problem other than notices.",
        );
        out.sample("millrace_healthy", &[], u8::from(self.is_healthy(serves)));
        out.family(
            "millrace_accepting",
            Gauge,
            "Whether load balancers should send new clients to this broker.",
        );
        out.sample("millrace_accepting", &[], u8::from(self.accepting(serves).0 == 200));
        let help = "The partitions, directories or other subjects that have this kind of problem.";
        out.family("millrace_problems", Gauge, help);
        for kind in Kind::ALL {
            let count = self.problems.iter().find(|it| it.kind == kind.code()).map_or(0, |it| it.count);
            let scope =
                if matches!(kind.scope(), Scope::Metadata | Scope::Cluster) { "cluster" } else { "node" };
            let (code, severity) = (kind.code(), kind.severity().name());
            out.sample(
                "millrace_problems",
                &[("kind", &code), ("severity", &severity), ("scope", &scope)],
                count,
            );
        }
        out.finish()
    }
}

#[cfg(test)]
mod tests {
    use storage::LogDirStats;

    use super::super::cluster_stats::ClusterStats;
    use super::super::shard_stats::OfflineStats;
    use super::*;

    fn ready(serves: bool, shards: &[ShardStats]) -> (u16, String) {
        Assessment::of_stats(1, shards).ready(serves)
    }

    #[test]
    fn only_what_a_broker_lacks_holds_up_a_rolling_restart() {
        let with = |kind| Assessment { problems: vec![Diagnosis::new(kind, 1)], ..Assessment::default() };
        for kind in
            [Kind::NoFailureTolerance, Kind::CertificateExpiring, Kind::TargetMissing, Kind::ScrubOverdue]
        {
            assert_eq!(with(kind).ready(true), (200, "ready\n".to_owned()));
            assert!(with(kind).render(true).contains("\nmillrace_healthy 0\n"));
        }
        assert!(with(Kind::FeatureLevelHeld).render(true).contains("\nmillrace_healthy 1\n"));
        let old = Diagnosis::new(Kind::RolledBack, 1).with_cause("t-0", None, "a\nb\x1b");
        let (status, body) = Assessment { problems: vec![old], ..Assessment::default() }.ready(true);
        let lines = "ready\ndegraded: data that went back in time: 1\nrolled_back: broker 1: t-0: a b\\x1b\n";
        assert_eq!((status, &*body), (200, lines));
    }

    #[test]
    fn a_broker_that_is_not_ready_names_its_stalled_disk() {
        let problems = vec![
            Diagnosis::new(Kind::DiskStalled, 1).with_cause("/d", None, "late"),
            Diagnosis::new(Kind::Fenced, 1),
        ];
        let body = format!("{NOT_READY}degraded: a stalled disk: 1\ndisk_stalled: broker 1: /d: late\n");
        assert_eq!(Assessment { problems, ..Assessment::default() }.ready(false), (503, body));
    }

    #[test]
    fn a_list_that_is_not_renewed_is_a_problem() {
        let is_healthy = |age| Arc::new(Assessment::default()).aged(age).is_healthy(true);
        assert_eq!([AGE_MAX / 2, AGE_MAX].map(is_healthy), [true, false]);
    }

    #[test]
    fn a_draining_broker_is_ready_but_wants_no_new_clients() {
        let draining = Assessment { is_shedding: true, ..Assessment::default() };
        assert_eq!((draining.ready(true), draining.accepting(true).0), ((200, "ready\n".to_owned()), 503));
        assert_eq!([true, false].map(|serves| Assessment::default().accepting(serves).0), [200, 503]);
    }

    #[test]
    fn the_manual_and_the_alerts_know_every_kind() {
        let page = include_str!("../../../docs/reference/problems.md");
        for kind in Kind::ALL {
            let row = format!("| `{}` | {} |", kind.code(), kind.severity().name());
            assert_eq!(page.matches(&row).count(), 1, "{row}");
        }
        let alerts = include_str!("../../../docs/monitoring/alerts.yml");
        let matchers =
            ["kind=\"", "kind=~\"", "kind!~\""].into_iter().flat_map(|it| alerts.split(it).skip(1));
        let codes = Vec::from_iter(matchers.flat_map(|rest| rest.split('"').next().unwrap().split('|')));
        assert!(codes.len() > 8 && codes.iter().all(|code| Kind::from_code(code).is_some()), "{codes:?}");
    }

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
        let lines = "ready\ndegraded: the log directory /b is offline: EIO\n\
                     degraded: /c is low on free space; writes to it are refused\n";
        assert_eq!(ready(true, &shards), (200, lines.to_owned()));
    }
}
