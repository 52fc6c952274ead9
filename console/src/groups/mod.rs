//! Groups of all four types: their members, lag and offsets.

mod ages;
mod detail;
mod list;
mod redrive;
mod reset;
mod topic_lag;

use std::time::Duration;

use ::security::acl::{Operation, ResourceType};
use serde_json::json;

pub(crate) use self::topic_lag::{GroupLag, lag_by_topic};
use crate::{Call, Reply, Result, Route};

pub(crate) const ROUTES: &[Route] = &[
    Route::get("groups", list::list),
    Route::get("group", detail::show),
    Route::delete("group", delete),
    Route::get("group/members", detail::members),
    Route::get("group/partitions", detail::partitions),
    Route::get("group/reset", reset::plan),
    Route::post("group/reset", reset::apply),
    Route::get("group/redrive", redrive::count),
    Route::post("group/redrive", redrive::run),
];

/// The requests of one screen share what is read within this time.
const MAX_AGE: Duration = Duration::from_secs(1);

fn delete(call: &Call<'_>) -> Result<Reply> {
    let name = name(call)?;
    call.change(call.command("group delete").arg(name), || {
        call.require(Operation::Delete, ResourceType::Group, name)?;
        client::groups::delete(&mut call.brokers_for(&[])?, name)?;
        Ok(json!({}))
    })
}

fn name<'a>(call: &'a Call<'_>) -> Result<&'a str> {
    call.text("name")
}

/// A user who may describe the cluster can list groups that it may not describe. Asking about those would fill the audit log.
fn may_describe(call: &Call<'_>, group: &str) -> bool {
    call.may(Operation::Describe, ResourceType::Group, group)
}

/// Connect with the metadata of the topics of these sorted partitions.
fn brokers_of<'a, 'k>(
    call: &'a Call<'_>,
    partitions: impl Iterator<Item = &'k (String, i32)>,
) -> Result<client::brokers::Brokers<'a>> {
    let mut topics = Vec::from_iter(partitions.map(|it| &*it.0));
    topics.dedup();
    call.brokers_for(&topics)
}
