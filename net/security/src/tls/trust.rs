//! Decides whether a peer's certificate is trusted, as Java does for Kafka. The crate `pkix_path` validates the path to the trust store.
//! This file adds Java's rules for the two ends of the path, and puts each refusal into words.

use std::fmt;

use pkix_path::{
    Error as PathError, SignatureVerifier, TrustAnchor, ValidationPolicy, names_match, validate_path,
};
use rustls::pki_types::{CertificateDer, UnixTime};
use sha2::{Digest, Sha256};
use x509_cert::certificate::{CertificateInner, Raw, TbsCertificateInner};
use x509_cert::der::{self, Decode, Encode};
use x509_cert::serial_number::SerialNumber;
use x509_cert::spki::{AlgorithmIdentifierRef, SubjectPublicKeyInfoRef};
use x509_cert::{Certificate, TbsCertificate};
use x509_parser::extensions::ParsedExtension;
use x509_parser::prelude::{
    AlgorithmIdentifier, FromDer, SubjectPublicKeyInfo, X509Certificate, X509Version,
};

use super::certificate;
use super::signatures::{KEY_KINDS, KeyKind, Scheme};
use crate::Error;

/// The most certificates that a peer may send, as in Java.
const CHAIN_MAX: usize = 10;
/// The most orders of those that are tried, which bounds the signatures that one handshake makes the broker verify.
const PATHS_MAX: usize = 16;

/// The certificates of a trust store.
pub(super) struct Trust {
    certificates: Vec<CertificateDer<'static>>,
    /// Those that may sign others. If any could, the owner of a trusted client certificate could take any name.
    anchors: Vec<TrustAnchor>,
}

/// The side of a connection that a certificate is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Client,
    Server,
}

impl Trust {
    pub(super) fn new(certificates: Vec<CertificateDer<'static>>) -> Self {
        let authorities =
            certificates.iter().filter(|der| certificate::parse(der).is_ok_and(|it| may_sign(&it)));
        let anchors = authorities.filter_map(|der| TrustAnchor::try_from(decode(der).ok()?).ok());
        Self { anchors: anchors.collect(), certificates }
    }

    /// Check a peer's `own` certificate, which it has sent with these `issuers` in any order.
    pub(super) fn check(
        &self,
        own: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        role: Role,
        now: UnixTime,
    ) -> Result<(), Error> {
        let parsed = certificate::parse(own)?;
        let refusal =
            |cause: String| Error(format!("the certificate {} {cause}", certificate::subject(&parsed)));
        if issuers.len() >= CHAIN_MAX {
            return Err(refusal(format!("comes in a chain of more than {CHAIN_MAX} certificates")));
        }
        if KeyKind::of(parsed.public_key()).is_none() {
            return Err(refusal(format!("has an unsupported key; use {KEY_KINDS}")));
        }
        // Java asks nothing of the dates or the issuer of a certificate that is itself in the trust store.
        if !self.certificates.iter().any(|known| **known == **own) {
            self.check_path(own, issuers, now).map_err(refusal)?;
        }
        check_purpose(&parsed, role).map_err(|cause| refusal(cause.to_owned()))
    }

    /// The error completes a sentence about the certificate.
    fn check_path(&self, own: &[u8], issuers: &[CertificateDer<'_>], now: UnixTime) -> Result<(), String> {
        let target = decode(own).map_err(|error| format!("is malformed: {error}"))?;
        let pool: Vec<_> = issuers.iter().filter_map(|der| decode(der).ok()).collect();
        let sent = issuers.iter().map(|der| &**der).chain([own]);
        let signatures = Signatures(sent.filter_map(|der| certificate::parse(der).ok()).collect());
        let mut cause = None;
        for path in paths(&target, &pool) {
            match validate_path(&path, &self.anchors, &ValidationPolicy::new(now.as_secs()), &signatures) {
                Ok(_) => return Ok(()),
                // A path that includes its root may repeat a serial number. The same path without the root has been tried.
                Err(PathError::NoTrustedPath | PathError::DuplicateCertificate { .. }) => {}
                Err(error) => cause = cause.or_else(|| Some(explain(&error, &path))),
            }
        }
        let issuer = &target.tbs_certificate.issuer;
        Err(cause.unwrap_or_else(|| {
            format!("was issued by {issuer}, which does not lead to a CA in the trust store")
        }))
    }
}

fn decode(der: &[u8]) -> der::Result<Certificate> {
    let CertificateInner::<Raw> { tbs_certificate, signature_algorithm, signature } = Decode::from_der(der)?;
    Ok(Certificate {
        tbs_certificate: decode_signed(&tbs_certificate.to_der()?)?,
        signature_algorithm,
        signature,
    })
}

/// Java takes a serial number of any length, so one that the standard type cannot hold is replaced by its hash.
fn decode_signed(der: &[u8]) -> der::Result<TbsCertificate> {
    TbsCertificate::from_der(der).or_else(|_| {
        let mut raw = TbsCertificateInner::<Raw>::from_der(der)?;
        raw.serial_number = SerialNumber::new(&Sha256::digest(raw.serial_number.as_bytes())[..16])?;
        TbsCertificate::from_der(&raw.to_der()?)
    })
}

/// The ways to continue `target` with certificates from `pool`, by their names alone, shortest first.
fn paths(target: &Certificate, pool: &[Certificate]) -> Vec<Vec<Certificate>> {
    let mut paths = vec![vec![target.clone()]];
    for at in 0..PATHS_MAX {
        let Some(path) = paths.get(at).cloned() else { break };
        let issuer = &path[path.len() - 1].tbs_certificate.issuer;
        let issuers =
            pool.iter().filter(|it| names_match(&it.tbs_certificate.subject, issuer) && !path.contains(it));
        let places = PATHS_MAX - paths.len();
        paths.extend(issuers.take(places).map(|it| path.iter().chain([it]).cloned().collect()));
    }
    paths
}

impl fmt::Debug for Trust {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Trust({} certificates)", self.certificates.len())
    }
}

fn may_sign(certificate: &X509Certificate<'_>) -> bool {
    // Version 1 has no way to mark a CA.
    let is_old_root =
        certificate.version() == X509Version::V1 && certificate.subject() == certificate.issuer();
    let allows_it =
        certificate.key_usage().is_ok_and(|usage| usage.is_none_or(|it| it.value.key_cert_sign()));
    (certificate.is_ca() || is_old_root) && allows_it
}

/// Check that the extensions of a certificate allow a role. The error completes a sentence about the certificate.
pub(super) fn check_purpose(certificate: &X509Certificate<'_>, role: Role) -> Result<(), &'static str> {
    let is_client = role == Role::Client;
    certificate.extensions().iter().try_for_each(|extension| match extension.parsed_extension() {
        ParsedExtension::KeyUsage(usage) if !usage.digital_signature() => {
            Err("has a key usage that lacks digitalSignature")
        }
        ParsedExtension::ExtendedKeyUsage(usage) if !usage.any && is_client && !usage.client_auth => {
            Err("has an extended key usage that lacks clientAuth")
        }
        ParsedExtension::ExtendedKeyUsage(usage) if !usage.any && !is_client && !usage.server_auth => {
            Err("has an extended key usage that lacks serverAuth")
        }
        ParsedExtension::NSCertType(kind) if is_client && !kind.ssl_client() => {
            Err("has a Netscape certificate type that excludes clients")
        }
        ParsedExtension::NSCertType(kind) if !is_client && !kind.ssl_server() => {
            Err("has a Netscape certificate type that excludes servers")
        }
        // A usage that cannot be read allows nothing.
        ParsedExtension::ParseError { .. }
            if ["2.5.29.15", "2.5.29.37"].contains(&&*extension.oid.to_id_string()) =>
        {
            Err("has a malformed key usage")
        }
        _ => Ok(()),
    })
}

/// Complete a sentence about the first certificate of `path`.
fn explain(error: &PathError, path: &[Certificate]) -> String {
    let (index, cause) = match *error {
        PathError::ValidityPeriod { index } => {
            let dates = path.get(index).map(|it| it.tbs_certificate.validity);
            let dates = dates.map(|it| format!(": it is valid from {} to {}", it.not_before, it.not_after));
            (index, format!("has expired or is not valid yet{}", dates.unwrap_or_default()))
        }
        PathError::SignatureInvalid { index } => (index, signature_fault(path.get(index))),
        PathError::NotCA { index } => (index, "is not marked as a CA".to_owned()),
        PathError::KeyUsageMissing { index } => (index, "has a key usage that lacks keyCertSign".to_owned()),
        PathError::UnhandledCriticalExtension { index } => {
            (index, "has an unknown critical extension".to_owned())
        }
        PathError::NameConstraintViolation { index } => {
            (index, "has a name outside the name constraints of a CA".to_owned())
        }
        PathError::PolicyViolation { index } => {
            (index, "lacks a certificate policy that a CA requires".to_owned())
        }
        PathError::MalformedCertificate { index } => (index, "is malformed".to_owned()),
        PathError::PathTooLong => (0, "has more CAs above it than one of them allows".to_owned()),
        ref other => (0, format!("is not valid: {other}")),
    };
    match path.get(index).filter(|_| index > 0) {
        Some(issuer) => format!("depends on the CA {}, which {cause}", issuer.tbs_certificate.subject),
        None => cause,
    }
}

fn signature_fault(certificate: Option<&Certificate>) -> String {
    let Some(Certificate { tbs_certificate: signed, .. }) = certificate else { return String::new() };
    if signed.signature.to_der().ok().and_then(|der| scheme_of(&der)).is_some() {
        format!("was not signed with the key of {}, or that key is too short", signed.issuer)
    } else {
        format!("is signed with SHA-1 or another unsupported algorithm ({})", signed.signature.oid)
    }
}

fn scheme_of(der: &[u8]) -> Option<Scheme> {
    Scheme::of(&AlgorithmIdentifier::from_der(der).ok()?.1)
}

/// Verifies the signatures of the certificates that a peer has sent.
struct Signatures<'a>(Vec<X509Certificate<'a>>);

impl SignatureVerifier for Signatures<'_> {
    fn verify_signature(
        &self,
        algorithm: AlgorithmIdentifierRef<'_>,
        key: SubjectPublicKeyInfoRef<'_>,
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), signature::Error> {
        let verified = || {
            // `message` was encoded again, which changes a certificate that is not in strict DER.
            let is_source = |it: &&X509Certificate<'_>| {
                let encoded = decode_signed(it.tbs_certificate.as_ref()).and_then(|it| it.to_der());
                encoded.is_ok_and(|encoded| encoded == message)
            };
            let sent = self.0.iter().filter(|it| *it.signature_value.data == *signature).find(is_source)?;
            let (scheme, key) = (scheme_of(&algorithm.to_der().ok()?)?, key.to_der().ok()?);
            let (_, key) = SubjectPublicKeyInfo::from_der(&key).ok()?;
            scheme.verifies(&key, sent.tbs_certificate.as_ref(), signature).then_some(())
        };
        verified().ok_or_else(signature::Error::new)
    }
}
