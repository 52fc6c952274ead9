//! Queues, exchanges and MQTT. Changes and peeks run the management API's handlers, so they have its checks, ACLs and audit events.

mod changes;
mod consumers;
mod dead_letters;
mod depths;
mod exchanges;
mod history;
mod messages;
mod mirrored;
mod mqtt;
mod routing;
mod storage;

use std::sync::Arc;
use std::time::Duration;

use admin::http::StatusCode;
use management::embedded::{BATCH, Embedded, visible};
use management::{Need, Session};
use serde_json::{Value as Json, json};
use topology::{Name, RoutingTable, Vhost};

use crate::{Call, Error, Reply, Result, Route};

pub(crate) const ROUTES: &[Route] = &[
    Route::get("vhosts", vhosts),
    Route::get("queues", depths::list),
    Route::get("queues/consumers", consumers::list),
    Route::get("queues/dead-letters", dead_letters::list),
    Route::get("queues/scheduled", messages::scheduled),
    Route::get("queue", depths::show),
    Route::get("queue/history", history::show),
    Route::put("queue", changes::declare_queue),
    Route::delete("queue", changes::delete_queue),
    Route::post("queue/purge", changes::purge),
    Route::post("queue/redrive", changes::redrive),
    Route::query("queue/peek", messages::peek_queue),
    Route::get("exchanges", exchanges::list),
    Route::get("exchange", exchanges::show),
    Route::put("exchange", changes::declare_exchange),
    Route::delete("exchange", changes::delete_exchange),
    Route::post("exchange/publish", changes::publish),
    Route::query("exchange/peek", messages::peek_exchange),
    Route::query("exchange/trace", routing::trace),
    Route::get("bindings", routing::bindings),
    Route::get("bindings/mirrors", mirrored::list),
    Route::post("bindings", changes::bind),
    Route::delete("bindings", changes::unbind),
    Route::get("mqtt/clients", mqtt::clients),
    Route::delete("mqtt/clients", mqtt::delete_session),
    Route::get("mqtt/retained", mqtt::retained),
    Route::delete("mqtt/retained", mqtt::delete_retained),
    Route::query("mqtt/retained/read", mqtt::read_retained),
    Route::get("mqtt/delayed", mqtt::delayed),
    Route::delete("mqtt/delayed", mqtt::cancel_delayed),
    Route::get("storage", storage::list),
    Route::delete("storage", storage::remove),
];

const DEFAULT_VHOST: &str = "/";
/// A pass over many objects is reused for this long per object, so that its share of the shards' time stays the same.
const REUSE_PER_OBJECT: Duration = Duration::from_micros(300);
const REUSE_MAX: Duration = Duration::from_mins(1);

/// A request with the user's session.
struct View<'a> {
    call: &'a Call<'a>,
    session: Box<dyn Session>,
}

fn vhost_name<'a>(call: &'a Call<'_>) -> &'a str {
    call.optional("vhost").unwrap_or(DEFAULT_VHOST)
}

/// Lists cover all virtual hosts unless the request names one.
fn is_in_scope(call: &Call<'_>, vhost: &str) -> bool {
    call.optional("vhost").is_none_or(|wanted| wanted == vhost)
}

impl<'a> View<'a> {
    fn of(call: &'a Call<'a>) -> Result<Self> {
        Ok(Self { call, session: call.queues()? })
    }

    fn table(&self) -> &RoutingTable {
        &self.session.context().table
    }

    fn require_sight(&self, need: Need) -> Result<()> {
        if self.session.context().is_monitor { Ok(()) } else { Ok(self.session.require(need)?) }
    }

    fn vhost(&self) -> Result<&Vhost> {
        let name = vhost_name(self.call);
        self.require_sight(Need::Vhost(name.into()))?;
        self.table().vhost(name).ok_or_else(|| Error::not_found(format!("there is no virtual host {name}")))
    }

    fn visible<T>(&self, items: impl IntoIterator<Item = T>, need: impl Fn(&T) -> Need) -> Result<Vec<T>> {
        Ok(visible(&*self.session, items, need)?)
    }

    /// The result of a pass over `size` objects. It is current if they are few.
    fn survey<T: Send + Sync + 'static>(
        &self,
        key: &str,
        size: usize,
        compute: impl FnOnce() -> Result<T>,
    ) -> Result<Arc<T>> {
        if size <= BATCH {
            return compute().map(Arc::new);
        }
        let max_age = REUSE_PER_OBJECT * u32::try_from(size).unwrap_or(u32::MAX);
        self.call.cached(key, max_age.min(REUSE_MAX), compute)
    }

    fn manage(&self, method: &str, path: &[&str], query: &str, body: &Json) -> Result<Json> {
        Ok(self.call.state::<Embedded>().request(&*self.session, method, path, query, body)?)
    }

    /// A management request about the queue or exchange that the parameters `vhost` and `name` select.
    fn manage_named(&self, method: &str, noun: &str, suffix: &str, body: &Json) -> Result<Json> {
        let (collection, vhost, name) = (format!("{noun}s"), &*self.vhost()?.name, self.call.text("name")?);
        let (suffix, query) = suffix.split_once('?').unwrap_or((suffix, ""));
        let path = Vec::from_iter([&collection, vhost, name].into_iter().chain(suffix.split_terminator('/')));
        self.manage(method, &path, query, body).map_err(|error| match error.status {
            StatusCode::NOT_FOUND if method != "PUT" => {
                Error::not_found(format!("there is no {noun} {name} in the virtual host {vhost}"))
            }
            _ => error,
        })
    }
}

fn vhosts(call: &Call<'_>) -> Result<Reply> {
    let (view, listing) = (View::of(call)?, call.listing()?);
    let names =
        view.table().vhosts().map(|vhost| Name::clone(&vhost.name)).filter(|name| listing.matches(name));
    let names = view.visible(names, |name| Need::Vhost(name.clone()))?;
    Reply::json(&listing.page(names).map(|name| json!({"name": name})))
}
