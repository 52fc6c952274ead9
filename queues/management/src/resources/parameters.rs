//! The runtime parameters of virtual hosts.

use serde_json::{Value as Json, json};
use topology::{Change, Parameter, Vhost};

use crate::call::Call;
use crate::components::{self, Component, NO_FEDERATION};
use crate::reply::{self, Reply};
use crate::{Error, Need, Result, input};

pub(crate) fn definition(vhost: &Vhost, parameter: &Parameter) -> Json {
    let value = components::display(parameter);
    json!({"vhost": vhost.name, "component": parameter.component, "name": parameter.name, "value": value})
}

/// The component in the path, or else the empty name.
fn component<'a>(call: &'a Call<'_>) -> Result<&'a str> {
    match call.parameter("COMPONENT").unwrap_or_default() {
        name if name.starts_with("federation") => Err(Error::not_implemented(NO_FEDERATION)),
        name => Ok(name),
    }
}

/// Those that the path selects and the user may see.
pub(crate) fn visible<'a>(call: &Call<'a>) -> Result<Vec<(&'a Vhost, &'a Parameter)>> {
    let component = component(call)?;
    let vhosts = call.visible(call.vhosts()?, |vhost| Need::PolicyMaker(vhost.name.clone()))?;
    let all = vhosts.into_iter().flat_map(|vhost| vhost.parameters().map(move |it| (vhost, &**it)));
    Ok(all.filter(|(_, it)| component.is_empty() || *it.component == *component).collect())
}

pub(crate) fn list(call: &Call<'_>) -> Result<Reply> {
    call.list(visible(call)?, |(_, it)| (*it.name).into(), |(vhost, it)| definition(vhost, it))
}

pub(crate) fn show(call: &Call<'_>) -> Result<Reply> {
    let (component, vhost) = (component(call)?, call.vhost()?);
    call.require_sight(Need::PolicyMaker(vhost.name.clone()))?;
    let parameter = vhost.parameter(component, &call.name("NAME")).ok_or_else(Error::not_found)?;
    call.respond(definition(vhost, parameter))
}

pub(crate) fn put(call: &Call<'_>) -> Result<Reply> {
    // Validation sees the stored secrets, so even its errors are only for administrators.
    call.session.require(Need::Administrator)?;
    let (component, vhost, name) = (component(call)?, call.vhost()?, call.name("NAME"));
    store(call, component, &name, input::value_field(call.body)?)?;
    Ok(reply::created(vhost.parameter(component, &name).is_none()))
}

/// Validate a value, and store it in the virtual host of the path.
pub(crate) fn store(call: &Call<'_>, component: &str, name: &str, value: Json) -> Result<bool> {
    let vhost = call.vhost()?;
    call.change(Component::named(component)?.change((vhost.name.clone(), Some(vhost)), name, value, false)?)
}

pub(crate) fn delete(call: &Call<'_>) -> Result<Reply> {
    let component = component(call)?;
    call.delete(Change::delete_parameter(call.vhost()?.name.clone(), component, &call.name("NAME")))
}
