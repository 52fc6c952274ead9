//! Proves that what a client pushes wrongly of its metrics gets Kafka's code (KIP-714).

use net::protocol::ErrorCode;
use net::protocol::get_telemetry_subscriptions::GetTelemetrySubscriptionsRequest;
use net::protocol::push_telemetry::PushTelemetryRequest;

use crate::harness::{Broker, Client, in_world};

#[test]
fn each_wrong_push_has_its_code() {
    in_world(140, async |world| {
        let broker = Broker::start(world.node("broker"), 2, &[("telemetry.max.bytes", "10")]).await;
        let mut client = Client::connect(&world.node("client"), broker.address).await;
        let told = client.call(0, &GetTelemetrySubscriptionsRequest::default()).await.expect("an answer");
        assert_eq!(told.telemetry_max_bytes, 10);
        let (client_instance_id, subscription_id) = (told.client_instance_id, told.subscription_id);
        let right = || PushTelemetryRequest { client_instance_id, subscription_id, ..Default::default() };
        for (push, code) in [
            (
                PushTelemetryRequest { client_instance_id: Default::default(), ..right() },
                ErrorCode::InvalidRequest,
            ),
            (
                PushTelemetryRequest { subscription_id: !subscription_id, ..right() },
                ErrorCode::UnknownSubscriptionId,
            ),
            (PushTelemetryRequest { compression_type: 9, ..right() }, ErrorCode::UnsupportedCompressionType),
            (PushTelemetryRequest { metrics: &[0; 11], ..right() }, ErrorCode::TelemetryTooLarge),
            (PushTelemetryRequest { metrics: &[0xff; 10], ..right() }, ErrorCode::InvalidRecord),
            (right(), ErrorCode::None),
        ] {
            assert_eq!(client.call(0, &push).await.expect("an answer").error_code, code.code(), "{code}");
        }
        broker.stop().await;
    });
}
