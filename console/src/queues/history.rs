//! A queue's last hour, from every running broker that has led it.

use management::Need;
use queue_types::Target;
use serde_json::json;

use super::View;
use crate::statistics::{History, QUEUE_HISTORY_SUBJECT, QueuePoint};
use crate::{Call, Error, Reply, Result};

pub(super) fn show(call: &Call<'_>) -> Result<Reply> {
    let (view, name) = (View::of(call)?, call.text("name")?);
    let vhost = view.vhost()?;
    view.require_sight(Need::Queue(vhost.name.clone(), name.into()))?;
    let missing = || Error::not_found(format!("there is no queue {name} in the virtual host {}", vhost.name));
    let history = match vhost.queue(name).ok_or_else(missing)?.target {
        Target::Queue(queue) => {
            let answers = call.ask_all::<Vec<History<QueuePoint>>>(QUEUE_HISTORY_SUBJECT, &queue)?;
            History::join(answers.into_values().flatten().flatten())
        }
        _ => History::default(),
    };
    let samples = history.times().into_iter().map(|time| {
        let Some(QueuePoint { depths: [ready, unacked, delayed], flows }) = history.at(time) else {
            return json!({"time": time * 1_000});
        };
        let [published, delivered, acked] = flows.map(|it| f64::from(it) / 10.0);
        json!({
            "time": time * 1_000, "ready": ready, "unacked": unacked, "delayed": delayed,
            "publish_rate": published, "deliver_rate": delivered, "ack_rate": acked,
        })
    });
    Reply::json(&json!({"items": Vec::from_iter(samples)}))
}
