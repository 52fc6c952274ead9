//! The Cluster screens: brokers, connections, settings, partitions, moves, the balancer and transactions.

mod balancer;
mod brokers;
mod changes;
mod connections;
mod moves;
mod partitions;
mod settings;
mod throttles;
mod transactions;

pub(crate) use self::throttles::remove_finished_throttles;
use crate::statistics::{View, require_describe_cluster};
use crate::{Call, Result, Route};

pub(crate) const ROUTES: &[Route] = &[
    Route::get("cluster/brokers", brokers::list),
    Route::get("cluster/brokers/ID", brokers::show),
    Route::post("cluster/brokers/ID/drain", changes::drain),
    Route::post("cluster/brokers/ID/undrain", changes::undrain),
    Route::post("cluster/brokers/ID/decommission", changes::decommission),
    Route::get("cluster/connections", connections::list),
    Route::post("cluster/connections/close", connections::close),
    Route::get("cluster/settings", settings::list),
    Route::put("cluster/settings/NAME", settings::set),
    Route::delete("cluster/settings/NAME", settings::reset),
    Route::get("cluster/quorum", brokers::quorum),
    Route::get("cluster/map", partitions::map),
    Route::get("cluster/partitions", partitions::list),
    Route::post("cluster/elections", changes::elect),
    Route::get("cluster/moves", moves::list),
    Route::post("cluster/moves", changes::reassign),
    Route::post("cluster/moves/cancel", changes::cancel),
    Route::put("cluster/moves/throttle", changes::throttle),
    Route::get("cluster/balancer", balancer::show),
    Route::put("cluster/balancer/mode", balancer::set_mode),
    Route::post("cluster/balancer/apply", balancer::apply),
    Route::get("cluster/transactions", transactions::list),
    Route::post("cluster/transactions/abort", transactions::abort),
];

/// The cluster, for a user who may describe it.
fn view(call: &Call<'_>) -> Result<View> {
    require_describe_cluster(call)?;
    View::of(call)
}
