//! SCRAM's keys and proofs, and the stored credentials of users. As in Kafka, passwords are not normalized.

use std::fmt;
use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use ring::{digest, hmac, pbkdf2};
use rpds::RedBlackTreeMapSync;
use subtle::ConstantTimeEq;

use super::ImportedHash;
use crate::Account;

/// The iteration counts that Kafka accepts.
pub const ITERATIONS: RangeInclusive<u32> = 4_096..=16_384;

/// The hash function of a SCRAM mechanism, with Kafka's number for that mechanism.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ScramHash {
    /// SCRAM-SHA-256.
    Sha256 = 1,
    /// SCRAM-SHA-512.
    Sha512 = 2,
}

impl ScramHash {
    /// Both.
    pub const VALUES: [Self; 2] = [Self::Sha256, Self::Sha512];

    /// The one with this number.
    #[must_use]
    pub fn from_code(code: i8) -> Option<Self> {
        Self::VALUES.into_iter().find(|hash| *hash as i8 == code)
    }

    /// `SaltedPassword`. It takes milliseconds.
    #[must_use]
    pub fn salted_password(self, password: &str, salt: &[u8], iterations: u32) -> Vec<u8> {
        let algorithm =
            if self == Self::Sha256 { pbkdf2::PBKDF2_HMAC_SHA256 } else { pbkdf2::PBKDF2_HMAC_SHA512 };
        let mut salted = vec![0; self.hmac().digest_algorithm().output_len()];
        pbkdf2::derive(
            algorithm,
            NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN),
            salt,
            password.as_bytes(),
            &mut salted,
        );
        salted
    }

    fn hmac(self) -> hmac::Algorithm {
        if self == Self::Sha256 { hmac::HMAC_SHA256 } else { hmac::HMAC_SHA512 }
    }

    pub(super) fn sign(self, key: &[u8], message: &[u8]) -> Vec<u8> {
        hmac::sign(&hmac::Key::new(self.hmac(), key), message).as_ref().to_vec()
    }

    fn digest(self, bytes: &[u8]) -> Vec<u8> {
        digest::digest(self.hmac().digest_algorithm(), bytes).as_ref().to_vec()
    }

    /// `ClientProof` for the `AuthMessage` of a login.
    pub(super) fn proof(self, salted_password: &[u8], message: &str) -> Vec<u8> {
        let client_key = self.sign(salted_password, CLIENT_KEY);
        xor(&client_key, &self.sign(&self.digest(&client_key), message.as_bytes()))
    }
}

const CLIENT_KEY: &[u8] = b"Client Key";

fn xor(left: &[u8], right: &[u8]) -> Vec<u8> {
    left.iter().zip(right).map(|(left, right)| left ^ right).collect()
}

/// What a server keeps of a password. `Debug` does not show it.
#[derive(Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields have the names of RFC 5802")]
pub struct ScramCredential {
    pub salt: Vec<u8>,
    pub stored_key: Vec<u8>,
    pub server_key: Vec<u8>,
    pub iterations: u32,
}

impl ScramCredential {
    /// The credential for a `SaltedPassword`.
    #[must_use]
    pub fn new(hash: ScramHash, salted_password: &[u8], salt: &[u8], iterations: u32) -> Self {
        let stored_key = hash.digest(&hash.sign(salted_password, CLIENT_KEY));
        Self {
            salt: salt.to_vec(),
            stored_key,
            server_key: hash.sign(salted_password, b"Server Key"),
            iterations,
        }
    }

    /// A credential for a password, with a new salt. It takes milliseconds.
    #[must_use]
    pub fn of_password(hash: ScramHash, password: &str) -> Self {
        let (salt, iterations) = (crate::random_bytes::<24>(), *ITERATIONS.start());
        Self::new(hash, &hash.salted_password(password, &salt, iterations), &salt, iterations)
    }

    pub(super) fn accepts(&self, hash: ScramHash, proof: &[u8], message: &str) -> bool {
        let signature = hash.sign(&self.stored_key, message.as_bytes());
        proof.len() == signature.len()
            && bool::from(hash.digest(&xor(proof, &signature)).ct_eq(&self.stored_key))
    }
}

impl fmt::Debug for ScramCredential {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("ScramCredential").finish_non_exhaustive()
    }
}

/// The credentials and attributes of a cluster's users. A clone is cheap.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ScramUsers(
    [RedBlackTreeMapSync<String, ScramCredential>; 2],
    RedBlackTreeMapSync<String, Account>,
);

impl ScramUsers {
    /// Set or remove a credential.
    pub fn set(&mut self, user: &str, hash: ScramHash, credential: Option<ScramCredential>) {
        let users = &mut self.0[hash as usize - 1];
        match credential {
            Some(credential) => users.insert_mut(user.to_owned(), credential),
            None => drop(users.remove_mut(user)),
        }
    }

    /// The credential of a user for a mechanism.
    #[must_use]
    pub fn get(&self, user: &str, hash: ScramHash) -> Option<&ScramCredential> {
        self.0[hash as usize - 1].get(user)
    }

    /// The hash that a user has from another broker. Any SCRAM credential replaces it.
    #[must_use]
    pub fn imported_hash(&self, user: &str) -> Option<ImportedHash> {
        ImportedHash::of(self.get(user, ScramHash::Sha256)?)
            .filter(|_| self.get(user, ScramHash::Sha512).is_none())
    }

    /// Set or remove an attribute of a user, which needs no credential.
    pub fn set_attribute(&mut self, user: &str, key: &str, value: Option<String>) {
        let mut account = self.1.get(user).cloned().unwrap_or_default();
        account.set(user, key, value);
        if account == Account::default() {
            self.1.remove_mut(user);
        } else {
            self.1.insert_mut(user.to_owned(), account);
        }
    }

    /// The attributes of a user, if it has any.
    #[must_use]
    pub fn account(&self, user: &str) -> Option<&Account> {
        self.1.get(user)
    }

    /// All users with attributes.
    pub fn accounts(&self) -> impl Iterator<Item = (&str, &Account)> {
        self.1.iter().map(|(user, account)| (&**user, account))
    }

    /// Whether a user has any credential.
    #[must_use]
    pub fn contains(&self, user: &str) -> bool {
        self.0.iter().any(|users| users.contains_key(user))
    }

    /// The credentials for a mechanism, with their users.
    pub fn credentials(&self, hash: ScramHash) -> impl Iterator<Item = (&str, &ScramCredential)> {
        self.0[hash as usize - 1].iter().map(|(user, credential)| (&**user, credential))
    }

    /// The name of the user of each credential.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().flat_map(RedBlackTreeMapSync::keys).map(String::as_str)
    }

    /// What is shown for a user that does not exist. No password matches it. Its salt looks like a real one, is the same on every broker
    /// and cannot be predicted, because it is derived from the secret of a real credential.
    pub(super) fn decoy(&self, user: &str, hash: ScramHash) -> ScramCredential {
        const ALPHABET: &[u8] = b"0123456789abcdefghijklmnopqrstuvwxyz";
        let model = self.0[hash as usize - 1].first().map(|(_, credential)| credential);
        let (key, shape) = model.map_or((&[][..], &ALPHABET[..26]), |it| (&it.server_key, &it.salt));
        let mut salt = ScramHash::Sha512.sign(key, format!("\0decoy\0{user}").as_bytes());
        salt.truncate(shape.len());
        if shape.iter().all(|byte| ALPHABET.contains(byte)) {
            salt.iter_mut().for_each(|byte| *byte = ALPHABET[usize::from(*byte) % ALPHABET.len()]);
        }
        let iterations = model.map_or(*ITERATIONS.start(), |it| it.iterations);
        ScramCredential { salt, stored_key: Vec::new(), server_key: Vec::new(), iterations }
    }
}
