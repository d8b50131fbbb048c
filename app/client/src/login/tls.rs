//! The client side of TLS: trusted CAs, the client certificate, and explanations of failures.

use std::io;
use std::path::Path;
use std::sync::Arc;

use highwater_truststore::{ChainError, ServerRules, Truststore, client_identity};
use jiff::Timestamp;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{AlertDescription, CertificateError, ClientConnection, Error};

use super::LoginError;
use super::pem::{Pem, Role};

/// TLS 1.2 or 1.3. The broker's certificate chain is always verified.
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
        let file = |path: &Path| Pem::File(path.to_owned());
        let identity = identity.map(|(chain, key)| (file(chain), file(key)));
        let identity = identity.as_ref().map(|(chain, key)| (chain, key));
        Self::new(ca.map(file).as_ref(), identity, ServerRules::default())
    }

    /// Like [`Tls::load`]. Without `ca`, the host name is verified in any case.
    ///
    /// # Errors
    /// [`LoginError::File`] or [`LoginError::NoRoots`].
    pub fn new(
        ca: Option<&Pem>,
        identity: Option<(&Pem, &Pem)>,
        mut rules: ServerRules,
    ) -> Result<Self, LoginError> {
        let truststore = ca.map_or_else(system_truststore, truststore)?;
        rules.verifies_host_name |= ca.is_none();
        Ok(Self {
            config: Arc::new(config(truststore, identity, rules)?),
            roots: ca.map_or("the system's root certificates".to_owned(), Pem::name),
        })
    }

    /// Checks the certificates and the key, for use on another machine.
    pub(super) fn check(
        ca: Option<&Pem>,
        identity: Option<(&Pem, &Pem)>,
    ) -> Result<(), LoginError> {
        let truststore = ca.map(truststore).transpose()?.unwrap_or_default();
        config(truststore, identity, ServerRules::default()).map(drop)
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

fn config(
    truststore: Truststore,
    identity: Option<(&Pem, &Pem)>,
    rules: ServerRules,
) -> Result<rustls::ClientConfig, LoginError> {
    let builder = Arc::new(truststore).client_config_with(provider(), rules);
    let Some((chain, key)) = identity else {
        return Ok(builder.with_no_client_auth());
    };
    let certificates = certificates(chain, Role::Certificate)?;
    // The parser's message may quote the key.
    let private_key = PrivateKeyDer::from_pem_slice(key.read(Role::Key)?.as_bytes())
        .map_err(|_| key.error(Role::Key, "it is not valid PEM"))?;
    let identity = client_identity(certificates, private_key, &provider());
    let config = identity.map(|identity| builder.with_client_cert_resolver(identity));
    config.map_err(|error| {
        key.error(
            Role::Key,
            format!("it does not fit {} ({error})", chain.name()),
        )
    })
}

fn system_truststore() -> Result<Truststore, LoginError> {
    let system = Some(Truststore::system()).filter(|system| !system.entries().is_empty());
    system.ok_or(LoginError::NoRoots)
}

fn truststore(ca: &Pem) -> Result<Truststore, LoginError> {
    let truststore = Truststore::default().with(&certificates(ca, Role::Ca)?);
    truststore.map_err(|error| ca.error(Role::Ca, error.to_string()))
}

fn certificates(pem: &Pem, role: Role) -> Result<Vec<CertificateDer<'static>>, LoginError> {
    let text = pem.read(role)?;
    let found: Result<_, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    found.map_err(|_| pem.error(role, "expected certificates in PEM format"))
}
