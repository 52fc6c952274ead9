//! Encrypts a secret that is stored where clients can read it.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::digest::{SHA256, digest};

use crate::random_bytes;

/// A key for AES-256-GCM.
#[non_exhaustive]
pub struct SealingKey(LessSafeKey);

impl SealingKey {
    /// The key for a [`random_text`](crate::random_text). A password is too weak for it.
    #[must_use]
    pub fn new(text: &str) -> Option<Self> {
        let key = UnboundKey::new(&AES_256_GCM, digest(&SHA256, text.as_bytes()).as_ref()).ok()?;
        Some(Self(LessSafeKey::new(key)))
    }

    /// A random nonce, the ciphertext and its tag, in Base64.
    #[must_use]
    pub fn seal(&self, text: &str) -> Option<String> {
        let (nonce, mut bytes) = (random_bytes::<NONCE_LEN>(), text.as_bytes().to_vec());
        self.0
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut bytes)
            .ok()?;
        Some(BASE64_STANDARD.encode([&nonce[..], &bytes].concat()))
    }

    /// The reverse of [`Self::seal`]. `None` if the text was changed, or sealed with another key.
    #[must_use]
    pub fn open(&self, sealed: &str) -> Option<String> {
        let mut bytes = BASE64_STANDARD.decode(sealed).ok()?;
        let (nonce, rest) = bytes.split_first_chunk_mut()?;
        let text = self.0.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), rest).ok()?;
        String::from_utf8(text.to_vec()).ok()
    }
}
