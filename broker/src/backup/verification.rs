//! Reads a whole recovery point on the bucket's threads, for a broker or for the command line.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context, bail};
use bucket::Client;
use futures_util::future::select;
use tiering::backup::{Choice, LogId, Part, Summary, list_points, read_point, verify};

use super::api::Verified;
use crate::metadata::Snapshot;

/// A verification ends after so long without a poll.
const SILENCE_MAX: Duration = Duration::from_secs(15);

const CAUSES_MAX: usize = 20;

#[derive(Default)]
struct State {
    progress: Verified,
    was_polled: bool,
}

#[derive(Clone, Default)]
pub(crate) struct Verification(Arc<Mutex<State>>);

impl Verification {
    pub(crate) fn start(client: &Client, choice: Choice) -> Self {
        let verification = Self::default();
        let own = verification.clone();
        client.run_aside(async move |client| {
            let abandoned = async {
                client.pause(SILENCE_MAX).await;
                while std::mem::take(&mut own.lock().was_polled) {
                    client.pause(SILENCE_MAX).await;
                }
                bail!("the verification was abandoned")
            };
            let outcome =
                select(Box::pin(own.run(client, choice)), Box::pin(abandoned)).await.factor_first().0;
            let progress = &mut own.lock().progress;
            (progress.error, progress.has_ended) = (outcome.err().map(|it| format!("{it:#}")), true);
        });
        verification
    }

    pub(crate) fn poll(&self) -> Verified {
        let mut state = self.lock();
        state.was_polled = true;
        state.progress.clone()
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.lock().progress.has_ended
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn run(&self, client: &Client, choice: Choice) -> anyhow::Result<()> {
        let summary = choose(choice, &list_points(client).await?)?;
        self.lock().progress.point = Some(summary);
        let point = read_point(client, summary).await?;
        let image = Snapshot::decode(&point.metadata).context("the point's metadata cannot be read")?.image;
        let failed = |log: LogId, part: Part, error: tiering::Error| {
            let (progress, topic) =
                (&mut self.lock().progress, image.topic_by_id(log.topic()).map_or("", |it| &it.name));
            progress.damaged += 1;
            progress.has_damaged_pack |= part == Part::Pack;
            if progress.causes.len() < CAUSES_MAX {
                progress.causes.push((format!("{topic}-{}", log.partition()), error.to_string()));
            }
        };
        verify(client, &point.catalog, |bytes| self.lock().progress.bytes += bytes, failed).await;
        Ok(())
    }
}

/// The chosen point, or why there is none.
pub(super) fn choose(choice: Choice, points: &[Summary]) -> anyhow::Result<Summary> {
    choice.among(points).context(match choice {
        _ if points.is_empty() => "the bucket has no recovery point under this prefix",
        Choice::Newest => {
            "all recovery points are partial; choose one by its number from `millrace backup list`"
        }
        Choice::At(_) => "no complete recovery point is that old; `millrace backup list` shows them",
        _ => "no recovery point has that number; `millrace backup list` shows them",
    })
}
