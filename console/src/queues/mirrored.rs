//! The queues and exchanges that get their messages from a link, for the routing picture.

use management::Need;
use queue_types::Target;
use serde_json::json;

use super::View;
use crate::{Call, Reply, Result, links};

pub(super) fn list(call: &Call<'_>) -> Result<Reply> {
    let (view, mirrors) = (View::of(call)?, links::mirrors(call));
    let vhost = view.vhost()?;
    let queues = vhost.queues().take_while(|_| !mirrors.is_empty()).filter_map(|queue| {
        let topic = if let Target::Topic(topic) = &queue.target { &**topic } else { queue.source_topic()? };
        Some(("queue", &*queue.name, topic, &mirrors.get(topic)?.link))
    });
    let exchanges = mirrors.iter().filter_map(|(topic, mirror)| {
        let (_, name) = mirror.exchange.as_ref().filter(|it| *it.0 == *vhost.name)?;
        Some(("exchange", name.as_str(), topic.as_str(), &mirror.link))
    });
    let is_focused = call.optional("queue").or(call.optional("exchange")).is_some();
    let rows =
        queues.chain(exchanges).filter(|&(kind, name, ..)| !is_focused || call.optional(kind) == Some(name));
    let rows = view.visible(rows, |&(kind, name, ..)| match kind {
        "queue" => Need::Queue(vhost.name.clone(), name.into()),
        _ => Need::Exchange(vhost.name.clone(), name.into()),
    })?;
    let page = call.listing()?.page(rows);
    let page = page
        .map(|(kind, name, topic, link)| json!({"kind": kind, "name": name, "topic": topic, "link": link}));
    let mut json = json!(page);
    json["monitor"] = json!(view.session.context().is_monitor);
    Reply::json(&json)
}
