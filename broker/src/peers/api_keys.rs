//! The API keys that only Millrace's nodes use, in a [`replication::link::LeaderRequest::Client`]. They are negative, unlike Kafka's.
//!
//! `kafka::forwarding` dispatches them, and refuses a key that it does not know. A released number never gets another meaning.

/// Appends and reads for another broker: -1.
pub(crate) const RECORDS_API_KEY: i16 = replication::link::RECORDS_API_KEY;
/// The body begins with an `Option<NodeId>`. With an id, that broker's [`balancer::Report`] follows, and the response is its copy
/// rate as an `Option<u64>`. Without, the response is the status as a list of [`balancer::Entry`].
pub(crate) const BALANCER_API_KEY: i16 = -3;
/// Exchanges the statuses of two nodes.
pub(crate) const GENERATIONS_API_KEY: i16 = -10;
/// Fetches a snapshot from any node that has the metadata log up to the position in the request.
pub(crate) const SNAPSHOT_API_KEY: i16 = -11;
/// Reads another replica's batches for a repair.
pub(crate) const COPY_API_KEY: i16 = -12;
/// Has another replica verify its copy.
pub(crate) const VERIFY_API_KEY: i16 = -13;
/// Asks a node about its health.
pub(crate) const HEALTH_API_KEY: i16 = -14;
/// The calls of links.
pub(crate) const LINKS_API_KEY: i16 = -15;
/// Takes changes to users and ACLs to the controller. Only brokers that support `millrace.version` 5 know it.
pub(crate) const ACCESS_API_KEY: i16 = -17;
/// Has a broker try the TLS stores that a change of its settings names.
pub(crate) const TLS_STORES_API_KEY: i16 = -20;
/// Takes a pointer or a claim of tiered storage to the controller.
pub(crate) const TIERS_API_KEY: i16 = -21;
/// The calls of backups and restores.
pub(crate) const BACKUP_API_KEY: i16 = -22;
