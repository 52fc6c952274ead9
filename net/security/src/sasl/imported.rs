//! Password hashes of RabbitMQ and Mosquitto.
//!
//! Until its first login, an imported user has a SCRAM-SHA-256 credential that no SCRAM proof matches, with the hash in place of the
//! server key. So everything that lists, deletes or watches users treats it like any other, in earlier releases and in Kafka too.

use std::sync::{Mutex, PoisonError};

use argon2::{Algorithm, Argon2, Params, Version};
use base64::Engine;
use base64::prelude::{BASE64_STANDARD as BASE64, BASE64_STANDARD_NO_PAD};
use md5::{Digest, Md5};
use ring::digest::{SHA256, SHA512, digest};
use subtle::ConstantTimeEq;

use super::{ITERATIONS, ScramCredential, ScramHash};

/// No digest has this length.
const STORED_KEY_BYTES: usize = 33;
const SECRET_BYTES: usize = 32;
const TEXT_BYTES_MAX: usize = 512;
const ITERATIONS_MAX: u32 = 250_000;
const RABBITMQ_SALT_BYTES: usize = 4;
/// Mosquitto uses 46 MiB and one pass.
const ARGON2_KIB_MAX: u32 = 64 << 10;
const ARGON2_PASSES_MAX: u32 = 4;
const DAMAGED: &str = "the password hash is damaged";

/// A password hash of another broker, or the absence of a password.
pub struct ImportedHash {
    text: String,
    scheme: Scheme,
    salt: Vec<u8>,
    digest: Vec<u8>,
}

enum Scheme {
    NoPassword,
    RabbitMd5,
    RabbitSha256,
    RabbitSha512,
    MosquittoSha512,
    MosquittoPbkdf2(u32),
    MosquittoArgon2id(Params),
}

impl ImportedHash {
    /// Read RabbitMQ's `password_hash`, or a hash of Mosquitto's password file. No password matches the empty text.
    ///
    /// # Errors
    /// It is damaged or of an unsupported kind. The message does not quote it.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(DAMAGED);
        }
        let decode = |part: &str| BASE64.decode(part).map_err(|_| DAMAGED);
        let sha512 = |part: &str| decode(part).ok().filter(|it| it.len() == 64).ok_or(DAMAGED);
        let (scheme, salt, digest) = match Vec::from_iter(text.split('$'))[..] {
            [""] => (Scheme::NoPassword, Vec::new(), Vec::new()),
            [salted] => {
                let salted = decode(salted)?;
                let (salt, digest) = salted.split_at_checked(RABBITMQ_SALT_BYTES).ok_or(DAMAGED)?;
                let scheme = match digest.len() {
                    16 => Scheme::RabbitMd5,
                    32 => Scheme::RabbitSha256,
                    64 => Scheme::RabbitSha512,
                    _ => return Err(DAMAGED),
                };
                (scheme, salt.to_vec(), digest.to_vec())
            }
            ["", "6", salt, digest] => (Scheme::MosquittoSha512, decode(salt)?, sha512(digest)?),
            ["", "7", iterations, salt, digest] => {
                let iterations = iterations.parse().ok().filter(|it| (1..=ITERATIONS_MAX).contains(it));
                let iterations = iterations.ok_or("a password hash must have 1 to 250,000 iterations")?;
                (Scheme::MosquittoPbkdf2(iterations), decode(salt)?, sha512(digest)?)
            }
            ["", "argon2id", "v=19", costs, salt, digest] => {
                let [salt, digest] =
                    [salt, digest].map(|part| BASE64_STANDARD_NO_PAD.decode(part).unwrap_or_default());
                if salt.len() < argon2::MIN_SALT_LEN || digest.len() < 16 {
                    return Err(DAMAGED);
                }
                (Scheme::MosquittoArgon2id(argon2_costs(costs)?), salt, digest)
            }
            _ => return Err(DAMAGED),
        };
        Ok(Self { text: text.to_owned(), scheme, salt, digest })
    }

    /// The hash in a credential from [`Self::to_credential`].
    #[must_use]
    pub fn of(credential: &ScramCredential) -> Option<Self> {
        let text = credential.server_key.get(SECRET_BYTES..);
        Self::parse(str::from_utf8(text.filter(|_| credential.stored_key.len() == STORED_KEY_BYTES)?).ok()?)
            .ok()
    }

    /// The form in which it is stored.
    #[must_use]
    pub fn to_credential(&self) -> ScramCredential {
        ScramCredential {
            salt: crate::random_bytes::<24>().into(),
            stored_key: crate::random_bytes::<STORED_KEY_BYTES>().into(),
            // The salts that unknown users are shown derive from a server key, so it must be unpredictable.
            server_key: [&crate::random_bytes::<SECRET_BYTES>()[..], self.text.as_bytes()].concat(),
            iterations: *ITERATIONS.start(),
        }
    }

    /// Recognizes this hash in a later import. It is no longer than the shortest salt, so it cannot confirm a guessed password.
    #[must_use]
    pub fn fingerprint(&self) -> String {
        BASE64.encode(&digest(&SHA256, self.text.as_bytes()).as_ref()[..RABBITMQ_SALT_BYTES])
    }

    /// Whether any password can match it.
    #[must_use]
    pub const fn has_password(&self) -> bool {
        !matches!(self.scheme, Scheme::NoPassword)
    }

    pub(crate) fn accepts(&self, password: &str) -> bool {
        let (salt, bytes) = (&self.salt[..], password.as_bytes());
        let hash = |algorithm, parts: [&[u8]; 2]| digest(algorithm, &parts.concat()).as_ref().to_vec();
        let given = match self.scheme {
            _ if password.is_empty() => return false,
            Scheme::NoPassword => return false,
            Scheme::MosquittoArgon2id(ref costs) => {
                argon2id(costs, bytes, salt, self.digest.len()).unwrap_or_default()
            }
            Scheme::RabbitMd5 => Md5::digest([salt, bytes].concat()).to_vec(),
            Scheme::RabbitSha256 => hash(&SHA256, [salt, bytes]),
            Scheme::RabbitSha512 => hash(&SHA512, [salt, bytes]),
            Scheme::MosquittoSha512 => hash(&SHA512, [bytes, salt]),
            Scheme::MosquittoPbkdf2(iterations) => {
                ScramHash::Sha512.salted_password(password, salt, iterations)
            }
        };
        given.ct_eq(&self.digest).into()
    }
}

fn argon2_costs(text: &str) -> Result<Params, &'static str> {
    let ["m", memory, "t", passes, "p", lanes] = Vec::from_iter(text.split([',', '=']))[..] else {
        return Err(DAMAGED);
    };
    match [memory, passes, lanes].map(str::parse::<u32>) {
        [Ok(memory @ ..=ARGON2_KIB_MAX), Ok(passes @ ..=ARGON2_PASSES_MAX), Ok(lanes @ ..=64)] => {
            Params::new(memory, passes, lanes, None).map_err(|_| DAMAGED)
        }
        _ => Err("an Argon2 password hash may use at most 64 MiB, 4 passes and 64 lanes"),
    }
}

/// The process computes one at a time, so that any number of logins take the memory of one.
fn argon2id(costs: &Params, password: &[u8], salt: &[u8], length: usize) -> Option<Vec<u8>> {
    static TURN: Mutex<()> = Mutex::new(());
    let (_turn, mut digest) = (TURN.lock().unwrap_or_else(PoisonError::into_inner), vec![0; length]);
    let hasher = Argon2::new(Algorithm::Argon2id, Version::V0x13, costs.clone());
    hasher.hash_password_into(password, salt, &mut digest).ok().map(|()| digest)
}
