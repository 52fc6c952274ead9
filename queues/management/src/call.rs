//! One request after its login, and the objects that its path names.

use std::collections::BTreeMap;
use std::sync::Arc;

use admin::http::{HeaderMap, StatusCode};
use serde_json::Value as Json;
use topology::{Change, Name, Queue, Vhost};

use crate::listing::{BATCH, Columns};
use crate::rates::RequestRates;
use crate::reply::{self, Reply};
use crate::routes::Parameters;
use crate::{Context, Error, Need, Result, Session};

pub(crate) struct Call<'a> {
    pub(crate) session: &'a dyn Session,
    pub(crate) rates: RequestRates<'a>,
    pub(crate) parameters: Parameters,
    pub(crate) query: BTreeMap<String, String>,
    pub(crate) headers: HeaderMap,
    pub(crate) body: &'a [u8],
}

impl<'a> Call<'a> {
    pub(crate) fn context(&self) -> &'a Context {
        self.session.context()
    }

    /// A parameter of the path, if the route has it.
    pub(crate) fn parameter(&self, name: &str) -> Option<&str> {
        let (_, value) = self.parameters.iter().find(|(other, _)| *other == name)?;
        Some(if matches!(name, "EXCHANGE" | "SOURCE") && value == "amq.default" { "" } else { value })
    }

    pub(crate) fn name(&self, parameter: &str) -> Name {
        self.parameter(parameter).unwrap_or_default().into()
    }

    pub(crate) fn option(&self, name: &str) -> Option<&str> {
        self.query.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// A misspelled value is an error, because flags such as `if-empty` protect data.
    pub(crate) fn flag(&self, name: &str) -> Result<bool> {
        let parsed = self.option(name).map_or(Ok(false), |value| value.to_ascii_lowercase().parse());
        parsed.map_err(|_| Error::bad_request(format!("{name} must be true or false")))
    }

    /// The option `count`.
    pub(crate) fn count(&self, default: usize, max: usize) -> Result<usize> {
        let count = self.option("count").map_or(Some(default), |text| text.parse().ok());
        (count.filter(|count| (1..=max).contains(count)))
            .ok_or_else(|| Error::bad_request(format!("count must be a number from 1 to {max}")))
    }

    /// Fail unless the user may see an object.
    pub(crate) fn require_sight(&self, need: Need) -> Result<()> {
        if self.context().is_monitor { Ok(()) } else { self.session.require(need) }
    }

    /// The items that the user may see.
    pub(crate) fn visible<T>(
        &self,
        items: impl IntoIterator<Item = T>,
        need: impl Fn(&T) -> Need,
    ) -> Result<Vec<T>> {
        visible(self.session, items, need)
    }

    pub(crate) fn vhost(&self) -> Result<&'a Vhost> {
        let name = self.name("VHOST");
        self.require_sight(Need::Vhost(name.clone()))?;
        self.context().table.vhost(&name).ok_or_else(Error::not_found)
    }

    /// The virtual host of the path, or else all that the user may see, sorted by name.
    pub(crate) fn vhosts(&self) -> Result<Vec<&'a Vhost>> {
        if self.parameter("VHOST").is_some() {
            return Ok(vec![self.vhost()?]);
        }
        let mut vhosts =
            self.visible(self.context().table.vhosts(), |vhost| Need::Vhost(vhost.name.clone()))?;
        vhosts.sort_unstable_by_key(|&vhost| &vhost.name);
        Ok(vhosts)
    }

    pub(crate) fn queue(&self) -> Result<&'a Arc<Queue>> {
        let (vhost, name) = (self.vhost()?, self.name("QUEUE"));
        self.require_sight(Need::Queue(vhost.name.clone(), name.clone()))?;
        vhost.queue(&name).ok_or_else(Error::not_found)
    }

    /// Apply a change, and return whether it changed anything.
    pub(crate) fn change(&self, change: Change) -> Result<bool> {
        self.session.change(vec![change])?.remove(0)
    }

    pub(crate) fn delete(&self, change: Change) -> Result<Reply> {
        self.change(change)?.then(reply::no_content).ok_or_else(Error::not_found)
    }

    /// Respond with the requested columns of one object.
    pub(crate) fn respond(&self, json: Json) -> Result<Reply> {
        Ok(reply::with_status(StatusCode::OK, &Columns::of(self).select(json)))
    }
}

/// The items that the user may see.
pub fn visible<T>(
    session: &dyn Session,
    items: impl IntoIterator<Item = T>,
    need: impl Fn(&T) -> Need,
) -> Result<Vec<T>> {
    let items: Vec<T> = items.into_iter().collect();
    if session.context().is_monitor {
        return Ok(items);
    }
    let mut permitted = Vec::with_capacity(items.len());
    for batch in items.chunks(BATCH) {
        permitted.extend(session.permits(batch.iter().map(&need).collect())?);
    }
    Ok(items
        .into_iter()
        .zip(permitted)
        .filter_map(|(item, is_permitted)| is_permitted.then_some(item))
        .collect())
}
