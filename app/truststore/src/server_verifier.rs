//! The configuration of a rustls client that verifies servers against a [`Truststore`].

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WantsClientCert, verify_server_name};
use rustls::crypto::{self, CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::version::TLS13;
use rustls::{
    CertificateError, ClientConfig, ConfigBuilder, DigitallySignedStruct, Error, SignatureScheme,
};

use crate::{Purpose, Truststore, version_1};

#[derive(Debug)]
struct ServerVerifier {
    truststore: Arc<Truststore>,
    algorithms: WebPkiSupportedAlgorithms,
    verifies_host_name: bool,
}

/// What a client requires of a server, besides a trusted certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServerRules {
    /// If false, every trusted server can pose as any other, so the truststore must not be the system's.
    pub verifies_host_name: bool,
    /// Whether TLS 1.2 is refused.
    pub requires_tls_1_3: bool,
}

impl Default for ServerRules {
    fn default() -> Self {
        Self {
            verifies_host_name: true,
            requires_tls_1_3: false,
        }
    }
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
        self.client_config_with(provider, ServerRules::default())
    }

    /// Like [`Truststore::client_config`], with other `rules`.
    ///
    /// # Panics
    /// If `provider` has no cipher suite for these versions.
    #[must_use]
    pub fn client_config_with(
        self: Arc<Self>,
        provider: Arc<CryptoProvider>,
        rules: ServerRules,
    ) -> ConfigBuilder<ClientConfig, WantsClientCert> {
        let verifier = ServerVerifier {
            truststore: self,
            algorithms: provider.signature_verification_algorithms,
            verifies_host_name: rules.verifies_host_name,
        };
        let versions = if rules.requires_tls_1_3 {
            &[&TLS13]
        } else {
            rustls::DEFAULT_VERSIONS
        };
        ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(versions)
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
        if let Some(own) = version_1::parse(own) {
            let chain =
                version_1::find_chain(&self.truststore, own, intermediates, &self.algorithms)?;
            self.truststore.check_chain(&chain, Purpose::Server, now)?;
            if self.verifies_host_name {
                version_1::check_name(&chain[0], name)?;
            }
            return Ok(ServerCertVerified::assertion());
        }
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
        let Some(signer) = version_1::parse(certificate) else {
            return crypto::verify_tls12_signature(
                message,
                certificate,
                signature,
                &self.algorithms,
            );
        };
        let named =
            (self.algorithms.mapping.iter()).filter(|(scheme, _)| *scheme == signature.scheme);
        let named = named.flat_map(|(_, algorithms)| *algorithms);
        version_1::verifies(&signer, named, message, signature.signature())
            .then(HandshakeSignatureValid::assertion)
            .ok_or(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(signer) = version_1::parse(certificate) else {
            return crypto::verify_tls13_signature(
                message,
                certificate,
                signature,
                &self.algorithms,
            );
        };
        let key = version_1::public_key(&signer);
        crypto::verify_tls13_signature_with_raw_key(message, &key, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
