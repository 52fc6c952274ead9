//! The Links screens, from the status that `millrace link` shows. The page gets shovels and MQTT bridges from the management API.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ::security::acl::{Operation, ResourceType};
use serde::Deserialize;
use serde_json::{Map, Value as Json, json};

use crate::statistics::require_describe_cluster;
use crate::{Call, Error, Reply, Result, Route};

/// The subject of a question without content. The answer has the `link` and the `exchange` of each mirror, by topic.
pub const MIRRORS_SUBJECT: &str = "mirrors";

pub(crate) const ROUTES: &[Route] = &[
    Route::get("links", list),
    Route::get("links/LINK", show),
    Route::get("links/LINK/topics", topics),
    Route::get("links/LINK/groups", groups),
    Route::post("links/LINK/pause", |call| run(call, "pause")),
    Route::post("links/LINK/resume", |call| run(call, "resume")),
];

/// The requests of one screen share a status, because the controller asks every leader for it.
const REUSE: Duration = Duration::from_millis(500);

#[derive(Deserialize)]
pub(crate) struct Mirror {
    pub(crate) link: String,
    /// The virtual host and the name of the exchange that the topic delivers to.
    pub(crate) exchange: Option<(String, String)>,
}

/// The mirrors that the user may describe. It needs no controller, and is empty if this node does not respond.
pub(crate) fn mirrors(call: &Call<'_>) -> BTreeMap<String, Mirror> {
    let mut all: BTreeMap<String, Mirror> = call.ask(call.node(), MIRRORS_SUBJECT, &()).unwrap_or_default();
    all.retain(|topic, _| call.may(Operation::Describe, ResourceType::Topic, topic));
    all
}

#[derive(Deserialize)]
struct Status {
    link: String,
    errors: Vec<String>,
    topics: Vec<Json>,
    groups: Vec<Json>,
    #[serde(flatten)]
    settings: Map<String, Json>,
}

impl Status {
    fn all(call: &Call<'_>) -> Result<Arc<Vec<Self>>> {
        require_describe_cluster(call)?;
        call.cached("links", REUSE, || Ok(client::links::status(&mut call.client()?, &json!({}))?))
    }

    fn named<'a>(call: &Call<'_>, all: &'a [Self]) -> Result<&'a Self> {
        let name = call.text("LINK")?;
        all.iter()
            .find(|it| it.link == name)
            .ok_or_else(|| Error::not_found(format!("there is no link {name}")))
    }

    fn summary(&self) -> Json {
        let mirrors =
            || self.topics.iter().filter(|it| it["state"] != "skipped" && it["state"] != "promoted");
        let failing = self.topics.iter().chain(&self.groups).filter(|it| has_problem(it));
        let mut json = json!(self.settings);
        json["link"] = json!(self.link);
        json["errors"] = json!(self.errors);
        json["problems"] = json!(self.errors.len() + failing.count());
        json["mirrors"] = json!(mirrors().count());
        json["promoted"] = json!(self.topics.iter().filter(|it| it["state"] == "promoted").count());
        json["groups"] = json!(self.groups.len());
        // A partial sum would understate the lag.
        json["lag_records"] =
            json!(mirrors().try_fold(0_i64, |sum, it| sum.checked_add(it["lag_records"].as_i64()?)));
        json["lag_seconds"] = json!(mirrors().filter_map(|it| it["lag_seconds"].as_i64()).max());
        json
    }
}

fn has_problem(row: &Json) -> bool {
    row["error"].is_string() || row["late_records"].as_i64() > Some(0)
}

fn list(call: &Call<'_>) -> Result<Reply> {
    let (all, listing) = (Status::all(call)?, call.listing()?);
    Reply::json(
        &listing.page(all.iter().filter(|it| listing.matches(&it.link)).map(Status::summary).collect()),
    )
}

fn show(call: &Call<'_>) -> Result<Reply> {
    Reply::json(&Status::named(call, &Status::all(call)?)?.summary())
}

fn topics(call: &Call<'_>) -> Result<Reply> {
    page(call, &Status::named(call, &Status::all(call)?)?.topics, "topic")
}

fn groups(call: &Call<'_>) -> Result<Reply> {
    page(call, &Status::named(call, &Status::all(call)?)?.groups, "group")
}

/// The rows are sorted by their field `name` already.
fn page(call: &Call<'_>, rows: &[Json], name: &str) -> Result<Reply> {
    let listing = call.listing()?;
    let mut rows =
        Vec::from_iter(rows.iter().filter(|it| listing.matches(it[name].as_str().unwrap_or_default())));
    listing.sort_by::<&Json>(
        &mut rows,
        &[
            ("topic", |a, b| a["topic"].as_str().cmp(&b["topic"].as_str())),
            ("group", |a, b| a["group"].as_str().cmp(&b["group"].as_str())),
            ("state", |a, b| a["state"].as_str().cmp(&b["state"].as_str())),
            ("lag_records", |a, b| a["lag_records"].as_i64().cmp(&b["lag_records"].as_i64())),
            ("lag_seconds", |a, b| a["lag_seconds"].as_i64().cmp(&b["lag_seconds"].as_i64())),
            ("problem", |a, b| has_problem(b).cmp(&has_problem(a))),
        ],
    )?;
    Reply::json(&listing.page(rows))
}

fn run(call: &Call<'_>, verb: &str) -> Result<Reply> {
    let name = call.text("LINK")?;
    call.change(call.command(&format!("link {verb}")).arg(name), || {
        client::links::run::<Json>(&mut call.client()?, name, &verb)?;
        Ok(())
    })
}
