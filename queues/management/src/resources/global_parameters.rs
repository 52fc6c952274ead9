//! Global parameters: named JSON values of the whole cluster. Only the cluster's name has an effect.

use std::collections::BTreeMap;

use serde_json::{Value as Json, json};

use crate::call::Call;
use crate::reply::{self, Reply};
use crate::{Error, Result, input};

const CLUSTER_NAME: &str = "cluster_name";
/// It is listed, but not stored.
const CLUSTER_ID: &str = "internal_cluster_id";
const COUNT_MAX: usize = 256;
/// A metadata record holds a text of up to 32,767 bytes.
const VALUE_BYTES_MAX: usize = 32_000;

/// The stored parameters, as JSON texts.
pub(crate) struct GlobalParameters(BTreeMap<String, String>);

impl GlobalParameters {
    /// Only for administrators.
    pub(crate) fn read(call: &Call<'_>) -> Result<Self> {
        call.session.global_parameters().map(Self)
    }

    pub(crate) fn definitions(&self) -> impl Iterator<Item = Json> {
        self.0.iter().map(|(name, text)| definition(name, text))
    }

    /// Returns whether the value has changed.
    pub(crate) fn set(&mut self, call: &Call<'_>, name: &str, value: &Json) -> Result<bool> {
        let text = encode(name, value)?;
        match self.0.get(name) {
            Some(current) if *current == text => return Ok(false),
            None if self.0.len() >= COUNT_MAX => {
                return Err(Error::bad_request(format!(
                    "the limit of {COUNT_MAX} global parameters is reached"
                )));
            }
            _ => call.session.set_global_parameter(name, Some(text.clone()))?,
        }
        self.0.insert(name.to_owned(), text);
        Ok(true)
    }
}

/// Validate a value, and return the text to store.
fn encode(name: &str, value: &Json) -> Result<String> {
    input::short("the parameter name", name)?;
    let text = value.to_string();
    Err(match name {
        "" => Error::bad_request("the parameter name is empty"),
        CLUSTER_ID => Error::bad_request("a cluster keeps its own id"),
        "mqtt_default_vhosts" | "mqtt_port_to_vhost_mapping" => {
            Error::bad_request("it is not supported: all MQTT clients use the virtual host /")
        }
        CLUSTER_NAME if value.as_str().is_none_or(|it| it.is_empty() || it.len() > 255) => {
            Error::bad_request("the cluster name must be a string of 1 to 255 bytes")
        }
        _ if text.len() > VALUE_BYTES_MAX => {
            Error::bad_request(format!("the value is longer than {VALUE_BYTES_MAX} bytes"))
        }
        _ => return Ok(text),
    })
}

fn definition(name: &str, text: &str) -> Json {
    json!({"name": name, "value": text.parse::<Json>().unwrap_or_default()})
}

fn listed(call: &Call<'_>) -> Result<BTreeMap<String, String>> {
    let mut all = call.session.global_parameters()?;
    all.insert(CLUSTER_ID.to_owned(), json!(call.context().cluster).to_string());
    Ok(all)
}

pub(crate) fn list(call: &Call<'_>) -> Result<Reply> {
    call.list(Vec::from_iter(listed(call)?), |(name, _)| name.into(), |(name, text)| definition(name, text))
}

pub(crate) fn show(call: &Call<'_>) -> Result<Reply> {
    let name = call.name("NAME");
    call.respond(definition(&name, listed(call)?.get(&*name).ok_or_else(Error::not_found)?))
}

pub(crate) fn put(call: &Call<'_>) -> Result<Reply> {
    let (mut stored, name) = (GlobalParameters::read(call)?, call.name("NAME"));
    let is_new = !stored.0.contains_key(&*name);
    stored.set(call, &name, &input::value_field(call.body)?).map(|_| reply::created(is_new))
}

pub(crate) fn put_cluster_name(call: &Call<'_>) -> Result<Reply> {
    let (mut stored, input) = (GlobalParameters::read(call)?, input::object::<Json>(call.body)?);
    stored.set(call, CLUSTER_NAME, &input["name"]).map(|_| reply::no_content())
}

pub(crate) fn delete(call: &Call<'_>) -> Result<Reply> {
    let name = call.name("NAME");
    if !call.session.global_parameters()?.contains_key(&*name) {
        return Err(Error::not_found());
    }
    call.session.set_global_parameter(&name, None).map(|()| reply::no_content())
}
