//! Verifies the signatures of certificates and handshakes. ring does the common ones, because it is several times as fast as RustCrypto.
//! MD5, SHA-1 and SHA-3 are not known here, so their signatures are refused. Java's TLS refuses SHA-3 too.

use p256::ecdsa::signature::hazmat::PrehashVerifier;
use ring::signature::{self as fast, UnparsedPublicKey, VerificationAlgorithm};
use rsa::pkcs1::DecodeRsaPublicKey;
use rsa::pkcs8::AssociatedOid;
use rustls::SignatureScheme;
use sha2::digest::{Digest, FixedOutputReset};
use x509_parser::prelude::{AlgorithmIdentifier, FromDer, SubjectPublicKeyInfo};
use x509_parser::public_key::PublicKey;
use x509_parser::signature_algorithm::RsaSsaPssParams;

/// How a signature was made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scheme {
    Ecdsa(Hash),
    Pkcs1(Hash),
    Pss { hash: Hash, salt_bytes: usize },
    Ed25519,
    Ed448,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Hash {
    Sha224,
    Sha256,
    Sha384,
    Sha512,
}

/// The kinds of public keys that are accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyKind {
    P256,
    P384,
    P521,
    Rsa,
    /// An RSA key that may be used only with PSS.
    RsaPss,
    Ed25519,
    Ed448,
}

/// What [`KeyKind::of`] accepts, for error messages.
pub(super) const KEY_KINDS: &str =
    "RSA with 1,024 to 8,192 bits, ECDSA with P-256, P-384 or P-521, Ed25519 or Ed448";

const RSA_PSS: &str = "1.2.840.113549.1.1.10";

/// The schemes of handshakes in the order of preference, each with the key that TLS 1.3 requires for it.
pub(super) const IN_HANDSHAKES: [(SignatureScheme, Scheme, KeyKind); 14] = [
    (SignatureScheme::ECDSA_NISTP256_SHA256, Scheme::Ecdsa(Hash::Sha256), KeyKind::P256),
    (SignatureScheme::ECDSA_NISTP384_SHA384, Scheme::Ecdsa(Hash::Sha384), KeyKind::P384),
    (SignatureScheme::ECDSA_NISTP521_SHA512, Scheme::Ecdsa(Hash::Sha512), KeyKind::P521),
    (SignatureScheme::ED25519, Scheme::Ed25519, KeyKind::Ed25519),
    (SignatureScheme::ED448, Scheme::Ed448, KeyKind::Ed448),
    (SignatureScheme::RSA_PSS_SHA256, PSS_SHA256, KeyKind::Rsa),
    (SignatureScheme::RSA_PSS_SHA384, PSS_SHA384, KeyKind::Rsa),
    (SignatureScheme::RSA_PSS_SHA512, PSS_SHA512, KeyKind::Rsa),
    (SignatureScheme::Unknown(0x0809), PSS_SHA256, KeyKind::RsaPss),
    (SignatureScheme::Unknown(0x080a), PSS_SHA384, KeyKind::RsaPss),
    (SignatureScheme::Unknown(0x080b), PSS_SHA512, KeyKind::RsaPss),
    (SignatureScheme::RSA_PKCS1_SHA256, Scheme::Pkcs1(Hash::Sha256), KeyKind::Rsa),
    (SignatureScheme::RSA_PKCS1_SHA384, Scheme::Pkcs1(Hash::Sha384), KeyKind::Rsa),
    (SignatureScheme::RSA_PKCS1_SHA512, Scheme::Pkcs1(Hash::Sha512), KeyKind::Rsa),
];

const PSS_SHA256: Scheme = Scheme::Pss { hash: Hash::Sha256, salt_bytes: 32 };
const PSS_SHA384: Scheme = Scheme::Pss { hash: Hash::Sha384, salt_bytes: 48 };
const PSS_SHA512: Scheme = Scheme::Pss { hash: Hash::Sha512, salt_bytes: 64 };

/// The object identifiers of a hash, of ECDSA with it, and of PKCS #1 with it.
const IDENTIFIERS: [(Hash, [&str; 3]); 4] = [
    (Hash::Sha224, ["2.16.840.1.101.3.4.2.4", "1.2.840.10045.4.3.1", "1.2.840.113549.1.1.14"]),
    (Hash::Sha256, ["2.16.840.1.101.3.4.2.1", "1.2.840.10045.4.3.2", "1.2.840.113549.1.1.11"]),
    (Hash::Sha384, ["2.16.840.1.101.3.4.2.2", "1.2.840.10045.4.3.3", "1.2.840.113549.1.1.12"]),
    (Hash::Sha512, ["2.16.840.1.101.3.4.2.3", "1.2.840.10045.4.3.4", "1.2.840.113549.1.1.13"]),
];

impl Scheme {
    /// The scheme that a certificate names, if it is accepted.
    pub(super) fn of(algorithm: &AlgorithmIdentifier<'_>) -> Option<Self> {
        let hash = |column: usize, id: &str| IDENTIFIERS.iter().find(|it| it.1[column] == id).map(|it| it.0);
        match &*algorithm.algorithm.to_id_string() {
            "1.3.101.112" => Some(Self::Ed25519),
            "1.3.101.113" => Some(Self::Ed448),
            RSA_PSS => {
                let parameters = RsaSsaPssParams::try_from(algorithm.parameters()?).ok()?;
                let hash = hash(0, &parameters.hash_algorithm_oid().to_id_string())?;
                Some(Self::Pss { hash, salt_bytes: parameters.salt_length().try_into().ok()? })
            }
            id => hash(1, id).map(Self::Ecdsa).or_else(|| hash(2, id).map(Self::Pkcs1)),
        }
    }

    /// Whether the owner of `key` has signed `message` in this way.
    pub(super) fn verifies(self, key: &SubjectPublicKeyInfo<'_>, message: &[u8], signature: &[u8]) -> bool {
        let Some(kind) = KeyKind::of(key) else { return false };
        let signed = Signed { scheme: self, kind, key: &key.subject_public_key.data, message, signature };
        if let Some(algorithm) = self.in_ring(kind).filter(|_| rsa_bits(key).is_none_or(|bits| bits >= 2_048))
        {
            return UnparsedPublicKey::new(algorithm, signed.key).verify(message, signature).is_ok();
        }
        let verified = match self {
            Self::Ecdsa(hash) | Self::Pkcs1(hash) | Self::Pss { hash, .. } => match hash {
                Hash::Sha224 => signed.verify::<sha2::Sha224>(),
                Hash::Sha256 => signed.verify::<sha2::Sha256>(),
                Hash::Sha384 => signed.verify::<sha2::Sha384>(),
                Hash::Sha512 => signed.verify::<sha2::Sha512>(),
            },
            Self::Ed448 if kind == KeyKind::Ed448 => signed.verify_ed448(),
            Self::Ed25519 | Self::Ed448 => None,
        };
        verified.is_some()
    }

    fn in_ring(self, kind: KeyKind) -> Option<&'static dyn VerificationAlgorithm> {
        Some(match (kind, self) {
            (KeyKind::P256, Self::Ecdsa(Hash::Sha256)) => &fast::ECDSA_P256_SHA256_ASN1,
            (KeyKind::P256, Self::Ecdsa(Hash::Sha384)) => &fast::ECDSA_P256_SHA384_ASN1,
            (KeyKind::P384, Self::Ecdsa(Hash::Sha256)) => &fast::ECDSA_P384_SHA256_ASN1,
            (KeyKind::P384, Self::Ecdsa(Hash::Sha384)) => &fast::ECDSA_P384_SHA384_ASN1,
            (KeyKind::Rsa, Self::Pkcs1(Hash::Sha256)) => &fast::RSA_PKCS1_2048_8192_SHA256,
            (KeyKind::Rsa, Self::Pkcs1(Hash::Sha384)) => &fast::RSA_PKCS1_2048_8192_SHA384,
            (KeyKind::Rsa, Self::Pkcs1(Hash::Sha512)) => &fast::RSA_PKCS1_2048_8192_SHA512,
            (KeyKind::Rsa | KeyKind::RsaPss, PSS_SHA256) => &fast::RSA_PSS_2048_8192_SHA256,
            (KeyKind::Rsa | KeyKind::RsaPss, PSS_SHA384) => &fast::RSA_PSS_2048_8192_SHA384,
            (KeyKind::Rsa | KeyKind::RsaPss, PSS_SHA512) => &fast::RSA_PSS_2048_8192_SHA512,
            (KeyKind::Ed25519, Self::Ed25519) => &fast::ED25519,
            _ => return None,
        })
    }
}

impl KeyKind {
    pub(super) fn of(key: &SubjectPublicKeyInfo<'_>) -> Option<Self> {
        let has_rsa_size = || rsa_bits(key).is_some_and(|bits| (1_024..=8_192).contains(&bits));
        match &*key.algorithm.algorithm.to_id_string() {
            "1.2.840.113549.1.1.1" => has_rsa_size().then_some(Self::Rsa),
            RSA_PSS => has_rsa_size().then_some(Self::RsaPss),
            "1.3.101.112" => Some(Self::Ed25519),
            "1.3.101.113" => Some(Self::Ed448),
            "1.2.840.10045.2.1" => match &*key.algorithm.parameters()?.as_oid().ok()?.to_id_string() {
                "1.2.840.10045.3.1.7" => Some(Self::P256),
                "1.3.132.0.34" => Some(Self::P384),
                "1.3.132.0.35" => Some(Self::P521),
                _ => None,
            },
            _ => None,
        }
    }
}

/// The size of the modulus, if this is an RSA key.
fn rsa_bits(key: &SubjectPublicKeyInfo<'_>) -> Option<usize> {
    let is_rsa =
        matches!(key.parsed(), Ok(PublicKey::RSA(_))) || key.algorithm.algorithm.to_id_string() == RSA_PSS;
    let (_, key) = x509_parser::public_key::RSAPublicKey::from_der(&key.subject_public_key.data)
        .ok()
        .filter(|_| is_rsa)?;
    let zeros = key.modulus.iter().position(|byte| *byte != 0)?;
    Some(8 * (key.modulus.len() - zeros) - key.modulus[zeros].leading_zeros() as usize)
}

struct Signed<'a> {
    scheme: Scheme,
    kind: KeyKind,
    key: &'a [u8],
    message: &'a [u8],
    signature: &'a [u8],
}

impl Signed<'_> {
    fn verify<D: Digest + FixedOutputReset + AssociatedOid + 'static>(&self) -> Option<()> {
        let hash = D::digest(self.message);
        let rsa = || rsa::PublicKey::from_pkcs1_der(self.key).ok();
        macro_rules! ecdsa {
            ($curve:ident, $bytes:literal) => {{
                // Leading zeros do not change the number, and a hash that is much shorter than the curve would be refused.
                let padded = [&[0; $bytes][hash.len().min($bytes)..], &hash[..]].concat();
                let signature = $curve::ecdsa::Signature::from_der(self.signature).ok()?;
                let key = $curve::ecdsa::VerifyingKey::from_sec1_bytes(self.key).ok()?;
                key.verify_prehash(&padded, &signature).ok()
            }};
        }
        match (self.kind, self.scheme) {
            (KeyKind::P256, Scheme::Ecdsa(_)) => ecdsa!(p256, 32),
            (KeyKind::P384, Scheme::Ecdsa(_)) => ecdsa!(p384, 48),
            (KeyKind::P521, Scheme::Ecdsa(_)) => ecdsa!(p521, 64),
            (KeyKind::Rsa, Scheme::Pkcs1(_)) => {
                rsa()?.pkcs1v15_verify_prehash::<D>(&hash, self.signature).ok()
            }
            (KeyKind::Rsa | KeyKind::RsaPss, Scheme::Pss { salt_bytes, .. }) => {
                rsa()?.verify(rsa::Pss::<D>::new_with_salt(salt_bytes), &hash, self.signature).ok()
            }
            _ => None,
        }
    }

    fn verify_ed448(&self) -> Option<()> {
        let key = ed448_goldilocks::VerifyingKey::from_bytes(self.key.try_into().ok()?).ok()?;
        key.verify_raw(&self.signature.try_into().ok()?, self.message).ok()
    }
}
