//! The server's side of a login.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD as BASE64;
use ring::digest::{Digest, SHA256, digest};
use subtle::ConstantTimeEq;

use super::delegation::TokenLogins;
use super::oauth::TokenValidator;
use super::{ITERATIONS, Mechanism, SaslClient, ScramCredential, ScramHash, ScramUsers, jaas};
use crate::{Error, Principal, Properties};

const MECHANISMS: &str = "sasl.enabled.mechanisms";
/// What a client learns of a refused token.
pub const INVALID_TOKEN: &str = r#"{"status":"invalid_token"}"#;
const USER_BYTES_MAX: usize = 1_024;
const NONCE_BYTES_MAX: usize = 1_024;

/// The mechanisms of a listener, and the users that its settings define.
pub struct SaslServer {
    mechanisms: Vec<Mechanism>,
    /// Hashes, so that comparing them takes the same time for any length.
    plain_passwords: BTreeMap<String, Digest>,
    /// The SCRAM users of the login configuration. One is the broker's own, which other nodes need while its stored users are missing or out of date.
    configured: ScramUsers,
    tokens: Option<TokenValidator>,
}

/// One login in progress.
pub struct ServerLogin {
    mechanism: Mechanism,
    challenge: Option<Challenge>,
    /// Why a token was refused. The login fails when the client has acknowledged that.
    refusal: Option<&'static str>,
    /// The delegation token of a completed login.
    token_id: Option<String>,
}

/// What SCRAM remembers between its two steps.
struct Challenge {
    user: String,
    credential: ScramCredential,
    /// Set if `user` is the id of a delegation token. The credential has no keys until they are derived from this.
    token_password: Option<String>,
    header: String,
    nonce: String,
    /// The two first messages, as `AuthMessage` begins.
    transcript: String,
}

/// The response to a message of the client.
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Step {
    /// What to send.
    pub reply: Vec<u8>,
    /// Set if the login is complete.
    pub principal: Option<Principal>,
    /// How long the credential stays valid, if it expires.
    pub lifetime: Option<Duration>,
}

/// Why a login has failed. This is for the log: the client must not learn it.
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LoginFailure {
    /// The user, if it exists. An unknown name may be a password in the wrong field.
    pub user: Option<String>,
    /// The cause.
    pub cause: &'static str,
}

const MALFORMED: LoginFailure = LoginFailure { user: None, cause: "malformed message" };
const UNKNOWN_USER: LoginFailure = LoginFailure { user: None, cause: "unknown user" };
const NO_TOKENS: LoginFailure = LoginFailure { user: None, cause: "delegation tokens are not enabled" };
const UNKNOWN_TOKEN: LoginFailure = LoginFailure { user: None, cause: "unknown delegation token" };
const OTHER_USER: LoginFailure =
    LoginFailure { user: None, cause: "the authorization id is not the user name" };

fn wrong_password(user: &str) -> LoginFailure {
    LoginFailure { user: Some(user.to_owned()), cause: "wrong password" }
}

impl SaslServer {
    pub(crate) fn load(listener: &str, is_for_nodes: bool, properties: &Properties) -> Result<Self, Error> {
        let mechanisms = properties.list(MECHANISMS).map(|name| Mechanism::parse(MECHANISMS, name));
        let mechanisms = mechanisms.collect::<Result<Vec<_>, _>>()?;
        if mechanisms.is_empty() {
            return Err(Error::at(
                MECHANISMS,
                "name at least one of PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 and OAUTHBEARER",
            ));
        }
        let mut plain_passwords = BTreeMap::new();
        if mechanisms.contains(&Mechanism::Plain) {
            let key = format!("listener.name.{}.plain.sasl.jaas.config", listener.to_lowercase());
            let missing =
                || Error::at(&key, "PLAIN needs this setting, with user_NAME=\"PASSWORD\" for each user");
            for (name, password) in
                jaas::of_broker(listener, Mechanism::Plain, properties)?.ok_or_else(missing)?
            {
                plain_passwords.extend(
                    name.strip_prefix("user_")
                        .map(|user| (user.to_owned(), digest(&SHA256, password.as_bytes()))),
                );
            }
        }
        let mut configured = ScramUsers::default();
        let mut add = |user: &str, hash: ScramHash, password: &str| {
            let (salt, iterations) = (crate::random_bytes::<24>(), *ITERATIONS.start());
            let salted = hash.salted_password(password, &salt, iterations);
            configured.set(user, hash, Some(ScramCredential::new(hash, &salted, &salt, iterations)));
        };
        for hash in ScramHash::VALUES.into_iter().filter(|hash| mechanisms.contains(&Mechanism::Scram(*hash)))
        {
            // SCRAM needs no login configuration, so one that cannot be read names no users.
            for (name, password) in jaas::of_broker(listener, Mechanism::Scram(hash), properties)
                .ok()
                .flatten()
                .unwrap_or_default()
            {
                name.strip_prefix("millrace_user_").into_iter().for_each(|user| add(user, hash, &password));
            }
        }
        if is_for_nodes
            && let Ok(SaslClient { mechanism: Mechanism::Scram(hash), user, password, .. }) =
                SaslClient::of_broker(listener, properties)
        {
            add(&user, hash, &password);
        }
        let tokens = mechanisms
            .contains(&Mechanism::OAuthBearer)
            .then(|| TokenValidator::load(listener, properties))
            .transpose()?;
        Ok(Self { mechanisms, plain_passwords, configured, tokens })
    }

    /// Fetch the signing keys of the OAuth issuer, if there is one and that is due. It blocks.
    ///
    /// # Errors
    /// They cannot be fetched, so the old ones stay.
    pub fn refresh_keys(&self) -> Result<(), Error> {
        self.tokens.as_ref().map_or(Ok(()), TokenValidator::refresh)
    }

    /// The names of the PLAIN users.
    pub fn plain_users(&self) -> impl Iterator<Item = &str> {
        self.plain_passwords.keys().map(String::as_str)
    }

    /// The enabled mechanisms.
    #[must_use]
    pub fn mechanisms(&self) -> &[Mechanism] {
        &self.mechanisms
    }

    /// Begin a login with the mechanism of this name, if that is enabled.
    #[must_use]
    pub fn begin(&self, name: &str) -> Option<ServerLogin> {
        let mechanism = *self.mechanisms.iter().find(|mechanism| mechanism.name() == name)?;
        Some(ServerLogin { mechanism, challenge: None, refusal: None, token_id: None })
    }

    fn credential<'a>(
        &'a self,
        users: &'a ScramUsers,
        user: &str,
        hash: ScramHash,
    ) -> Option<&'a ScramCredential> {
        self.configured.get(user, hash).or_else(|| users.get(user, hash))
    }

    fn check_plain(&self, message: &str) -> Result<Step, LoginFailure> {
        let [acts_as, user, password] = message.splitn(4, '\0').collect::<Vec<_>>()[..] else {
            return Err(MALFORMED);
        };
        if user.is_empty() || password.is_empty() {
            return Err(MALFORMED);
        }
        if !acts_as.is_empty() && acts_as != user {
            return Err(OTHER_USER);
        }
        let given = digest(&SHA256, password.as_bytes());
        let known = self.plain_passwords.get(user).ok_or(UNKNOWN_USER)?;
        if !bool::from(given.as_ref().ct_eq(known.as_ref())) {
            return Err(wrong_password(user));
        }
        Ok(Step { reply: Vec::new(), principal: Some(Principal::user(user)), lifetime: None })
    }

    /// Read `client-first-message`, and make `server-first-message`.
    fn challenge(
        &self,
        hash: ScramHash,
        users: &ScramUsers,
        tokens: Option<TokenLogins<'_>>,
        message: &str,
    ) -> Result<(Challenge, String), LoginFailure> {
        let ["n" | "y", acts_as, bare] = message.splitn(3, ',').collect::<Vec<_>>()[..] else {
            return Err(MALFORMED);
        };
        let mut fields = bare.split(',');
        let mut field = |name| {
            fields
                .next()
                .and_then(|field| field.strip_prefix(name))
                .filter(|it| !it.is_empty())
                .ok_or(MALFORMED)
        };
        let (name, nonce) = (field("n=")?, field("r=")?);
        if name.len() > USER_BYTES_MAX || nonce.len() > NONCE_BYTES_MAX {
            return Err(MALFORMED);
        }
        if !acts_as.is_empty() && acts_as.strip_prefix("a=") != Some(name) {
            return Err(OTHER_USER);
        }
        let is_token = fields.any(|extension| extension.eq_ignore_ascii_case("tokenauth=true"));
        let user = name.replace("=2C", ",").replace("=3D", "=");
        let (credential, token_password) = if is_token {
            // The token is looked up only after the proof, so that nothing shows whether it exists.
            let credential = ScramCredential {
                salt: crate::random_bytes::<24>().into(),
                stored_key: Vec::new(),
                server_key: Vec::new(),
                iterations: *ITERATIONS.start(),
            };
            (credential, Some(tokens.ok_or(NO_TOKENS)?.issuer.password(&user)))
        } else {
            // Computed for known users too, so that both take the same time.
            let decoy = users.decoy(&user, hash);
            (self.credential(users, &user, hash).cloned().unwrap_or(decoy), None)
        };
        let nonce = format!("{nonce}{}", crate::random_text());
        let reply = format!("r={nonce},s={},i={}", BASE64.encode(&credential.salt), credential.iterations);
        let header = BASE64.encode(&message[..message.len() - bare.len()]);
        Ok((
            Challenge {
                user,
                credential,
                token_password,
                header,
                nonce,
                transcript: format!("{bare},{reply}"),
            },
            reply,
        ))
    }
}

impl ServerLogin {
    /// The mechanism that the client has chosen.
    #[must_use]
    pub const fn mechanism(&self) -> Mechanism {
        self.mechanism
    }

    /// Why the client's token was refused, if it was. The last reply said so, and the next step fails.
    #[must_use]
    pub const fn refusal(&self) -> Option<&'static str> {
        self.refusal
    }

    /// The delegation token with which the client has logged in, if any.
    #[must_use]
    pub fn token_id(&self) -> Option<&str> {
        self.token_id.as_deref()
    }

    /// Whether the next step takes milliseconds, unless [`Self::derive_keys`] is called first.
    #[must_use]
    pub fn needs_keys(&self) -> bool {
        self.challenge
            .as_ref()
            .is_some_and(|it| it.token_password.is_some() && it.credential.stored_key.is_empty())
    }

    /// Compute the SCRAM keys of a delegation token, if they are needed. They are not stored, unlike a user's.
    pub fn derive_keys(&mut self) {
        if self.needs_keys()
            && let Mechanism::Scram(hash) = self.mechanism
            && let Some(Challenge { credential, token_password: Some(password), .. }) = &mut self.challenge
        {
            let salted = hash.salted_password(password, &credential.salt, credential.iterations);
            *credential = ScramCredential::new(hash, &salted, &credential.salt, credential.iterations);
        }
    }

    /// Take the next message of the client. Delegation tokens are refused.
    ///
    /// # Errors
    /// The login has failed, and must not be continued.
    pub fn step(
        &mut self,
        server: &SaslServer,
        users: &ScramUsers,
        message: &[u8],
    ) -> Result<Step, LoginFailure> {
        self.step_with_tokens(server, users, None, message)
    }

    /// As [`Self::step`], and accept delegation tokens if `tokens` is given.
    ///
    /// # Errors
    /// The login has failed, and must not be continued.
    pub fn step_with_tokens(
        &mut self,
        server: &SaslServer,
        users: &ScramUsers,
        tokens: Option<TokenLogins<'_>>,
        message: &[u8],
    ) -> Result<Step, LoginFailure> {
        let message = str::from_utf8(message).map_err(|_| MALFORMED)?;
        self.derive_keys();
        match (self.mechanism, self.challenge.take()) {
            (Mechanism::Plain, _) => server.check_plain(message),
            (Mechanism::OAuthBearer, _) => match (self.refusal, &server.tokens) {
                (None, Some(tokens)) => Ok(match tokens.check(message) {
                    Ok((principal, lifetime)) => {
                        Step { reply: Vec::new(), principal: Some(principal), lifetime: Some(lifetime) }
                    }
                    Err(cause) => {
                        self.refusal = Some(cause);
                        Step { reply: INVALID_TOKEN.into(), principal: None, lifetime: None }
                    }
                }),
                (refusal, _) => Err(refusal.map_or(MALFORMED, |cause| LoginFailure { user: None, cause })),
            },
            (Mechanism::Scram(hash), Some(challenge)) if challenge.token_password.is_some() => {
                let step = challenge.check_token(hash, tokens.ok_or(NO_TOKENS)?, message)?;
                self.token_id = Some(challenge.user);
                Ok(step)
            }
            (Mechanism::Scram(hash), Some(challenge)) => {
                // The user may have been changed or removed since the first step.
                let is_current =
                    server.credential(users, &challenge.user, hash) == Some(&challenge.credential);
                challenge
                    .check(hash, message)
                    .and_then(|step| if is_current { Ok(step) } else { Err(UNKNOWN_USER) })
            }
            (Mechanism::Scram(hash), None) => {
                let (challenge, reply) = server.challenge(hash, users, tokens, message)?;
                self.challenge = Some(challenge);
                Ok(Step { reply: reply.into_bytes(), principal: None, lifetime: None })
            }
        }
    }
}

impl Challenge {
    /// As [`Self::check`], for a delegation token. The client becomes the token's owner.
    fn check_token(
        &self,
        hash: ScramHash,
        logins: TokenLogins<'_>,
        message: &str,
    ) -> Result<Step, LoginFailure> {
        let proved = self.check(hash, message);
        let token = logins.tokens.get(&self.user).ok_or(UNKNOWN_TOKEN)?;
        let owner = token.owner.strip_prefix("User:").ok_or(UNKNOWN_TOKEN)?;
        let failure = |cause| LoginFailure { user: Some(owner.to_owned()), cause };
        let step = proved.map_err(|_| failure("wrong password for a delegation token"))?;
        let left =
            token.time_left(logins.now_ms).ok_or_else(|| failure("the delegation token has expired"))?;
        // A longer time could overflow a deadline.
        let lifetime = Some(left.min(Duration::from_secs(u32::MAX.into())));
        Ok(Step { principal: Some(Principal::user(owner)), lifetime, ..step })
    }

    /// Read `client-final-message`, and make `server-final-message`.
    fn check(&self, hash: ScramHash, message: &str) -> Result<Step, LoginFailure> {
        let (signed, proof) = message.rsplit_once(",p=").ok_or(MALFORMED)?;
        let (mut fields, proof) = (signed.split(','), BASE64.decode(proof).map_err(|_| MALFORMED)?);
        let mut field = |name| fields.next().and_then(|field| field.strip_prefix(name)).ok_or(MALFORMED);
        // librdkafka before 2.6.1 repeats its own nonce in front.
        if field("c=")? != self.header || !field("r=")?.ends_with(&self.nonce) {
            return Err(MALFORMED);
        }
        let transcript = format!("{},{signed}", self.transcript);
        if !self.credential.accepts(hash, &proof, &transcript) {
            return Err(if self.credential.stored_key.is_empty() {
                UNKNOWN_USER
            } else {
                wrong_password(&self.user)
            });
        }
        let signature = BASE64.encode(hash.sign(&self.credential.server_key, transcript.as_bytes()));
        Ok(Step {
            reply: format!("v={signature}").into_bytes(),
            principal: Some(Principal::user(&self.user)),
            lifetime: None,
        })
    }
}
