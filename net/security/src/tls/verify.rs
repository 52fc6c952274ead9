//! Connects rustls to [`Trust`], and checks the peer's handshake signature and host name.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, OtherError, SignatureScheme};
use x509_parser::prelude::{GeneralName, X509Certificate};

use super::certificate;
use super::signatures::{IN_HANDSHAKES, KeyKind, Scheme};
use super::trust::{Role, Trust};
use crate::Error;

type Der = CertificateDer<'static>;

/// The text of an error. If it is the refusal of a certificate, the text names the certificate and the cause.
#[must_use]
pub fn describe(error: &(dyn std::error::Error + 'static)) -> String {
    let inner = error.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref);
    match inner.map_or_else(|| error.downcast_ref(), |inner| inner.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(CertificateError::Other(OtherError(cause)))) => {
            cause.to_string()
        }
        _ => error.to_string(),
    }
}

/// The peer gets the alert `certificate_unknown`, as from Java.
fn refusal(cause: Error) -> rustls::Error {
    CertificateError::Other(OtherError(Arc::new(cause))).into()
}

/// Check that the peer has the key of its certificate.
fn check_signature(
    message: &[u8],
    own: &[u8],
    signed: &DigitallySignedStruct,
    is_tls13: bool,
) -> Result<HandshakeSignatureValid, rustls::Error> {
    let own = certificate::parse(own).map_err(refusal)?;
    let fits = |scheme: Scheme, kind: KeyKind| {
        !is_tls13 || (KeyKind::of(own.public_key()) == Some(kind) && !matches!(scheme, Scheme::Pkcs1(_)))
    };
    let offered =
        IN_HANDSHAKES.iter().find(|(code, scheme, kind)| *code == signed.scheme && fits(*scheme, *kind));
    if offered.is_some_and(|(_, scheme, _)| scheme.verifies(own.public_key(), message, signed.signature())) {
        return Ok(HandshakeSignatureValid::assertion());
    }
    let subject = certificate::subject(&own);
    Err(refusal(Error(format!("the handshake was not signed with the key of the certificate {subject}"))))
}

/// The methods that both of rustls's traits have.
macro_rules! signature_checks {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            own: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            check_signature(message, own, signature, false)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            own: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            check_signature(message, own, signature, true)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            IN_HANDSHAKES.iter().map(|(code, ..)| *code).collect()
        }
    };
}

#[derive(Debug)]
pub(super) struct ClientVerifier {
    trust: Trust,
    /// Clients choose their certificate by these.
    issuers: Vec<DistinguishedName>,
    is_required: bool,
}

impl ClientVerifier {
    pub(super) fn new(trusted: Vec<Der>, is_required: bool) -> Self {
        let parsed = trusted.iter().flat_map(|der| certificate::parse(der));
        let issuer = |it: X509Certificate<'_>| {
            if it.is_ca() { it.subject().as_raw().to_vec() } else { it.issuer().as_raw().to_vec() }
        };
        let issuers: BTreeSet<Vec<u8>> = parsed.map(issuer).collect();
        Self {
            issuers: issuers.into_iter().map(Into::into).collect(),
            trust: Trust::new(trusted),
            is_required,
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
        self.trust.check(own, issuers, Role::Client, now).map_err(refusal)?;
        Ok(ClientCertVerified::assertion())
    }
}

#[derive(Debug)]
pub(super) struct ServerVerifier {
    trust: Trust,
    checks_name: bool,
}

impl ServerVerifier {
    pub(super) fn new(trusted: Vec<Der>, checks_name: bool) -> Self {
        Self { trust: Trust::new(trusted), checks_name }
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
        self.trust.check(own, issuers, Role::Server, now).map_err(refusal)?;
        let own = certificate::parse(own).map_err(refusal)?;
        if self.checks_name && !has_name(&own, name) {
            let (subject, host) = (certificate::subject(&own), name.to_str());
            return Err(refusal(Error(format!(
                "the certificate {subject} is not valid for the host {host}"
            ))));
        }
        Ok(ServerCertVerified::assertion())
    }
}

/// As in Java, the common name counts as a host name if there are no DNS names.
fn has_name(own: &X509Certificate<'_>, name: &ServerName<'_>) -> bool {
    let Ok(alternatives) = own.subject_alternative_name() else { return false };
    let mut alternatives = alternatives.iter().flat_map(|it| &it.value.general_names);
    if let ServerName::IpAddress(address) = name {
        let octets = match IpAddr::from(*address) {
            IpAddr::V4(address) => address.octets().to_vec(),
            IpAddr::V6(address) => address.octets().to_vec(),
        };
        return alternatives.any(|it| *it == GeneralName::IPAddress(&octets));
    }
    let dns_name = |name: &GeneralName<'_>| match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        _ => None,
    };
    let mut names: Vec<String> = alternatives.filter_map(dns_name).collect();
    if names.is_empty() {
        names.extend(
            own.subject().iter_common_name().last().and_then(|it| Some(it.as_str().ok()?.to_owned())),
        );
    }
    names.iter().any(|it| certificate::covers(it, name.to_str().trim_end_matches('.')))
}
