//! Verifies the certificate of a broker that connects to the peer listener.
//!
//! One CA often signs the certificates of both brokers and clients. Every broker also accepts
//! connections, so a certificate that no server could use is a client's. The host name is not
//! compared with the members, because a new broker connects before it is one.

use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use x509_cert::Certificate;
use x509_cert::der::oid::db::rfc5280::ID_KP_SERVER_AUTH;
use x509_cert::der::{self, Decode};
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{ExtendedKeyUsage, SubjectAltName};

/// Requires a certificate that the inner verifier accepts, and that is valid for a server.
#[derive(Debug)]
pub(super) struct BrokerVerifier(Arc<dyn ClientCertVerifier>);

impl BrokerVerifier {
    pub(super) fn wrap(inner: Arc<dyn ClientCertVerifier>) -> Arc<dyn ClientCertVerifier> {
        Arc::new(Self(inner))
    }
}

impl ClientCertVerifier for BrokerVerifier {
    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.0.verify_client_cert(end_entity, intermediates, now)?;
        match is_for_server(end_entity) {
            Ok(true) => Ok(verified),
            Ok(false) => Err(CertificateError::ApplicationVerificationFailure.into()),
            Err(_) => Err(CertificateError::BadEncoding.into()),
        }
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

/// Whether `certificate` names a host, and its extended key usage, if any, includes `serverAuth`.
fn is_for_server(certificate: &[u8]) -> der::Result<bool> {
    let fields = Certificate::from_der(certificate)?.tbs_certificate;
    let is_host =
        |it: &GeneralName| matches!(it, GeneralName::DnsName(_) | GeneralName::IpAddress(_));
    let (names, usages) = (
        fields.get::<SubjectAltName>()?,
        fields.get::<ExtendedKeyUsage>()?,
    );
    Ok(names.is_some_and(|(_, names)| names.0.iter().any(is_host))
        && usages.is_none_or(|(_, usages)| usages.0.contains(&ID_KP_SERVER_AUTH)))
}
