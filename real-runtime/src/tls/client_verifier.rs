//! Verifies the certificate of a client, or of a broker that connects to the peer listener, for
//! rustls.

use std::sync::Arc;

use highwater_metadata::settings::ClientAuth;
use highwater_truststore::{Certificate, Purpose, Truststore};
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

use super::revocation::{RevokedSet, chain_ids};

/// Checks for revocation within the handshake, so that the client gets the alert.
#[derive(Debug)]
pub(super) struct ClientVerifier {
    revoked: Arc<RevokedSet>,
    client_auth: ClientAuth,
    issuer_names: Vec<DistinguishedName>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ClientVerifier {
    pub(super) fn new(revoked: &Arc<RevokedSet>, client_auth: ClientAuth) -> Arc<Self> {
        Arc::new(Self {
            revoked: Arc::clone(revoked),
            client_auth,
            issuer_names: revoked.truststore.issuer_names(),
            algorithms: super::provider().signature_verification_algorithms,
        })
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let presented = (own, intermediates);
        let chain =
            (self.revoked.truststore).verify(presented, Purpose::Client, now, &self.algorithms)?;
        self.revoked.check(&chain_ids(&chain))?;
        if self.client_auth == ClientAuth::Broker
            && !is_for_server(&self.revoked.truststore, &chain, now)
        {
            return Err(CertificateError::ApplicationVerificationFailure.into());
        }
        Ok(ClientCertVerified::assertion())
    }

    fn client_auth_mandatory(&self) -> bool {
        matches!(self.client_auth, ClientAuth::Required | ClientAuth::Broker)
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.issuer_names
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Whether a server could present `chain`, whose first certificate must name a host.
///
/// One CA often signs the certificates of both brokers and clients. Every broker also accepts
/// connections, so a certificate that no server could use is a client's. The host name is not
/// compared with the members, because a new broker connects before it is one.
fn is_for_server(truststore: &Truststore, chain: &[Certificate], now: UnixTime) -> bool {
    let is_host =
        |it: &GeneralName| matches!(it, GeneralName::DnsName(_) | GeneralName::IpAddress(_));
    let names = chain[0].fields.get_extension::<SubjectAltName>();
    matches!(names, Ok(Some((_, names))) if names.0.iter().any(is_host))
        && truststore.check_chain(chain, Purpose::Server, now).is_ok()
}
