//! The limits of virtual hosts and users as JSON. A negative number means no limit.

use security::{Account, UserLimit};
use serde_json::{Map, Value as Json};
use topology::{Vhost, VhostLimit};

use crate::Error;
use crate::accounts::Plan;
use crate::components::{self, Proposal};
use crate::input::pairs_as_object;

pub(crate) type Limits = Map<String, Json>;

fn parse(value: Json, known: [&str; 2]) -> Result<Limits, String> {
    let limits = match pairs_as_object(value) {
        Json::Null => Limits::new(),
        Json::Object(limits) => limits,
        _ => return Err("limits must be an object".to_owned()),
    };
    let check = |(name, value): (String, Json)| {
        if !known.contains(&&*name) {
            return Err(format!("{name:.60} is not a limit; use {}", known.join(" or ")));
        }
        let whole = value.as_i64().or_else(|| value.as_f64()?.to_string().parse().ok());
        let whole = whole.ok_or_else(|| format!("{name} must be a whole number"))?;
        Ok((name, whole.into()))
    };
    limits.into_iter().map(check).collect()
}

/// An import deletes nothing, so it keeps the limits that the file does not name.
pub(crate) fn validate_parameter(proposal: Proposal<'_>) -> Result<Json, String> {
    if proposal.name != VhostLimit::PARAMETER {
        return Err(format!("the parameter must be named {}", VhostLimit::PARAMETER));
    }
    let mut limits = match proposal.old {
        Some(Json::Object(old)) if proposal.is_import => old,
        _ => Limits::new(),
    };
    limits.extend(parse(proposal.value, VhostLimit::ALL.map(VhostLimit::name))?);
    Ok(limits.into())
}

pub(crate) fn of_vhost(vhost: &Vhost) -> Limits {
    match vhost.parameter(VhostLimit::COMPONENT, VhostLimit::PARAMETER).map(|it| components::display(it)) {
        Some(Json::Object(limits)) => limits,
        _ => Limits::new(),
    }
}

pub(crate) fn of_user(account: Option<&Account>) -> Limits {
    let entry =
        |limit: UserLimit| Some((limit.name().to_owned(), account?.value(limit.name())?.parse().ok()?));
    UserLimit::ALL.into_iter().filter_map(entry).collect()
}

/// Set these limits of a user, and keep its others.
pub(crate) fn set_for_user(plan: &mut Plan<'_>, user: &str, limits: Json) -> crate::Result<()> {
    for (name, value) in parse(limits, UserLimit::ALL.map(UserLimit::name)).map_err(Error::bad_request)? {
        plan.set_attribute(user, &name, Some(value.to_string()));
    }
    Ok(())
}
