//! The configuration of a rustls client that verifies servers against a [`Truststore`].

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WantsClientCert, verify_server_name};
use rustls::crypto::{self, CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, ConfigBuilder, DigitallySignedStruct, Error, SignatureScheme};

use crate::{Purpose, Truststore};

#[derive(Debug)]
struct ServerVerifier {
    truststore: Arc<Truststore>,
    algorithms: WebPkiSupportedAlgorithms,
    verifies_host_name: bool,
}

impl Truststore {
    /// Starts the configuration of a client for TLS 1.2 and 1.3. A server must be trusted, and have
    /// its host as a subject alternative name.
    ///
    /// # Panics
    /// If `provider` has no cipher suite for these versions.
    #[must_use]
    pub fn client_config(
        self: Arc<Self>,
        provider: Arc<CryptoProvider>,
    ) -> ConfigBuilder<ClientConfig, WantsClientCert> {
        self.client_config_with(provider, true)
    }

    /// Like [`Truststore::client_config`]. Without `verifies_host_name`, every trusted server can pose
    /// as any other, so the truststore must not be the system's.
    ///
    /// # Panics
    /// If `provider` has no cipher suite for these versions.
    #[must_use]
    pub fn client_config_with(
        self: Arc<Self>,
        provider: Arc<CryptoProvider>,
        verifies_host_name: bool,
    ) -> ConfigBuilder<ClientConfig, WantsClientCert> {
        let verifier = ServerVerifier {
            truststore: self,
            algorithms: provider.signature_verification_algorithms,
            verifies_host_name,
        };
        ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("the provider supports the default versions")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        (self.truststore).verify((own, intermediates), Purpose::Server, now, &self.algorithms)?;
        if self.verifies_host_name {
            verify_server_name(&ParsedCertificate::try_from(own)?, name)?;
        }
        Ok(ServerCertVerified::assertion())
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
