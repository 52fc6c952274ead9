//! Completes an EC private key that lacks its public key. RFC 5915 allows that and Java does it, but ring needs both.

use rustls::pki_types::PrivateKeyDer;
use yasna::{ASN1Result, BERReader, Tag};

/// The key with this `public` point. Loading it fails unless the two belong together.
pub(super) fn with_public(key: &PrivateKeyDer<'_>, public: &[u8]) -> Option<PrivateKeyDer<'static>> {
    let inner = match key {
        PrivateKeyDer::Pkcs8(key) => field(key.secret_pkcs8_der(), 2)?,
        other => other.secret_der().to_vec(),
    };
    let mut scalar = field(&inner, 1)?;
    // An uncompressed point has a tag and two coordinates of the scalar's size. Some encoders drop leading zeros.
    let padding = (public.len() / 2).checked_sub(scalar.len())?;
    scalar.splice(..0, vec![0; padding]);
    let complete = yasna::construct_der(|writer| {
        writer.write_sequence(|writer| {
            writer.next().write_u8(1);
            writer.next().write_bytes(&scalar);
            writer
                .next()
                .write_tagged(Tag::context(1), |writer| writer.write_bitvec_bytes(public, 8 * public.len()));
        });
    });
    Some(PrivateKeyDer::Sec1(complete.into()))
}

/// The octet string at this position of a sequence.
fn field(der: &[u8], position: usize) -> Option<Vec<u8>> {
    let fields =
        |reader: BERReader<'_, '_>| -> ASN1Result<_> { reader.collect_sequence_of(|it| it.read_der()) };
    yasna::parse_der(yasna::parse_der(der, fields).ok()?.get(position)?, |it| it.read_bytes()).ok()
}
