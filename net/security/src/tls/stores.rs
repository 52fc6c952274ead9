//! Finds the key and the trusted certificates that settings name. The format of a file is recognized by its content.

use p12_keystore::Pkcs12Archive;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use super::{certificate, jks, pem};
use crate::{Error, Properties};

/// The settings that name files: Java's, then librdkafka's.
pub(super) const FILES: [&str; 5] = [
    "ssl.keystore.location",
    "ssl.truststore.location",
    "ssl.key.location",
    "ssl.certificate.location",
    "ssl.ca.location",
];

/// What a store contains, in its order.
#[derive(Default)]
pub(super) struct Store {
    pub(super) keys: Vec<PrivateKeyDer<'static>>,
    pub(super) certificates: Vec<CertificateDer<'static>>,
}

#[derive(Clone, Copy)]
pub(super) struct Passwords<'a> {
    pub(super) store: Option<&'a str>,
    pub(super) key: Option<&'a str>,
    /// The keys of a trust store stay encrypted.
    pub(super) reads_keys: bool,
}

/// Our key with its certificate chain, and when the first of those expires.
pub(super) fn own_key(
    properties: &Properties,
    provider: &CryptoProvider,
) -> Result<Option<(CertifiedKey, i64)>, Error> {
    let Some((place, store)) = key_store(properties)? else {
        return Ok(None);
    };
    let fail = |cause: &dyn std::fmt::Display| Error::at(&place, cause);
    if store.keys.is_empty() || store.certificates.is_empty() {
        return Err(fail(&"expected a private key and its certificate"));
    }
    let parsed = store.certificates.iter().map(|der| certificate::parse(der));
    let parsed = parsed.collect::<Result<Vec<_>, _>>().map_err(|error| fail(&error))?;
    let mut problem = "the private key belongs to none of the certificates".to_owned();
    for key in store.keys {
        let load = |key| provider.key_provider.load_private_key(key).ok();
        let publics = parsed.iter().map(|it| &it.public_key().subject_public_key.data);
        let mut completed = publics.filter_map(|public| super::ec_key::with_public(&key, public));
        let loaded = load(key.clone_key()).or_else(|| completed.find_map(load));
        let Some(key) = loaded.or_else(|| super::p521_key::load(&key)) else {
            problem = "unsupported private key; use RSA with 2048 to 4096 bits, ECDSA with P-256, P-384 or P-521, or Ed25519".to_owned();
            continue;
        };
        let is_own =
            |at: &usize| key.public_key().is_some_and(|public| *public == *parsed[*at].public_key().raw);
        let Some(first) = (0..parsed.len()).filter(is_own).max_by_key(|at| parsed[*at].validity().not_after)
        else {
            continue;
        };
        if let Err(error) = certificate::check_dates(&parsed[first]) {
            problem = error.to_string();
            continue;
        }
        let mut chain = vec![first];
        while let Some(issuer) = (0..parsed.len()).find(|at| {
            !chain.contains(at) && parsed[*at].subject() == parsed[chain[chain.len() - 1]].issuer()
        }) {
            chain.push(issuer);
        }
        let expires =
            chain.iter().map(|at| parsed[*at].validity().not_after.timestamp()).min().unwrap_or_default();
        let chain = chain.into_iter().map(|at| store.certificates[at].clone()).collect();
        return Ok(Some((CertifiedKey::new(chain, key), expires)));
    }
    Err(fail(&problem))
}

fn key_store(properties: &Properties) -> Result<Option<(String, Store)>, Error> {
    let passwords = Passwords {
        store: properties.get("ssl.keystore.password"),
        key: properties.get("ssl.key.password"),
        reads_keys: true,
    };
    let inline = ["ssl.keystore.key", "ssl.keystore.certificate.chain"];
    read(properties, &inline, &[FILES[0], FILES[2], FILES[3]], passwords)
}

/// Both stores as settings in PEM, without encryption.
pub(crate) fn inlined(properties: &Properties) -> Result<Vec<(&'static str, String)>, Error> {
    let certificates =
        |all: &[CertificateDer<'_>]| all.iter().map(|der| pem::encode("CERTIFICATE", der)).collect();
    let mut settings =
        Vec::from_iter(trusted(properties)?.map(|all| ("ssl.truststore.certificates", certificates(&all))));
    if let Some((_, store)) = key_store(properties)? {
        let keys = store.keys.iter().map(|key| match key {
            PrivateKeyDer::Pkcs1(_) => pem::encode("RSA PRIVATE KEY", key.secret_der()),
            PrivateKeyDer::Sec1(_) => pem::encode("EC PRIVATE KEY", key.secret_der()),
            _ => pem::encode("PRIVATE KEY", key.secret_der()),
        });
        settings.push(("ssl.keystore.key", keys.collect()));
        settings.push(("ssl.keystore.certificate.chain", certificates(&store.certificates)));
    }
    Ok(settings)
}

/// The certificates of the trust store, if there is one.
pub(super) fn trusted(properties: &Properties) -> Result<Option<Vec<CertificateDer<'static>>>, Error> {
    let passwords =
        Passwords { store: properties.get("ssl.truststore.password"), key: None, reads_keys: false };
    match read(properties, &["ssl.truststore.certificates"], &[FILES[1], FILES[4]], passwords)? {
        Some((place, store)) if store.certificates.is_empty() => {
            Err(Error::at(place, "it contains no certificate"))
        }
        found => Ok(found.map(|(_, store)| store.certificates)),
    }
}

/// The certificates that the operating system trusts.
pub(super) fn trusted_by_system() -> Result<Vec<CertificateDer<'static>>, Error> {
    let usual =
        ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/cert.pem"];
    let read = |path: &str| trusted(&Properties::from_iter([(FILES[1], path)])).ok().flatten();
    if let Some(path) = std::env::var("SSL_CERT_FILE").ok().filter(|path| !path.is_empty()) {
        return read(&path)
            .ok_or_else(|| Error(format!("$SSL_CERT_FILE: cannot read certificates from {path}")));
    }
    let found = usual.into_iter().find_map(read);
    found.ok_or_else(|| Error("no trust store is set, and the system has no CA certificates".to_owned()))
}

/// Everything in the settings `inline`, or else in the `files`, and how errors refer to them.
fn read(
    properties: &Properties,
    inline: &[&str],
    files: &[&str],
    passwords: Passwords<'_>,
) -> Result<Option<(String, Store)>, Error> {
    let mut sources: Vec<_> = inline
        .iter()
        .filter_map(|key| Some(((*key).to_owned(), properties.get(key)?.as_bytes().to_vec())))
        .collect();
    if let (Some((one, _)), Some(other)) =
        (sources.first(), files.iter().find(|key| properties.get(key).is_some()))
    {
        return Err(Error(format!("set either {one} or {other}, not both")));
    }
    for key in files {
        sources.extend(properties.file(key)?);
    }
    let (mut places, mut all) = (Vec::new(), Store::default());
    for (place, content) in sources {
        let store = decode(&content, passwords).map_err(|cause| Error::at(&place, cause))?;
        all.keys.extend(store.keys);
        all.certificates.extend(store.certificates);
        places.push(place);
    }
    Ok((!places.is_empty()).then(|| (places.join(" and "), all)))
}

pub(super) fn decode(content: &[u8], passwords: Passwords<'_>) -> Result<Store, String> {
    let text = String::from_utf8_lossy(content);
    match content {
        _ if content.starts_with(&jks::MAGIC) => jks::decode(content, passwords).map_err(str::to_owned),
        // A DER sequence with a long length.
        [0x30, 0x80..=0x84, ..] if certificate::parse(content).is_ok() => {
            Ok(Store { keys: Vec::new(), certificates: vec![content.to_vec().into()] })
        }
        [0x30, 0x80..=0x84, ..] => pkcs12(content, passwords.store.unwrap_or_default()),
        _ if text.contains("-----BEGIN ") => pem::decode(&text, passwords),
        _ => Err("expected PEM, PKCS12 or JKS".to_owned()),
    }
}

pub(super) fn pkcs12(content: &[u8], password: &str) -> Result<Store, String> {
    use p12_keystore::error::Error::{MacError, Pkcs5Error, UnpadError};
    let archive = Pkcs12Archive::from_pkcs12(content, password).map_err(|error| match error {
        MacError(_) | Pkcs5Error(_) | UnpadError => "the password is wrong or missing".to_owned(),
        other => format!("it is damaged, or the password is wrong ({other})"),
    })?;
    Ok(Store {
        keys: archive.keys.iter().map(|bag| PrivateKeyDer::Pkcs8(bag.key.as_der().to_vec().into())).collect(),
        certificates: archive.certs.iter().map(|bag| bag.cert.as_der().to_vec().into()).collect(),
    })
}
