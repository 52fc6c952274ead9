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
        Self::with_key(name, days, KeyPair::generate()?)
    }

    fn with_key(name: &str, days: u32, key: KeyPair) -> Result<Self, Error> {
        let mut params = params(name, &[], days)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let own = Issued { certificate: params.self_signed(&key)?.pem(), key: key.serialize_pem() };
        Ok(Self { issuer: Issuer::new(params, key), own })
    }

    /// The same authority with a new certificate. Under its old `name`, either certificate verifies all that it has issued.
    ///
    /// # Errors
    /// None in practice.
    pub fn extended(&self, name: &str, days: u32) -> Result<Self, Error> {
        Self::with_key(name, days, KeyPair::from_pem(&self.own.key)?)
    }

    /// The authority that has this certificate and key, both in PEM.
    ///
    /// # Errors
    /// One of them is damaged, or they do not belong together.
    pub fn open(certificate: String, key: String) -> Result<Self, Error> {
        let pair = KeyPair::from_pem(&key).map_err(|error| Error::at("cannot read the CA's key", error))?;
        let damaged = || Error("cannot read the CA's certificate".to_owned());
        let (_, pem) = x509_parser::pem::parse_x509_pem(certificate.as_bytes()).map_err(|_| damaged())?;
        if *pem.parse_x509().map_err(|_| damaged())?.public_key().subject_public_key.data
            != *pair.public_key_raw()
        {
            return Err(Error("the CA's key does not belong to its certificate".to_owned()));
        }
        Ok(Self {
            issuer: Issuer::from_ca_cert_der(&pem.contents.into(), pair)?,
            own: Issued { certificate, key },
        })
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
