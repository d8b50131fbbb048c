//! What the engine learns of a verified TLS certificate.

/// A hash of some fields of a certificate. It is the same on all brokers and in all releases,
/// because it is stored with wills (`docs/format/sessions.md`).
pub type CertificateId = [u8; 16];

/// The certificate that the other end of a connection has presented.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerCertificate {
    /// The subject, as in RFC 2253.
    pub subject: String,
    /// Identifies its verified chain.
    pub chain: ChainIds,
}

/// Tells whether a verified chain was revoked later, without the certificates themselves.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChainIds {
    /// The chain is trusted while the truststore has one of these.
    pub trusted_by: Vec<CertificateId>,
    /// The chain is revoked once a revocation list has one of these.
    pub revoked_by: Vec<CertificateId>,
}
