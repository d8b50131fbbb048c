//! The client side of TLS: trusted CAs, the client certificate, and explanations of failures.

use std::io;
use std::path::Path;
use std::sync::Arc;

use highwater_truststore::{ChainError, Truststore};
use jiff::Timestamp;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{AlertDescription, CertificateError, ClientConnection, Error};

use super::{LoginError, reason};

const CA: &str = "the CA certificate";
const CERTIFICATE: &str = "the client certificate";
const KEY: &str = "the key of the client certificate";

/// TLS 1.2 or 1.3. The broker's certificate chain and host name are always verified.
#[derive(Clone)]
pub struct Tls {
    config: Arc<rustls::ClientConfig>,
    /// Where the trusted CAs come from, for error messages.
    roots: String,
}

impl Tls {
    /// Trusts the certificates in `ca`, or else the system's. `identity` is a client certificate
    /// chain and its key, which may be the same file. All files are PEM.
    ///
    /// # Errors
    /// [`LoginError::File`] or [`LoginError::NoRoots`].
    pub fn load(ca: Option<&Path>, identity: Option<(&Path, &Path)>) -> Result<Self, LoginError> {
        let builder = Arc::new(truststore(ca)?).client_config(provider());
        let config = match identity {
            None => builder.with_no_client_auth(),
            Some((chain, key)) => builder
                .with_client_auth_cert(certificates(chain, CERTIFICATE)?, private_key(key)?)
                .map_err(|error| {
                    let why = format!("it does not fit {} ({error})", chain.display());
                    unusable(key, KEY, why)
                })?,
        };
        Ok(Self {
            config: Arc::new(config),
            roots: ca.map_or("the system's root certificates".to_owned(), |path| {
                path.display().to_string()
            }),
        })
    }

    /// Whether a client certificate is configured.
    #[must_use]
    pub fn has_certificate(&self) -> bool {
        self.config.client_auth_cert_resolver.has_certs()
    }

    /// Starts a handshake that verifies the host of `addr`.
    pub(super) fn start(&self, addr: &str) -> Result<ClientConnection, LoginError> {
        let failed = |why: String| LoginError::Tls {
            addr: addr.to_owned(),
            why,
        };
        let name = ServerName::try_from(host(addr).to_owned())
            .map_err(|_| failed("the host is neither a DNS name nor an IP address.".to_owned()))?;
        ClientConnection::new(self.config.clone(), name).map_err(|error| failed(error.to_string()))
    }

    /// Explains `error` if it is a failed handshake. In TLS 1.3 the rejection of a client
    /// certificate arrives with the first read after the handshake.
    #[must_use]
    pub fn explain(&self, addr: &str, error: &io::Error) -> Option<LoginError> {
        let why = match error.get_ref()?.downcast_ref::<Error>()? {
            Error::InvalidCertificate(error) => self.explain_certificate(addr, error),
            Error::AlertReceived(alert) => self.explain_alert(*alert),
            Error::InvalidMessage(_) => "the response is not TLS. Check the port; for a plaintext \
                                         listener, omit --tls, --ca and --cert."
                .to_owned(),
            other => format!("{other}. Check the broker's output."),
        };
        let addr = addr.to_owned();
        Some(LoginError::Tls { addr, why })
    }

    fn explain_certificate(&self, addr: &str, error: &CertificateError) -> String {
        let date = |time: &UnixTime| {
            let ms = time.as_secs().cast_signed().saturating_mul(1_000);
            Timestamp::from_millisecond(ms)
                .map_or_else(|_| ms.to_string(), |time| format!("{time:.3}"))
        };
        if let Some(error) = ChainError::of(error) {
            return format!("{error}.");
        }
        match error {
            CertificateError::UnknownIssuer | CertificateError::BadSignature => format!(
                "the broker's certificate was not issued by a CA in {}. Pass the certificate of \
                 its CA with --ca FILE.",
                self.roots
            ),
            CertificateError::NotValidForNameContext { presented, .. } => {
                // rustls formats each name as `DnsName("a")` or `IpAddress(::1)`.
                let names = presented.iter().map(|name| {
                    let inner = name.split_once('(').map_or(name.as_str(), |(_, rest)| rest);
                    inner.trim_matches(['"', ')'])
                });
                format!(
                    "the broker's certificate is not valid for {}; its subject alternative names \
                     are [{}]. Connect by one of these names, or add the host to the certificate \
                     (see `highwater secure cert`).",
                    host(addr),
                    names.collect::<Vec<_>>().join(", ")
                )
            }
            CertificateError::ExpiredContext { not_after, .. } => format!(
                "the broker's certificate expired at {}. Renew it (see `highwater secure cert`).",
                date(not_after)
            ),
            CertificateError::NotValidYetContext { not_before, .. } => format!(
                "the broker's certificate is valid from {}. Check this machine's clock.",
                date(not_before)
            ),
            other => format!(
                "the broker's certificate is invalid: {other}. Check its ssl.keystore.location."
            ),
        }
    }

    fn explain_alert(&self, alert: AlertDescription) -> String {
        use AlertDescription as Alert;
        match (alert, self.has_certificate()) {
            (Alert::CertificateRequired | Alert::BadCertificate, false) => {
                "the broker requires a client certificate. Pass one with --cert FILE and \
                 --cert-key FILE."
                    .to_owned()
            }
            (
                Alert::CertificateRequired
                | Alert::BadCertificate
                | Alert::UnknownCA
                | Alert::DecryptError
                | Alert::CertificateExpired
                | Alert::CertificateUnknown
                | Alert::UnsupportedCertificate,
                true,
            ) => format!(
                "the broker rejected the client certificate ({alert:?}). Check that it has not \
                 expired, and that a CA in the broker's ssl.truststore.location issued it."
            ),
            _ => format!("the broker sent the alert {alert:?}. Check its output."),
        }
    }
}

/// The cryptography of TLS, from `ring`.
#[must_use]
#[allow(
    deprecated,
    reason = "for lacking post-quantum algorithms, which need aws-lc and its build"
)]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// The host of `HOST:PORT`, without the brackets of an IPv6 address.
#[must_use]
pub fn host(addr: &str) -> &str {
    let host = addr.rsplit_once(':').map_or(addr, |(host, _)| host);
    host.trim_matches(['[', ']'])
}

fn truststore(ca: Option<&Path>) -> Result<Truststore, LoginError> {
    let Some(path) = ca else {
        let system = Some(Truststore::system()).filter(|it| !it.entries().is_empty());
        return system.ok_or(LoginError::NoRoots);
    };
    let truststore = Truststore::default().with(&certificates(path, CA)?);
    truststore.map_err(|error| unusable(path, CA, error.to_string()))
}

fn certificates(
    path: &Path,
    role: &'static str,
) -> Result<Vec<CertificateDer<'static>>, LoginError> {
    let found =
        CertificateDer::pem_file_iter(path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    match found {
        Ok(found) if !found.is_empty() => Ok(found),
        Err(pem::Error::Io(error)) => Err(unusable(path, role, reason(&error))),
        _ => Err(unusable(path, role, "expected certificates in PEM format")),
    }
}

fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, LoginError> {
    PrivateKeyDer::from_pem_file(path).map_err(|error| match error {
        pem::Error::Io(error) => unusable(path, KEY, reason(&error)),
        _ => unusable(
            path,
            KEY,
            "expected an unencrypted private key in PEM format. Pass one with --cert-key FILE",
        ),
    })
}

fn unusable(path: &Path, role: &'static str, why: impl Into<String>) -> LoginError {
    LoginError::File {
        path: path.to_owned(),
        role,
        why: why.into(),
    }
}
