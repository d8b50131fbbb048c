//! The rules for each certificate of a chain. They also apply to the truststore's entry, of which
//! webpki keeps only the name, the key and the name constraints. Source: RFC 5280, 6.1.

use std::sync::Arc;

use rustls::pki_types::UnixTime;
use rustls::{CertificateError, OtherError};
use x509_cert::der::oid::ObjectIdentifier;
use x509_cert::der::oid::db::rfc5280 as oid;
use x509_cert::ext::pkix::{BasicConstraints, ExtendedKeyUsage, KeyUsage};

use crate::Certificate;

/// The extensions that may be critical, as in OpenSSL. The last is Netscape's certificate type.
const KNOWN_EXTENSIONS: [ObjectIdentifier; 11] = [
    oid::ID_CE_BASIC_CONSTRAINTS,
    oid::ID_CE_KEY_USAGE,
    oid::ID_CE_EXT_KEY_USAGE,
    oid::ID_CE_SUBJECT_ALT_NAME,
    oid::ID_CE_NAME_CONSTRAINTS,
    oid::ID_CE_CRL_DISTRIBUTION_POINTS,
    oid::ID_CE_CERTIFICATE_POLICIES,
    oid::ID_CE_POLICY_CONSTRAINTS,
    oid::ID_CE_POLICY_MAPPINGS,
    oid::ID_CE_INHIBIT_ANY_POLICY,
    ObjectIdentifier::new_unwrap("2.16.840.1.113730.1.1"),
];

/// The end of the connection that presents a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// The extended key usage `clientAuth`.
    Client,
    /// The extended key usage `serverAuth`.
    Server,
}

/// A certificate of the chain breaks a rule. The operator must replace that certificate.
#[derive(Clone, Debug, thiserror::Error)]
#[error("the certificate of {subject} {why}")]
pub struct ChainError {
    subject: String,
    why: &'static str,
}

impl ChainError {
    /// The cause of `error`, if that is a [`ChainError`].
    #[must_use]
    pub fn of(error: &CertificateError) -> Option<&Self> {
        match error {
            CertificateError::Other(OtherError(other)) => other.downcast_ref(),
            _ => None,
        }
    }
}

/// Checks `chain`, which starts with the peer's own certificate and ends with the entry.
pub(crate) fn check(
    chain: &[Certificate],
    purpose: Purpose,
    now: UnixTime,
) -> Result<(), CertificateError> {
    for (depth, certificate) in chain.iter().enumerate() {
        let validity = check_validity(certificate, now);
        let role = if depth == 0 {
            validity?;
            check_key_usage(certificate, purpose)
        } else if validity.is_err() {
            Err("has expired or is not valid yet; renew that CA, or correct the clock")
        } else {
            check_issuer(certificate, &chain[1..depth])
        };
        role.and_then(|()| check_extensions(certificate, purpose))
            .map_err(|why| {
                let subject = certificate.fields.subject().to_string();
                CertificateError::Other(OtherError(Arc::new(ChainError { subject, why })))
            })?;
    }
    Ok(())
}

fn check_validity(certificate: &Certificate, time: UnixTime) -> Result<(), CertificateError> {
    let validity = certificate.fields.validity();
    let [not_before, not_after] = [validity.not_before, validity.not_after]
        .map(|it| UnixTime::since_unix_epoch(it.to_unix_duration()));
    if time < not_before {
        return Err(CertificateError::NotValidYetContext { time, not_before });
    }
    if time > not_after {
        return Err(CertificateError::ExpiredContext { time, not_after });
    }
    Ok(())
}

/// `below` are the CAs between `issuer` and the peer's own certificate.
fn check_issuer(issuer: &Certificate, below: &[Certificate]) -> Result<(), &'static str> {
    if !issuer.is_ca() {
        return Err("is not a CA; a CA needs CA:TRUE and the key usage keyCertSign");
    }
    let count = below.iter().filter(|it| !it.is_self_issued()).count();
    let constraints = issuer
        .fields
        .get_extension::<BasicConstraints>()
        .ok()
        .flatten();
    match constraints.and_then(|(_, it)| it.path_len_constraint) {
        Some(max) if count > usize::from(max) => {
            Err("allows fewer intermediate CAs than the chain has; use a CA with a larger pathlen")
        }
        _ => Ok(()),
    }
}

fn check_key_usage(own: &Certificate, purpose: Purpose) -> Result<(), &'static str> {
    let allows = |(_, usage): (bool, KeyUsage)| {
        usage.digital_signature()
            || usage.key_agreement()
            || purpose == Purpose::Server && usage.key_encipherment()
    };
    match own.fields.get_extension::<KeyUsage>() {
        Ok(usage) if usage.is_none_or(allows) => Ok(()),
        _ => Err("has a key usage without digitalSignature; issue it again with that usage"),
    }
}

fn check_extensions(certificate: &Certificate, purpose: Purpose) -> Result<(), &'static str> {
    let mut extensions = certificate.fields.extensions().into_iter().flatten();
    if extensions.any(|it| it.critical && !KNOWN_EXTENSIONS.contains(&it.extn_id)) {
        return Err("has an unknown critical extension; issue it again without that extension");
    }
    let (needed, missing) = match purpose {
        Purpose::Client => (
            oid::ID_KP_CLIENT_AUTH,
            "has an extended key usage without clientAuth; issue it again with that usage",
        ),
        Purpose::Server => (
            oid::ID_KP_SERVER_AUTH,
            "has an extended key usage without serverAuth; issue it again with that usage",
        ),
    };
    match certificate.fields.get_extension::<ExtendedKeyUsage>() {
        Ok(None) => Ok(()),
        Ok(Some((_, usages))) if usages.0.contains(&needed) => Ok(()),
        _ => Err(missing),
    }
}
