//! Backups and restores on a simulated bucket. The invariants are those of docs/internals/backup.md.
#![allow(clippy::unwrap_used, reason = "a test that cannot continue fails")]

mod history;
mod rules;
mod simulation;

use runtime::sim::SimWorld;
use serde_json::{Value, json};
use tiering::backup::{Summary, list_points};

use crate::links::site::Site;
use crate::quorum::pause;
use crate::tiers::bucket::SimBucket;

const OLD: &str = "file:///old";
const NEW: &str = "file:///new";
const BACKUP: i8 = 119;

const SETTINGS: [(&str, &str); 10] = [
    ("remote.log.manager.task.interval.ms", "100"),
    ("log.roll.ms", "400"),
    ("log.cleaner.backoff.ms", "100"),
    ("log.retention.check.interval.ms", "100"),
    ("millrace.amqp.listen", "0.0.0.0:5672"),
    ("millrace.mqtt.listen", "0.0.0.0:1883"),
    ("millrace.amqp.default.password", "guest"),
    ("super.users", "User:node;User:guest"),
    ("millrace.queue.stores", "2"),
    ("millrace.queue.segment.bytes", "1048576"),
];

impl Site {
    /// A cluster with the topic "t", and the bucket [`OLD`].
    async fn backed_up(world: &SimWorld, size: usize, settings: &[(&str, &str)]) -> Self {
        let site = Self::start(
            world,
            "old",
            size,
            &[&SETTINGS[..], &[("millrace.remote.url", OLD)], settings].concat(),
        );
        site.create().await;
        site
    }

    fn restored(world: &SimWorld, size: usize, point: Summary) -> Self {
        Self::restored_between(world, size, point, [OLD, NEW], &[])
    }

    fn restored_between(
        world: &SimWorld,
        size: usize,
        point: Summary,
        [from, to]: [&str; 2],
        settings: &[(&str, &str)],
    ) -> Self {
        let point = point.number.to_string();
        let own = [
            ("millrace.remote.url", to),
            ("millrace.restore.from", from),
            ("millrace.restore.point", &point),
        ];
        Self::start(world, to.trim_start_matches("file:///"), size, &[&SETTINGS[..], &own, settings].concat())
    }

    fn crash_all(&self) {
        self.names.iter().for_each(|name| self.world.crash(name));
    }

    async fn ask_backup(&self, request: Value) -> Result<Value, String> {
        Ok(self.alter((BACKUP, ""), "command", &request.to_string()).await?.parse().unwrap())
    }

    /// As `millrace backup now`.
    async fn backup_now(&self, afresh: bool) -> Summary {
        let begin = json!({"begin": {"afresh": afresh}});
        let before =
            self.until("a backup", async |_| self.ask_backup(begin.clone()).await.ok()).await["number"]
                .as_u64();
        let taken = async |_| {
            let mut progress = self.ask_backup(json!("poll")).await.unwrap();
            if progress["newest"]["number"].as_u64() > before {
                return serde_json::from_value(progress["newest"].take()).ok();
            } else if progress["is_busy"] == false {
                self.ask_backup(begin.clone()).await.unwrap();
            }
            pause(&self.world, 50).await;
            None
        };
        self.until("a recovery point", taken).await
    }
}

async fn points(bucket: &SimBucket) -> Vec<Summary> {
    list_points(&bucket.at(OLD)).await.unwrap()
}
