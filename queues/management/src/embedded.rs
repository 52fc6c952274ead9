//! The API for a caller in the same process that already has a session, such as the console.

use std::sync::Arc;

use admin::http::HeaderMap;
use queue_types::{Message, Table};
use serde::Serialize;
use serde_json::Value as Json;
use topology::Queue;

use crate::call::Call;
pub use crate::call::visible;
use crate::input::{self, Fields};
pub use crate::json::table as table_to_json;
pub use crate::listing::BATCH;
use crate::rates::Rates;
pub use crate::resources::bindings::properties_key;
use crate::resources::messages;
pub use crate::resources::mqtt::merge as merge_pages;
pub use crate::resources::queues::type_name;
use crate::{Error, QueueState, Result, Session, routes, url};

/// Messages per second.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub struct Flow {
    /// Those that enter a queue.
    pub publish_rate: f64,
    /// Those that are sent to consumers.
    pub deliver_rate: f64,
    /// Those that consumers acknowledge.
    pub ack_rate: f64,
}

/// Runs the API's handlers without HTTP.
#[derive(Default)]
pub struct Embedded {
    rates: Rates,
}

impl Embedded {
    /// The response to a request, or null if it has no body. `path` has the unescaped segments after `/api/`.
    pub fn request(
        &self,
        session: &dyn Session,
        method: &str,
        path: &[&str],
        query: &str,
        body: &Json,
    ) -> Result<Json> {
        let segments: Vec<String> = path.iter().map(|&segment| segment.into()).collect();
        let route = routes::matching(&segments).find(|(route, _)| route.0 == method);
        let (&(_, _, handler), parameters) = route.ok_or_else(Error::not_found)?;
        let reply = handler(&Call {
            session,
            rates: self.rates.for_request(),
            parameters,
            query: url::query(query)?,
            headers: HeaderMap::new(),
            body: body.to_string().as_bytes(),
        })?;
        if reply.body().is_empty() {
            Ok(Json::Null)
        } else {
            serde_json::from_slice(reply.body()).map_err(Error::unavailable)
        }
    }

    /// The state of up to [`BATCH`] queues, and their rates since earlier calls.
    pub fn measure(&self, session: &dyn Session, queues: &[&Arc<Queue>]) -> Result<Vec<(QueueState, Flow)>> {
        let measured = self.rates.for_request().measure(session, queues, false)?;
        Ok(measured.into_iter().map(|(state, figures)| (state, figures.flow())).collect())
    }
}

/// A JSON object as a field table, within the limits on requests.
pub fn table_from_json(json: &Json) -> Result<Table> {
    Ok(input::object::<Fields>(json.to_string().as_bytes())?.0)
}

/// The properties that an AMQP consumer would get with a message.
#[must_use]
pub fn properties_to_json(message: &Message) -> Json {
    messages::render_properties(&message.to_amqp().properties())
}
