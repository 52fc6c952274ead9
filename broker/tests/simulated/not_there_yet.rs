//! Proves that clients which ask for what this version does not have are told so by an answer that ends them, rather than by
//! one that they repeat for ever: librdkafka gives up looking for a group coordinator only if that itself refuses.

use net::protocol::api_versions::ApiVersionsRequest;
use net::protocol::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use net::protocol::{ApiKey, ErrorCode};

use crate::harness::{Broker, Client, in_world};

#[test]
fn new_groups_are_refused_for_good() {
    in_world(95, async |world| {
        let broker = Broker::start(world.node("broker"), 1, &[]).await;
        let mut client = Client::connect(&world.node("client"), broker.address).await;

        let request = ApiVersionsRequest {
            client_software_name: "test",
            client_software_version: "1",
            ..ApiVersionsRequest::default()
        };
        let offered = client.call(3, &request).await.expect("an answer").api_keys;
        assert!(offered.iter().any(|api| api.api_key == ApiKey::ConsumerGroupHeartbeat.code()));
        for version in 0..=1 {
            let request =
                ConsumerGroupHeartbeatRequest { group_id: "g", ..ConsumerGroupHeartbeatRequest::default() };
            let answer = client.call(version, &request).await.expect("an answer");
            assert_eq!(answer.error_code, ErrorCode::UnsupportedVersion.code());
            assert!(answer.error_message.is_some_and(|message| message.contains("group.protocol=classic")));
        }
    });
}
