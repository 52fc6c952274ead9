//! The broker's large generic functions, compiled once with optimization.
//!
//! The scripted tests call these. A direct call would compile the broker again in their crate, which is not optimized.

use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;

use broker::config::BrokerConfig;
use broker::kafka::dispatch::{self, Handled};
use broker::kafka::request::{CloseReason, RequestContext};
use broker::node::shard::Shard;
use broker::node::{simulated, stop};
use broker::shard::services::ShardServices;
use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use runtime::sim::SimEffects;

type Started = (Rc<Shard<SimEffects>>, Vec<SocketAddr>);

/// See [`simulated::start`].
#[inline(never)]
pub fn start(
    effects: Vec<SimEffects>,
    config: BrokerConfig,
    ip: IpAddr,
    descriptors: usize,
    join: Vec<(String, u16)>,
    fail: Rc<dyn Fn(anyhow::Error)>,
) -> LocalBoxFuture<'static, anyhow::Result<Started>> {
    Box::pin(simulated::start(effects, config, ip, descriptors, join, move |error| fail(error)))
}

/// See [`stop::take_down`].
#[inline(never)]
pub fn take_down(shard: &Rc<Shard<SimEffects>>) -> LocalBoxFuture<'_, ()> {
    Box::pin(stop::take_down(shard))
}

/// See [`dispatch::dispatch`].
#[inline(never)]
pub fn dispatch<'a>(
    shard: &'a Rc<ShardServices<SimEffects>>,
    context: &'a RequestContext,
    body: Bytes,
) -> LocalBoxFuture<'a, Result<Handled<SimEffects>, CloseReason>> {
    Box::pin(dispatch::dispatch(shard, context, body))
}
