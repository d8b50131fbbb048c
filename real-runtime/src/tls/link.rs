//! The TLS settings of a link, and its errors in terms of the file that `--client-config` names.

use std::sync::Arc;

use highwater_runtime::NetError;
use highwater_truststore::{ChainError, ServerRules, Truststore};
use highwater_types::LinkTls;
use rustls::{AlertDescription as Alert, CertificateError, ClientConfig, Error, InvalidMessage};

use super::client::rustls_config;
use super::pem::{Identity, PemFile, parse_truststore};

/// Begins the text of a [`NetError::Failed`] that a retry cannot end. That variant also carries
/// failures that pass, such as those of DNS.
pub(super) const LASTING: &str = "TLS needs other settings: ";

const OPTION: &str = "--client-config";

/// The configuration for `tls`, which never includes this cluster's own certificates.
pub(super) fn config(tls: &LinkTls) -> Result<ClientConfig, NetError> {
    let truststore = match &tls.ca {
        Some(text) => parse_truststore(OPTION, text, Truststore::default()).map_err(lasting)?,
        None if tls.verifies_host_name => Truststore::system(),
        None => {
            return Err(lasting(
                "without host name verification, the link needs its own CA",
            ));
        }
    };
    if truststore.entries().is_empty() {
        return Err(lasting(
            "this broker's system has no root certificates. Set ssl.truststore.location in \
             --client-config",
        ));
    }
    let files = match (&tls.certificate, &tls.key) {
        (Some(chain), Some(key)) => Some((
            PemFile::of_text(OPTION, "the client certificate", chain),
            PemFile::of_text(OPTION, "the client's key", key.expose()),
        )),
        (None, None) => None,
        _ => {
            return Err(lasting(
                "a client certificate and its key must be given together",
            ));
        }
    };
    let own = files.as_ref().map(|(chain, key)| Identity { chain, key });
    let rules = ServerRules {
        verifies_host_name: tls.verifies_host_name,
        requires_tls_1_3: tls.requires_tls_1_3,
    };
    rustls_config(Arc::new(truststore), own, rules).map_err(lasting)
}

fn lasting(why: impl std::fmt::Display) -> NetError {
    NetError::Failed(format!("{LASTING}{why}"))
}

/// The text of `error`, which begins with [`LASTING`] if a retry cannot end it.
pub(super) fn explain(error: &Error) -> String {
    let why = match error {
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            "the listener does not use TLS. Check the port, or set security.protocol to PLAINTEXT \
             or SASL_PLAINTEXT in --client-config"
                .to_owned()
        }
        Error::InvalidCertificate(why) => certificate(why),
        Error::AlertReceived(
            alert @ (Alert::CertificateRequired
            | Alert::BadCertificate
            | Alert::UnknownCA
            | Alert::DecryptError
            | Alert::CertificateExpired
            | Alert::CertificateRevoked
            | Alert::CertificateUnknown
            | Alert::UnsupportedCertificate),
        ) => format!(
            "the broker requires a valid client certificate ({alert:?}). Set \
             ssl.keystore.location in --client-config to one that its truststore accepts"
        ),
        Error::PeerIncompatible(_)
        | Error::AlertReceived(Alert::HandshakeFailure | Alert::ProtocolVersion) => format!(
            "{error}. The broker must offer ECDHE and a version in ssl.enabled.protocols, and may require a client \
             certificate (ssl.keystore.location in --client-config)"
        ),
        _ => return error.to_string(),
    };
    format!("{LASTING}{why}")
}

fn certificate(why: &CertificateError) -> String {
    if let Some(error) = ChainError::of(why) {
        return error.to_string();
    }
    match why {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "the broker's certificate was not issued by a trusted CA. Set ssl.truststore.location \
             in --client-config to a PEM file with its CA"
                .to_owned()
        }
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            "the broker's certificate does not have this host as a subject alternative name. \
             Connect by a name that it has, or set ssl.truststore.location and an empty \
             ssl.endpoint.identification.algorithm in --client-config"
                .to_owned()
        }
        _ => format!("the broker's certificate is invalid: {why}"),
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;
    use std::thread;
    use std::time::Duration;

    use bytes::BytesMut;
    use rcgen::{CertificateParams, KeyPair};
    use rustls::pki_types::pem::PemObject;
    use rustls::pki_types::{CertificateDer, PrivateKeyDer};
    use rustls::server::WebPkiClientVerifier;
    use rustls::{RootCertStore, ServerConfig, ServerConnection, StreamOwned};

    use super::*;
    use crate::tls::{TlsClient, provider};

    /// A self-signed certificate for `host`, and its key.
    fn identity(host: &str) -> (String, String) {
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new([host.to_owned()]).unwrap();
        (params.self_signed(&key).unwrap().pem(), key.serialize_pem())
    }

    fn trusting(ca: &str) -> LinkTls {
        LinkTls {
            ca: Some(ca.to_owned()),
            certificate: None,
            key: None,
            verifies_host_name: true,
            requires_tls_1_3: false,
        }
    }

    /// Reads one byte from a server, which requires the certificate `client` if that is given.
    /// Returns the lasting failure, if there is one.
    async fn failure(
        tls: &LinkTls,
        server: &(String, String),
        client: Option<&str>,
    ) -> Option<String> {
        let der = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
        let builder = ServerConfig::builder_with_provider(provider());
        let builder = builder.with_safe_default_protocol_versions().unwrap();
        let builder = match client {
            None => builder.with_no_client_auth(),
            Some(client) => {
                let mut roots = RootCertStore::empty();
                roots.add(der(client)).unwrap();
                let verifier =
                    WebPkiClientVerifier::builder_with_provider(roots.into(), provider());
                builder.with_client_cert_verifier(verifier.build().unwrap())
            }
        };
        let key = PrivateKeyDer::from_pem_slice(server.1.as_bytes()).unwrap();
        let config = builder.with_single_cert(vec![der(&server.0)], key).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        thread::spawn(move || {
            let connection = ServerConnection::new(config.into()).unwrap();
            let mut stream = StreamOwned::new(connection, listener.accept().unwrap().0);
            let _ = stream.write_all(b"x");
            let _ = stream.sock.read_to_end(&mut Vec::new());
        });
        let read = async {
            let client = TlsClient::for_link(tls)?;
            let (mut reader, _writer) = client.connect(&address, Duration::from_secs(30)).await?;
            reader.read(&mut BytesMut::with_capacity(1)).await
        };
        let error = read.await.map(|len| assert_eq!(len, 1)).err()?;
        Some(
            TlsClient::link_failure(&error)
                .expect("it is lasting")
                .to_owned(),
        )
    }

    #[tokio::test]
    async fn without_host_name_verification_the_certificate_must_still_be_trusted() {
        let (server, other) = (identity("elsewhere"), identity("127.0.0.1"));
        let why = failure(&trusting(&server.0), &server, None).await.unwrap();
        assert!(why.contains("subject alternative name"), "{why}");
        let any_host = LinkTls {
            verifies_host_name: false,
            ..trusting(&server.0)
        };
        assert_eq!(failure(&any_host, &server, None).await, None);
        let why = failure(&any_host, &other, None).await.unwrap();
        assert!(why.contains("trusted CA"), "{why}");
    }

    #[tokio::test]
    async fn a_missing_client_certificate_is_a_lasting_failure() {
        let (server, client) = (identity("127.0.0.1"), identity("client"));
        let mut tls = trusting(&server.0);
        let why = failure(&tls, &server, Some(&client.0)).await.unwrap();
        assert!(why.contains("ssl.keystore.location"), "{why}");
        (tls.certificate, tls.key) = (Some(client.0.clone()), Some(client.1.as_str().into()));
        assert_eq!(failure(&tls, &server, Some(&client.0)).await, None);
    }

    #[test]
    fn invalid_pem_is_a_lasting_failure() {
        let error = config(&trusting("nothing")).unwrap_err();
        assert!(TlsClient::link_failure(&error).is_some(), "{error}");
    }
}
