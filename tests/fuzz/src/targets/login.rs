//! The messages of a SASL login, in both directions.

use std::sync::LazyLock;

use security::sasl::{SaslClient, SaslServer, ScramCredential, ScramHash, ScramUsers};
use security::{Principal, Properties};

use super::security_settings::with_file;
use crate::Mutator;

pub(super) const KEY_SET: &str =
    r#"{"keys":[{"kty":"OKP","kid":"a","x":"lfjPA73kB0UUGOAGSxLpQh3o3mDxvHxyEGticFNk9xo"}]}"#;
/// Signed by that key, for `ann`, until the year 2100.
const TOKEN: &str = "eyJhbGciOiJFZERTQSIsImtpZCI6ImEifQ.eyJzdWIiOiJhbm4iLCJleHAiOjQxMDI0NDQ4MDB9.i2mnPkY5iXyVEk26SUzkjGxHn6VHwDAYSI8N0uwzG2ncZA6ovcJWPPo4RWTBxq0SGDRp8D_V7ZPq3Pc5q9T4AA";

static SERVER: LazyLock<(SaslServer, ScramUsers)> = LazyLock::new(|| {
    let server = with_file(KEY_SET.as_bytes(), |path| {
        let settings = Properties::from_iter([
            ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,OAUTHBEARER"),
            ("plain.sasl.jaas.config", "x.PlainLoginModule required user_ann=right user_bob=other;"),
            ("sasl.oauthbearer.jwks.endpoint.url", &format!("file:{path}")),
        ]);
        let loaded =
            security::ServerSecurity::load("L", false, security::SecurityProtocol::SaslPlaintext, &settings);
        loaded.expect("valid settings").sasl.expect("the protocol has SASL")
    });
    let (mut users, hash) = (ScramUsers::default(), ScramHash::Sha256);
    let salted = hash.salted_password("right", b"salt", 4_096);
    users.set("ann", hash, Some(ScramCredential::new(hash, &salted, b"salt", 4_096)));
    (server, users)
});

pub(crate) fn case(mutator: &mut Mutator) {
    match *mutator.pick(&["PLAIN", "SCRAM-SHA-256", "OAUTHBEARER"]) {
        "OAUTHBEARER" => with_token(mutator),
        mechanism => with_password(mutator, mechanism),
    }
}

fn with_token(mutator: &mut Mutator) {
    let (server, users) = &*SERVER;
    let whole = format!("n,a=ann,\x01auth=Bearer {TOKEN}\x01trace=1\x01\x01").into_bytes();
    let mut message = whole.clone();
    mutator.mutate(&mut message);
    let step = server.begin("OAUTHBEARER").expect("it is enabled").step(server, users, &message);
    match step.ok().and_then(|step| step.principal) {
        Some(user) => {
            assert!(user == Principal::user("ann") && String::from_utf8_lossy(&message).contains(TOKEN))
        }
        None => assert_ne!(message, whole),
    }
}

/// One message of the exchange is mutated. The wrong password never logs in, and the right one does if nothing has changed.
fn with_password(mutator: &mut Mutator, mechanism: &str) {
    let (server, users) = &*SERVER;
    let (password, damaged_at) = (*mutator.pick(&["right", "WRONG-one"]), mutator.below(4));
    let (mut ours, mut message) = client(mechanism, password).begin();
    let mut theirs = server.begin(mechanism).expect("it is enabled");
    let (mut user, mut is_intact) = (None, true);
    for number in 0..4 {
        if number == damaged_at {
            let before = message.clone();
            mutator.mutate(&mut message);
            is_intact = before == message;
        }
        let next = if number % 2 == 0 {
            let Ok(step) = theirs.step(server, users, &message) else { break };
            user = step.principal;
            Some(step.reply)
        } else {
            ours.step(&message).ok().flatten()
        };
        let Some(next) = next else { break };
        message = next;
    }
    let expected = (password == "right").then(|| Principal::user("ann"));
    assert!(user == expected || (user.is_none() && !is_intact), "{mechanism} {password}: {user:?}");
}

fn client(mechanism: &str, password: &str) -> SaslClient {
    let settings = [("sasl.mechanism", mechanism), ("sasl.username", "ann"), ("sasl.password", password)];
    let loaded = security::ClientSecurity::load(
        security::SecurityProtocol::SaslPlaintext,
        &Properties::from_iter(settings),
    );
    loaded.expect("valid settings").sasl.expect("the protocol has SASL")
}
