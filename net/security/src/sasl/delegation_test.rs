//! The lifetimes, limits and logins of delegation tokens.

use std::time::Duration;

use super::delegation::TokenError::{Expired, NotRenewer, OverLimit};
use super::delegation::{Token, TokenIssuer, TokenLogins, Tokens};
use super::{SaslClient, SaslServer, ScramUsers};
use crate::{Principal, Properties};

fn issuer() -> TokenIssuer {
    TokenIssuer::new("Jefe", 700, 100)
}

fn token_of(issuer: &TokenIssuer, lifetime_ms: i64) -> Token {
    let renewers = vec!["User:renewer".into()];
    issuer.issue(
        "id".into(),
        "User:owner".into(),
        &Principal::user("requester"),
        renewers,
        lifetime_ms,
        1_000,
    )
}

fn token() -> Token {
    token_of(&issuer(), -1)
}

#[test]
fn the_secret_is_the_hmac_of_rfc_4231() {
    assert_eq!(issuer().hmac("what do ya want for nothing?")[..4], [0x16, 0x4b, 0x7a, 0x7b]);
    let hmac = issuer().hmac("id");
    assert!(issuer().is_hmac_of(&token(), &hmac));
    assert!(!issuer().is_hmac_of(&token(), &hmac[..63]) && !issuer().is_hmac_of(&token(), &[]));
}

#[test]
fn the_settings_bound_a_new_token() {
    for (wanted_ms, expected) in
        [(0, (1_100, 1_700)), (50, (1_050, 1_050)), (200, (1_100, 1_200)), (i64::MAX, (1_100, 1_700))]
    {
        let token = token_of(&issuer(), wanted_ms);
        assert_eq!((token.expiry_ms, token.max_ms), expected, "{wanted_ms}");
    }
    assert_eq!(token_of(&TokenIssuer::new("k", i64::MAX, i64::MAX), -1).expiry_ms, i64::MAX);
}

#[test]
fn only_the_owner_and_the_renewers_change_the_expiry() {
    for (user, period_ms, now_ms, renewed, expired) in [
        ("owner", 10, 1_050, Ok(1_060), Ok(Some(1_060))),
        ("renewer", i64::MAX, 1_050, Ok(1_150), Ok(Some(1_700))),
        ("renewer", 0, 1_050, Ok(1_150), Ok(Some(1_050))),
        ("owner", -1, 1_100, Err(Expired), Ok(None)),
        ("owner", 10, 1_100, Err(Expired), Err(Expired)),
        ("requester", -1, 1_050, Err(NotRenewer), Err(NotRenewer)),
        ("other", 10, 1_100, Err(Expired), Err(NotRenewer)),
    ] {
        let client = Principal::user(user);
        assert_eq!(issuer().renew(&token(), &client, period_ms, now_ms).map(|it| it.expiry_ms), renewed);
        assert_eq!(token().expire(&client, period_ms, now_ms).map(|it| Some(it?.expiry_ms)), expired);
    }
}

#[test]
fn the_memory_of_tokens_is_limited() {
    let mut tokens = Tokens::default();
    assert_eq!(tokens.check_limit(&token(), 500), Ok(()));
    assert_eq!(
        tokens.check_limit(&Token { owner: "x".repeat(16 << 10), ..token() }, usize::MAX),
        Err(OverLimit)
    );
    tokens.insert(token());
    tokens.insert(token());
    assert_eq!(tokens.check_limit(&token(), 500), Err(OverLimit));
    tokens.insert(Token { owner: "x".repeat(1_000), ..token() });
    assert_eq!(tokens.check_limit(&token(), 2_000), Err(OverLimit));
    assert_eq!(tokens.check_limit(&Token { requester: "User:other".into(), ..token() }, 2_000), Ok(()));
    tokens.remove("id");
    assert_eq!(tokens, Tokens::default());
}

fn log_in(options: &str, logins: Option<TokenLogins<'_>>) -> Result<(Principal, Duration), &'static str> {
    let jaas = format!("x.ScramLoginModule required {options};");
    let settings = Properties::from_iter([
        ("sasl.enabled.mechanisms", "SCRAM-SHA-256"),
        ("sasl.mechanism", "SCRAM-SHA-256"),
        ("sasl.jaas.config", &jaas),
    ]);
    let server = SaslServer::load("CLIENT", false, &settings).unwrap();
    let mut theirs = server.begin("SCRAM-SHA-256").unwrap();
    let mut step = |message: &[u8]| {
        theirs.step_with_tokens(&server, &ScramUsers::default(), logins, message).map_err(|it| it.cause)
    };
    let (mut ours, first) = SaslClient::load(&settings).unwrap().begin();
    let proof = ours.step(&step(&first)?.reply).unwrap().unwrap();
    let last = step(&proof)?;
    assert_eq!(ours.step(&last.reply), Ok(None));
    assert!(theirs.token_id().is_some());
    Ok((last.principal.unwrap(), last.lifetime.unwrap()))
}

#[test]
fn only_a_valid_token_logs_in_as_its_owner() {
    let (issuer, mut tokens) = (issuer(), Tokens::default());
    tokens.insert(token());
    tokens.insert(Token { id: "group".into(), owner: "Group:admin".into(), ..token() });
    let at = |now_ms| Some(TokenLogins { issuer: &issuer, tokens: &tokens, now_ms });
    for (id, password_of, is_token, logins, expected) in [
        ("id", "id", true, at(1_040), Ok((Principal::user("owner"), Duration::from_millis(60)))),
        ("id", "id", true, at(1_100), Err("the delegation token has expired")),
        ("id", "id", false, at(1_040), Err("unknown user")),
        ("id", "id", true, None, Err("delegation tokens are not enabled")),
        ("id", "other", true, at(1_040), Err("wrong password for a delegation token")),
        ("removed", "removed", true, at(1_040), Err("unknown delegation token")),
        ("group", "group", true, at(1_040), Err("unknown delegation token")),
    ] {
        let options =
            format!("username={id} password=\"{}\" tokenauth={is_token}", issuer.password(password_of));
        assert_eq!(log_in(&options, logins), expected, "{options}");
    }
}
