//! A parsed certificate. It may come from a peer, and need not be signed by anyone.

use rustls::pki_types::CertificateDer;
use x509_cert::der::{self, AnyRef, Decode, Reader, SliceReader, Tagged};
use x509_cert::ext::pkix::{BasicConstraints, KeyUsage};
use x509_cert::{TbsCertificate, Version};

/// An X.509 certificate.
#[derive(Clone, Debug)]
pub struct Certificate {
    /// The certificate in DER.
    pub encoded: CertificateDer<'static>,
    /// The signed fields.
    pub fields: TbsCertificate,
}

impl Certificate {
    /// Parses DER.
    ///
    /// # Errors
    /// If `bytes` are not a certificate.
    pub fn parse(bytes: &[u8]) -> der::Result<Self> {
        validate_lengths(bytes)?;
        Ok(Self {
            fields: x509_cert::Certificate::from_der(bytes)?
                .tbs_certificate()
                .clone(),
            encoded: bytes.to_vec().into(),
        })
    }

    /// Whether it may sign certificates: it has `CA:TRUE`, and any key usage includes `keyCertSign`.
    /// Version 1 has no extensions, so there a self-issued certificate is a CA, as in OpenSSL and
    /// Java. Source: RFC 5280, 4.2.1.9.
    #[must_use]
    pub fn is_ca(&self) -> bool {
        if self.fields.version() == Version::V1 {
            return self.is_self_issued();
        }
        let (constraints, usage) = (
            self.fields.get_extension::<BasicConstraints>(),
            self.fields.get_extension::<KeyUsage>(),
        );
        matches!(constraints, Ok(Some((_, constraints))) if constraints.ca)
            && usage.is_ok_and(|it| it.is_none_or(|(_, usage)| usage.key_cert_sign()))
    }

    pub(crate) fn is_self_issued(&self) -> bool {
        self.fields.subject() == self.fields.issuer()
    }
}

/// `der` allocates a declared length, of up to 256 MiB, before it compares that with the input.
fn validate_lengths(bytes: &[u8]) -> der::Result<()> {
    let mut pending = vec![bytes];
    while let Some(content) = pending.pop() {
        let mut reader = SliceReader::new(content)?;
        while !reader.is_finished() {
            let field = AnyRef::decode(&mut reader)?;
            if field.tag().is_constructed() {
                pending.push(field.value());
            }
        }
    }
    Ok(())
}
