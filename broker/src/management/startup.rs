//! Imports the definitions of `millrace.definitions.path` when the broker starts.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, anyhow};
use runtime::{Clock, Effects};

use super::session::{self, Attempt};
use super::{Shard, Tasks};
use crate::queues::access::Credentials;

/// The listeners open after this time even if the import still waits for the cluster.
const WAIT_MAX: Duration = Duration::from_secs(20);
const POLL_PAUSE: Duration = Duration::from_millis(10);
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// Call it on shard 0, before the listeners for queues open. It fails if a file is unreadable or malformed.
pub(crate) async fn load_definitions<E: Effects>(shard: &Shard<E>) -> anyhow::Result<()> {
    let Some(path) = shard.config().definitions_path() else { return Ok(()) };
    let (tasks, clock) = (super::start(shard), shard.effects.clock());
    // A worker creates the thread, so that it does not inherit this shard's core.
    let started = shard.effects.compute(move || {
        let files = read(&path).context("millrace.definitions.path")?;
        let load_all = move || files.iter().for_each(|(path, text)| load(&tasks, path, text));
        anyhow::Ok(std::thread::Builder::new().name("definitions".into()).spawn(load_all)?)
    });
    let (thread, deadline) = (started.await??, clock.now() + WAIT_MAX);
    while !thread.is_finished() && clock.now() < deadline {
        clock.sleep(POLL_PAUSE).await;
    }
    if !thread.is_finished() {
        tracing::warn!(
            "the import of millrace.definitions.path is not complete, and continues in the background"
        );
    }
    Ok(())
}

fn read(path: &Path) -> anyhow::Result<Vec<(PathBuf, Vec<u8>)>> {
    let files = import::read_definitions(path)?;
    for (path, text) in &files {
        ::management::preview_definitions(text, "")
            .map_err(|it| anyhow!("{}: {}", path.display(), it.reason))?;
    }
    Ok(files)
}

#[expect(clippy::disallowed_methods, reason = "the thread that sleeps is not a shard")]
fn load<E: Effects>(tasks: &Tasks<E>, path: &Path, text: &[u8]) {
    let (file, address, mut pause) = (path.display(), (Ipv4Addr::LOCALHOST, 0).into(), RETRY_PAUSE);
    let report = loop {
        let attempt = Attempt {
            listener: "definitions",
            address,
            mechanism: "startup",
            credentials: Credentials::Broker,
        };
        match session::open(tasks, attempt)
            .and_then(|session| ::management::load_definitions(&*session, text))
        {
            Ok(report) => break report,
            Err(error) if error.status.is_server_error() => {
                tracing::info!(%file, reason = error.reason, "cannot import definitions yet; retrying");
                std::thread::sleep(pause);
                pause = WAIT_MAX.min(2 * pause);
            }
            Err(error) => return tracing::error!(%file, reason = error.reason, "cannot import definitions"),
        }
    };
    for note in ["failed", "skipped"].into_iter().filter_map(|list| report[list].as_array()).flatten() {
        let [kind, name, reason] = ["kind", "name", "reason"].map(|field| note[field].as_str());
        tracing::warn!(%file, kind, name, reason, "a definition was not imported");
    }
    tracing::info!(%file, changed = report["changed"].as_u64(), "imported definitions");
}
