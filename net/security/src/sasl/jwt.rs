//! Chooses the key for a JSON Web Token (RFC 7519) from a key set (RFC 7517). The crate `jsonwebtoken` verifies the token.

use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, DecodingKeyKind, Validation};
use serde_json::Value;

pub(super) const UNKNOWN_KEY: &str = "the token's key is not in the issuer's key set";
const MALFORMED: &str = "the token is not a signed JWT";
const WRONG_SIGNATURE: &str = "the token's signature is wrong, or its algorithm is not supported";
const EXPIRED: &str = "the token has expired";
const RSA_BYTES_MIN: usize = 2_048 / 8;

/// The public keys of an issuer, as JSON objects.
#[derive(Default)]
pub(super) struct KeySet(Vec<Value>);

/// What a token must say.
pub(super) struct Expectations {
    pub(super) issuer: Option<String>,
    /// It must name one of them. If there are none, it must name no audience, as in Kafka.
    pub(super) audiences: Vec<String>,
    pub(super) subject_claim: String,
    pub(super) clock_skew_s: u32,
}

impl KeySet {
    pub(super) fn parse(json: &[u8]) -> Result<Self, &'static str> {
        let set: Value = serde_json::from_slice(json).map_err(|_| "the key set is not JSON")?;
        let verifies = |key: &&Value| {
            (key["use"].is_null() || key["use"] == "sig")
                && key["key_ops"].as_array().is_none_or(|uses| uses.iter().any(|it| it == "verify"))
        };
        let keys = set["keys"].as_array().ok_or("the key set has no list of keys")?;
        Ok(Self(keys.iter().filter(verifies).cloned().collect()))
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The claims of a token that one of the keys has signed. Without `expected`, the caller must check them.
    pub(super) fn verify(&self, token: &str, expected: Option<&Expectations>) -> Result<Value, &'static str> {
        let header =
            jsonwebtoken::decode_header(token).ok().filter(|it| it.crit.is_none()).ok_or(MALFORMED)?;
        let is_named = |key: &Value| header.kid.as_ref().is_none_or(|id| key["kid"] == *id);
        let mut fitting = self.0.iter().filter(|key| is_named(key) && fits(key, header.alg));
        // Without a key id there must be no choice, so that a token costs one verification.
        let key = fitting.next().filter(|_| header.kid.is_some() || fitting.next().is_none());
        let key = decoding_key(key.ok_or(UNKNOWN_KEY)?).ok_or(WRONG_SIGNATURE)?;
        let mut validation = Validation::new(header.alg);
        match expected {
            Some(expected) => expected.apply_to(&mut validation),
            None => {
                (validation.validate_exp, validation.validate_aud) = (false, false);
                validation.required_spec_claims.clear();
            }
        }
        jsonwebtoken::decode(token, &key, &validation)
            .map(|it| it.claims)
            .map_err(|error| cause(error.kind()))
    }
}

/// Whether a key is of the kind that an algorithm uses. No key fits an HMAC.
fn fits(key: &Value, algorithm: Algorithm) -> bool {
    let is_of_kind = match algorithm {
        Algorithm::ES256 => key["crv"] == "P-256",
        Algorithm::ES384 => key["crv"] == "P-384",
        Algorithm::EdDSA => key["kty"] == "OKP",
        other => other.family() == AlgorithmFamily::Rsa && key["kty"] == "RSA",
    };
    is_of_kind
        && key["alg"].as_str().is_none_or(|name| name.parse::<Algorithm>().is_ok_and(|it| it == algorithm))
}

fn decoding_key(key: &Value) -> Option<DecodingKey> {
    // Some issuers pad their numbers, although RFC 7518 forbids it.
    let field = |name: &str| Some(key[name].as_str()?.trim_end_matches('='));
    let decoded = match key["kty"].as_str()? {
        "RSA" => DecodingKey::from_rsa_components(field("n")?, field("e")?),
        "EC" => DecodingKey::from_ec_components(field("x")?, field("y")?),
        "OKP" => DecodingKey::from_ed_components(field("x")?),
        _ => return None,
    }
    .ok()?;
    let DecodingKeyKind::RsaModulusExponent { n, e } = decoded.kind() else { return Some(decoded) };
    let modulus = &n[n.iter().position(|byte| *byte != 0)?..];
    (modulus.len() >= RSA_BYTES_MIN).then(|| DecodingKey::from_rsa_raw_components(modulus, e))
}

fn cause(error: &ErrorKind) -> &'static str {
    let claim = match error {
        ErrorKind::ExpiredSignature => return EXPIRED,
        ErrorKind::ImmatureSignature => "nbf",
        ErrorKind::InvalidIssuer => "iss",
        ErrorKind::InvalidAudience => "aud",
        ErrorKind::MissingRequiredClaim(claim) | ErrorKind::InvalidClaimFormat(claim) => claim,
        ErrorKind::InvalidToken | ErrorKind::Base64(_) | ErrorKind::Json(_) | ErrorKind::Utf8(_) => {
            return MALFORMED;
        }
        _ => return WRONG_SIGNATURE,
    };
    match claim {
        "exp" => "the token has no expiry",
        "nbf" => "the token is not valid yet",
        "iss" => "the token's issuer is not sasl.oauthbearer.expected.issuer",
        "aud" => "the token's audience is not in sasl.oauthbearer.expected.audience",
        _ => MALFORMED,
    }
}

impl Expectations {
    fn apply_to(&self, validation: &mut Validation) {
        // The library subtracts it from the time since 1970.
        validation.leeway = u64::from(self.clock_skew_s).min(jsonwebtoken::get_current_timestamp());
        validation.validate_nbf = true;
        if let Some(issuer) = &self.issuer {
            validation.set_issuer(&[issuer]);
            validation.required_spec_claims.insert("iss".to_owned());
        }
        if !self.audiences.is_empty() {
            validation.set_audience(&self.audiences);
            validation.required_spec_claims.insert("aud".to_owned());
        }
    }

    /// The user that verified claims name, and for how many more seconds they are valid.
    pub(super) fn session<'a>(&self, claims: &'a Value, now_s: f64) -> Result<(&'a str, f64), &'static str> {
        let left_s = claims["exp"].as_f64().map(|end| end + f64::from(self.clock_skew_s) - now_s);
        let left_s = left_s.filter(|left_s| *left_s > 0.0).ok_or(EXPIRED)?;
        let user = claims[&self.subject_claim].as_str().map(str::trim).filter(|user| !user.is_empty());
        Ok((user.ok_or("the token lacks the claim sasl.oauthbearer.sub.claim.name")?, left_s))
    }
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
    use ring::signature::{Ed25519KeyPair, KeyPair};
    use serde_json::json;

    use super::*;

    fn token(seed: u8, header: &Value, claims: &Value) -> String {
        let signed = [header, claims].map(|part| BASE64.encode(part.to_string())).join(".");
        format!(
            "{signed}.{}",
            BASE64.encode(Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap().sign(signed.as_bytes()))
        )
    }

    #[test]
    fn only_a_token_that_a_listed_key_has_signed_is_read() {
        let x = BASE64.encode(Ed25519KeyPair::from_seed_unchecked(&[1; 32]).unwrap().public_key());
        let set = |keys: Value| KeySet::parse(json!({"keys": keys}).to_string().as_bytes()).unwrap();
        let keys = set(json!([{"kty": "RSA", "kid": "a"}, {"kty": "OKP", "kid": "a", "x": x}]));
        assert!(set(json!([{"kty": "OKP", "x": x, "key_ops": ["encrypt"]}, {"use": "enc"}])).is_empty());
        let (header, claims) = (json!({"alg": "EdDSA", "kid": "a"}), json!({"sub": "ann"}));
        let good = token(1, &header, &claims);
        assert_eq!(keys.verify(&good, None), Ok(claims.clone()));
        assert!(keys.verify(&token(1, &json!({"alg": "EdDSA"}), &claims), None).is_ok());
        assert!(keys.verify(&token(2, &header, &claims), None).is_err());
        for other in [
            json!({"alg": "none"}),
            json!({"alg": "HS256"}),
            json!({"alg": "EdDSA", "kid": "b"}),
            json!({"alg": "EdDSA", "crit": ["x"]}),
            json!([]),
        ] {
            assert!(keys.verify(&token(1, &other, &claims), None).is_err(), "{other}");
        }
        for at in 0..good.len() {
            for replacement in ["", ".", "é", "AA"] {
                let damaged = format!("{}{replacement}{}", &good[..at], &good[at + 1..]);
                assert!(damaged == good || keys.verify(&damaged, None).is_err(), "{damaged}");
            }
        }
    }

    #[test]
    fn each_claim_is_checked() {
        let mut expected = Expectations {
            issuer: Some("i".into()),
            audiences: vec!["a".into()],
            subject_claim: "sub".into(),
            clock_skew_s: 30,
        };
        let x = BASE64.encode(Ed25519KeyPair::from_seed_unchecked(&[1; 32]).unwrap().public_key());
        let (keys, now) =
            (KeySet(vec![json!({"kty": "OKP", "x": x})]), jsonwebtoken::get_current_timestamp());
        let check = |expected: &Expectations, claims: &Value| {
            let claims = keys.verify(&token(1, &json!({"alg": "EdDSA"}), claims), Some(expected))?;
            expected.session(&claims, now as f64).map(|(user, left_s)| (user.to_owned(), left_s))
        };
        let good = json!({"sub": "ann", "iss": "i", "aud": ["b", "a"], "exp": now - 10, "nbf": now + 20});
        assert_eq!(check(&expected, &good), Ok(("ann".to_owned(), 20.0)));
        let wrong = json!({"sub": " ", "iss": "j", "aud": "b", "exp": now - 30, "nbf": now + 60});
        for (claim, value) in wrong.as_object().unwrap() {
            for value in [value, &Value::Null].into_iter().take(if claim == "nbf" { 1 } else { 2 }) {
                let mut claims = good.clone();
                claims[claim] = value.clone();
                assert!(check(&expected, &claims).is_err(), "{claims}");
            }
        }
        let mut claims = good.clone();
        claims["nbf"] = json!("soon");
        assert!(check(&expected, &claims).is_err());
        expected.audiences.clear();
        assert!(check(&expected, &good).is_err());
    }
}
