//! Topics that a broker has created of itself, wherever the active controller is: those that its clients name, and that of the groups.

use std::rc::Rc;
use std::time::Duration;

use runtime::{Clock, Effects};

use crate::metadata::{ControllerError, NewTopic};
use crate::shard::controller_requests::create_elsewhere;
use crate::shard::services::ShardServices;

/// How long clients wait for that.
const PATIENCE: Duration = Duration::from_secs(30);

/// Create topics; yield what became of each, in their order.
pub(crate) async fn create<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    topics: Vec<NewTopic>,
) -> Vec<Result<(), ControllerError>> {
    if let Some(outcomes) = create_elsewhere(shard, &topics).await {
        return outcomes;
    }
    let created = shard.call_controller(move |shard, controller| async move {
        let clock = shard.effects.clock();
        controller.create_topics(&shard, topics, false, Some(clock.now() + PATIENCE)).await
    });
    created.await.into_iter().map(|created| created.map(drop)).collect()
}
