//! Reloads the TLS stores when their files or their dynamic settings change.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use security::tls::{TlsClient, TlsServer};

use super::{Security, Settings};
use crate::config::tls_stores::overrides;

/// Shared between shard 0 and the thread that reloads.
#[derive(Default)]
pub(super) struct Reloads {
    /// It is never locked while a file is read.
    wanted: Mutex<Wanted>,
    requested: Condvar,
    /// Locked during a reload, so that older settings cannot replace newer ones.
    running: Mutex<()>,
}

#[derive(Default)]
struct Wanted {
    /// This broker's dynamic settings.
    dynamic: Settings,
    is_due: bool,
}

impl Security {
    fn wanted(&self) -> MutexGuard<'_, Wanted> {
        self.reloads.wanted.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Request a reload if the dynamic settings of this broker have changed.
    pub(crate) fn use_stores(&self, dynamic: Settings) {
        if self.wanted().dynamic != dynamic {
            self.wanted().dynamic = dynamic;
            self.request_reload();
        }
    }

    pub(crate) fn request_reload(&self) {
        self.wanted().is_due = true;
        self.reloads.requested.notify_all();
    }

    /// Block until a reload is requested, or the timeout passes.
    pub(crate) fn wait_for_reload(&self, timeout: Duration) {
        drop(self.reloads.requested.wait_timeout_while(self.wanted(), timeout, |it| !it.is_due));
    }

    fn tls_roles(&self, listener: &str) -> (Option<&TlsServer>, Option<&TlsClient>) {
        let client =
            self.dialing.get(listener).into_iter().flatten().flatten().find_map(|it| it.tls.as_ref());
        (self.listeners.get(listener).and_then(|it| it.server.tls.as_ref()), client)
    }

    /// Check that a listener could use its stores with these dynamic settings. It blocks.
    pub(crate) fn check_stores(&self, listener: &str, dynamic: &Settings) -> Result<(), String> {
        let name = self.dialing.keys().find(|it| it.eq_ignore_ascii_case(listener));
        let (server, client) = name.map(|it| self.tls_roles(it)).unwrap_or_default();
        let overrides = overrides(dynamic, listener);
        for key in ["ssl.keystore.location", "ssl.truststore.location"] {
            // Reading a pipe or a device may never end.
            if overrides.get(key).is_some_and(|path| std::fs::metadata(path).is_ok_and(|it| !it.is_file())) {
                return Err(format!("{key} is not a regular file"));
            }
        }
        let checked =
            server.map(|it| it.check_reload(&overrides)).or_else(|| Some(client?.check_reload(&overrides)));
        checked.unwrap_or(Ok(())).map_err(|error| error.to_string())
    }

    /// Whether this node serves or connects to a listener of this name with TLS.
    pub(crate) fn uses_tls(&self, listener: &str) -> bool {
        let mut names = self.dialing.keys().filter(|it| it.eq_ignore_ascii_case(listener));
        names.any(|it| !matches!(self.tls_roles(it), (None, None)))
    }

    /// Read the stores whose files or settings have changed, and log the outcome. It blocks.
    pub(crate) fn reload(&self) {
        let _running = self.reloads.running.lock().unwrap_or_else(PoisonError::into_inner);
        self.wanted().is_due = false;
        let dynamic = self.wanted().dynamic.clone();
        for listener in self.dialing.keys() {
            let ((tls, client), overrides) = (self.tls_roles(listener), overrides(&dynamic, listener));
            let server = tls.map(|it| it.reload_with(&overrides));
            // Both roles use the same files, so they keep the old ones together.
            let client = client.filter(|_| tls.is_none_or(|it| it.refused_reload().is_none()));
            let client = client.map(|it| it.reload_with(&overrides));
            match server.or(client) {
                Some(Ok(true)) => tracing::info!(listener, "reloaded the TLS stores"),
                Some(Err(error)) => {
                    tracing::warn!(listener, %error, "cannot reload the TLS stores; the previous ones stay in use")
                }
                Some(Ok(false)) | None => {}
            }
        }
    }
}
