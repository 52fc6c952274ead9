//! The current user, and the permissions that hold on a broker without an authorizer.

use admin::http::StatusCode;
use serde::Deserialize;
use serde_json::json;

use crate::call::Call;
use crate::reply::{self, Reply};
use crate::{Error, Need, Result, input};

pub(crate) const USE_ACLS: &str = "permissions are ACLs here; manage them with `millrace acl`";

/// RabbitMQ's patterns for one user in one virtual host.
#[derive(Deserialize)]
pub(crate) struct Patterns {
    pub(crate) configure: String,
    pub(crate) write: String,
    pub(crate) read: String,
}

impl Patterns {
    pub(crate) fn allow_everything(&self) -> bool {
        [&self.configure, &self.write, &self.read]
            .into_iter()
            .all(|pattern| matches!(&**pattern, ".*" | "^.*" | "^.*$"))
    }
}

pub(crate) fn whoami(call: &Call<'_>) -> Result<Reply> {
    let tag = match call.session.permits(vec![Need::Administrator, Need::Monitor])?[..] {
        [true, _] => "administrator",
        [_, true] => "monitoring",
        _ => "management",
    };
    call.respond(json!({"name": call.context().user, "tags": [tag]}))
}

fn needs_acls() -> Error {
    Error::new(StatusCode::NOT_IMPLEMENTED, "not_implemented", USE_ACLS)
}

pub(crate) fn permissions(call: &Call<'_>) -> Result<Reply> {
    if call.context().has_authorizer {
        return Err(needs_acls());
    }
    call.respond(json!({"user": call.name("USER"), "vhost": call.vhost()?.name, "configure": ".*", "write": ".*", "read": ".*"}))
}

/// Setup scripts grant everything on each new virtual host. Without an authorizer, that already holds.
pub(crate) fn grant(call: &Call<'_>) -> Result<Reply> {
    call.vhost()?;
    let holds = !call.context().has_authorizer && input::object::<Patterns>(call.body)?.allow_everything();
    holds.then(reply::no_content).ok_or_else(needs_acls)
}
