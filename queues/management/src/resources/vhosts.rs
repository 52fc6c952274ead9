//! Virtual hosts.

use serde::Deserialize;
use serde_json::{Value as Json, json};
use topology::{Change, Vhost, VhostSpec};

use super::queues;
use crate::call::Call;
use crate::definitions::{Encoded, UnknownFields};
use crate::json::merge;
use crate::reply::{self, Reply};
use crate::{Result, input};

#[derive(Default, Deserialize)]
pub(crate) struct VhostInput {
    description: Option<String>,
    tags: Option<Tags>,
    #[serde(alias = "defaultqueuetype")]
    default_queue_type: Option<String>,
    /// Only an import reads it.
    pub(crate) limits: Option<Encoded>,
    /// Definitions files have the same fields in here.
    metadata: Option<Box<Self>>,
    #[serde(flatten)]
    unknown: UnknownFields,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "tags must be a list or a string")]
enum Tags {
    List(Vec<String>),
    Commas(String),
}

impl VhostInput {
    /// The fields that have no effect, such as `protected_from_deletion`.
    pub(crate) fn unknown_fields(&self) -> Vec<String> {
        let inner = self.metadata.iter().flat_map(|metadata| &metadata.unknown.0);
        self.unknown.0.iter().chain(inner).cloned().collect()
    }

    /// A property that the input lacks keeps its `current` value.
    pub(crate) fn into_spec(self, current: Option<&VhostSpec>) -> Result<VhostSpec> {
        let (metadata, current) = (self.metadata.unwrap_or_default(), current.cloned().unwrap_or_default());
        let tags = match self.tags.or(metadata.tags) {
            None => current.tags,
            Some(Tags::List(tags)) => tags,
            Some(Tags::Commas(text)) => {
                let text = input::short("the list of tags", &text)?;
                text.split(',').map(str::trim).filter(|tag| !tag.is_empty()).map(Into::into).collect()
            }
        };
        // Classic is the default, and an export names it even if it was never set.
        let default_queue_type =
            [self.default_queue_type, metadata.default_queue_type, current.default_queue_type]
                .into_iter()
                .flatten()
                .find(|kind| !matches!(&**kind, "" | "undefined"))
                .filter(|kind| kind != "classic");
        let description = self.description.or(metadata.description).unwrap_or(current.description);
        Ok(VhostSpec { description, tags, default_queue_type })
    }
}

pub(crate) fn definition(vhost: &Vhost) -> Json {
    let VhostSpec { description, tags, default_queue_type } = &*vhost.spec;
    let queue_type = default_queue_type.as_deref().unwrap_or("classic");
    let metadata = json!({"description": description, "tags": tags, "default_queue_type": queue_type});
    merge(json!({"name": vhost.name, "metadata": metadata}), metadata)
}

fn render(call: &Call<'_>, vhost: &Vhost) -> Result<Json> {
    let json = merge(definition(vhost), json!({"tracing": false, "protected_from_deletion": false}));
    Ok(merge(json, queues::totals(call, &queues::visible(call, &[vhost])?)?.to_json()))
}

pub(crate) fn list(call: &Call<'_>) -> Result<Reply> {
    call.list_in_batches(call.vhosts()?, |vhost| (*vhost.name).into(), &|batch| {
        batch.iter().map(|vhost| render(call, vhost)).collect()
    })
}

pub(crate) fn show(call: &Call<'_>) -> Result<Reply> {
    call.respond(render(call, call.vhost()?)?)
}

pub(crate) fn put(call: &Call<'_>) -> Result<Reply> {
    let name = call.name("VHOST");
    let spec = input::object::<VhostInput>(call.body)?.into_spec(None)?;
    call.change(Change::PutVhost { vhost: input::short("the virtual host name", &name)?, spec })?;
    Ok(reply::created(call.context().table.vhost(&name).is_none()))
}

pub(crate) fn delete(call: &Call<'_>) -> Result<Reply> {
    call.delete(Change::DeleteVhost { vhost: call.vhost()?.name.clone() })
}
