//! Verifies the other side's certificate with webpki, plus two rules of Java's that Kafka deployments rely on:
//!
//! - A certificate that is itself in the trust store is trusted while it is valid, even if it is marked as a CA.
//! - If a certificate has no DNS names, its common name is compared with the host name.

use std::collections::BTreeSet;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, RootCertStore, SignatureScheme};
use x509_parser::prelude::{GeneralName, X509Certificate, X509Version};

use super::certificate;

type Der = CertificateDer<'static>;

/// The certificates that may sign others. webpki would let any trusted one do so, and its owner could then take any name.
fn roots(trusted: &[Der]) -> RootCertStore {
    // Version 1 has no way to mark a CA.
    let is_ca = |it: X509Certificate<'_>| {
        it.is_ca() || (it.version() == X509Version::V1 && it.subject() == it.issuer())
    };
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(
        trusted.iter().filter(|der| certificate::parse(der).is_ok_and(is_ca)).cloned(),
    );
    roots
}

fn is_pinned(trusted: &[Der], own: &CertificateDer<'_>) -> bool {
    trusted.iter().any(|known| **known == **own)
        && certificate::parse(own).and_then(|it| certificate::check_dates(&it)).is_ok()
}

/// The methods that check whether the other side has the key of its certificate.
macro_rules! signature_checks {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            own: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            verify_tls12_signature(message, own, signature, &self.algorithms)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            own: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            verify_tls13_signature(message, own, signature, &self.algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.algorithms.supported_schemes()
        }
    };
}

#[derive(Debug)]
pub(super) struct ClientVerifier {
    trusted: Vec<Der>,
    /// `None` if the store has no CA.
    chains: Option<Arc<dyn ClientCertVerifier>>,
    /// Clients choose their certificate by these.
    issuers: Vec<DistinguishedName>,
    is_required: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ClientVerifier {
    pub(super) fn new(trusted: Vec<Der>, is_required: bool, provider: Arc<CryptoProvider>) -> Self {
        let algorithms = provider.signature_verification_algorithms;
        let chains =
            WebPkiClientVerifier::builder_with_provider(Arc::new(roots(&trusted)), provider).build().ok();
        let parsed = trusted.iter().flat_map(|der| certificate::parse(der));
        let issuer = |it: X509Certificate<'_>| {
            if it.is_ca() { it.subject().as_raw().to_vec() } else { it.issuer().as_raw().to_vec() }
        };
        let issuers: BTreeSet<Vec<u8>> = parsed.map(issuer).collect();
        Self {
            chains,
            issuers: issuers.into_iter().map(Into::into).collect(),
            trusted,
            is_required,
            algorithms,
        }
    }
}

impl ClientCertVerifier for ClientVerifier {
    signature_checks!();

    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.issuers
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        if is_pinned(&self.trusted, own) {
            Ok(ClientCertVerified::assertion())
        } else {
            self.chains.as_ref().ok_or(CertificateError::UnknownIssuer)?.verify_client_cert(own, issuers, now)
        }
    }
}

#[derive(Debug)]
pub(super) struct ServerVerifier {
    trusted: Vec<Der>,
    roots: RootCertStore,
    checks_name: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerVerifier {
    pub(super) fn new(trusted: Vec<Der>, checks_name: bool, provider: &CryptoProvider) -> Self {
        Self {
            roots: roots(&trusted),
            trusted,
            checks_name,
            algorithms: provider.signature_verification_algorithms,
        }
    }
}

impl ServerCertVerifier for ServerVerifier {
    signature_checks!();

    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let parsed = ParsedCertificate::try_from(own)?;
        if !is_pinned(&self.trusted, own) {
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                &self.roots,
                issuers,
                now,
                self.algorithms.all,
            )?;
        }
        if self.checks_name && !has_common_name(own, name) {
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }
}

fn has_common_name(own: &[u8], name: &ServerName<'_>) -> bool {
    let (ServerName::DnsName(host), Ok(parsed)) = (name, certificate::parse(own)) else { return false };
    let Ok(alternatives) = parsed.subject_alternative_name() else { return false };
    let has_dns_names = alternatives
        .is_some_and(|it| it.value.general_names.iter().any(|name| matches!(name, GeneralName::DNSName(_))));
    let common = parsed.subject().iter_common_name().last().and_then(|name| name.as_str().ok());
    !has_dns_names && common.is_some_and(|common| common.eq_ignore_ascii_case(host.as_ref()))
}
