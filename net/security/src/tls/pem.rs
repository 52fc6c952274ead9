//! Reads PEM as Kafka does: line breaks are optional, because a value in a properties file loses them.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use rustls::pki_types::PrivateKeyDer;

use super::stores::{Passwords, Store, pkcs12};

pub(super) fn encode(label: &str, der: &[u8]) -> String {
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", BASE64_STANDARD.encode(der))
}

pub(super) fn decode(text: &str, passwords: Passwords<'_>) -> Result<Store, String> {
    let mut store = Store::default();
    for section in text.split("-----BEGIN ").skip(1) {
        let parts = section
            .split_once("-----")
            .and_then(|(label, rest)| Some((label, rest.split_once("-----END ")?.0)));
        let (label, body) = parts.ok_or("a PEM section has no end")?;
        if label.ends_with("PRIVATE KEY") && !passwords.reads_keys {
            continue;
        }
        if body.contains("Proc-Type:") {
            return Err(
                "the key has OpenSSL's old encryption; convert it with `openssl pkcs8 -topk8`".to_owned()
            );
        }
        let body: String = body.replace("\\n", "").split_whitespace().collect();
        let der = BASE64_STANDARD.decode(body).map_err(|_| "a PEM section is not valid base64")?;
        match label {
            "CERTIFICATE" => store.certificates.push(der.into()),
            "PRIVATE KEY" => store.keys.push(PrivateKeyDer::Pkcs8(der.into())),
            "RSA PRIVATE KEY" => store.keys.push(PrivateKeyDer::Pkcs1(der.into())),
            "EC PRIVATE KEY" => store.keys.push(PrivateKeyDer::Sec1(der.into())),
            "ENCRYPTED PRIVATE KEY" => {
                let password = passwords.key.ok_or("the key is encrypted, so ssl.key.password is needed")?;
                let decrypted = pkcs12(&as_pkcs12(&der), password)
                    .map_err(|cause| format!("cannot decrypt the key with ssl.key.password: {cause}"));
                store.keys.extend(decrypted?.keys);
            }
            _ => {}
        }
    }
    Ok(store)
}

/// A PKCS12 file (RFC 7292) whose only content is an `EncryptedPrivateKeyInfo`. Its reader knows both the current encryption schemes and the
/// older ones that Kafka's documentation uses.
fn as_pkcs12(encrypted_key: &[u8]) -> Vec<u8> {
    const DATA: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x07\x01";
    const SHROUDED_KEY_BAG: &[u8] = b"\x06\x0b\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x0a\x01\x02";
    const VERSION: &[u8] = b"\x02\x01\x03";
    use super::certificate::der;
    let sequence = |parts: &[&[u8]]| der(0x30, &parts.concat());
    let tagged = |oid: &[u8], content: &[u8]| sequence(&[oid, &der(0xa0, content)]);
    let data_with = |only: &[u8]| tagged(DATA, &der(0x04, &sequence(&[only])));
    sequence(&[VERSION, &data_with(&data_with(&tagged(SHROUDED_KEY_BAG, encrypted_key)))])
}
