//! Routes with their owners.

use client::routes::{self, Filter};
use serde_json::json;

use crate::{Call, Reply, Result};

pub(super) fn list(call: &Call<'_>) -> Result<Reply> {
    super::require(call, ::security::acl::Operation::Describe)?;
    let (listing, mut filter) = (call.listing()?, Filter::default());
    filter.text = call.optional("q").map(str::to_owned);
    let listed = routes::list(&mut call.client()?, &filter)?.unwrap_or_default();
    let left_out = listed.total - listed.routes.len();
    let mut reply = json!(listing.page(listed.routes));
    reply["left_out"] = left_out.into();
    Reply::json(&reply)
}
