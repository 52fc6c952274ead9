//! DescribeUserScramCredentials: the mechanisms and iteration counts of users.

use std::ops::RangeInclusive;
use std::rc::Rc;

use net::protocol::ErrorCode;
use net::protocol::describe_user_scram_credentials::{
    CredentialInfo, DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
    DescribeUserScramCredentialsResult,
};
use runtime::Effects;
use security::sasl::ScramHash;

use crate::kafka::answer_room::charge_unmeasured;
use crate::kafka::named_twice::times_named;
use crate::kafka::request::RequestContext;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 0..=0;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: DescribeUserScramCredentialsRequest<'_>,
) -> DescribeUserScramCredentialsResponse {
    let image = shard.image();
    let users = &image.access().users;
    let mut named = times_named(request.users.unwrap_or_default().iter().map(|user| user.name));
    if named.is_empty() {
        charge_unmeasured(shard, context).await;
        named.extend(users.names().map(|name| (name, 1)));
    }
    let results = named.into_iter().map(|(user, times)| {
        let info = |hash| {
            Some(CredentialInfo {
                mechanism: hash as i8,
                iterations: users.get(user, hash)?.iterations.cast_signed(),
            })
        };
        let credential_infos: Vec<_> = ScramHash::VALUES.into_iter().filter_map(info).collect();
        let (code, problem) = match (times, credential_infos.is_empty()) {
            (1, false) => {
                return DescribeUserScramCredentialsResult {
                    user: user.to_owned(),
                    error_code: 0,
                    error_message: None,
                    credential_infos,
                };
            }
            (1, true) => {
                (ErrorCode::ResourceNotFound, "Attempt to describe a user credential that does not exist")
            }
            _ => (
                ErrorCode::DuplicateResource,
                "Cannot describe SCRAM credentials for the same user twice in a single request",
            ),
        };
        DescribeUserScramCredentialsResult {
            user: user.to_owned(),
            error_code: code.code(),
            error_message: Some(format!("{problem}: {user}")),
            credential_infos: Vec::new(),
        }
    });
    DescribeUserScramCredentialsResponse { results: results.collect(), ..Default::default() }
}
