//! Reports a broker's load to the balancer, and applies the copy rate that comes back. Runs on shard 0.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use balancer::{BrokerSample, Key, LatencyWatch, Mode, Move, Report};
use net::protocol::ApiKey;
use replication::link::{decode, encode};
use runtime::{Clock, Effects, Monotonic, yield_now};

use crate::controller::Controller;
use crate::controller::balancing::{is_supported, stored_moves};
use crate::metrics::LatencyHistogram;
use crate::shard::services::ShardServices;

/// Partitions in one report.
const SAMPLES_MAX: usize = 2_048;

struct Reporter<E: Effects> {
    shard: Rc<ShardServices<E>>,
    controller: Rc<Controller<E>>,
    sampled_at: Option<Monotonic>,
    replicas: usize,
    latency: LatencyWatch,
    /// The latencies of Produce requests up to the last p99.
    latencies: LatencyHistogram,
}

/// Report until the broker stops. A single broker reports nothing.
pub(super) async fn report_load<E: Effects>(shard: Rc<ShardServices<E>>, controller: Rc<Controller<E>>) {
    let (latency, latencies) = Default::default();
    let mut reporter = Reporter { shard, controller, sampled_at: None, replicas: 0, latency, latencies };
    while reporter.controller.others().await.is_ok() && !reporter.shard.stopping() {
        reporter.tick().await;
        let pause = Duration::from_millis(reporter.shard.config().balancer.progress_interval_ms());
        reporter.shard.effects.clock().sleep(pause).await;
    }
}

impl<E: Effects> Reporter<E> {
    async fn tick(&mut self) {
        let (config, image, node) = (self.shard.config(), self.shard.image(), self.shard.identity.node_id);
        let is_active = image.broker(node).is_some_and(|it| it.is_active());
        if config.balancer.mode == Mode::Off || !is_active || !is_supported(&image) {
            self.sampled_at = None;
            return;
        }
        let mut moves = stored_moves(&image);
        let is_copying = !moves.is_empty();
        moves.retain(|it| it.from.contains(&node) || it.to.contains(&node));
        let interval = Duration::from_millis(config.balancer.report_interval_ms(self.replicas));
        let is_due = self.sampled_at.is_none_or(|at| self.shard.effects.clock().now() >= at + interval);
        let is_slow = (is_due || is_copying) && self.is_slow(is_copying).await;
        if moves.is_empty() {
            self.shard.replicas.set_balancer_rate(None);
        } else {
            self.report_progress(moves.into(), is_slow).await;
        }
        if is_due {
            self.report_sample().await;
        }
    }

    /// Whether producers have waited longer than usual since the last call. Fetches do not count, because they wait on purpose.
    async fn is_slow(&mut self, is_copying: bool) -> bool {
        let mut total = LatencyHistogram::default();
        let all = self.shard.call_all(|shard| async move { shard.stats.latencies() }).await;
        all.iter().flatten().filter(|(api, _)| *api == ApiKey::Produce).for_each(|(_, it)| total.merge(it));
        let recent = total
            .cumulative()
            .zip(self.latencies.cumulative())
            .map(|((bound, now), (_, then))| (bound, now - then));
        let Some(p99) = balancer::p99(&Vec::from_iter(recent)) else { return false };
        self.latencies = total;
        self.latency.is_slow(p99, is_copying)
    }

    async fn report_progress(&self, moves: Arc<[Move]>, is_slow: bool) {
        let remaining = self.shard.call_all(move |shard| {
            let found = moves.iter().filter_map(|it| Some((it.key, shard.replicas.remaining_of(it)?)));
            std::future::ready(Vec::from_iter(found))
        });
        self.send(&Report::Progress { is_slow, remaining: remaining.await.concat() }, Vec::new()).await;
    }

    async fn report_sample(&mut self) -> Option<()> {
        let now = self.shard.effects.clock().now();
        let loads = self.shard.call_all(|shard| async move { shard.replicas.take_load().await }).await;
        self.replicas = loads.iter().map(|it| it.replicas).sum();
        let elapsed_ms = now.as_millis() - self.sampled_at.replace(now)?.as_millis();
        for led in loads.iter().flat_map(|it| it.led.chunks(SAMPLES_MAX)) {
            let tiered = led.iter().filter(|it| it.1 > 0).map(|(sample, bytes)| (sample.key, *bytes));
            let report = Report::Partitions { elapsed_ms, samples: led.iter().map(|it| it.0).collect() };
            self.send(&report, tiered.collect()).await?;
            yield_now().await;
        }
        let working = self.shard.logs.all().iter().filter(|it| it.dir().failure().is_none());
        let sample = BrokerSample {
            elapsed_ms,
            interval_ms: self.shard.config().balancer.report_interval_ms(self.replicas),
            follower_read: loads.iter().map(|it| it.follower_read).sum(),
            used_bytes: loads.iter().map(|it| it.bytes).sum(),
            free_bytes: working.map(|it| it.spare_space().available).fold(0, u64::saturating_add),
        };
        self.send(&Report::Broker(sample), Vec::new()).await
    }

    /// `None` if no controller took the report. The copy rate then stays as it is.
    /// The tiered bytes follow the report, where an older controller ignores them.
    async fn send(&self, report: &Report, tiered: Vec<(Key, u64)>) -> Option<()> {
        let body = [encode(&Some(self.shard.identity.node_id)), encode(report), encode(&tiered)].concat();
        let response = self.controller.ask_balancer(&self.shard, body.into()).await.ok()?;
        self.shard.replicas.set_balancer_rate(decode(response).ok()?.0);
        Some(())
    }
}
