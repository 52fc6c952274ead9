//! What GetTelemetrySubscriptions and PushTelemetry share. Nothing is kept of a client before it pushes.

use model::Uuid;
use runtime::Effects;

use crate::config::{Scope, Subscription};
use crate::kafka::request::RequestContext;
use crate::shard::services::ShardServices;

/// What is wanted of the client of a request.
pub(crate) async fn subscription_of<E: Effects>(
    shard: &ShardServices<E>,
    context: &RequestContext,
    instance: Uuid,
) -> Subscription {
    let (image, (name, version), peer) =
        (shard.image(), context.session.software(), context.session.peer_addr);
    if image.all_named_configs(Scope::ClientMetrics).next().is_none() {
        return Subscription::default();
    }
    let client_id = context.client_id.as_deref().unwrap_or_default().to_owned();
    let client = [
        instance.to_string(),
        client_id,
        name,
        version,
        peer.ip().to_canonical().to_string(),
        peer.port().to_string(),
    ];
    let found = shard.effects.compute(move || {
        Subscription::of(image.all_named_configs(Scope::ClientMetrics).map(|(_, settings)| settings), &client)
    });
    found.await.unwrap_or_default()
}
