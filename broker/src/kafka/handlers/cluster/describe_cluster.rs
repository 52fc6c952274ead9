//! DescribeCluster: who belongs to the cluster (KIP-700).

use std::ops::RangeInclusive;
use std::rc::Rc;

use net::protocol::ErrorCode;
use net::protocol::describe_cluster::{
    DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse,
};
use runtime::Effects;

use crate::kafka::access::Access;
use crate::kafka::cluster::{Entrance, OPERATIONS_NOT_ASKED, ReachableBroker, cluster_operations};
use crate::kafka::request::RequestContext;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 0..=2;

/// The only kind of endpoint that a broker's listener describes; 2 would be the controllers.
const ENDPOINT_BROKERS: i8 = 1;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: DescribeClusterRequest,
) -> DescribeClusterResponse {
    if request.endpoint_type != ENDPOINT_BROKERS {
        let code = if request.endpoint_type == 2 {
            ErrorCode::MismatchedEndpointType
        } else {
            ErrorCode::UnsupportedEndpointType
        };
        return DescribeClusterResponse {
            error_code: code.code(),
            error_message: Some(format!(
                "The request was sent to an endpoint of type BROKER, but we wanted an endpoint of type {}",
                request.endpoint_type
            )),
            ..DescribeClusterResponse::default()
        };
    }
    let (image, entrance) = (shard.image(), Entrance::of(shard, context));
    let told = |broker: ReachableBroker| DescribeClusterBroker {
        broker_id: broker.id.0,
        host: broker.host,
        port: broker.port,
        rack: broker.rack,
        is_fenced: broker.is_fenced,
    };
    let asked = image.brokers().filter(|broker| request.include_fenced_brokers || !broker.is_fenced);
    DescribeClusterResponse {
        endpoint_type: ENDPOINT_BROKERS,
        cluster_id: shard.identity.cluster_id.clone(),
        controller_id: shard.identity.node_id.0,
        brokers: asked.filter_map(|broker| entrance.reach(shard, broker)).map(told).collect(),
        cluster_authorized_operations: if request.include_cluster_authorized_operations {
            cluster_operations(&Access::of(shard, context))
        } else {
            OPERATIONS_NOT_ASKED
        },
        ..DescribeClusterResponse::default()
    }
}
