//! The level of `millrace.version`, which decides what the brokers may write and so which releases can run the cluster.

use net::protocol::api_versions::ApiVersionsRequest;
use net::protocol::update_features::{FeatureUpdateKey, UpdateFeaturesRequest};

use crate::cluster::Seen;
use crate::{Client, Error, Result, address, check};

const FEATURE: &str = "millrace.version";
/// Listed among the finalized features while the level is held.
const HOLD: &str = "millrace.version.hold";
/// How long the controller may take.
const TIMEOUT_MS: i32 = 25_000;

/// What one broker reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct FeatureLevel {
    /// The cluster's level.
    pub level: i16,
    /// The highest level that this broker supports.
    pub supported: i16,
    /// Whether only an operator can raise the level. Brokers of 0.2.0 never report that.
    pub is_held: bool,
}

impl Client {
    /// The level as this broker reports it.
    ///
    /// # Errors
    /// The broker does not respond, or is not a Millrace broker.
    pub fn feature_level(&mut self) -> Result<FeatureLevel> {
        let request = ApiVersionsRequest {
            client_software_name: "millrace",
            client_software_version: env!("CARGO_PKG_VERSION"),
            ..Default::default()
        };
        let response = self.call(3, &request)?;
        check(response.error_code, None)?;
        let finalized = |name: &str| response.finalized_features.iter().find(|it| it.name == name);
        let supported = response.supported_features.iter().find(|it| it.name == FEATURE);
        let (level, supported) = finalized(FEATURE).zip(supported).ok_or_else(|| {
            Error::Protocol(format!(
                "{} does not report {FEATURE}: it is not a Millrace broker",
                self.address()
            ))
        })?;
        Ok(FeatureLevel {
            level: level.max_version_level,
            supported: supported.max_version,
            is_held: finalized(HOLD).is_some(),
        })
    }

    /// The report of each registered broker, by id. `None` if the broker is down or cannot be reached.
    #[must_use]
    pub fn feature_levels(&self, seen: &Seen) -> Vec<(i32, Option<FeatureLevel>)> {
        let ask = |host: &str, port| {
            Self::connect_with(&address::join(host, port), self.security())?.feature_level()
        };
        let brokers = seen.cluster.brokers.iter();
        brokers
            .map(|it| (it.broker_id, (!it.is_fenced).then(|| ask(&it.host, it.port).ok()).flatten()))
            .collect()
    }

    /// Raise the level. It cannot be lowered again.
    ///
    /// # Errors
    /// The controller refuses, for example because a registered broker does not support the level.
    pub fn raise_feature_level(&mut self, level: i16) -> Result<()> {
        let updates = [FeatureUpdateKey { feature: FEATURE, max_version_level: level, ..Default::default() }];
        let request = UpdateFeaturesRequest {
            timeout_ms: TIMEOUT_MS,
            feature_updates: updates[..].into(),
            validate_only: false,
        };
        let response = self.change(2, &request)?;
        check(response.error_code, response.error_message.as_deref())
    }
}
