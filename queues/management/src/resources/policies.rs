//! Policies and operator policies.

use serde::Deserialize;
use serde_json::{Value as Json, json};
use topology::{Change, Policy, PolicyKind, PolicySpec, Vhost};

use crate::call::Call;
use crate::input::{self, Fields, Loose};
use crate::json::table;
use crate::reply::{self, Reply};
use crate::{Error, Need, Result};

#[derive(Deserialize)]
pub(crate) struct PolicyInput {
    pattern: String,
    #[serde(rename = "apply-to")]
    apply_to: Option<String>,
    priority: Loose<i64>,
    definition: Fields,
}

impl PolicyInput {
    pub(crate) fn into_spec(self) -> PolicySpec {
        PolicySpec {
            pattern: self.pattern,
            apply_to: self.apply_to.unwrap_or_else(|| "all".to_owned()),
            priority: self.priority.0.unwrap_or(0),
            definition: self.definition.into_settings(),
        }
    }
}

pub(crate) fn definition(vhost: &Vhost, policy: &Policy) -> Json {
    let spec = &policy.spec;
    json!({
        "vhost": vhost.name, "name": policy.name, "pattern": spec.pattern, "apply-to": spec.apply_to,
        "priority": spec.priority, "definition": table(&spec.definition),
    })
}

pub(crate) fn visible<'a>(call: &Call<'a>, kind: PolicyKind) -> Result<Vec<(&'a Vhost, &'a Policy)>> {
    let vhosts = call.visible(call.vhosts()?, |vhost| Need::PolicyMaker(vhost.name.clone()))?;
    let mut policies: Vec<_> = vhosts
        .into_iter()
        .flat_map(|vhost| vhost.policies(kind).map(move |policy| (vhost, policy)))
        .collect();
    policies.sort_unstable_by_key(|&(vhost, policy)| (&vhost.name, &policy.name));
    Ok(policies)
}

pub(crate) fn list(call: &Call<'_>, kind: PolicyKind) -> Result<Reply> {
    call.list(
        visible(call, kind)?,
        |(_, policy)| (*policy.name).into(),
        |(vhost, policy)| definition(vhost, policy),
    )
}

pub(crate) fn show(call: &Call<'_>, kind: PolicyKind) -> Result<Reply> {
    let vhost = call.vhost()?;
    call.require_sight(Need::PolicyMaker(vhost.name.clone()))?;
    call.respond(definition(vhost, vhost.policy(kind, &call.name("NAME")).ok_or_else(Error::not_found)?))
}

/// Runtime parameters are stored under such names, and must not be changed without their validation.
fn is_reserved(kind: PolicyKind, name: &str) -> bool {
    kind == PolicyKind::Operator && name.starts_with('\0')
}

pub(crate) fn put(call: &Call<'_>, kind: PolicyKind) -> Result<Reply> {
    let (vhost, name) = (call.vhost()?, call.name("NAME"));
    let spec = input::object::<PolicyInput>(call.body)?.into_spec();
    let name = input::short("the policy name", &name)?;
    if is_reserved(kind, &name) {
        return Err(Error::bad_request("the name must not start with a zero byte"));
    }
    call.change(Change::PutPolicy { vhost: vhost.name.clone(), kind, name: name.clone(), spec })?;
    Ok(reply::created(vhost.policy(kind, &name).is_none()))
}

pub(crate) fn delete(call: &Call<'_>, kind: PolicyKind) -> Result<Reply> {
    if is_reserved(kind, &call.name("NAME")) {
        return Err(Error::not_found());
    }
    call.delete(Change::DeletePolicy { vhost: call.vhost()?.name.clone(), kind, name: call.name("NAME") })
}
