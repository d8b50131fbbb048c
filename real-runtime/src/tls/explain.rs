//! The reasons of TLS errors, with what the operator should check.

use highwater_truststore::ChainError;
use rustls::{AlertDescription as Alert, CertificateError, Error, InvalidMessage};

/// The advice for a certificate or a peer that rustls does not support.
pub(super) const USE_OPENSSL: &str =
    "set ssl.provider=openssl on the listener (tls.provider=openssl on a bridge)";

/// A clause about `error`, in which "it" is the other end of the connection.
pub(super) fn explain(error: &Error) -> String {
    let advice = match error {
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            return "it does not speak TLS; enable TLS there (security.protocol=SSL or SASL_SSL in a \
                    Kafka client, security.inter.broker.protocol=SSL in a broker)"
                .to_owned();
        }
        Error::NoCertificatesPresented => {
            return format!(
                "it presented no certificate; give it one that a CA of ssl.truststore.location \
                 has signed, or for an unusual key type {USE_OPENSSL}"
            );
        }
        Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        ) => {
            return format!(
                "no CA of ssl.truststore.location has signed its certificate; add the CA, which \
                 needs CA:TRUE, and check that it sends its intermediate certificates, or for an \
                 unusual key type {USE_OPENSSL}"
            );
        }
        Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure) => {
            return "it presented a client's certificate; a broker's names its host and allows \
                    serverAuth (`highwater secure cert --host` issues one)"
                .to_owned();
        }
        Error::InvalidCertificate(why) => {
            return format!("its certificate is rejected: {}", certificate(why));
        }
        Error::AlertReceived(
            Alert::UnknownCA
            | Alert::BadCertificate
            | Alert::CertificateUnknown
            | Alert::UnsupportedCertificate
            | Alert::DecryptError,
        ) => {
            "check that it trusts the broker's CA and connects by a name that the broker's \
             certificate has"
        }
        Error::AlertReceived(Alert::CertificateExpired) => {
            "renew the broker's certificate, or correct the clock of the other end"
        }
        Error::PeerIncompatible(_)
        | Error::PeerMisbehaved(_)
        | Error::AlertReceived(Alert::HandshakeFailure) => {
            return format!(
                "{error}; if it does not support TLS 1.2 or 1.3 with ECDHE and AES-GCM or \
                 ChaCha20, {USE_OPENSSL}"
            );
        }
        _ => return error.to_string(),
    };
    format!("{error}; {advice}")
}

/// A clause about what is wrong with a certificate.
pub(super) fn certificate(why: &CertificateError) -> String {
    if let Some(error) = ChainError::of(why) {
        return error.to_string();
    }
    // rustls has no variants for two errors of its verifier.
    let text = why.to_string();
    let advice = match why {
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            "a broker's certificate needs its host in cluster.nodes as a subject alternative name; \
             a bridge accepts a common name with tls.provider=openssl, and any name with \
             tls.verify.hostname=false"
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "a client needs the extended key usage clientAuth, and a broker also serverAuth"
        }
        CertificateError::Revoked => {
            return "ssl.crl.location revokes it; issue a new one".to_owned();
        }
        _ if text.contains("UnsupportedCertVersion") => {
            return format!(
                "it is not X.509 version 3; issue it with an extension, such as a subject \
                 alternative name, or {USE_OPENSSL}"
            );
        }
        _ if text.contains("CaUsedAsEndEntity") => {
            return format!(
                "it is a CA's certificate; use one that the CA has signed, add it to the truststore, \
                 or {USE_OPENSSL}"
            );
        }
        CertificateError::ExpiredContext { .. } | CertificateError::NotValidYetContext { .. } => {
            return text;
        }
        _ => return format!("{text}; if OpenSSL accepts it, {USE_OPENSSL}"),
    };
    format!("{text}; {advice}")
}
