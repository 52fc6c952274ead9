//! Handshakes in memory with every kind of store, and what is refused.

use std::io::Write;

use rustls::Connection;

use super::*;
use crate::{Authority, Issued};

fn fixture(name: &str) -> String {
    format!("{}/tests/stores/{name}", env!("CARGO_MANIFEST_DIR"))
}

fn settings(pairs: &[(&str, &str)]) -> Properties {
    pairs.iter().copied().collect()
}

/// The principal that the server sees, or the first error of either side.
fn handshake(server: &TlsServer, client: &[(&str, &str)], host: &str) -> Result<String, String> {
    let client = TlsClient::load(&settings(client)).unwrap().connect(host).unwrap();
    let mut ends: [Connection; 2] = [client.into(), server.accept().unwrap().into()];
    ends[0].writer().write_all(b"x").unwrap();
    for from in [0, 1, 0, 1, 0] {
        let mut wire = Vec::new();
        while ends[from].write_tls(&mut wire).unwrap() > 0 {}
        let mut wire = &wire[..];
        while !wire.is_empty() {
            ends[1 - from].read_tls(&mut wire).unwrap();
            ends[1 - from].process_new_packets().map_err(|error| describe(&error))?;
        }
    }
    assert!(!ends[1].is_handshaking());
    server
        .principal(ends[1].peer_certificates())
        .map(|it| it.name().to_owned())
        .map_err(|error| error.to_string())
}

fn inline(issued: &Issued) -> [(&str, &str); 2] {
    [("ssl.keystore.key", &issued.key), ("ssl.keystore.certificate.chain", &issued.certificate)]
}

#[test]
fn every_format_is_read_and_a_wrong_password_is_named() {
    let subject = std::fs::read_to_string(fixture("subject.txt")).unwrap();
    let (certificate, truststore) = (fixture("certificate.pem"), fixture("store.jks"));
    for name in ["key.pem", "aes.pem", "3des.pem", "current.p12", "legacy.p12", "store.jks"] {
        let (path, key_password) = (fixture(name), if name == "store.jks" { "key-secret" } else { "secret" });
        let mut both = vec![
            ("ssl.keystore.location", &*path),
            ("ssl.keystore.password", "secret"),
            ("ssl.key.password", key_password),
        ];
        both.extend(name.ends_with(".pem").then_some(("ssl.certificate.location", &*certificate)));
        both.extend([("ssl.truststore.location", &*truststore), ("ssl.client.auth", "required")]);
        let server = TlsServer::load(&settings(&both)).unwrap();
        assert_eq!(handshake(&server, &both, "localhost").as_deref(), Ok(subject.trim_end()), "{name}");
        both.extend([("ssl.keystore.password", "hunter2"), ("ssl.key.password", "hunter2")]);
        let error =
            TlsServer::load(&settings(&both)).err().map(|error| error.to_string()).unwrap_or_default();
        assert_eq!(
            error.contains(name) && error.contains("password") && !error.contains("hunter2"),
            name != "key.pem",
            "{error}"
        );
    }
}

#[test]
fn certificates_are_verified_in_both_versions() {
    let (ours, theirs) = (Authority::new("ours", 9).unwrap(), Authority::new("theirs", 9).unwrap());
    let (broker, ann) =
        (ours.issue("common", &["b1", "10.0.0.1"], 9).unwrap(), ours.issue("Ann", &[], 9).unwrap());
    let (trust, stranger) =
        (("ssl.truststore.certificates", &*ours.own.certificate), theirs.issue("Ann", &[], 9).unwrap());
    for version in ["TLSv1.2", "TLSv1.3"] {
        let server = |auth| {
            let own = [
                trust,
                ("ssl.client.auth", auth),
                ("ssl.enabled.protocols", version),
                (mapping::KEY, "RULE:^CN=(.*)$/$1/L"),
            ];
            TlsServer::load(&settings(&[&inline(&broker)[..], &own].concat())).unwrap()
        };
        let as_user = |issued| [&inline(issued)[..], &[trust]].concat();
        assert_eq!(handshake(&server("required"), &as_user(&ann), "10.0.0.1").as_deref(), Ok("ann"));
        assert_eq!(handshake(&server("none"), &as_user(&ann), "b1").as_deref(), Ok("ANONYMOUS"));
        assert_eq!(handshake(&server("requested"), &[trust], "b1").as_deref(), Ok("ANONYMOUS"));
        assert!(
            handshake(&server("requested"), &as_user(&stranger), "b1")
                .unwrap_err()
                .contains("does not lead to a CA")
        );
        assert!(handshake(&server("required"), &[trust], "b1").unwrap_err().contains("no certificates"));
        assert!(
            handshake(&server("none"), &[trust], "common")
                .unwrap_err()
                .contains("not valid for the host common")
        );
        let unchecked = ("ssl.endpoint.identification.algorithm", "");
        assert!(handshake(&server("none"), &[trust, unchecked], "other").is_ok());
        let distrust = ("ssl.truststore.certificates", &*theirs.own.certificate);
        assert!(
            handshake(&server("none"), &[distrust, unchecked], "b1")
                .unwrap_err()
                .contains("does not lead to a CA")
        );
    }
}

#[test]
fn a_trusted_certificate_that_is_no_ca_cannot_vouch_for_others() {
    let (key, params) =
        (rcgen::KeyPair::generate().unwrap(), rcgen::CertificateParams::new(["b".to_owned()]).unwrap());
    let pinned = Issued { certificate: params.self_signed(&key).unwrap().pem(), key: key.serialize_pem() };
    let (other_key, mut other) = (rcgen::KeyPair::generate().unwrap(), rcgen::CertificateParams::default());
    other.distinguished_name.push(rcgen::DnType::CommonName, "broker");
    let certificate = other.signed_by(&other_key, &rcgen::Issuer::new(params, key)).unwrap().pem();
    let (forged, trust) = (
        Issued { certificate, key: other_key.serialize_pem() },
        ("ssl.truststore.certificates", &*pinned.certificate),
    );
    let with = |issued| [&inline(issued)[..], &[trust, ("ssl.client.auth", "required")]].concat();
    let server = TlsServer::load(&settings(&with(&pinned))).unwrap();
    assert!(handshake(&server, &with(&pinned), "b").is_ok());
    assert!(handshake(&server, &with(&forged), "b").unwrap_err().contains("does not lead to a CA"));
}

#[test]
fn a_bad_replacement_is_reported_once_and_keeps_the_old_certificate() {
    let (authority, path) = (
        Authority::new("ca", 9).unwrap(),
        std::env::temp_dir().join(format!("store-{}", crate::random_text())),
    );
    let [first, second, expired] = [1, 2, 0].map(|days| authority.issue("b", &["b"], days).unwrap());
    let write = |key: &Issued, certificate: &Issued| {
        std::fs::write(&path, (key.key.clone() + &certificate.certificate).replace('\n', " ")).unwrap()
    };
    write(&first, &first);
    let server = TlsServer::load(&settings(&[("ssl.keystore.location", path.to_str().unwrap())])).unwrap();
    let expires = server.expires_unix_s();
    for (key, certificate, cause) in
        [(&first, &second, "belongs to none"), (&expired, &expired, "CN=b expired on")]
    {
        write(key, certificate);
        assert!(server.reload().unwrap_err().to_string().contains(cause));
        assert_eq!((server.reload(), server.expires_unix_s()), (Ok(false), expires));
    }
    write(&second, &second);
    assert!(server.reload().unwrap() && server.expires_unix_s() > expires);
    std::fs::remove_file(&path).unwrap();
}

#[test]
fn a_renewal_that_peers_would_refuse_keeps_the_old_certificate() {
    let (authority, stranger) = (Authority::new("ca", 9).unwrap(), Authority::new("other", 9).unwrap());
    let path = std::env::temp_dir().join(format!("store-{}", crate::random_text()));
    let write = |by: &Authority, hosts: &[&str]| {
        let issued = by.issue("b", hosts, 1).unwrap();
        std::fs::write(&path, issued.key + &issued.certificate).unwrap();
    };
    write(&authority, &["a.example", "10.0.0.1"]);
    let trusted = authority.own.certificate.clone();
    let stores =
        [("ssl.keystore.location", path.to_str().unwrap()), ("ssl.truststore.certificates", &trusted)];
    let server = TlsServer::load_for_nodes(&settings(&stores)).unwrap();
    assert_eq!(server.refusal_by_nodes(), None);
    for (by, hosts, cause) in [
        (&authority, &["a.example"][..], "not valid for 10.0.0.1"),
        (&stranger, &["a.example", "10.0.0.1"], "as a server certificate"),
    ] {
        write(by, hosts);
        assert!(server.reload().unwrap_err().to_string().contains(cause));
        assert!(server.refused_reload().is_some());
    }
    assert!(TlsServer::load_for_nodes(&settings(&stores)).unwrap().refusal_by_nodes().is_some());
    write(&authority, &["*.example", "10.0.0.1"]);
    assert_eq!((server.reload(), server.refused_reload()), (Ok(true), None));
    std::fs::remove_file(&path).unwrap();
}

#[test]
fn a_renewal_without_the_server_purpose_keeps_the_old_certificate() {
    use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
    let path = std::env::temp_dir().join(format!("store-{}", crate::random_text()));
    let write = |purposes: Vec<_>| {
        let (mut params, key) = (rcgen::CertificateParams::default(), rcgen::KeyPair::generate().unwrap());
        params.extended_key_usages = purposes;
        std::fs::write(&path, key.serialize_pem() + &params.self_signed(&key).unwrap().pem()).unwrap();
    };
    let load = || TlsServer::load(&settings(&[("ssl.keystore.location", path.to_str().unwrap())])).unwrap();
    write(vec![ServerAuth]);
    let server = load();
    assert_eq!(server.refusal_by_clients(), None);
    write(vec![ClientAuth]);
    assert!(server.reload().unwrap_err().to_string().contains("lacks serverAuth"));
    assert!(load().refusal_by_clients().is_some());
    write(vec![]);
    assert_eq!(server.reload(), Ok(true));
    std::fs::remove_file(&path).unwrap();
}

#[test]
fn mapping_rules_apply_in_order() {
    let rules = MappingRules::parse(r"RULE:^CN=(.*?),OU=(a\/b|c)$/$1_$2$7/U , RULE:CN=x/y/,DEFAULT").unwrap();
    for (subject, name) in [("CN=ann,OU=a/b", "ANN_A/B$7"), ("CN=x", "y"), ("CN=xx", "CN=xx")] {
        assert_eq!(rules.apply(subject).as_deref(), Ok(name));
    }
    assert!(MappingRules::parse("RULE:a/b/").unwrap().apply("c").is_err());
    for text in ["RULE:a/b", "RULE:a)|(b/c/", "DEFAULTS", "RULE:a/b/é", "rule:a/b/"] {
        assert!(MappingRules::parse(text).is_err(), "{text}");
    }
}

#[test]
fn mapping_rules_are_read_as_java_reads_them() {
    for (rule, subject, name) in [
        (r"^CN=(?!root)(?<user>\p{Alpha}++),.*$/${user}", "CN=ann,O=x", Some("ann")),
        (r"^CN=(?!root)(?<user>\p{Alpha}++),.*$/${user}", "CN=root,O=x", None),
        (r"^CN=([\w\-]+)$/$1", "CN=a-é", None),
        (r"^\QCN=a.b\E\,O\=\<(\d)\>$/$10", "CN=a.b,O=<7>", Some("70")),
        (r"^(.)(.)(.)(.)(.)(.)(.)(.)(.)(.)$/$10", "CN=abcdefg", Some("g")),
        (".*/x", "CN=a", Some("xx")),
        ("CN=(.*?)/$1", "CN=ann", Some("ann")),
    ] {
        let rules = MappingRules::parse(&format!("RULE:{rule}/")).unwrap();
        assert_eq!(rules.apply(subject).ok().as_deref(), name, "{rule}");
    }
}

#[test]
fn damaged_stores_are_errors_or_harmless() {
    let (mut random, mut errors) = (fastrand::Rng::with_seed(1), 0);
    let passwords = stores::Passwords { store: None, key: Some("key-secret"), reads_keys: true };
    for name in ["store.jks", "certificate.pem", "key.pem"] {
        let whole = std::fs::read(fixture(name)).unwrap();
        for _ in 0..2_000 {
            let (mut content, at) = (whole.clone(), random.usize(..whole.len()));
            content.splice(
                at..(at + random.usize(..3)).min(whole.len()),
                (0..random.usize(..3)).map(|_| random.u8(..)),
            );
            match stores::decode(&content, passwords) {
                Ok(store) => store
                    .certificates
                    .iter()
                    .flat_map(|der| certificate::parse(der))
                    .for_each(|it| drop(certificate::subject(&it))),
                Err(_) => errors += 1,
            }
        }
    }
    assert!(errors > 3_000, "{errors}");
}

#[test]
fn the_key_exchange_is_the_one_that_the_client_prefers() {
    use rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};
    let issued = Authority::new("ours", 9).unwrap().issue("b1", &["b1"], 9).unwrap();
    let server = TlsServer::load(&settings(&inline(&issued))).unwrap();
    let ours = provider(&Properties::default()).unwrap();
    for (kx_groups, seen_bytes, expected) in [
        (ours.kx_groups.clone(), usize::MAX, X25519),
        (vec![SECP256R1, SECP384R1], usize::MAX, SECP256R1),
        (vec![SECP384R1, X25519], usize::MAX, SECP384R1),
        (vec![SECP384R1], 9, SECP384R1),
    ] {
        let builder =
            ClientConfig::builder_with_provider(Arc::new(CryptoProvider { kx_groups, ..(*ours).clone() }));
        let config = builder
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(rustls::RootCertStore::empty())
            .with_no_client_auth();
        let mut hello = Vec::new();
        ClientConnection::new(Arc::new(config), "b1".try_into().unwrap())
            .unwrap()
            .write_tls(&mut hello)
            .unwrap();
        let mut session = server.accept_after(&hello[..seen_bytes.min(hello.len())]).unwrap();
        session.read_tls(&mut &hello[..]).unwrap();
        session.process_new_packets().unwrap();
        assert_eq!(session.negotiated_key_exchange_group().map(|it| it.name()), Some(expected.name()));
    }
}
