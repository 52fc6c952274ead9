//! Answers which topics are mirrors. The console applies the ACLs.

use std::collections::BTreeMap;

use ::console::Result;
use runtime::Effects;
use serde_json::json;

use super::{Shard, encode, off_shard};
use crate::config::delivery::DeliverTo;

pub(super) async fn answer<E: Effects>(shard: &Shard<E>) -> Result<Vec<u8>> {
    let image = shard.image();
    let list = move || {
        let mirrors = image.all_mirrors().map(|(topic, mirror)| {
            let exchange = match DeliverTo::of(&topic.configs) {
                Some(DeliverTo::Exchange { vhost, name }) => Some((vhost, name)),
                _ => None,
            };
            (&*topic.name, json!({"link": mirror.link, "exchange": exchange}))
        });
        encode(&BTreeMap::from_iter(mirrors))
    };
    off_shard(shard, list).await
}
