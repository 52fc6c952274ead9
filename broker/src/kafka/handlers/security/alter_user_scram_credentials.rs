//! AlterUserScramCredentials: sets and removes the credentials of users (KIP-554).

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::rc::Rc;

use client::users::STORED_KEYS;
use net::protocol::ErrorCode;
use net::protocol::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, AlterUserScramCredentialsResult,
    ScramCredentialUpsertion,
};
use runtime::Effects;
use security::sasl::{ITERATIONS, Mechanism, ScramCredential, ScramHash};
use serde_json::json;

use crate::kafka::access::Access;
use crate::kafka::request::RequestContext;
use crate::metadata::ControllerError;
use crate::metadata::decide::access::alter_users;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 0..=0;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: AlterUserScramCredentialsRequest<'_>,
) -> AlterUserScramCredentialsResponse {
    let deletions =
        request.deletions.iter().map(|it| (it.name, hash(it.name, it.mechanism).map(|hash| (hash, None))));
    let upsertions = request
        .upsertions
        .iter()
        .map(|it| (it.name, upsertion(&it).map(|(hash, credential)| (hash, Some(credential)))));
    let mut by_user = BTreeMap::new();
    for (user, change) in deletions.chain(upsertions) {
        let twice = || {
            ControllerError::new(
                ErrorCode::DuplicateResource,
                "A user credential cannot be altered twice in the same request",
            )
        };
        by_user.entry(user).and_modify(|known| *known = Err(twice())).or_insert(change);
    }
    let valid = by_user.iter().filter_map(|(user, change)| {
        change.clone().ok().map(|(hash, credential)| ((*user).to_owned(), hash, credential))
    });
    let wanted = valid.collect();
    let missing = shard
        .call_controller(move |shard, controller| async move {
            controller.change_access(&shard, |image| Ok(alter_users(image, wanted))).await
        })
        .await;
    let results = by_user.into_iter().map(|(user, change)| {
        let outcome = change.and_then(|(hash, credential)| {
            // Both lists are sorted by name.
            if missing
                .as_ref()
                .map_err(Clone::clone)?
                .binary_search_by(|known| known.as_str().cmp(user))
                .is_ok()
            {
                return Err(ControllerError::new(
                    ErrorCode::ResourceNotFound,
                    "Attempt to delete a user credential that does not exist",
                ));
            }
            let event = if credential.is_some() { "credential_set" } else { "credential_deleted" };
            Access::of(shard, context)
                .audit(event, || json!({"user": user, "mechanism": Mechanism::Scram(hash).name()}));
            Ok(())
        });
        let error = outcome.err();
        AlterUserScramCredentialsResult {
            user: user.to_owned(),
            error_code: error.as_ref().map_or(0, |error| error.code.code()),
            error_message: error.and_then(ControllerError::into_message),
        }
    });
    AlterUserScramCredentialsResponse { throttle_time_ms: 0, results: results.collect() }
}

fn hash(user: &str, mechanism: i8) -> Result<ScramHash, ControllerError> {
    if user.is_empty() {
        return Err(unacceptable("Username must not be empty"));
    }
    ScramHash::from_code(mechanism)
        .ok_or_else(|| ControllerError::new(ErrorCode::UnsupportedSaslMechanism, "Unknown SCRAM mechanism"))
}

fn upsertion(it: &ScramCredentialUpsertion<'_>) -> Result<(ScramHash, ScramCredential), ControllerError> {
    let has_keys = it.mechanism > STORED_KEYS;
    let mechanism = if has_keys { it.mechanism - STORED_KEYS } else { it.mechanism };
    let (hash, iterations) = (hash(it.name, mechanism)?, u32::try_from(it.iterations).unwrap_or(0));
    if !ITERATIONS.contains(&iterations) {
        return Err(unacceptable(if iterations < *ITERATIONS.start() {
            "Too few iterations"
        } else {
            "Too many iterations"
        }));
    }
    if it.salted_password.is_empty() {
        return Err(unacceptable("The salted password must not be empty"));
    }
    let mut credential = ScramCredential::new(hash, it.salted_password, it.salt, iterations);
    if has_keys {
        let keys = it.salted_password.split_at_checked(credential.stored_key.len());
        let (stored_key, server_key) = keys
            .filter(|(stored_key, server_key)| stored_key.len() == server_key.len())
            .ok_or_else(|| unacceptable("The keys do not have the mechanism's length"))?;
        (credential.stored_key, credential.server_key) = (stored_key.to_vec(), server_key.to_vec());
    }
    Ok((hash, credential))
}

fn unacceptable(message: &str) -> ControllerError {
    ControllerError::new(ErrorCode::UnacceptableCredential, message)
}
