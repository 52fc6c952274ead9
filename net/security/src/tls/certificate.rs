//! What is read from a certificate: its dates, and its subject as Java writes it.

use std::net::IpAddr;

use ring::digest::{SHA256, digest};
use x509_parser::prelude::{
    ASN1Time, AttributeTypeAndValue, FromDer, GeneralName, X509Certificate, X509Name,
};

use crate::Error;

/// The public facts of a certificate that a listener uses.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct CertificateInfo {
    /// `server` for the listener's own, `chain` for its issuers, or `trusted` for one in the trust store.
    pub role: &'static str,
    /// Its subject.
    pub subject: String,
    /// Its issuer.
    pub issuer: String,
    /// The host names and addresses that it is valid for.
    pub hosts: Vec<String>,
    /// The start and end of its validity, in seconds since 1970.
    pub valid_unix_s: (i64, i64),
    /// Its SHA-256 fingerprint, as OpenSSL prints it.
    pub fingerprint: String,
}

impl CertificateInfo {
    /// The first certificate in a PEM file, even if it has expired.
    #[must_use]
    pub fn first_in(pem: &str) -> Option<Self> {
        let passwords = super::stores::Passwords { store: None, key: None, reads_keys: false };
        info(super::stores::decode(pem.as_bytes(), passwords).ok()?.certificates.first()?, "server")
    }
}

pub(super) fn info(der: &[u8], role: &'static str) -> Option<CertificateInfo> {
    let parsed = parse(der).ok()?;
    let names = parsed.subject_alternative_name().ok().flatten();
    let hosts = names.iter().flat_map(|it| &it.value.general_names).filter_map(|name| match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from)).ok().map(|it| it.to_string())
        }
        _ => None,
    });
    Some(CertificateInfo {
        role,
        subject: subject(&parsed),
        issuer: distinguished(parsed.issuer()),
        hosts: hosts.collect(),
        valid_unix_s: (parsed.validity().not_before.timestamp(), parsed.validity().not_after.timestamp()),
        fingerprint: Vec::from_iter(digest(&SHA256, der).as_ref().iter().map(|byte| format!("{byte:02X}")))
            .join(":"),
    })
}

pub(super) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, Error> {
    X509Certificate::from_der(der)
        .map(|(_, parsed)| parsed)
        .map_err(|error| Error::at("a certificate is damaged", error))
}

pub(super) fn check_dates(certificate: &X509Certificate<'_>) -> Result<(), Error> {
    let (validity, now, name) = (certificate.validity(), ASN1Time::now(), subject(certificate));
    if now > validity.not_after {
        return Err(Error(format!("the certificate of {name} expired on {}", validity.not_after)));
    }
    if now < validity.not_before {
        return Err(Error(format!("the certificate of {name} is not valid before {}", validity.not_before)));
    }
    Ok(())
}

/// The subject in the form of RFC 2253, which Kafka's principals and ACLs use.
pub(super) fn subject(certificate: &X509Certificate<'_>) -> String {
    distinguished(certificate.subject())
}

fn distinguished(whole: &X509Name<'_>) -> String {
    let names = whole.iter().map(|name| name.iter().map(attribute).collect::<Vec<_>>().join("+"));
    let mut names: Vec<String> = names.collect();
    names.reverse();
    names.join(",")
}

const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> String {
    let (oid, value) = (attribute.attr_type().to_id_string(), attribute.attr_value());
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == oid).map(|(_, keyword)| *keyword);
    let tag = u8::try_from(value.tag().0).unwrap_or_default();
    let text = match tag {
        // UTF8String, PrintableString and IA5String; TeletexString; BMPString.
        12 | 19 | 22 => String::from_utf8(value.data.to_vec()).ok(),
        20 => Some(value.data.iter().map(|byte| char::from(*byte)).collect()),
        30 => String::from_utf16(
            &value.data.as_chunks().0.iter().map(|pair| u16::from_be_bytes(*pair)).collect::<Vec<_>>(),
        )
        .ok(),
        _ => None,
    };
    match (keyword, text) {
        (Some(keyword), Some(text)) => format!("{keyword}={}", escaped(&text)),
        _ => {
            let hex: Vec<String> = der(tag, value.data).iter().map(|byte| format!("{byte:02x}")).collect();
            format!("{}=#{}", keyword.unwrap_or(&oid), hex.concat())
        }
    }
}

fn escaped(text: &str) -> String {
    let blank = [' ', '\r'];
    let inner = text.len() - text.trim_start_matches(blank).len()..text.trim_end_matches(blank).len();
    let escape = |(at, char): (usize, char)| match char {
        '\0' => "\\00".to_owned(),
        _ if ",=+<>#;\"\\".contains(char) || !inner.contains(&at) => format!("\\{char}"),
        _ => char.to_string(),
    };
    text.char_indices().map(escape).collect()
}

/// One element in DER.
pub(super) fn der(tag: u8, content: &[u8]) -> Vec<u8> {
    let digits: Vec<u8> = content.len().to_be_bytes().into_iter().skip_while(|byte| *byte == 0).collect();
    let length = match u8::try_from(content.len()) {
        Ok(short @ ..0x80) => vec![short],
        _ => [&[0x80 | digits.len().to_le_bytes()[0]][..], &digits].concat(),
    };
    [&[tag][..], &length, content].concat()
}

/// Whether a name in a certificate, which may start with `*.`, stands for `host`.
pub(super) fn covers(name: &str, host: &str) -> bool {
    let is_below =
        |domain: &str| host.split_once('.').is_some_and(|(_, parent)| parent.eq_ignore_ascii_case(domain));
    name.eq_ignore_ascii_case(host) || name.strip_prefix("*.").is_some_and(is_below)
}
