//! Reads Java's own key store format.
//!
//! A header and the entries are followed by a SHA-1 hash over the password and all of that. A private key is XORed with a chain of SHA-1 hashes
//! of its password and a salt, and is followed by a hash that shows whether the password was right.

use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_parser::asn1_rs::{Any, FromDer};

use super::stores::{Passwords, Store};

pub(super) const MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
const HASH_BYTES: usize = 20;
const DAMAGED: &str = "the JKS file is damaged";

pub(super) fn decode(content: &[u8], passwords: Passwords<'_>) -> Result<Store, &'static str> {
    let (body, hash) = content.split_last_chunk::<HASH_BYTES>().ok_or(DAMAGED)?;
    // As in Java, a store can be read without its password.
    if passwords.store.is_some_and(|password| sha1(password, &[b"Mighty Aphrodite", body]) != hash) {
        return Err("the password is wrong, or the JKS file is damaged");
    }
    let (mut reader, mut store) = (Reader(body), Store::default());
    reader.take(MAGIC.len())?;
    let has_types = reader.number(4)? == 2;
    for _ in 0..reader.number(4)? {
        let (tag, _alias, _date) = (reader.number(4)?, reader.sized(2)?, reader.take(8)?);
        let certificates = match tag {
            1 => {
                let protected = reader.sized(4)?;
                if passwords.reads_keys {
                    store
                        .keys
                        .push(unprotect(protected, passwords.key.or(passwords.store).unwrap_or_default())?);
                }
                reader.number(4)?
            }
            2 => 1,
            _ => return Err(DAMAGED),
        };
        for _ in 0..certificates {
            if has_types {
                reader.sized(2)?;
            }
            store.certificates.push(CertificateDer::from(reader.sized(4)?.to_vec()));
        }
    }
    Ok(store)
}

fn unprotect(protected: &[u8], password: &str) -> Result<PrivateKeyDer<'static>, &'static str> {
    let element = |bytes| Any::from_der(bytes).map(|(rest, any)| (rest, any.data)).map_err(|_| DAMAGED);
    // A sequence of the algorithm and the bytes.
    let (_, bytes) = element(element(element(protected)?.1)?.0)?;
    let (salt, rest) = bytes.split_first_chunk::<HASH_BYTES>().ok_or(DAMAGED)?;
    let (encrypted, check) = rest.split_last_chunk::<HASH_BYTES>().ok_or(DAMAGED)?;
    let stream =
        std::iter::successors(Some(salt.to_vec()), |last| Some(sha1(password, &[last]))).skip(1).flatten();
    let key: Vec<u8> = encrypted.iter().zip(stream).map(|(byte, mask)| byte ^ mask).collect();
    if sha1(password, &[&key]) != check {
        return Err("the password of the key (ssl.key.password) is wrong or missing");
    }
    Ok(PrivateKeyDer::Pkcs8(key.into()))
}

fn sha1(password: &str, parts: &[&[u8]]) -> Vec<u8> {
    let bytes: Vec<u8> = password.encode_utf16().flat_map(u16::to_be_bytes).chain(parts.concat()).collect();
    digest(&SHA1_FOR_LEGACY_USE_ONLY, &bytes).as_ref().to_vec()
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, length: usize) -> Result<&'a [u8], &'static str> {
        self.0.split_off(..length).ok_or(DAMAGED)
    }

    fn number(&mut self, bytes: usize) -> Result<usize, &'static str> {
        Ok(self.take(bytes)?.iter().fold(0, |number, byte| number << 8 | usize::from(*byte)))
    }

    /// Bytes after their length.
    fn sized(&mut self, length_bytes: usize) -> Result<&'a [u8], &'static str> {
        let length = self.number(length_bytes)?;
        self.take(length)
    }
}
