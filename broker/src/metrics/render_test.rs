//! Proves that /metrics is well-formed Prometheus text and says what the statistics say.

use std::time::Duration;

use super::super::cluster_stats::ReplicationStats;
use super::super::grammar;
use super::super::latency_histogram::LatencyHistogram;
use super::super::shard_stats::{ApiStats, ErrorStats, PartitionStats, TopicStats};
use super::*;

fn shard(shard: usize) -> ShardStats {
    let mut stats = ShardStats { shard, connections: 7, connections_refused: 2, ..ShardStats::default() };
    let mut latency = LatencyHistogram::default();
    latency.record(Duration::from_micros(100));
    latency.record(Duration::from_millis(3));
    stats.requests.push(ApiStats { api: "Produce", latency });
    stats.errors.push(ErrorStats { api: "Fetch", error: "OFFSET_OUT_OF_RANGE", count: 4 });
    stats.throttle_times.push(("producer_byte_rate", Duration::from_millis(1500)));
    for bytes in [1, 4096, 1 << 39] {
        stats.storage.commit_write_bytes.record(bytes);
        stats.storage.commit_write_ns.record(bytes);
        stats.storage.commit_group_logs.record(bytes);
    }
    stats.offline.count = 3;
    stats.log_dirs = ["/a", "/b"].map(log_dir).into();
    stats.log_dirs[1].failure = (shard == 1).then(|| "EIO".to_owned());
    stats.executor.stall_max = Duration::from_millis(2);
    stats.topics.push(TopicStats {
        topic: "a\"b\\c\nd".to_owned(),
        partitions: 1,
        log_bytes: 10,
        produced_bytes: 4,
        fetched_bytes: 5,
    });
    let lag = FollowerStats { records: 5, bytes: 50, behind: Duration::from_millis(1500) };
    stats.replication =
        ReplicationStats { under_replicated: 2, followers: [(3, lag)].into(), ..ReplicationStats::default() };
    stats.cluster =
        (shard == 0).then_some(ClusterStats { is_controller: true, term: 4, ..ClusterStats::default() });
    let (group, read) = (format!("g{shard}").into(), model::TopicPartition::new("t", model::PartitionId(0)));
    stats.lags = [GroupLag { group, partition: read, offsets: 8, age: Duration::from_secs(2) }].into();
    let labels = ["client_id", "metric"].map(|name| (name.to_owned(), format!("n{shard}"))).into();
    stats.clients = vec![[crate::metrics::Sample { labels, value: 1.0 }].into()];
    stats.partitions_max = 3;
    let number = i32::try_from(shard).unwrap();
    stats.partitions = [number, number + 2].map(partition).into();
    stats
}

fn log_dir(path: &str) -> LogDirStats {
    LogDirStats { path: path.into(), logs: 2, available_bytes: 7, total_bytes: 9, ..LogDirStats::default() }
}

fn partition(partition: i32) -> PartitionStats {
    PartitionStats { topic: "t".into(), partition, shard: 4, log_start: 1, high_watermark: 2, log_end: 3 }
}

#[test]
fn the_text_is_well_formed() {
    let process = whole_process();
    for shards in [vec![], vec![ShardStats::default()], vec![shard(0), shard(1)]] {
        let text = render_metrics("0.1\"0", true, process, &shards);
        assert_eq!(grammar::check(&text), Ok(()), "{text}");
    }
}

#[test]
fn the_samples_are_there() {
    let text = render_metrics("0.1.0", false, ProcessStats::default(), &[shard(0), shard(1)]);
    for line in [
        "millrace_build_info{version=\"0.1.0\"} 1",
        "millrace_ready 0",
        "millrace_offline_partitions 6",
        "millrace_shards 2",
        "millrace_connections{shard=\"1\"} 7",
        "millrace_connections_refused_total{shard=\"1\"} 2",
        "millrace_request_seconds_bucket{api=\"Produce\",le=\"0.000064\"} 0",
        "millrace_request_seconds_bucket{api=\"Produce\",le=\"0.000128\"} 2",
        "millrace_request_seconds_bucket{api=\"Produce\",le=\"0.004096\"} 4",
        "millrace_request_seconds_count{api=\"Produce\"} 4",
        "millrace_request_seconds_sum{api=\"Produce\"} 0.0062",
        "millrace_request_errors_total{api=\"Fetch\",error=\"OFFSET_OUT_OF_RANGE\"} 8",
        "millrace_commit_write_bytes_bucket{le=\"4095\"} 2",
        "millrace_commit_write_bytes_bucket{le=\"8191\"} 4",
        "millrace_commit_write_bytes_bucket{le=\"67108863\"} 4",
        "millrace_commit_write_bytes_bucket{le=\"+Inf\"} 6",
        "millrace_stall_seconds_max{shard=\"0\"} 0.002",
        "millrace_log_dir_failed{shard=\"1\"} 1",
        "millrace_under_replicated_partitions 4",
        "millrace_active_controller 1",
        "millrace_quorum_term 4",
        "millrace_follower_lag_records{follower=\"3\"} 10",
        "millrace_follower_lag_seconds{follower=\"3\"} 1.5",
        "millrace_log_dir_offline{directory=\"/a\"} 0",
        "millrace_log_dir_offline{directory=\"/b\"} 1",
        "millrace_log_dir_logs{directory=\"/b\"} 4",
        "millrace_log_dir_available_bytes{directory=\"/a\"} 7",
        "millrace_topic_log_bytes{topic=\"a\\\"b\\\\c\\nd\"} 20",
        "millrace_topic_partitions{topic=\"a\\\"b\\\\c\\nd\"} 2",
        "millrace_topic_produced_bytes_total{topic=\"a\\\"b\\\\c\\nd\"} 8",
        "millrace_topic_fetched_bytes_total{topic=\"a\\\"b\\\\c\\nd\"} 10",
        "millrace_topics_omitted 0",
        "millrace_partition_shard{topic=\"t\",partition=\"0\"} 4",
        "millrace_partition_log_start_offset{topic=\"t\",partition=\"0\"} 1",
        "millrace_partition_high_watermark{topic=\"t\",partition=\"1\"} 2",
        "millrace_partition_log_end_offset{topic=\"t\",partition=\"2\"} 3",
    ] {
        assert!(text.lines().any(|found| found == line), "{line} is not in\n{text}");
    }
    assert!(!text.contains("partition=\"3\""), "three partitions are asked for");
}

#[test]
fn topics_are_bounded_and_the_first_stay() {
    let mut stats = ShardStats { topics_omitted: 3, ..ShardStats::default() };
    for index in (0..TOPICS_MAX + 3).rev() {
        stats.topics.push(TopicStats { topic: format!("t{index:04}"), ..TopicStats::default() });
    }
    let text = render_metrics("0.1.0", true, ProcessStats::default(), &[stats]);
    assert_eq!(grammar::check(&text), Ok(()));
    assert!(text.contains("millrace_topics_omitted 3\n"));
    assert_eq!(text.matches("millrace_topic_log_bytes{").count(), TOPICS_MAX);
    assert!(!text.contains("{topic=\"t1000\"}") && text.contains("{topic=\"t0999\"}"));
}

fn whole_process() -> ProcessStats {
    ProcessStats {
        resident_bytes: Some(1),
        open_descriptors: Some(2),
        cpu_seconds: Some(0.5),
        start_time_seconds: Some(1.7e9),
        log_lines_dropped: 3,
    }
}

/// Every family that can be there, as a line of the table in docs/reference/metrics.md.
fn families() -> Vec<String> {
    let issued = security::Authority::new("ca", 1).unwrap().own;
    let settings = [
        ("listeners", "SSL://:1"),
        ("ssl.keystore.key", &issued.key),
        ("ssl.keystore.certificate.chain", &issued.certificate),
    ];
    let config = crate::config::BrokerConfig::from_static(
        settings.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
    )
    .unwrap();
    let text = render_page(
        "0.1.0",
        true,
        whole_process(),
        &[shard(0)],
        &[ShardExtras::default()],
        config.security(),
    );
    let feeds = crate::metrics::FeedMetrics { topics: [Default::default()].into(), ..Default::default() };
    let relays = [((relay::Kind::Shovel, "/".into(), "s".into()), Default::default())].into();
    let queues = crate::metrics::QueueMetrics {
        named: [Default::default()].into(),
        feeds,
        relays,
        ..Default::default()
    };
    let text = text + &crate::metrics::queues::render(&[queues]);
    let text = text + &crate::metrics::balancer::render(&Default::default());
    let text = text + &crate::metrics::links::render(&[Default::default()]);
    let tiers = crate::metrics::tiers::TierStats { backup_age_ms: Some(0), ..Default::default() };
    let text = text + &crate::metrics::tiers::render(&[tiers], &Default::default(), &Default::default());
    let text = text + &crate::metrics::Assessment::default().render(true);
    let mut rows = Vec::new();
    let mut help = "";
    for line in text.lines() {
        if let Some(rest) = line.strip_prefix("# HELP ") {
            help = rest.split_once(' ').unwrap().1;
        } else if let Some(rest) = line.strip_prefix("# TYPE ") {
            let (name, kind) = rest.split_once(' ').unwrap();
            let sample = text.lines().skip_while(|other| *other != line).nth(1).unwrap();
            assert!(sample.starts_with(name), "{name} has no sample");
            let labels = sample.split_once('{').map_or("", |(_, rest)| rest.split_once('}').unwrap().0);
            let labels =
                labels.split("\",").filter_map(|label| label.split_once('=').map(|(label, _)| label));
            let labels: Vec<&str> = labels.filter(|label| *label != "le").collect();
            rows.push(format!("| `{name}` | {kind} | {} | {help} |", labels.join(", ")));
        }
    }
    rows
}

#[test]
fn the_page_lists_every_metric() {
    let page = include_str!("../../../docs/reference/metrics.md");
    let listed: Vec<&str> = page.lines().filter(|line| line.starts_with("| `")).collect();
    let families = families();
    assert_eq!(listed, families, "the table should be:\n{}\n", families.join("\n"));
}

#[test]
fn alerts_and_dashboard_name_only_what_there_is() {
    let families = families();
    let names: Vec<&str> = families.iter().map(|row| row.split('`').nth(1).unwrap()).collect();
    for (file, text) in [
        ("alerts.yml", include_str!("../../../docs/monitoring/alerts.yml")),
        ("dashboard.json", include_str!("../../../docs/monitoring/dashboard.json")),
    ] {
        let mut named = 0;
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        for word in words.filter(|word| word.starts_with("millrace_") || word.starts_with("process_")) {
            let family = ["_bucket", "_sum", "_count"].iter().find_map(|end| word.strip_suffix(end));
            let known = names.contains(&word) || family.is_some_and(|family| names.contains(&family));
            assert!(known, "{file} names {word}");
            named += 1;
        }
        assert!(named > 8, "{file} names {named} metrics");
    }
}

#[test]
fn every_alert_is_explained() {
    let alerts = include_str!("../../../docs/monitoring/alerts.yml");
    let operations = include_str!("../../../docs/operations/troubleshooting.md");
    let names: Vec<&str> = alerts.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")).collect();
    assert!(names.len() > 8, "{names:?}");
    for name in names {
        assert_eq!(operations.matches(&format!("| **{name}**: ")).count(), 1, "{name}");
    }
}

#[test]
fn series_hardly_grow_with_shards() {
    let series = |shards: usize| {
        // Groups and clients are as many however many shards have them.
        let bare = |index| ShardStats { lags: Default::default(), clients: Vec::new(), ..shard(index) };
        let shards: Vec<ShardStats> = (0..shards).map(bare).collect();
        let text = render_metrics("0.1.0", true, whole_process(), &shards);
        text.lines().filter(|line| !line.starts_with('#')).count()
    };
    let per_shard = series(2) - series(1);
    assert!(per_shard <= 50, "{per_shard} series for each shard");
}
