//! What the process does for security beside its shards: checks at the start, the audit log's thread, and keeping certificates and signing keys current.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use runtime::Effects;

use crate::config::{BrokerConfig, Security, Settings, tls_stores};

const RELOAD_INTERVAL: Duration = Duration::from_secs(2);

/// `addresses` are those of the opened listeners.
#[expect(clippy::disallowed_methods, reason = "the thread that sleeps is not a shard")]
pub(super) fn start(config: &BrokerConfig, addresses: &[SocketAddr]) -> anyhow::Result<()> {
    warn_of_exposure(config, addresses);
    let security = Arc::clone(config.security());
    if let Some(audit) = &security.audit {
        let on_error = |error| tracing::error!(%error, "cannot write the audit log; retrying");
        audit.start(on_error).context("cannot open millrace.audit.log")?;
    }
    if security.needs_watching() {
        // Two threads, so that a slow issuer does not delay a new certificate.
        let jobs: [(_, fn(&Security)); 2] = [
            ("certificates", |it| {
                it.wait_for_reload(RELOAD_INTERVAL);
                it.reload();
            }),
            ("oauth-keys", |it| {
                std::thread::sleep(RELOAD_INTERVAL);
                it.refresh_keys();
            }),
        ];
        for (name, job) in jobs {
            let security = Arc::clone(&security);
            std::thread::Builder::new().name(name.into()).spawn(move || {
                loop {
                    job(&security);
                }
            })?;
        }
    }
    Ok(())
}

/// Load the stores that this broker's `dynamic` settings name, before it serves a client with those of its configuration file.
pub(super) async fn load_dynamic_stores(
    effects: &impl Effects,
    config: &BrokerConfig,
    dynamic: Settings,
) -> anyhow::Result<()> {
    if tls_stores::stored(&dynamic).next().is_some() {
        let security = Arc::clone(config.security());
        security.use_stores(dynamic);
        effects.compute(move || security.reload()).await?;
    }
    Ok(())
}

/// Say so if other machines can do everything through a listener.
fn warn_of_exposure(config: &BrokerConfig, addresses: &[SocketAddr]) {
    let security = config.security();
    let is_restricted =
        security.authorizer.as_ref().is_some_and(|it| !it.is_super_user(&security::Principal::ANONYMOUS));
    let authenticates = |name: &str| security.listeners.get(name).is_some_and(|it| it.server.authenticates());
    let open = config
        .opened_listeners()
        .zip(addresses)
        .filter(|(listener, address)| !address.ip().is_loopback() && !authenticates(&listener.name));
    let open: Vec<String> = open.map(|(_, address)| address.to_string()).collect();
    if !open.is_empty() && !is_restricted {
        tracing::warn!(
            listening = open.join(","),
            "other machines can connect, and there is no authentication: any client that reaches this port can read, write and delete all \
             data; use it only in a trusted network, or see `millrace security init --help`"
        );
    }
}
