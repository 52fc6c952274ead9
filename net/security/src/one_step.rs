//! Logins for protocols that send a password or a token as it is, without a SASL exchange.

use std::time::Duration;

use ring::digest::{Digest, SHA256, digest};
use subtle::ConstantTimeEq;

use crate::Principal;
use crate::sasl::{ITERATIONS, LoginFailure, Mechanism, SaslServer, ScramCredential, ScramHash, ScramUsers};

const NOT_ENABLED: LoginFailure = LoginFailure { user: None, cause: "the mechanism is not enabled" };

/// A user whose password is in the settings.
pub struct ConfiguredUser {
    name: String,
    /// A hash, so that comparing takes the same time for any length.
    password: Digest,
}

impl ConfiguredUser {
    /// The user with this name and password.
    #[must_use]
    pub fn new(name: &str, password: &str) -> Self {
        Self { name: name.to_owned(), password: digest(&SHA256, password.as_bytes()) }
    }

    /// Its name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Whether this is its password.
    #[must_use]
    pub fn accepts(&self, password: &str) -> bool {
        digest(&SHA256, password.as_bytes()).as_ref().ct_eq(self.password.as_ref()).into()
    }
}

/// What a password or a token has proved.
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Proof {
    /// The user.
    pub principal: Principal,
    /// How long the token stays valid.
    pub lifetime: Option<Duration>,
    /// It is one of the stored SCRAM users.
    pub is_stored_user: bool,
}

impl Proof {
    /// Check a password against the PLAIN users of `servers`, as an OAuth token, and against the stored users. It takes milliseconds.
    ///
    /// # Errors
    /// None of them accepts it.
    pub fn by_password(
        servers: &[&SaslServer],
        users: &ScramUsers,
        user: &str,
        password: &str,
    ) -> Result<Self, LoginFailure> {
        let plain = servers.iter().map(|server| server.prove_plain(user, password));
        let is_token = password.split('.').count() == 3;
        let token = servers.iter().filter(|_| is_token).map(|server| server.prove_token(password));
        let stored = [ScramHash::Sha256, ScramHash::Sha512].into_iter().map(|hash| {
            let principal = check_stored(users, hash, user, password)?;
            Ok(Self { principal, lifetime: None, is_stored_user: true })
        });
        first_success(token.chain(plain).chain(stored))
    }

    /// Check an OAuth token against the issuers of `servers`.
    ///
    /// # Errors
    /// None of them accepts it.
    pub fn by_token(servers: &[&SaslServer], token: &str) -> Result<Self, LoginFailure> {
        first_success(servers.iter().map(|server| server.prove_token(token)))
    }
}

/// If all attempts fail, a failure that names the user is preferred, and then the first.
fn first_success(attempts: impl Iterator<Item = Result<Proof, LoginFailure>>) -> Result<Proof, LoginFailure> {
    let mut failure = NOT_ENABLED;
    for attempt in attempts {
        match attempt {
            Ok(proof) => return Ok(proof),
            Err(next) if failure == NOT_ENABLED || next.user.is_some() => failure = next,
            Err(_) => {}
        }
    }
    Err(failure)
}

impl SaslServer {
    /// Check a password against the users of each enabled PLAIN and SCRAM mechanism. It takes milliseconds.
    ///
    /// # Errors
    /// None of them accepts it.
    pub fn check_password(
        &self,
        users: &ScramUsers,
        user: &str,
        password: &str,
    ) -> Result<(Principal, Mechanism), LoginFailure> {
        let mut failure = NOT_ENABLED;
        for &mechanism in self.mechanisms() {
            let outcome = match mechanism {
                Mechanism::Plain => self.prove_plain(user, password).map(|it| it.principal),
                Mechanism::Scram(hash) => check_stored(users, hash, user, password),
                Mechanism::OAuthBearer => continue,
            };
            match outcome {
                Ok(principal) => return Ok((principal, mechanism)),
                Err(next) if failure.user.is_none() => failure = next,
                Err(_) => {}
            }
        }
        Err(failure)
    }

    /// Check an OAuth token.
    ///
    /// # Errors
    /// It is not valid, or OAUTHBEARER is not enabled.
    pub fn check_bearer_token(&self, token: &str) -> Result<Principal, LoginFailure> {
        self.prove_token(token).map(|it| it.principal)
    }

    fn prove_plain(&self, user: &str, password: &str) -> Result<Proof, LoginFailure> {
        self.only_step(Mechanism::Plain, &format!("\0{user}\0{password}"))
    }

    fn prove_token(&self, token: &str) -> Result<Proof, LoginFailure> {
        self.only_step(Mechanism::OAuthBearer, &format!("n,,\x01auth=Bearer {token}\x01\x01"))
    }

    fn only_step(&self, mechanism: Mechanism, message: &str) -> Result<Proof, LoginFailure> {
        let mut login = self.begin(mechanism.name()).ok_or(NOT_ENABLED)?;
        let step = login.step(self, &ScramUsers::default(), message.as_bytes())?;
        step.principal
            .map(|principal| Proof { principal, lifetime: step.lifetime, is_stored_user: false })
            .ok_or(LoginFailure { user: None, cause: login.refusal().unwrap_or("incomplete login") })
    }
}

fn check_stored(
    users: &ScramUsers,
    hash: ScramHash,
    user: &str,
    password: &str,
) -> Result<Principal, LoginFailure> {
    // The password of an unknown user is hashed like that of another user, so that both take the same time.
    let (known, other) = (users.get(user, hash), users.names().find_map(|name| users.get(name, hash)));
    let (salt, iterations) =
        known.or(other).map_or((&[][..], *ITERATIONS.start()), |it| (&it.salt, it.iterations));
    let given =
        ScramCredential::new(hash, &hash.salted_password(password, salt, iterations), salt, iterations);
    match known {
        Some(known) if bool::from(given.stored_key.ct_eq(&known.stored_key)) => Ok(Principal::user(user)),
        Some(_) if users.imported_hash(user).is_some_and(|it| it.accepts(password)) => {
            Ok(Principal::user(user))
        }
        Some(_) => Err(LoginFailure { user: Some(user.to_owned()), cause: "wrong password" }),
        None => Err(LoginFailure { user: None, cause: "unknown user" }),
    }
}
