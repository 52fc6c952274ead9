//! Answers `millrace backup` and the console, on shard 0.

use std::cell::RefCell;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use model::ErrorCode;
use runtime::{Clock, Effects, Monotonic};
use serde_json::json;
use tiering::backup::Choice;

use super::api::{Listing, Progress, Question, Request, Status, Verified};
use super::calls::{Call, ask};
use super::schedule::Failures;
use super::verification::Verification;
use crate::config::millis;
use crate::controller::Controller;
use crate::metadata::ControllerError;
use crate::metadata::decide::backup as decide;
use crate::replicas::tier::NO_BUCKET;
use crate::shard::services::ShardServices;

/// The command line waits a little longer.
const LIST_TIMEOUT: Duration = Duration::from_secs(20);
const LISTED_MAX: usize = 20_000;

fn refused(cause: impl ToString) -> ControllerError {
    ControllerError::new(ErrorCode::PolicyViolation, cause.to_string())
}

pub(crate) async fn request<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    controller: &Rc<Controller<E>>,
    request: Request,
) -> Result<Progress, ControllerError> {
    controller.check_active()?;
    shard
        .config()
        .remote()
        .ok_or_else(|| refused("millrace.remote.url is not set on the active controller"))?;
    let (failures, mut state) =
        (shard.extension(Failures::default), controller.image().backup().unwrap_or_default());
    if let Request::Begin { afresh } = request {
        failures.count.set(0);
        failures.cause.take();
        failures.retry_at.set(Monotonic::default());
        state =
            controller.change_all(shard, &[], |image, facts| decide::request(image, facts, afresh)).await?;
    }
    // A point is reported only once it is listed. If that may have failed, the command line asks for another.
    let newest = state.newest.filter(|it| failures.listed.get() >= it.number);
    let is_busy = state.wanted_after.is_some() || failures.is_attempting.get();
    Ok(Progress {
        number: state.number,
        newest,
        is_busy,
        failures: failures.count.get(),
        cause: failures.cause.borrow().clone(),
    })
}

/// Returns JSON.
pub(crate) async fn answer<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    question: Question,
) -> Result<String, ControllerError> {
    Ok(match question {
        Question::Status => json!(status(shard).await).to_string(),
        Question::List => {
            let listing = list(shard).await?;
            shard.effects.compute(move || json!(listing).to_string()).await.map_err(refused)?
        }
        Question::Verify { token, choice } => json!(verify(shard, token, choice)?).to_string(),
    })
}

async fn status<E: Effects>(shard: &Rc<ShardServices<E>>) -> Status {
    if shard.config().remote().is_none() {
        return Status::default();
    }
    let nodes = Vec::from_iter(shard.image().brokers().filter(|it| !it.is_fenced).map(|it| it.id));
    let answers =
        join_all(nodes.into_iter().map(|node| ask::<_, (u64, u64)>(shard, node, Call::Tiers))).await;
    let sums = answers.into_iter().try_fold((0, 0), |sum, it| it.ok().map(|it| (sum.0 + it.0, sum.1 + it.1)));
    Status {
        has_bucket: true,
        backup_interval_ms: millis(shard.config().backup_interval()),
        backup_age_ms: crate::tiers::stats(shard).backup_age_ms,
        remote_bytes: sums.map(|it| it.0),
        upload_lag_bytes: sums.map(|it| it.1),
    }
}

async fn list<E: Effects>(shard: &ShardServices<E>) -> Result<Listing, ControllerError> {
    let source = shard.image().restore().map(|it| (it.url.clone(), it.needs_source()));
    let Some(remote) = shard.replicas.tiers().remote.get() else {
        return source
            .map(|it| Listing { source: Some(it), ..Listing::default() })
            .ok_or_else(|| refused(NO_BUCKET));
    };
    let clock = shard.effects.clock();
    let listed = clock.finish_by(clock.now() + LIST_TIMEOUT, pin!(remote.points())).await;
    let mut points = listed.unwrap_or(Err(tiering::Error::Stalled)).map_err(refused)?;
    let left_out = points.len().saturating_sub(LISTED_MAX);
    Ok(Listing { points: points.split_off(left_out), left_out, source })
}

/// The broker's latest verification, and its token.
#[derive(Default)]
struct Latest(RefCell<Option<(u64, Verification)>>);

fn verify<E: Effects>(
    shard: &ShardServices<E>,
    token: u64,
    choice: Choice,
) -> Result<Verified, ControllerError> {
    let latest = shard.extension(Latest::default);
    let mut latest = latest.0.borrow_mut();
    match &*latest {
        Some((own, running)) if *own == token => return Ok(running.poll()),
        Some((_, other)) if !other.has_ended() => {
            return Err(refused("this broker is running another verification"));
        }
        _ => {}
    }
    let config = shard.config();
    let client = config.remote().and_then(|it| it.client()).ok_or_else(|| refused(NO_BUCKET))?;
    Ok(latest.insert((token, Verification::start(client, choice))).1.poll())
}
