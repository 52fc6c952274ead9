//! What takes disk space, and the removal of directories that no topic owns.

use serde_json::{Value as Json, json};

use crate::call::Call;
use crate::reply::Reply;
use crate::{Error, Inventory, Result, StorageUsage};

const COUNT_DEFAULT: usize = 10;

/// Each row has the broker of a file, or the number of messages in the stores.
fn rows(mut inventory: Inventory, broker: Option<i32>, count: usize) -> impl Iterator<Item = Json> {
    inventory.trim(count);
    inventory.largest_first().into_iter().map(move |(owner, size)| {
        let mut row = json!({
            "kind": owner.kind, "name": owner.name.as_deref(), "others": owner.others, "size_bytes": size.bytes,
            "remedy": owner.kind.remedy(),
        });
        let fields = match broker {
            Some(id) => [("broker", json!(id)), ("removable", json!(owner.kind.is_removable() && !owner.others))],
            None => [("vhost", json!(owner.vhost.as_deref())), ("messages", json!(size.messages))],
        };
        fields.into_iter().for_each(|(name, value)| row[name] = value);
        row
    })
}

pub(crate) fn list(call: &Call<'_>) -> Result<Reply> {
    let count = call.count(COUNT_DEFAULT, Inventory::NAMED_MAX)?;
    let StorageUsage { brokers, stores, gaps } = call.session.storage_usage()?;
    let files: Json = brokers.into_iter().flat_map(|(id, files)| rows(files, Some(id), count)).collect();
    call.respond(
        json!({"files": files, "messages": Json::from_iter(rows(stores, None, count)), "gaps": gaps}),
    )
}

pub(crate) fn remove(call: &Call<'_>) -> Result<Reply> {
    let broker =
        call.name("BROKER").parse().map_err(|_| Error::bad_request("the broker must be a node id"))?;
    call.respond(json!({"size_bytes": call.session.remove_directory(broker, &call.name("NAME"))?}))
}
