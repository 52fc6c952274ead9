//! Logins for protocols that send a password or a token as it is, without a SASL exchange.

use subtle::ConstantTimeEq;

use crate::Principal;
use crate::sasl::{ITERATIONS, LoginFailure, Mechanism, SaslServer, ScramCredential, ScramHash, ScramUsers};

const NOT_ENABLED: LoginFailure = LoginFailure { user: None, cause: "the mechanism is not enabled" };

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
                Mechanism::Plain => self.only_step(mechanism, &format!("\0{user}\0{password}")),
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
        self.only_step(Mechanism::OAuthBearer, &format!("n,,\x01auth=Bearer {token}\x01\x01"))
    }

    fn only_step(&self, mechanism: Mechanism, message: &str) -> Result<Principal, LoginFailure> {
        let mut login = self.begin(mechanism.name()).ok_or(NOT_ENABLED)?;
        let step = login.step(self, &ScramUsers::default(), message.as_bytes())?;
        step.principal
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
        Some(_) => Err(LoginFailure { user: Some(user.to_owned()), cause: "wrong password" }),
        None => Err(LoginFailure { user: None, cause: "unknown user" }),
    }
}
