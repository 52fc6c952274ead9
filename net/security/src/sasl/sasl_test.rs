//! Logins between our two sides, against the example of RFC 7677, and with damaged messages.

use super::*;
use crate::{Principal, Properties};

const JAAS: &str = "x.PlainLoginModule required /* a */ user_ann=\"p;\\\"w\" // b\n user_bob='s3cret';";

fn server(extra: &[(&str, &str)]) -> Result<SaslServer, Error> {
    let base =
        [("sasl.enabled.mechanisms", "PLAIN, SCRAM-SHA-256,SCRAM-SHA-512"), ("plain.sasl.jaas.config", JAAS)];
    SaslServer::load("CLIENT", true, &base.iter().chain(extra).copied().collect())
}

fn client(mechanism: &str, user: &str, password: &str) -> SaslClient {
    let settings = [("sasl.mechanism", mechanism), ("sasl.username", user), ("sasl.password", password)];
    SaslClient::load(&Properties::from_iter(settings)).unwrap()
}

fn users() -> ScramUsers {
    let mut users = ScramUsers::default();
    for hash in ScramHash::VALUES {
        users.set(
            "a,b=",
            hash,
            Some(ScramCredential::new(hash, &hash.salted_password("pw", b"salt1", 4_100), b"salt1", 4_100)),
        );
    }
    users
}

fn log_in(server: &SaslServer, client: &SaslClient) -> Result<Principal, &'static str> {
    let (mut theirs, (mut ours, mut message)) =
        (server.begin(client.mechanism().name()).unwrap(), client.begin());
    loop {
        let step = theirs.step(server, &users(), &message).map_err(|failure| failure.cause)?;
        match ours.step(&step.reply).unwrap() {
            Some(next) => message = next,
            None => return Ok(step.principal.unwrap()),
        }
    }
}

#[test]
fn only_the_right_password_logs_in() {
    let own = "x.ScramLoginModule required username=broker password=\"b\";";
    let server = server(&[
        ("sasl.mechanism.inter.broker.protocol", "SCRAM-SHA-512"),
        ("scram-sha-512.sasl.jaas.config", own),
    ])
    .unwrap();
    for (mechanism, user, password, expected) in [
        ("PLAIN", "ann", "p;\"w", Ok(())),
        ("PLAIN", "bob", "s3cre", Err("wrong password")),
        ("PLAIN", "a,b=", "pw", Err("unknown user")),
        ("SCRAM-SHA-256", "a,b=", "pw", Ok(())),
        ("SCRAM-SHA-512", "a,b=", "pW", Err("wrong password")),
        ("SCRAM-SHA-512", "ann", "pw", Err("unknown user")),
        ("SCRAM-SHA-512", "broker", "b", Ok(())),
        ("SCRAM-SHA-256", "broker", "b", Err("unknown user")),
    ] {
        assert_eq!(
            log_in(&server, &client(mechanism, user, password)),
            expected.map(|()| Principal::user(user)),
            "{mechanism} {user}"
        );
    }
    let settings = [
        ("sasl.enabled.mechanisms", "SCRAM-SHA-512"),
        ("sasl.mechanism.inter.broker.protocol", "SCRAM-SHA-512"),
        ("scram-sha-512.sasl.jaas.config", own),
    ];
    let for_clients = SaslServer::load("CLIENT", false, &Properties::from_iter(settings)).unwrap();
    assert_eq!(log_in(&for_clients, &client("SCRAM-SHA-512", "broker", "b")), Err("unknown user"));
    assert!(server.begin("PLAIN").unwrap().step(&server, &users(), b"ann\0bob\0s3cret").is_err());
}

#[test]
fn the_client_follows_rfc_7677() {
    let nonce = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
    let (mut login, first) = client("SCRAM-SHA-256", "user", "pencil").begin_with(nonce[..20].to_owned());
    assert_eq!(first, b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO");
    let last =
        login.step(format!("r={nonce},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096").as_bytes()).unwrap().unwrap();
    assert_eq!(last, format!("c=biws,r={nonce},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=").as_bytes());
    assert!(login.step(b"v=7rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=").is_err());
    assert_eq!(login.step(b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="), Ok(None));
}

#[test]
fn the_challenge_does_not_show_whether_a_user_exists() {
    let challenge = |user: &str| {
        let server = server(&[]).unwrap();
        let step = server.begin("SCRAM-SHA-256").unwrap().step(
            &server,
            &users(),
            format!("n,,n={user},r=x").as_bytes(),
        );
        String::from_utf8(step.unwrap().reply).unwrap().split_once(",s=").unwrap().1.to_owned()
    };
    let (real, decoy) = (challenge("a=2Cb=3D"), challenge("nobody"));
    assert!(decoy.len() == real.len() && decoy.ends_with(",i=4100"), "{decoy}");
    assert!(decoy == challenge("nobody") && decoy != challenge("other") && decoy != real);
}

#[test]
fn a_recorded_or_damaged_message_never_logs_in() {
    let (server, users, mut random) = (server(&[]).unwrap(), users(), fastrand::Rng::with_seed(1));
    let (mut ours, first) = client("SCRAM-SHA-256", "a,b=", "pw").begin();
    let challenge = server.begin("SCRAM-SHA-256").unwrap().step(&server, &users, &first).unwrap();
    let last = ours.step(&challenge.reply).unwrap().unwrap();
    for round in 0..3_000 {
        let mut login = server.begin(["SCRAM-SHA-256", "PLAIN"][round % 5 / 4]).unwrap();
        for mut message in [first.clone(), last.clone()] {
            for _ in 0..random.usize(..3) {
                let at = random.usize(..message.len());
                message
                    .splice(at..=at, (0..random.usize(..3)).map(|_| b",=\0anp\xc3\xa9"[random.usize(..8)]));
            }
            let Ok(step) = login.step(&server, &users, &message) else { break };
            assert_eq!(step.principal, None);
        }
    }
}

#[test]
fn errors_in_settings_name_the_cause_and_no_password() {
    let error = |key, value: &str| server(&[(key, value)]).err().map(|error| error.to_string());
    assert!(error("sasl.enabled.mechanisms", "PLAIN,GSSAPI").unwrap().contains("GSSAPI is not supported"));
    assert!(
        error("plain.sasl.jaas.config", "")
            .unwrap()
            .starts_with("listener.name.client.plain.sasl.jaas.config")
    );
    for cut in 1..JAAS.len() {
        assert!(!error("plain.sasl.jaas.config", &JAAS[..cut]).unwrap().contains("s3c"));
        error("plain.sasl.jaas.config", &format!("{}é{{{}", &JAAS[..cut], &JAAS[cut..]));
    }
}

#[test]
fn a_listeners_own_section_of_a_login_file_takes_precedence() {
    let path = std::env::temp_dir().join(format!("jaas-{}", crate::random_text()));
    std::fs::write(
        &path,
        format!(
            "KafkaServer {{ x.PlainLoginModule required user_eve=e; }};\nclient.KafkaServer {{\n{JAAS}\n}};\n"
        ),
    )
    .unwrap();
    let server = server(&[
        ("plain.sasl.jaas.config", ""),
        ("java.security.auth.login.config", path.to_str().unwrap()),
    ])
    .unwrap();
    std::fs::remove_file(path).unwrap();
    assert!(log_in(&server, &client("PLAIN", "bob", "s3cret")).is_ok());
    assert_eq!(log_in(&server, &client("PLAIN", "eve", "e")), Err("unknown user"));
}
