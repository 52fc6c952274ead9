//! A private certificate authority.

use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose,
};

use crate::Error;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Signs certificates with a new P-256 key.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// Its own certificate and key.
    pub own: Issued,
}

/// A certificate and its private key, in PEM.
#[non_exhaustive]
pub struct Issued {
    /// The certificate.
    pub certificate: String,
    /// The key, not encrypted.
    pub key: String,
}

impl Authority {
    /// An authority that is valid for so many days.
    ///
    /// # Errors
    /// No key could be generated.
    pub fn new(name: &str, days: u32) -> Result<Self, Error> {
        let (mut params, key) = (params(name, &[], days)?, KeyPair::generate()?);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let own = Issued { certificate: params.self_signed(&key)?.pem(), key: key.serialize_pem() };
        Ok(Self { issuer: Issuer::new(params, key), own })
    }

    /// A certificate with the subject `CN=name`, for a client and for a server at these host names or addresses.
    ///
    /// # Errors
    /// A host name is not ASCII.
    pub fn issue(&self, name: &str, hosts: &[&str], days: u32) -> Result<Issued, Error> {
        let (mut params, key) = (params(name, hosts, days)?, KeyPair::generate()?);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        Ok(Issued { certificate: params.signed_by(&key, &self.issuer)?.pem(), key: key.serialize_pem() })
    }
}

fn params(name: &str, hosts: &[&str], days: u32) -> Result<CertificateParams, Error> {
    let mut params = CertificateParams::new(hosts.iter().map(|host| (*host).to_owned()).collect::<Vec<_>>())?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    // The clock of another machine may be behind.
    let start = SystemTime::now() - DAY / 24;
    (params.not_before, params.not_after) = (start.into(), (start + DAY * days).into());
    Ok(params)
}

impl From<rcgen::Error> for Error {
    fn from(error: rcgen::Error) -> Self {
        Self::at("cannot make a certificate", error)
    }
}
