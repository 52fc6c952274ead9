//! The Overview screen: health, the present load and the last hour.

mod health;

use std::cmp::Reverse;
use std::time::SystemTime;

use client::brokers::unix_ms;
use serde_json::{Value, json};

use crate::command::quote;
use crate::statistics::{self, Figures, History, Lag, Merge, View};
use crate::{Call, Reply, Result, Route};

pub(crate) const ROUTES: &[Route] = &[
    Route::get("overview", overview),
    Route::get("overview/top", top),
    Route::get("overview/history", history),
    Route::get("overview/lag", lag),
    Route::get("overview/bucket", bucket),
];

/// The length of the lists of topics and groups.
const TOP: usize = 5;

/// A name in the JSON, and its value.
type Column<T> = (&'static str, fn(&T) -> Option<f64>);

const FIGURES: &[Column<Figures>] = &[
    ("bytes_in", |it| Some(it.bytes_in)),
    ("bytes_out", |it| Some(it.bytes_out)),
    ("kafka_in", |it| Some(it.messages_in[0])),
    ("amqp_in", |it| Some(it.messages_in[1])),
    ("mqtt_in", |it| Some(it.messages_in[2])),
    ("produce_p50_ms", |it| it.produce.quantile_ms(0.5)),
    ("produce_p99_ms", |it| it.produce.quantile_ms(0.99)),
    ("fsync_p50_ms", |it| it.fsync.quantile_ms(0.5)),
    ("fsync_p99_ms", |it| it.fsync.quantile_ms(0.99)),
    ("lag_offsets", |it| Some(it.lag.offsets as f64)),
    ("lag_seconds", |it| Some(it.lag.seconds)),
    ("log_bytes", |it| Some(it.log_bytes as f64)),
    ("disk_used", |it| Some(it.disk_used)),
    ("cpu", |it| Some(it.cpu)),
];
const LAGS: &[Column<Lag>] = &[("offsets", |it| Some(it.offsets as f64)), ("seconds", |it| Some(it.seconds))];

fn rounded(value: f64) -> f64 {
    (value * 1e3).round() / 1e3
}

/// The API's `load` object.
pub(crate) fn load(figures: &Figures) -> Value {
    FIGURES.iter().map(|(name, value)| (*name, value(figures).map(rounded))).collect()
}

fn overview(call: &Call<'_>) -> Result<Reply> {
    let (mut view, is_operator) = (View::of(call)?, statistics::may_describe_cluster(call));
    if is_operator {
        view.ask_dedicated_controller(call);
    }
    let reported = is_operator.then(|| health::reported(call, &view));
    let problems = health::problems(&view, reported.as_ref(), unix_ms(SystemTime::now()) / 1000);
    let mut figures = Figures::default();
    view.running().for_each(|(_, status)| figures.merge(&status.figures()));
    let topics = || view.seen.topics.iter().filter(|topic| !topic.is_internal);
    let is_empty = topics().count() == 0
        && !view.hides_topics
        && view.running().all(|(_, it)| it.queues == 0 && !it.has_published);
    Reply::json(&json!({
        "health": health::level(&problems),
        "sentence": health::sentence(&view, &problems),
        "problems": Vec::from_iter(problems.iter().map(|problem| health::to_json(call, problem))),
        "brokers": view.seen.cluster.brokers.len(),
        "topics": topics().count(),
        "partitions": topics().map(|topic| topic.partitions.len()).sum::<usize>(),
        "moves": is_operator.then(|| view.moves.len()),
        "load": is_operator.then(|| load(&figures)),
        "first_message": is_empty.then(|| first_message(call)),
    }))
}

/// Commands that send and read a first message.
fn first_message(call: &Call<'_>) -> Value {
    const TEXT: &str = "Hello, Millrace";
    let topic = |action: &str| call.command("topic").arg(action).arg("hello");
    let queue = |action: &str| call.queue_command("queue").arg(action).arg("hello");
    let settings = call.settings();
    let mqtt = settings.mqtt.as_ref().map(|url| {
        let options = format!("-L {}", quote(&format!("{url}/hello")));
        [
            format!("mosquitto_pub {options} -q 1 --retain -m {}", quote(TEXT)),
            format!("mosquitto_sub {options} -C 1"),
        ]
    });
    json!({
        "addresses": {"topic": settings.bootstrap, "queue": settings.amqp, "mqtt": settings.mqtt},
        "topic": [topic("create"), topic("produce").stdin(TEXT), topic("consume")],
        "queue": [queue("declare"), queue("publish").arg(TEXT), queue("peek")],
        "mqtt": mqtt,
    })
}

/// The busiest topics, and the groups that are furthest behind.
fn top(call: &Call<'_>) -> Result<Reply> {
    let mut topics = statistics::topics(call)?;
    topics.retain(|topic| !topic.internal);
    let rate = |topic: &statistics::TopicRow| topic.traffic.bytes_in + topic.traffic.bytes_out;
    topics.sort_by(|a, b| rate(b).total_cmp(&rate(a)).then(b.traffic.bytes.cmp(&a.traffic.bytes)));
    topics.truncate(TOP);
    let mut groups =
        Vec::from_iter(statistics::group_lags(call)?.into_iter().filter(|(_, lag)| lag.offsets > 0));
    groups.sort_by_key(|(_, lag)| Reverse(lag.offsets));
    let groups = groups
        .iter()
        .take(TOP)
        .map(|(name, lag)| json!({"name": name, "offsets": lag.offsets, "seconds": lag.seconds}));
    Reply::json(&json!({"topics": topics, "groups": Vec::from_iter(groups)}))
}

/// The tiered bytes, the upload lag and the age of the backup.
fn bucket(call: &Call<'_>) -> Result<Reply> {
    statistics::require_describe_cluster(call)?;
    Reply::json(&client::backup::ask::<Value>(&mut call.client()?, &"status")?)
}

fn history(call: &Call<'_>) -> Result<Reply> {
    Reply::json(&columns(&statistics::history(call, call.parse("broker")?)?, FIGURES))
}

fn lag(call: &Call<'_>) -> Result<Reply> {
    let history = statistics::lag_history(call, call.text("group")?)?;
    let mut reply = columns(history.as_ref().unwrap_or(&History::default()), LAGS);
    reply["hides_topics"] = json!(history.is_none());
    Reply::json(&reply)
}

fn columns<T: Merge>(history: &History<T>, columns: &[Column<T>]) -> Value {
    let times = history.times();
    let values = columns.iter().map(|(name, value)| {
        (*name, Value::from_iter(times.iter().map(|time| history.at(*time).and_then(value).map(rounded))))
    });
    values.chain([("time", json!(times))]).collect()
}
