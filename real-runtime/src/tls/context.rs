//! The certificates of one listener, or of the connections between brokers, and their reloading.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use highwater_metadata::settings::{ClientAuth, TlsSettings};
use highwater_runtime::{ChainIds, Lock, LogLimiter, NetError};
use highwater_truststore::Truststore;
use rustls::client::Resumption;
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ServerConfig};
use tokio::net::TcpStream;
use x509_cert::Certificate;
use x509_cert::der::Decode;
use x509_cert::time::Validity;

use super::client::{handshake, host_of};
use super::client_verifier::ClientVerifier;
use super::crl::VerifiedLists;
use super::explain::{self, USE_OPENSSL};
use super::openssl_context::OpenSslContext;
use super::pem::{Identity, PemFile, TlsFileError};
use super::provider;
use super::revocation::{Revocations, RevokedSet};
use super::rustls_connection::RustlsConnection;
use super::session::Session;
use super::stream::TlsStream;
use super::subject::openssl_subject_of;
use crate::net::Counted;

/// How long before its end a certificate causes a warning, unless that is more than a fifth of its
/// lifetime: short-lived certificates are renewed later.
const EXPIRY_NOTICE: Duration = Duration::from_secs(14 * 24 * 3_600);

/// Minimum interval between log lines about failed handshakes with other brokers.
const LOG_PAUSE: Duration = Duration::from_secs(10);

/// The keystore and truststore that new connections use. Open connections keep what they had, unless
/// their certificate is revoked or no longer trusted.
pub struct TlsContext {
    settings: TlsSettings,
    loaded: Lock<Arc<Loaded>>,
    /// Present with a truststore.
    revocations: Option<Arc<Revocations>>,
    /// The files that were last loaded or rejected, and those that the last reload read.
    history: Lock<[Result<Files, TlsFileError>; 2]>,
    has_failed_reload: AtomicBool,
    created: Instant,
    connect_log: LogLimiter,
}

/// When [`TlsContext::reload`] applies the files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reload {
    /// At once.
    Always,
    /// If they have changed, and two calls in a row have read the same content. A file that is
    /// being written, or a certificate whose key follows a moment later, is not applied.
    IfChanged,
}

#[derive(Clone, PartialEq, Eq)]
struct Files {
    keystore: PemFile,
    key: Option<PemFile>,
    truststore: Option<PemFile>,
    crl: Option<PemFile>,
}

enum Config {
    Rustls {
        server: Arc<ServerConfig>,
        /// For connections to other brokers; present with a truststore.
        client: Option<Arc<ClientConfig>>,
    },
    OpenSsl(OpenSslContext),
}

struct Loaded {
    config: Config,
    validity: Option<Validity>,
    lists: VerifiedLists,
    /// Present with a truststore.
    revoked: Option<Arc<RevokedSet>>,
}

impl TlsContext {
    /// Reads the files of `settings`.
    ///
    /// # Errors
    /// [`TlsFileError`]; the broker must not start.
    pub fn load(settings: &TlsSettings) -> Result<Arc<Self>, TlsFileError> {
        let files = Files::read(settings)?;
        let loaded = files.parse(settings, None)?;
        let revocations = loaded.revoked.as_ref().map(Revocations::new);
        Ok(Arc::new(Self {
            settings: settings.clone(),
            loaded: Lock::new(Arc::new(loaded)),
            revocations,
            history: Lock::new([Ok(files.clone()), Ok(files)]),
            has_failed_reload: AtomicBool::new(false),
            created: Instant::now(),
            connect_log: LogLimiter::default(),
        }))
    }

    /// Reads the files again, and returns whether they were applied. Blocks on the disk. Contents
    /// are compared, so a replaced symbolic link counts as a change.
    ///
    /// # Errors
    /// [`TlsFileError`], with [`Reload::IfChanged`] once per content. The previous certificates
    /// stay in use.
    pub fn reload(&self, when: Reload) -> Result<bool, TlsFileError> {
        let files = Files::read(&self.settings);
        let [tried, last] = &mut *self.history.lock();
        let is_due = when == Reload::Always || (files != *tried && files == *last);
        last.clone_from(&files);
        if is_due {
            tried.clone_from(&files);
            let loaded = files.and_then(|it| it.parse(&self.settings, Some(&self.loaded())));
            (self.has_failed_reload).store(loaded.is_err(), Ordering::Relaxed);
            *self.loaded.lock() = Arc::new(loaded?);
            if let (Some(revocations), Some(revoked)) = (&self.revocations, &self.loaded().revoked)
            {
                revocations.replace(revoked);
            }
        }
        Ok(is_due)
    }

    /// Whether a revocation list names `chain`, or the truststore lacks its entry.
    pub fn revokes(&self, chain: &ChainIds) -> bool {
        let loaded = self.loaded();
        (loaded.revoked.as_ref()).is_some_and(|it| it.check(chain).is_err())
    }

    /// Whether a revocation list names `chain`.
    pub fn lists(&self, chain: &ChainIds) -> bool {
        let loaded = self.loaded();
        (loaded.revoked.as_ref()).is_some_and(|it| it.lists(chain))
    }

    /// Whether the files were rejected when [`TlsContext::reload`] last tried to apply them.
    pub fn has_failed_reload(&self) -> bool {
        self.has_failed_reload.load(Ordering::Relaxed)
    }

    /// Whether a revocation list is past its next update at `now`. Its entries still apply.
    pub fn has_expired_crl(&self, now: SystemTime) -> bool {
        self.loaded().lists.has_expired(now)
    }

    /// When the broker's certificate expires, if that is known.
    pub fn expiry(&self) -> Option<SystemTime> {
        Some(self.loaded().validity?.not_after.to_system_time())
    }

    /// A sentence for the operator if the broker's certificate is not valid at `now`, or expires
    /// soon.
    pub fn validity_warning(&self, now: SystemTime) -> Option<String> {
        let Validity {
            not_before,
            not_after,
            ..
        } = self.loaded().validity?;
        let (start, end) = (not_before.to_system_time(), not_after.to_system_time());
        let notice = EXPIRY_NOTICE.min(end.duration_since(start).unwrap_or_default() / 5);
        let state = match end.duration_since(now) {
            Err(_) => format!("expired at {not_after}, and clients reject it: replace it"),
            Ok(_) if now < start => format!("is not valid before {not_before}: check the clock"),
            Ok(left) if left < notice => format!("expires at {not_after}: replace it"),
            Ok(_) => return None,
        };
        Some(format!(
            "the certificate in {} {state}",
            self.settings.keystore
        ))
    }

    /// The server's end of a connection, before its handshake.
    pub(crate) fn accept(
        &self,
        socket: TcpStream,
        counted: Counted,
    ) -> Result<TlsStream, NetError> {
        let record_len = self.settings.record_bytes_max;
        let session = match &self.loaded().config {
            Config::Rustls { server, .. } => {
                Session::new(RustlsConnection::server(Arc::clone(server))?, record_len)?
            }
            Config::OpenSsl(context) => Session::new(context.accept()?, record_len)?,
        };
        let stream = TlsStream::new(socket, session, Some(counted))
            .with_revocations(self.revocations.clone());
        Ok(match &self.settings.openssl {
            Some(openssl) if openssl.has_openssl_subjects => {
                stream.with_subject_format(openssl_subject_of)
            }
            _ => stream,
        })
    }

    /// Completes a handshake with the broker at `addr` (`host:port`), whose certificate must have
    /// that host name or IP address.
    pub(crate) async fn connect(
        &self,
        socket: TcpStream,
        addr: &str,
    ) -> Result<TlsStream, NetError> {
        let connection = match &self.loaded().config {
            Config::Rustls {
                client: Some(config),
                ..
            } => RustlsConnection::client(Arc::clone(config), host_of(addr))?,
            _ => return Err(failed("TLS between brokers needs rustls and a truststore")),
        };
        let session = Session::new(connection, self.settings.record_bytes_max)?;
        let connected = handshake(session, socket).await;
        let connected = connected.and_then(|stream| {
            let stream = stream.with_revocations(self.revocations.clone());
            stream.watch_revocation().map(|_| stream)
        });
        // Callers treat an unreachable node as routine, but this needs the operator.
        if let Err(NetError::Failed(why)) = &connected
            && let Some(suppressed) = self.connect_log.try_log(self.created.elapsed(), LOG_PAUSE)
        {
            tracing::warn!(
                suppressed,
                "TLS handshake with the broker at {addr} failed: {why}"
            );
        }
        connected
    }

    fn loaded(&self) -> Arc<Loaded> {
        Arc::clone(&self.loaded.lock())
    }
}

impl Files {
    fn read(settings: &TlsSettings) -> Result<Self, TlsFileError> {
        let optional = |setting, path: &Option<String>| {
            let file = path.as_deref().map(|path| PemFile::read(setting, path));
            file.transpose()
        };
        Ok(Self {
            keystore: PemFile::read("ssl.keystore.location", &settings.keystore)?,
            key: optional("ssl.key.location", &settings.key)?,
            truststore: optional("ssl.truststore.location", &settings.truststore)?,
            crl: optional("ssl.crl.location", &settings.crl)?,
        })
    }

    /// The revocation lists, which on a reload must be a valid update of the `previous` ones.
    fn revocation_lists(
        &self,
        settings: &TlsSettings,
        truststore: Option<&Truststore>,
        previous: Option<&Loaded>,
    ) -> Result<VerifiedLists, TlsFileError> {
        let (Some(file), Some(truststore)) = (&self.crl, truststore) else {
            return Ok(VerifiedLists::default());
        };
        let lists = VerifiedLists::verify(file, truststore, settings)?;
        if let Some(previous) = previous {
            let checked = lists.check_update(&previous.lists, SystemTime::now());
            checked.map_err(|why| file.error(why))?;
        }
        Ok(lists)
    }

    fn parse(
        &self,
        settings: &TlsSettings,
        previous: Option<&Loaded>,
    ) -> Result<Loaded, TlsFileError> {
        let truststore = match &self.truststore {
            Some(file) => Some(Arc::new(file.add_to(Truststore::default())?)),
            None => None,
        };
        let lists = self.revocation_lists(settings, truststore.as_deref(), previous)?;
        let revoked = truststore.clone().map(|it| RevokedSet::new(it, &lists));
        let config = match &settings.openssl {
            Some(openssl) => Config::OpenSsl(OpenSslContext::server(
                self.identity(),
                truststore.as_ref(),
                settings.client_auth,
                openssl,
            )?),
            None => self.rustls_config(settings.client_auth, revoked.as_ref())?,
        };
        let own = Certificate::from_der(&self.keystore.certificates()?[0]).ok();
        Ok(Loaded {
            config,
            validity: own.map(|parsed| *parsed.tbs_certificate().validity()),
            lists,
            revoked,
        })
    }

    fn identity(&self) -> Identity<'_> {
        Identity {
            chain: &self.keystore,
            key: self.key.as_ref().unwrap_or(&self.keystore),
        }
    }

    fn rustls_config(
        &self,
        client_auth: ClientAuth,
        revoked: Option<&Arc<RevokedSet>>,
    ) -> Result<Config, TlsFileError> {
        let own = Arc::new(SingleCertAndKey::from(certified_key(self.identity())?));
        let server = ServerConfig::builder_with_provider(provider());
        let server = server
            .with_safe_default_protocol_versions()
            .expect("the provider supports the default versions");
        let (mut server, client) = match revoked {
            None => (server.with_no_client_auth().with_cert_resolver(own), None),
            Some(revoked) => {
                let verifier = ClientVerifier::new(revoked, client_auth);
                let mut server = server
                    .with_client_cert_verifier(verifier)
                    .with_cert_resolver(own.clone());
                // A resumed session would skip the verification of an expired or revoked certificate.
                server.session_storage = Arc::new(NoServerSessionStorage {});
                server.send_tls13_tickets = 0;
                let mut client = Arc::clone(&revoked.truststore)
                    .client_config(provider())
                    .with_client_cert_resolver(own);
                client.resumption = Resumption::disabled();
                (server, Some(Arc::new(client)))
            }
        };
        server.ignore_client_order = true;
        Ok(Config::Rustls {
            server: Arc::new(server),
            client,
        })
    }
}

pub(super) fn certified_key(own: Identity<'_>) -> Result<CertifiedKey, TlsFileError> {
    let (chain, key) = (own.chain.certificates()?, own.key.private_key()?);
    CertifiedKey::from_der(chain, key, &provider()).map_err(|error| unusable(own, error))
}

/// Explains why rustls does not accept `own`.
pub(super) fn unusable(own: Identity<'_>, error: rustls::Error) -> TlsFileError {
    match error {
        rustls::Error::InconsistentKeys(_) => own.chain.error(
            "its first certificate does not belong to the private key; put the broker's \
             certificate first, and check that the key is its own",
        ),
        rustls::Error::InvalidCertificate(why) => {
            let why = explain::certificate(&why);
            own.chain
                .error(format!("its first certificate is invalid: {why}"))
        }
        _ => own.key.error(format!(
            "its private key is not supported; use RSA with 2048 to 4096 bits, ECDSA with P-256 \
             or P-384, or Ed25519, or {USE_OPENSSL}"
        )),
    }
}

pub(super) fn failed(error: impl ToString) -> NetError {
    NetError::Failed(error.to_string())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use rcgen::{CertificateParams, KeyPair, date_time_ymd};
    use tempfile::TempDir;

    use super::*;

    /// A certificate that is valid from 2020 until `year`, and its key.
    fn identity(year: i32) -> (String, String) {
        let (key, mut params) = (
            KeyPair::generate().expect("a key"),
            CertificateParams::default(),
        );
        (params.not_before, params.not_after) =
            (date_time_ymd(2020, 1, 1), date_time_ymd(year, 1, 1));
        let certificate = params.self_signed(&key).expect("it is signed");
        (certificate.pem(), key.serialize_pem())
    }

    fn keystore(dir: &TempDir, content: impl AsRef<[u8]>) -> TlsSettings {
        let path = dir.path().join("keystore");
        fs::write(&path, content).expect("the file is writable");
        TlsSettings {
            keystore: path.display().to_string(),
            key: None,
            truststore: None,
            crl: None,
            client_auth: ClientAuth::None,
            principal_mapping: "DEFAULT".parse().expect("it is valid"),
            record_bytes_max: None,
            openssl: None,
        }
    }

    #[test]
    fn unusable_keystores_are_rejected_with_the_reason() {
        let dir = tempfile::tempdir().expect("a directory");
        let ((certificate, key), (_, other_key)) = (identity(2030), identity(2030));
        let encrypted = key.replace("PRIVATE", "ENCRYPTED PRIVATE");
        let legacy = key.replacen("KEY-----\n", "KEY-----\nProc-Type: 4,ENCRYPTED\n\n", 1);
        let cases: [(Vec<u8>, &str); 8] = [
            (vec![0xfe, 0xed, 0xfe, 0xed, 0], "a Java keystore"),
            (vec![0x30, 0x82, 1], "PKCS #12 or DER"),
            (key.clone().into(), "no BEGIN CERTIFICATE"),
            (certificate.clone().into(), "no private key"),
            (
                format!("{certificate}{}", &key[..80]).into(),
                "not valid PEM",
            ),
            (format!("{certificate}{encrypted}").into(), "is encrypted"),
            (format!("{certificate}{legacy}").into(), "is encrypted"),
            (
                format!("{certificate}{other_key}").into(),
                "does not belong",
            ),
        ];
        for (content, expected) in cases {
            let error = TlsContext::load(&keystore(&dir, content)).err();
            let error = error.expect(expected).to_string();
            assert!(error.contains(expected), "{expected}: {error}");
        }
    }

    #[test]
    fn a_change_applies_once_it_is_stable_and_a_bad_file_keeps_the_old_certificate() {
        let dir = tempfile::tempdir().expect("a directory");
        let joined = |(certificate, key): (String, String)| certificate + &key;
        let context = TlsContext::load(&keystore(&dir, joined(identity(2021)))).expect("it loads");
        let now = SystemTime::from(date_time_ymd(2025, 1, 1));
        let is_expired = || {
            context
                .validity_warning(now)
                .is_some_and(|it| it.contains("expired"))
        };
        let polls = || [(); 3].map(|()| context.reload(Reload::IfChanged).ok());

        keystore(&dir, "damaged");
        assert_eq!(polls(), [Some(false), None, Some(false)]);
        assert!(context.reload(Reload::Always).is_err());
        assert!(is_expired());

        keystore(&dir, joined(identity(2030)));
        assert_eq!(polls(), [Some(false), Some(true), Some(false)]);
        assert_eq!(context.validity_warning(now), None);
        let soon = context.validity_warning(date_time_ymd(2029, 12, 20).into());
        assert!(soon.is_some_and(|it| it.contains("expires at 2030-01-01")));
    }
}
