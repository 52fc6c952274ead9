//! What the metadata has about one broker: its registration (KIP-631).

use model::{BrokerEpoch, DirectoryId, NodeId, Uuid};
use net::protocol::records::broker_registration_change_record::BrokerRegistrationChangeRecord;
use net::protocol::records::fence_broker_record::FenceBrokerRecord;
use net::protocol::records::register_broker_record::{BrokerEndpoint, BrokerFeature, RegisterBrokerRecord};
use net::protocol::records::unfence_broker_record::UnfenceBrokerRecord;
use replication::BrokerRole;

/// One registered broker.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BrokerImage {
    /// Who it is.
    pub id: NodeId,
    /// This registration's number, which rises: where in the metadata log it stands.
    pub epoch: BrokerEpoch,
    /// The life of the process that has registered.
    pub incarnation: Uuid,
    /// The log directories that take new replicas.
    pub directories: Vec<DirectoryId>,
    /// Those that take none, because they are cordoned (KIP-1066); `None` if it has reported none.
    pub cordoned: Option<Vec<DirectoryId>>,
    /// Where clients reach it, at most once for each listener.
    pub endpoints: Vec<Endpoint>,
    /// What it understands.
    pub features: Vec<SupportedFeature>,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// Whether it may neither lead nor join an ISR.
    pub is_fenced: bool,
    /// Whether it is about to stop: others are to lead.
    pub is_leaving: bool,
}

/// The address under which clients reach a listener.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Endpoint {
    /// The listener's name.
    pub listener: String,
    /// The host.
    pub host: String,
    /// The port.
    pub port: u16,
    /// Kafka's number for how it speaks: 0 is PLAINTEXT.
    pub security_protocol: i16,
}

/// The versions of a feature that a broker understands.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SupportedFeature {
    /// The feature.
    pub name: String,
    /// The lowest version.
    pub min: i16,
    /// The highest.
    pub max: i16,
}

/// A registration request lists each cordoned directory as a feature with this prefix. The frame has no field for them, and an
/// older controller ignores features that it does not know.
const CORDONED_FEATURE_PREFIX: &str = "millrace.cordoned.";

/// A broker in all collections of an image, without its lists.
const BROKER_BYTES: usize = 300;

/// An endpoint or a feature without its texts.
const ENTRY_BYTES: usize = 80;

impl BrokerImage {
    /// Whether it may lead, and join an ISR.
    #[must_use]
    pub const fn is_active(&self) -> bool {
        !self.is_fenced && !self.is_leaving
    }

    /// What it may do.
    #[must_use]
    pub const fn role(&self) -> BrokerRole {
        match (self.is_fenced, self.is_leaving) {
            (true, _) => BrokerRole::Fenced,
            (false, true) => BrokerRole::Leaving,
            (false, false) => BrokerRole::Active,
        }
    }

    /// Whether a log directory works, as far as the broker has said.
    #[must_use]
    pub fn has(&self, directory: DirectoryId) -> bool {
        directory.is_zero() || self.directories.is_empty() || self.directories.contains(&directory)
    }

    /// Whether a log directory takes no new replicas.
    pub(crate) fn is_cordoned(&self, directory: DirectoryId) -> bool {
        self.cordoned.as_ref().is_some_and(|cordoned| cordoned.contains(&directory))
    }

    /// The entry in the features of a registration request that reports a cordoned directory.
    pub(crate) fn cordon_as_feature(directory: DirectoryId) -> (String, i16, i16) {
        (format!("{CORDONED_FEATURE_PREFIX}{directory}"), 0, 0)
    }

    /// Move those entries from `features` to `cordoned`.
    pub(crate) fn with_reported_cordons(mut self) -> Self {
        let entries = self.features.extract_if(.., |it| it.name.starts_with(CORDONED_FEATURE_PREFIX));
        let cordoned: Vec<DirectoryId> =
            entries.filter_map(|it| it.name[CORDONED_FEATURE_PREFIX.len()..].parse().ok()).collect();
        Self { cordoned: (!cordoned.is_empty()).then_some(cordoned), ..self }
    }

    /// Where clients reach a listener.
    #[must_use]
    pub fn endpoint(&self, listener: &str) -> Option<&Endpoint> {
        self.endpoints.iter().find(|endpoint| endpoint.listener == listener)
    }

    /// About what it takes in memory.
    pub(super) fn bytes(&self) -> usize {
        let endpoints = self.endpoints.iter().map(|it| ENTRY_BYTES + it.listener.len() + it.host.len());
        let features = self.features.iter().map(|it| ENTRY_BYTES + it.name.len());
        let directories = self.directories.len() + self.cordoned.as_ref().map_or(0, Vec::len);
        BROKER_BYTES + 16 * directories + endpoints.chain(features).sum::<usize>()
    }

    /// What the log says.
    pub(super) fn from_wire(record: RegisterBrokerRecord) -> Self {
        let endpoint = |it: BrokerEndpoint| Endpoint {
            listener: it.name,
            host: it.host,
            port: it.port,
            security_protocol: it.security_protocol,
        };
        let feature = |it: BrokerFeature| SupportedFeature {
            name: it.name,
            min: it.min_supported_version,
            max: it.max_supported_version,
        };
        Self {
            id: NodeId(record.broker_id),
            epoch: BrokerEpoch(record.broker_epoch),
            incarnation: record.incarnation_id,
            directories: record.log_dirs,
            cordoned: record.cordoned_log_dirs,
            endpoints: record.end_points.into_iter().map(endpoint).collect(),
            features: record.features.into_iter().map(feature).collect(),
            rack: record.rack,
            is_fenced: record.fenced,
            is_leaving: record.in_controlled_shutdown,
        }
    }

    /// The record of the log, and the version that it takes: as old as possible, since Apache Kafka may be set to an old one.
    pub(super) fn to_wire(&self) -> (RegisterBrokerRecord, i16) {
        let version = match (&self.cordoned, self.directories.is_empty()) {
            (Some(_), _) => 4,
            (None, false) => 3,
            (None, true) => 1,
        };
        let endpoint = |it: &Endpoint| BrokerEndpoint {
            name: it.listener.clone(),
            host: it.host.clone(),
            port: it.port,
            security_protocol: it.security_protocol,
        };
        let feature = |it: &SupportedFeature| BrokerFeature {
            name: it.name.clone(),
            min_supported_version: it.min,
            max_supported_version: it.max,
        };
        let record = RegisterBrokerRecord {
            broker_id: self.id.0,
            is_migrating_zk_broker: false,
            incarnation_id: self.incarnation,
            broker_epoch: self.epoch.0,
            end_points: self.endpoints.iter().map(endpoint).collect(),
            features: self.features.iter().map(feature).collect(),
            rack: self.rack.clone(),
            fenced: self.is_fenced,
            in_controlled_shutdown: self.is_leaving,
            log_dirs: self.directories.clone(),
            cordoned_log_dirs: self.cordoned.clone(),
        };
        (record, version)
    }
}

/// What Apache Kafka has changed of a registration. This version writes the whole registration anew.
pub(super) struct RegistrationChange(BrokerRegistrationChangeRecord);

impl RegistrationChange {
    /// Whose.
    pub(super) const fn id(&self) -> NodeId {
        NodeId(self.0.broker_id)
    }

    /// The registration after it; `None` if it is of another one.
    pub(super) fn apply(self, before: &BrokerImage) -> Option<BrokerImage> {
        let Self(change) = self;
        (before.epoch.0 == change.broker_epoch).then(|| BrokerImage {
            is_fenced: if change.fenced == 0 { before.is_fenced } else { change.fenced > 0 },
            is_leaving: before.is_leaving || change.in_controlled_shutdown > 0,
            directories: match change.log_dirs.is_empty() {
                true => before.directories.clone(),
                false => change.log_dirs,
            },
            cordoned: change.cordoned_log_dirs.or_else(|| before.cordoned.clone()),
            ..before.clone()
        })
    }
}

impl From<BrokerRegistrationChangeRecord> for RegistrationChange {
    fn from(record: BrokerRegistrationChangeRecord) -> Self {
        Self(record)
    }
}

impl From<FenceBrokerRecord> for RegistrationChange {
    fn from(record: FenceBrokerRecord) -> Self {
        let (broker_id, broker_epoch) = (record.id, record.epoch);
        Self(BrokerRegistrationChangeRecord { broker_id, broker_epoch, fenced: 1, ..Default::default() })
    }
}

impl From<UnfenceBrokerRecord> for RegistrationChange {
    fn from(record: UnfenceBrokerRecord) -> Self {
        let (broker_id, broker_epoch) = (record.id, record.epoch);
        Self(BrokerRegistrationChangeRecord { broker_id, broker_epoch, fenced: -1, ..Default::default() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn registered() -> BrokerImage {
        BrokerImage {
            id: NodeId(1),
            epoch: BrokerEpoch(7),
            directories: vec![Uuid([3; 16])],
            is_fenced: true,
            ..BrokerImage::default()
        }
    }

    #[test]
    fn what_kafka_changes_is_understood() {
        let change = |broker_epoch, fenced, in_controlled_shutdown| BrokerRegistrationChangeRecord {
            broker_id: 1,
            broker_epoch,
            fenced,
            in_controlled_shutdown,
            ..Default::default()
        };
        let other = Uuid([4; 16]);
        let moved = BrokerRegistrationChangeRecord { log_dirs: vec![other], ..change(7, 0, 0) };
        let old = |id, epoch| (FenceBrokerRecord { id, epoch }, UnfenceBrokerRecord { id, epoch });
        let fenced = registered();
        let active = BrokerImage { is_fenced: false, ..registered() };
        let rows: [(&BrokerImage, RegistrationChange, Option<BrokerImage>); 7] = [
            (&fenced, change(7, -1, 0).into(), Some(active.clone())),
            (&fenced, change(6, -1, 0).into(), None),
            (&active, change(7, 1, 0).into(), Some(fenced.clone())),
            (&active, change(7, 0, 1).into(), Some(BrokerImage { is_leaving: true, ..active.clone() })),
            (&active, moved.into(), Some(BrokerImage { directories: vec![other], ..active.clone() })),
            (&active, old(1, 7).0.into(), Some(fenced.clone())),
            (&fenced, old(1, 7).1.into(), Some(active.clone())),
        ];
        for (row, (before, change, after)) in rows.into_iter().enumerate() {
            assert_eq!(change.apply(before), after, "row {row}");
        }
    }
}
