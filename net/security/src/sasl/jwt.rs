//! Verifies a signed JSON Web Token (RFC 7519) against a key set (RFC 7517). Pure.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use ring::signature::{self as ring_signature, RsaPublicKeyComponents, UnparsedPublicKey};
use serde_json::Value;

pub(super) const UNKNOWN_KEY: &str = "the token's key is not in the issuer's key set";
const MALFORMED: &str = "the token is not a signed JWT";

/// The public keys of an issuer, as JSON objects.
#[derive(Default)]
pub(super) struct KeySet(Vec<Value>);

/// What a token must say.
pub(super) struct Expectations {
    pub(super) issuer: Option<String>,
    /// It must name one of them. If there are none, it must name no audience, as in Kafka.
    pub(super) audiences: Vec<String>,
    pub(super) subject_claim: String,
    pub(super) clock_skew_s: f64,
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

    /// The claims of a token that one of the keys has signed.
    pub(super) fn verify(&self, token: &str) -> Result<Value, &'static str> {
        let [header, claims, signature] = token.splitn(4, '.').collect::<Vec<_>>()[..] else {
            return Err(MALFORMED);
        };
        let (signed, signature) = (
            &token.as_bytes()[..header.len() + 1 + claims.len()],
            BASE64.decode(signature).map_err(|_| MALFORMED)?,
        );
        let json = |part: &str| {
            serde_json::from_slice::<Value>(&BASE64.decode(part).map_err(|_| MALFORMED)?)
                .map_err(|_| MALFORMED)
        };
        let header = json(header)?;
        let algorithm = header["alg"].as_str().filter(|_| header["crit"].is_null()).ok_or(MALFORMED)?;
        let mut fitting = self
            .0
            .iter()
            .filter(|key| (header["kid"].is_null() || key["kid"] == header["kid"]) && fits(key, algorithm));
        // Without a key id there must be no choice, so that a token costs one verification.
        let key = fitting.next().filter(|_| !header["kid"].is_null() || fitting.next().is_none());
        let key = key.ok_or(UNKNOWN_KEY)?;
        check_signature(key, algorithm, signed, &signature)
            .ok_or("the token's signature is wrong, or its algorithm is not supported")?;
        json(claims)
    }
}

/// Whether a key is of the kind that an algorithm uses.
fn fits(key: &Value, algorithm: &str) -> bool {
    let is_of_kind = match algorithm {
        "ES256" => key["crv"] == "P-256",
        "ES384" => key["crv"] == "P-384",
        "EdDSA" => key["kty"] == "OKP",
        _ => key["kty"] == "RSA",
    };
    is_of_kind && (key["alg"].is_null() || key["alg"] == algorithm)
}

/// Only algorithms with public keys are known, so `none` and the HMACs fail.
fn check_signature(key: &Value, algorithm: &str, signed: &[u8], signature: &[u8]) -> Option<()> {
    let field = |name: &str| BASE64.decode(key[name].as_str()?.trim_end_matches('=')).ok();
    let rsa = |parameters| {
        let n: Vec<u8> = field("n")?.into_iter().skip_while(|byte| *byte == 0).collect();
        RsaPublicKeyComponents { n, e: field("e")? }.verify(parameters, signed, signature).ok()
    };
    let ecdsa = |curve| {
        UnparsedPublicKey::new(curve, [vec![4], field("x")?, field("y")?].concat())
            .verify(signed, signature)
            .ok()
    };
    match (key["kty"].as_str()?, algorithm) {
        ("RSA", "RS256") => rsa(&ring_signature::RSA_PKCS1_2048_8192_SHA256),
        ("RSA", "RS384") => rsa(&ring_signature::RSA_PKCS1_2048_8192_SHA384),
        ("RSA", "RS512") => rsa(&ring_signature::RSA_PKCS1_2048_8192_SHA512),
        ("RSA", "PS256") => rsa(&ring_signature::RSA_PSS_2048_8192_SHA256),
        ("RSA", "PS384") => rsa(&ring_signature::RSA_PSS_2048_8192_SHA384),
        ("RSA", "PS512") => rsa(&ring_signature::RSA_PSS_2048_8192_SHA512),
        ("EC", "ES256") => ecdsa(&ring_signature::ECDSA_P256_SHA256_FIXED),
        ("EC", "ES384") => ecdsa(&ring_signature::ECDSA_P384_SHA384_FIXED),
        ("OKP", "EdDSA") => {
            UnparsedPublicKey::new(&ring_signature::ED25519, field("x")?).verify(signed, signature).ok()
        }
        _ => None,
    }
}

impl Expectations {
    /// The user that verified claims name, and for how many more seconds they are valid.
    pub(super) fn check<'a>(&self, claims: &'a Value, now_s: f64) -> Result<(&'a str, f64), &'static str> {
        let left_s = claims["exp"].as_f64().ok_or("the token has no expiry")? + self.clock_skew_s - now_s;
        let audiences = claims["aud"].as_array().map_or(std::slice::from_ref(&claims["aud"]), Vec::as_slice);
        let has_audience = match &self.audiences[..] {
            [] => claims["aud"].is_null(),
            expected => audiences.iter().any(|named| expected.iter().any(|it| named == it)),
        };
        let faults = [
            (left_s <= 0.0, "the token has expired"),
            (
                !claims["nbf"].is_null()
                    && claims["nbf"].as_f64().is_none_or(|start| start > now_s + self.clock_skew_s),
                "the token is not valid yet",
            ),
            (
                self.issuer.as_ref().is_some_and(|issuer| claims["iss"] != *issuer),
                "the token's issuer is not sasl.oauthbearer.expected.issuer",
            ),
            (!has_audience, "the token's audience is not in sasl.oauthbearer.expected.audience"),
        ];
        if let Some((_, cause)) = faults.into_iter().find(|(is_there, _)| *is_there) {
            return Err(cause);
        }
        let user = claims[&self.subject_claim].as_str().map(str::trim).filter(|user| !user.is_empty());
        Ok((user.ok_or("the token lacks the claim sasl.oauthbearer.sub.claim.name")?, left_s))
    }
}

#[cfg(test)]
mod tests {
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
        assert_eq!(keys.verify(&good), Ok(claims.clone()));
        assert!(keys.verify(&token(1, &json!({"alg": "EdDSA"}), &claims)).is_ok());
        assert!(keys.verify(&token(2, &header, &claims)).is_err());
        for other in [
            json!({"alg": "none"}),
            json!({"alg": "HS256"}),
            json!({"alg": "EdDSA", "kid": "b"}),
            json!({"alg": "EdDSA", "crit": ["x"]}),
            json!([]),
        ] {
            assert!(keys.verify(&token(1, &other, &claims)).is_err(), "{other}");
        }
        for at in 0..good.len() {
            for replacement in ["", ".", "é", "AA"] {
                let damaged = format!("{}{replacement}{}", &good[..at], &good[at + 1..]);
                assert!(damaged == good || keys.verify(&damaged).is_err(), "{damaged}");
            }
        }
    }

    #[test]
    fn each_claim_is_checked() {
        let mut expected = Expectations {
            issuer: Some("i".into()),
            audiences: vec!["a".into()],
            subject_claim: "sub".into(),
            clock_skew_s: 30.0,
        };
        let good = json!({"sub": "ann", "iss": "i", "aud": ["b", "a"], "exp": 990, "nbf": 1_020});
        assert_eq!(expected.check(&good, 1_000.0), Ok(("ann", 20.0)));
        let wrong = json!({"sub": " ", "iss": "j", "aud": "b", "exp": 970, "nbf": 1_031});
        for (claim, value) in wrong.as_object().unwrap() {
            for value in [value, &Value::Null].into_iter().take(if claim == "nbf" { 1 } else { 2 }) {
                let mut claims = good.clone();
                claims[claim] = value.clone();
                assert!(expected.check(&claims, 1_000.0).is_err(), "{claims}");
            }
        }
        let mut claims = good.clone();
        claims["nbf"] = json!("soon");
        assert!(expected.check(&claims, 1_000.0).is_err());
        expected.audiences.clear();
        assert!(expected.check(&good, 1_000.0).is_err());
    }
}
