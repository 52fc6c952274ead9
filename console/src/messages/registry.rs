//! HTTP requests to the schema registry that the broker's settings name. Errors never contain its URL, which can hold a password.

use std::cell::{Cell, OnceCell};
use std::time::{Duration, Instant};

use payload::{Decoder, LookupError, SCHEMA_BYTES_MAX, Schemas};

use crate::{Background, Call, RegistrySettings, Reply};

const TIMEOUT: Duration = Duration::from_secs(2);
/// How long one console request may wait for the registry in all.
const WAIT_MAX: Duration = Duration::from_secs(8);

struct Registry<'a> {
    settings: &'a RegistrySettings,
    agent: OnceCell<Result<ureq::Agent, LookupError>>,
    waited: Cell<Duration>,
}

/// Run a handler. If there is a registry, it gets a decoder.
pub(super) fn with_decoder(
    call: &Call<'_>,
    handle: fn(&Call<'_>, Option<Decoder<'_>>) -> crate::Result<Reply>,
) -> crate::Result<Reply> {
    let Some(settings) = &call.settings().schema_registry else { return handle(call, None) };
    let registry = Registry { settings, agent: OnceCell::new(), waited: Cell::default() };
    handle(call, Some(call.state::<Schemas>().decoder(&registry, Instant::now())))
}

pub(crate) fn stop_idle_decoder(background: &Background<'_>) {
    background.state::<Schemas>().stop_if_idle(Instant::now());
}

impl payload::Registry for Registry<'_> {
    fn get(&self, path: &str) -> Result<Vec<u8>, LookupError> {
        if self.waited.get() > WAIT_MAX {
            return Err(LookupError::Schema("the schema registry is too slow".to_owned()));
        }
        let (began, url) = (Instant::now(), self.settings.url.trim_end_matches('/'));
        let mut request =
            self.agent.get_or_init(|| agent(self.settings)).clone()?.get(format!("{url}{path}"));
        if let Some(login) = &self.settings.user_info {
            request =
                request.header("Authorization", format!("Basic {}", super::view::base64(login.as_bytes())));
        }
        let body = request.call().and_then(|mut response| match response.status().as_u16() {
            200 => response.body_mut().with_config().limit(SCHEMA_BYTES_MAX as u64).read_to_vec(),
            status => Err(ureq::Error::StatusCode(status)),
        });
        self.waited.set(self.waited.get() + began.elapsed());
        body.map_err(explain)
    }
}

/// It follows no redirects, so that only the configured host is contacted.
fn agent(settings: &RegistrySettings) -> Result<ureq::Agent, LookupError> {
    let config = ureq::Agent::config_builder().proxy(None).max_redirects(0).timeout_global(Some(TIMEOUT));
    let ca_file = settings.ca_file.as_ref().map(|file| file.to_string_lossy());
    ::security::tls::https_agent(config.build(), ca_file.as_deref()).map_err(|_| {
        LookupError::Registry("cannot read the CA certificates for the schema registry".to_owned())
    })
}

fn explain(error: ureq::Error) -> LookupError {
    use LookupError::{Registry, Schema};
    match error {
        ureq::Error::StatusCode(404) => {
            Schema("the registry lacks this schema or one of its references".to_owned())
        }
        ureq::Error::StatusCode(status @ (400 | 403 | 422)) => {
            Schema(format!("the registry refused the lookup with status {status}"))
        }
        ureq::Error::BodyExceedsLimit(limit) => {
            Schema(format!("the schema is larger than {} KiB", limit >> 10))
        }
        ureq::Error::StatusCode(status) => {
            Registry(format!("the schema registry responded with status {status}"))
        }
        ureq::Error::Timeout(_) => Registry("the schema registry did not respond in time".to_owned()),
        ureq::Error::Io(error) => Registry(format!("cannot reach the schema registry: {error}")),
        _ => Registry(
            "cannot reach the schema registry; check millrace.console.schema.registry.url".to_owned(),
        ),
    }
}
