//! Bugs that the simulation plants, to show that its checks catch them.

model::mutants! {
    /// Place replicas without regard to racks.
    IgnoresRacks,
    /// Place replicas on cordoned and draining brokers.
    IgnoresCordons,
    /// Fill a disk beyond its limit.
    IgnoresDiskLimit,
    /// Move a partition again right after a move.
    NoCooldown,
    /// Plan by the latest sample instead of the averages.
    FollowsNoise,
    /// Move partitions because of a burst that has ended.
    FollowsBursts,
    /// Keep a burst in the average after the window has passed.
    RemembersBursts,
    /// Never combine moves.
    OnlyGreedy,
    /// Move a partition again for a gain that noise explains.
    MovesBackByNoise,
    /// Replace a broker as soon as it is down.
    ReplacesEarly,
    /// Replace brokers however many are down.
    ReplacesInOutage,
    /// Trust a broker that has stopped reporting.
    TrustsStaleReports,
    /// Treat a reassignment as the balancer's own after an operator has replaced it.
    KeepsOverriddenMove,
    /// Leave a move without progress running.
    NeverCancels,
    /// Throttle a copy without allowing for new records.
    ThrottlesBelowWrites,
    /// Keep the copy rate when latency rises.
    NeverBacksOff,
    /// Start moves without pauses.
    NoPacing,
    /// Balance with the partitions of coordinators.
    MovesCoordinators,
    /// Apply plans in `suggest` mode.
    AppliesSuggestions,
}
