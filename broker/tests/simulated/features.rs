//! Proves that the levels of features are told, and change only as far as all brokers understand.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use net::protocol::ErrorCode;
use net::protocol::api_versions::ApiVersionsRequest;
use net::protocol::update_features::{FeatureUpdateKey, UpdateFeaturesRequest};

use crate::elections::client_of;
use crate::harness::in_world;
use crate::quorum::cluster;

#[test]
fn levels_change_only_to_what_is_supported() {
    in_world(995, async |world| {
        let mut client = client_of(&world, &cluster(&world).await[2]).await;
        for (feature, max_version_level, upgrade_type, code, level) in [
            ("metadata.version", 33, 1, ErrorCode::None, Some(33)),
            ("transaction.version", 1, 2, ErrorCode::None, Some(1)),
            ("transaction.version", 3, 1, ErrorCode::InvalidUpdateVersion, Some(1)),
            ("transaction.version", 2, 1, ErrorCode::None, Some(2)),
            ("metadata.version", 34, 1, ErrorCode::InvalidUpdateVersion, Some(33)),
            ("metadata.version", 20, 3, ErrorCode::InvalidUpdateVersion, Some(33)),
            ("unknown", 1, 1, ErrorCode::InvalidUpdateVersion, None),
        ] {
            let updates =
                [FeatureUpdateKey { feature, max_version_level, upgrade_type, allow_downgrade: false }];
            let request = UpdateFeaturesRequest { feature_updates: updates[..].into(), ..Default::default() };
            assert_eq!(client.call(2, &request).await.unwrap().error_code, code.code(), "{updates:?}");
            let request = ApiVersionsRequest {
                client_software_name: "a",
                client_software_version: "1",
                ..Default::default()
            };
            let told = client.call(4, &request).await.unwrap().finalized_features;
            assert_eq!(
                told.iter().find(|told| told.name == feature).map(|told| told.max_version_level),
                level
            );
        }
    });
}
