//! The latest denials, which the nodes remember even without an audit log.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use ::security::acl::{Action, Resource};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::acls::user_argument;
use super::{Question, SUBJECT};
use crate::{Call, Reply, Result};

const DENIALS_MAX: usize = 50;

/// A denied action, as the parameters of `security/explain`.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Denial {
    user: String,
    host: String,
    operation: String,
    kind: String,
    name: String,
    vhost: Option<String>,
}

impl Denial {
    /// The denial of this action.
    #[must_use]
    pub fn new(action: Action<'_>) -> Self {
        let Resource { kind, name, vhost, .. } = Resource::from_stored(action.resource_type, action.name);
        let (user, host) = (user_argument(action.principal), action.address.to_canonical().to_string());
        Self {
            user,
            host,
            operation: kind.spell(action.operation),
            kind: kind.name().to_owned(),
            name,
            vhost,
        }
    }
}

pub(super) fn list(call: &Call<'_>) -> Result<Reply> {
    let answers = call.ask_all::<Vec<(i64, Denial)>>(SUBJECT, &Question::Denials)?;
    let mut all = Vec::from_iter(answers.into_values().flatten().flatten());
    all.sort_by_key(|it| Reverse(it.0));
    let mut seen = BTreeSet::new();
    let latest = all.iter().filter(|it| seen.insert(&it.1)).take(DENIALS_MAX);
    Reply::json(&json!({"items": Vec::from_iter(latest.map(|it| json!({"time_ms": it.0, "explain": it.1})))}))
}
