//! The reasons of TLS errors, with what the operator should check.

use rustls::{AlertDescription as Alert, CertificateError, Error, InvalidMessage};

/// A clause about `error`, in which "it" is the other end of the connection.
pub(super) fn explain(error: &Error) -> String {
    let advice = match error {
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            return "it does not speak TLS; enable TLS there (security.protocol=SSL or SASL_SSL in a \
                    Kafka client, security.inter.broker.protocol=SSL in a broker)"
                .to_owned();
        }
        Error::NoCertificatesPresented => {
            return "it presented no certificate; give it one that a CA of \
                    ssl.truststore.location has signed"
                .to_owned();
        }
        Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        ) => {
            return "no CA of ssl.truststore.location has signed its certificate; add the CA, and \
                    check that it sends its intermediate certificates"
                .to_owned();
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
        Error::PeerIncompatible(_) => {
            "it must support TLS 1.2 or 1.3 with ECDHE and AES-GCM or ChaCha20"
        }
        _ => return error.to_string(),
    };
    format!("{error}; {advice}")
}

/// A clause about what is wrong with a certificate.
pub(super) fn certificate(why: &CertificateError) -> String {
    // rustls has no variants for the last two errors of its verifier.
    let text = why.to_string();
    let advice = match why {
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            "a broker's certificate needs its host in cluster.nodes as a subject alternative name"
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "a client needs the extended key usage clientAuth, and a broker also serverAuth"
        }
        CertificateError::Revoked => {
            return "ssl.crl.location revokes it; issue a new one".to_owned();
        }
        _ if text.contains("UnsupportedCertVersion") => {
            return "it is not X.509 version 3; issue it with an extension, such as a subject \
                    alternative name"
                .to_owned();
        }
        _ if text.contains("CaUsedAsEndEntity") => {
            return "it is a CA's certificate; use one that the CA has signed".to_owned();
        }
        _ => return text,
    };
    format!("{text}; {advice}")
}
