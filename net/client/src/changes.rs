//! Repeats a change that the active controller has dropped because it stepped down, as Kafka's admin client does.

use std::time::{Duration, Instant};

use net::protocol::alter_client_quotas::AlterClientQuotasResponse;
use net::protocol::alter_partition_reassignments::AlterPartitionReassignmentsResponse;
use net::protocol::alter_user_scram_credentials::AlterUserScramCredentialsResponse;
use net::protocol::create_acls::CreateAclsResponse;
use net::protocol::create_partitions::CreatePartitionsResponse;
use net::protocol::create_topics::CreateTopicsResponse;
use net::protocol::delete_acls::DeleteAclsResponse;
use net::protocol::delete_topics::DeleteTopicsResponse;
use net::protocol::elect_leaders::ElectLeadersResponse;
use net::protocol::incremental_alter_configs::IncrementalAlterConfigsResponse;
use net::protocol::unregister_broker::UnregisterBrokerResponse;
use net::protocol::update_features::UpdateFeaturesResponse;
use net::protocol::{Decode, Encode, ErrorCode, Request, Response};

use crate::{Client, Error, Result};

/// Counted from the first attempt. It is shorter than a broker's wait for an active controller, so an attempt that found none is the last.
const RETRY_PERIOD: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

const UNCONFIRMED: &str = "no active controller has confirmed the change, which may still take effect; run `millrace cluster` for the cause";

/// The response to a change of the metadata.
pub(crate) trait ChangeResponse {
    /// The error codes of the request and of its parts.
    fn error_codes(&self) -> impl Iterator<Item = i16>;
}

macro_rules! change_responses {
    ($($response:ty: |$it:ident| $codes:expr;)*) => {$(
        impl ChangeResponse for $response {
            fn error_codes(&self) -> impl Iterator<Item = i16> {
                let $it = self;
                $codes.into_iter()
            }
        }
    )*};
}

change_responses! {
    AlterClientQuotasResponse: |it| it.entries.iter().map(|it| it.error_code);
    AlterPartitionReassignmentsResponse: |it| {
        let partitions = it.responses.iter().flat_map(|topic| &topic.partitions);
        partitions.map(|it| it.error_code).chain([it.error_code])
    };
    AlterUserScramCredentialsResponse: |it| it.results.iter().map(|it| it.error_code);
    CreateAclsResponse: |it| it.results.iter().map(|it| it.error_code);
    CreatePartitionsResponse: |it| it.results.iter().map(|it| it.error_code);
    CreateTopicsResponse: |it| it.topics.iter().map(|it| it.error_code);
    DeleteAclsResponse: |it| it.filter_results.iter().map(|it| it.error_code);
    DeleteTopicsResponse: |it| it.responses.iter().map(|it| it.error_code);
    ElectLeadersResponse: |it| {
        let partitions = it.replica_election_results.iter().flat_map(|topic| &topic.partition_result);
        partitions.map(|it| it.error_code).chain([it.error_code])
    };
    IncrementalAlterConfigsResponse: |it| it.responses.iter().map(|it| it.error_code);
    UnregisterBrokerResponse: |it| [it.error_code];
    UpdateFeaturesResponse: |it| [it.error_code];
}

impl Client {
    /// As [`Client::call`], for a change that does no harm if it is made twice.
    pub(crate) fn change<'a, R>(&mut self, version: i16, request: &R) -> Result<R::Response>
    where
        R: Request<'a> + Encode,
        R::Response: Response + for<'b> Decode<'b> + ChangeResponse,
    {
        let deadline = Instant::now() + RETRY_PERIOD;
        loop {
            let response = self.call(version, request)?;
            let has = |code: ErrorCode| response.error_codes().any(|it| it == code.code());
            let is_late = Instant::now() >= deadline;
            if has(ErrorCode::NotController) && is_late {
                let (code, message) = (ErrorCode::NotController.code(), Some(UNCONFIRMED.to_owned()));
                return Err(Error::Refused { code, message });
            }
            // A controller that is handing over its role responds with a timeout at once.
            if is_late || !(has(ErrorCode::NotController) || has(ErrorCode::RequestTimedOut)) {
                return Ok(response);
            }
            std::thread::sleep(RETRY_PAUSE);
        }
    }
}

#[cfg(test)]
mod tests {
    use net::protocol::ApiKey;
    use net::protocol::delete_topics::DeletableTopicResult;
    use net::protocol::describe_quorum::DescribeQuorumResponse;

    use super::*;
    use crate::mock_broker::{self, frame};

    #[test]
    fn only_a_change_that_was_dropped_is_repeated() {
        let (dropped, refused) = (ErrorCode::NotController, ErrorCode::PolicyViolation);
        let mut codes = [dropped, ErrorCode::RequestTimedOut, ErrorCode::None, refused].into_iter();
        let address = mock_broker::start(move |request| {
            if request.api == ApiKey::DescribeQuorum {
                return Some(frame(request, &DescribeQuorumResponse::default()));
            }
            let result = DeletableTopicResult {
                name: Some("t".to_owned()),
                error_code: codes.next()?.code(),
                ..Default::default()
            };
            Some(frame(request, &DeleteTopicsResponse { responses: vec![result], ..Default::default() }))
        });
        let mut client = Client::connect(&address).unwrap();
        crate::topics::delete(&mut client, "t").unwrap();
        assert!(crate::topics::delete(&mut client, "t").unwrap_err().is(refused));
    }
}
