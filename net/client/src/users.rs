//! The users that log in with SCRAM.

use std::collections::BTreeMap;

use net::protocol::ErrorCode;
use net::protocol::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, ScramCredentialDeletion, ScramCredentialUpsertion,
};
use net::protocol::describe_user_scram_credentials::DescribeUserScramCredentialsRequest;
use security::sasl::{ITERATIONS, Mechanism, ScramCredential, ScramHash};

use crate::{Client, Result, check};

/// The longest password that the tools set.
pub const PASSWORD_BYTES_MAX: usize = 1_024;

/// Added to the number of a mechanism, it says that the stored key and the server key stand in place of the salted password.
/// Only Millrace accepts that.
pub const STORED_KEYS: i8 = 100;

/// All users, each with the names of its mechanisms.
///
/// # Errors
/// The request fails.
pub fn list(client: &mut Client) -> Result<BTreeMap<String, Vec<&'static str>>> {
    let response = client.call(0, &DescribeUserScramCredentialsRequest { users: None })?;
    check(response.error_code, response.error_message.as_deref())?;
    let rows = response.results.into_iter().map(|user| {
        let hashes = user.credential_infos.iter().filter_map(|info| ScramHash::from_code(info.mechanism));
        (user.user, hashes.map(|hash| Mechanism::Scram(hash).name()).collect())
    });
    Ok(rows.collect())
}

/// Create a user or change its password, for both mechanisms.
///
/// # Errors
/// The request fails.
pub fn set(client: &mut Client, name: &str, password: &str) -> Result<()> {
    // A request can change only one credential of a user.
    ScramHash::VALUES.into_iter().try_for_each(|hash| {
        let (salt, iterations) = (security::random_bytes::<24>(), *ITERATIONS.start());
        let salted_password = &hash.salted_password(password, &salt, iterations);
        let upsertions = [ScramCredentialUpsertion {
            name,
            mechanism: hash as i8,
            iterations: iterations.cast_signed(),
            salt: &salt,
            salted_password,
        }];
        alter(
            client,
            &AlterUserScramCredentialsRequest { upsertions: upsertions[..].into(), ..Default::default() },
        )
    })
}

/// Store credentials that were copied from another cluster.
///
/// # Errors
/// A request fails.
pub fn restore(client: &mut Client, hash: ScramHash, users: &[(&str, &ScramCredential)]) -> Result<()> {
    const USERS_AT_ONCE: usize = 500;
    users.chunks(USERS_AT_ONCE).try_for_each(|users| {
        let keys = Vec::from_iter(users.iter().map(|(_, it)| [&it.stored_key[..], &it.server_key].concat()));
        let upsertions =
            Vec::from_iter(users.iter().zip(&keys).map(|((name, it), keys)| ScramCredentialUpsertion {
                name,
                mechanism: STORED_KEYS + hash as i8,
                iterations: it.iterations.cast_signed(),
                salt: &it.salt,
                salted_password: keys,
            }));
        alter(
            client,
            &AlterUserScramCredentialsRequest { upsertions: upsertions[..].into(), ..Default::default() },
        )
    })
}

/// Delete a user's credentials, and return whether it had any.
///
/// # Errors
/// The request fails.
pub fn delete(client: &mut Client, name: &str) -> Result<bool> {
    let mut has_deleted = false;
    for hash in ScramHash::VALUES {
        let deletions = [ScramCredentialDeletion { name, mechanism: hash as i8 }];
        match alter(
            client,
            &AlterUserScramCredentialsRequest { deletions: deletions[..].into(), ..Default::default() },
        ) {
            Err(error) if error.is(ErrorCode::ResourceNotFound) => {}
            deleted => has_deleted = deleted.map(|()| true)?,
        }
    }
    Ok(has_deleted)
}

fn alter(client: &mut Client, request: &AlterUserScramCredentialsRequest<'_>) -> Result<()> {
    client
        .change(0, request)?
        .results
        .iter()
        .try_for_each(|it| check(it.error_code, it.error_message.as_deref()))
}
