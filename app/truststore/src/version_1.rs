//! Certificates of X.509 version 1, which webpki does not parse. `openssl x509 -req` issued them until
//! OpenSSL 3.2, and Java accepts them. They have no extensions, so the common name is their host.

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{
    CertificateDer, PrivateKeyDer, ServerName, SignatureVerificationAlgorithm,
    SubjectPublicKeyInfoDer,
};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CertificateError, Error, InconsistentKeys};
use webpki::RawPublicKeyEntity;
use x509_cert::Version;
use x509_cert::der::asn1::BitStringRef;
use x509_cert::der::oid::db::rfc5280::ID_CE_NAME_CONSTRAINTS;
use x509_cert::der::{self, AnyRef, Decode, Encode, Reader, SliceReader};

use crate::{Certificate, Truststore};

/// The most intermediate CAs of a peer that are considered, as in webpki.
const INTERMEDIATES_MAX: usize = 6;

/// `encoded`, if it is a certificate of version 1.
pub(crate) fn parse(encoded: &[u8]) -> Option<Certificate> {
    let certificate = Certificate::parse(encoded).ok()?;
    (certificate.fields.version() == Version::V1).then_some(certificate)
}

/// The chain of valid signatures from `own` to an entry, for [`Truststore::check_chain`]. A CA with name
/// constraints is no issuer, because those would not be applied.
pub(crate) fn find_chain(
    truststore: &Truststore,
    own: Certificate,
    intermediates: &[CertificateDer<'_>],
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<Vec<Certificate>, CertificateError> {
    let sent = intermediates.iter().take(INTERMEDIATES_MAX);
    let sent = sent.filter_map(|encoded| Certificate::parse(encoded).ok());
    let mut unused = Vec::from_iter(sent.filter(|it| it.fields.version() == Version::V3));
    let (entries, mut chain) = (truststore.entries(), vec![own]);
    loop {
        let last = chain.last().expect("it starts with the peer's certificate");
        if entries.iter().any(|entry| entry.encoded == last.encoded) {
            return Ok(chain);
        }
        let has_signed = |issuer: &Certificate| {
            let mut extensions = issuer.fields.extensions().into_iter().flatten();
            issuer.fields.subject() == last.fields.issuer()
                && !extensions.any(|extension| extension.extn_id == ID_CE_NAME_CONSTRAINTS)
                && is_signed_by(last, issuer, algorithms).unwrap_or(false)
        };
        // A renewed CA has the same key as the expired one.
        let trusted = entries.iter().filter(|entry| has_signed(entry));
        let trusted = trusted.max_by_key(|it| it.fields.validity().not_after.to_unix_duration());
        let issuer = trusted.cloned().or_else(|| {
            let at = unused.iter().position(has_signed)?;
            Some(unused.remove(at))
        });
        chain.push(issuer.ok_or(CertificateError::UnknownIssuer)?);
    }
}

/// Checks that the common name of `own` is `host`.
pub(crate) fn check_name(own: &Certificate, host: &ServerName<'_>) -> Result<(), CertificateError> {
    let name = own.fields.subject().common_name().ok().flatten();
    let name = name.map(String::from).unwrap_or_default();
    if name.eq_ignore_ascii_case(&host.to_str()) {
        return Ok(());
    }
    Err(CertificateError::NotValidForNameContext {
        expected: host.to_owned(),
        presented: vec![name],
    })
}

pub(crate) fn public_key(certificate: &Certificate) -> SubjectPublicKeyInfoDer<'static> {
    let encoded = certificate.fields.subject_public_key_info().to_der();
    encoded.expect("it was decoded from DER").into()
}

/// Whether the key of `signer` has made `signature` with one of `algorithms`.
pub(crate) fn verifies<'a>(
    signer: &Certificate,
    mut algorithms: impl Iterator<Item = &'a &'static dyn SignatureVerificationAlgorithm>,
    message: &[u8],
    signature: &[u8],
) -> bool {
    RawPublicKeyEntity::try_from(&public_key(signer)).is_ok_and(|key| {
        algorithms.any(|algorithm| key.verify_signature(*algorithm, message, signature).is_ok())
    })
}

/// The certificate chain and the key with which a client identifies itself. Its certificate may be of
/// any version.
///
/// # Errors
/// If the key is not supported, or is not that of the first certificate.
pub fn client_identity(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    provider: &CryptoProvider,
) -> Result<Arc<SingleCertAndKey>, Error> {
    let Some(own) = chain.first().and_then(|encoded| parse(encoded)) else {
        return Ok(Arc::new(
            CertifiedKey::from_der(chain, key, provider)?.into(),
        ));
    };
    let key = provider.key_provider.load_private_key(key)?;
    if key.public_key() != Some(public_key(&own)) {
        return Err(InconsistentKeys::KeyMismatch.into());
    }
    Ok(Arc::new(CertifiedKey::new(chain, key).into()))
}

/// Source: RFC 5280, 4.1.1.
fn is_signed_by(
    certificate: &Certificate,
    issuer: &Certificate,
    algorithms: &WebPkiSupportedAlgorithms,
) -> der::Result<bool> {
    let mut parts = SliceReader::new(AnyRef::from_der(&certificate.encoded)?.value())?;
    let signed = parts.tlv_bytes()?;
    let algorithm_id = AnyRef::decode(&mut parts)?.value();
    let signature = BitStringRef::decode(&mut parts)?.raw_bytes();
    let named = (algorithms.all.iter()).filter(|it| it.signature_alg_id().as_ref() == algorithm_id);
    Ok(verifies(issuer, named, signed, signature))
}
