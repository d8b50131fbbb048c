//! The kinds of connections that verify a certificate. The other end runs on a thread, presents any
//! chain, and verifies nothing.

use std::fs;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use highwater_client::login::{Stream, Tls};
use highwater_metadata::bridges::BridgeTls;
use highwater_metadata::settings::{ClientAuth, OpenSslSettings, TlsSettings};
use highwater_runtime::{ListenerBackend, NetBackend, Reader, Writer};
use highwater_truststore::Truststore;
use openssl::ssl::{Ssl, SslContext, SslMethod};
use tempfile::TempDir;

use super::cases::Case;
use super::holder::{HOST, Holder, leaf};
use crate::RealNet;
use crate::tls::{TlsClient, TlsContext, https_agent, read_truststore};

const LIMIT: Duration = Duration::from_secs(60);

/// The listeners of Kafka, MQTT and HTTP are the same up to the end of the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    RustlsListener,
    OpenSslListener,
    PeerListener,
    PeerClient,
    RustlsBridge,
    OpenSslBridge,
    /// Fetches a JWKS, or calls S3.
    HttpClient,
    CommandLine,
}

impl Kind {
    pub(super) const ALL: [Self; 8] = [
        Self::RustlsListener,
        Self::OpenSslListener,
        Self::PeerListener,
        Self::PeerClient,
        Self::RustlsBridge,
        Self::OpenSslBridge,
        Self::HttpClient,
        Self::CommandLine,
    ];

    pub(super) fn verifies_client(self) -> bool {
        matches!(
            self,
            Self::RustlsListener | Self::OpenSslListener | Self::PeerListener
        )
    }

    pub(super) fn has_crl(self) -> bool {
        self.verifies_client() || self == Self::PeerClient
    }

    /// Whether this end accepts the chain of `case`.
    pub(super) fn handshake(self, case: &Case) -> Result<(), String> {
        let files = Files::new(&case.truststore, &case.crl);
        let net = || RealNet::new(Some(TlsContext::load(&files.settings(self)).unwrap()));
        if self.verifies_client() {
            return block_on(async {
                let (mut reader, _writer) = accept(&net(), &case.chain).await;
                let presented = reader.handshake().await.map_err(|it| it.to_string())?;
                assert!(presented.is_some(), "{}", case.name);
                Ok(())
            });
        }
        let (addr, server) = serve(&case.chain);
        let path = files.path("truststore");
        let truststore = read_truststore("test", &path, Truststore::default()).unwrap();
        let result = match self {
            Self::PeerClient => block_on(async { outcome(net().connect(&addr, LIMIT).await) }),
            Self::HttpClient => {
                let config = ureq::Agent::config_builder().proxy(None).build();
                outcome(
                    https_agent(config, truststore)
                        .get(format!("https://{addr}/"))
                        .call(),
                )
            }
            Self::CommandLine => {
                let tls = Tls::load(Some(path.as_ref()), None).unwrap();
                outcome(Stream::dial(&addr, Some(&tls), LIMIT).map_err(|_| "rejected"))
            }
            _ => {
                let options = BridgeTls {
                    uses_openssl: self == Self::OpenSslBridge,
                    accepts_any_host: false,
                };
                let client = TlsClient::new(truststore, "test", None, options, None).unwrap();
                block_on(async { outcome(client.connect(&addr, LIMIT).await) })
            }
        };
        server.join().unwrap();
        result
    }
}

/// The files of the verifying end.
pub(super) struct Files {
    dir: TempDir,
    has_crl: bool,
}

impl Files {
    pub(super) fn new(truststore: &str, crl: &str) -> Self {
        let files = Self {
            dir: tempfile::tempdir().unwrap(),
            has_crl: !crl.is_empty(),
        };
        files.write("keystore", &Holder::new("broker", None, leaf).keystore());
        files.write("truststore", truststore);
        files.write("crl", crl);
        files
    }

    pub(super) fn write(&self, name: &str, content: &str) {
        fs::write(self.path(name), content).unwrap();
    }

    pub(super) fn settings(&self, kind: Kind) -> TlsSettings {
        TlsSettings {
            keystore: self.path("keystore"),
            key: None,
            truststore: Some(self.path("truststore")),
            crl: self.has_crl.then(|| self.path("crl")),
            client_auth: match kind {
                Kind::PeerListener | Kind::PeerClient => ClientAuth::Broker,
                _ => ClientAuth::Required,
            },
            principal_mapping: "DEFAULT".parse().unwrap(),
            record_bytes_max: None,
            openssl: (kind == Kind::OpenSslListener).then_some(OpenSslSettings {
                ciphers: None,
                min_version: None,
                has_openssl_subjects: false,
            }),
        }
    }

    fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }
}

pub(super) fn block_on<T>(work: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    tokio::task::LocalSet::new().block_on(&runtime.unwrap(), work)
}

/// Accepts a client that presents `chain`, and stays connected until this end closes.
pub(super) async fn accept(net: &RealNet, chain: &[Holder]) -> (Reader, Writer) {
    let mut listener = net.bind(&format!("{HOST}:0")).await.unwrap();
    let (ssl, socket) = (presenting(chain), TcpStream::connect(listener.local_addr()));
    thread::spawn(move || {
        if let Ok(mut stream) = ssl.connect(without_delay(socket.unwrap())) {
            let _ = stream.read(&mut [0]);
        }
    });
    let (reader, writer, _) = listener.accept().await.unwrap();
    (reader, writer)
}

/// Serves one connection with `chain`, and responds to an HTTP request on it.
fn serve(chain: &[Holder]) -> (String, JoinHandle<()>) {
    let (ssl, listener) = (presenting(chain), TcpListener::bind((HOST, 0)).unwrap());
    let addr = listener.local_addr().unwrap().to_string();
    let server = thread::spawn(move || {
        if let Ok(mut stream) = ssl.accept(without_delay(listener.accept().unwrap().0))
            && stream.read(&mut [0; 4_096]).is_ok()
        {
            let _ = stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n");
        }
    });
    (addr, server)
}

fn without_delay(socket: TcpStream) -> TcpStream {
    socket.set_nodelay(true).unwrap();
    socket
}

fn presenting(chain: &[Holder]) -> Ssl {
    let mut builder = SslContext::builder(SslMethod::tls()).unwrap();
    builder.set_certificate(&chain[0].certificate).unwrap();
    builder.set_private_key(&chain[0].key()).unwrap();
    for holder in &chain[1..] {
        builder
            .add_extra_chain_cert(holder.certificate.clone())
            .unwrap();
    }
    Ssl::new(&builder.build()).unwrap()
}

fn outcome<T>(result: Result<T, impl std::fmt::Debug>) -> Result<(), String> {
    result.map(drop).map_err(|error| format!("{error:?}"))
}
