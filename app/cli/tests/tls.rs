//! Named listeners, TLS and reloading, against the binary.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::symlink;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::messages::MetadataResponse;
use kafka_protocol::protocol::Decodable;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use serde_json::Value;
use tempfile::TempDir;

use crate::harness::{Broker, failure_of, run_with_input, stdout_of, succeeded, text};

/// How long a broker may take to react on a loaded machine.
const LIMIT: Duration = Duration::from_secs(60);

/// Metadata v0 for all topics, with its length.
const METADATA: [u8; 18] = [0, 0, 0, 14, 0, 3, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0];

/// An MQTT 3.1.1 CONNECT with a clean session and the client id `a`.
const CONNECT: &[u8] = b"\x10\x0d\x00\x04MQTT\x04\x02\x00\x00\x00\x01a";

struct Ca(CertifiedIssuer<'static, KeyPair>);

impl Ca {
    fn new(name: &str) -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate().expect("a key");
        Self(CertifiedIssuer::self_signed(params, key).expect("it is signed"))
    }

    /// A certificate for `host` with the subject `CN=name`, and its key, as PEM.
    fn issue(&self, name: &str, host: &str) -> String {
        let mut params = CertificateParams::new([host.to_owned()]).expect("a valid host");
        params.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate().expect("a key");
        params.signed_by(&key, &self.0).expect("it is signed").pem() + &key.serialize_pem()
    }

    /// A connection that trusts only this CA, with the certificate and key in `identity`.
    fn connect(
        &self,
        addr: &str,
        identity: Option<&str>,
    ) -> StreamOwned<ClientConnection, TcpStream> {
        let mut roots = RootCertStore::empty();
        roots.add(self.0.der().clone()).expect("it is valid");
        #[allow(
            deprecated,
            reason = "it selects ring, the only provider in this build"
        )]
        let config = ClientConfig::builder().with_root_certificates(roots);
        let config = match identity.map(str::as_bytes) {
            None => config.with_no_client_auth(),
            Some(pem) => {
                let chain = vec![CertificateDer::from_pem_slice(pem).expect("a certificate")];
                let key = PrivateKeyDer::from_pem_slice(pem).expect("a key");
                config
                    .with_client_auth_cert(chain, key)
                    .expect("they match")
            }
        };
        let name = "127.0.0.1".try_into().expect("an address");
        let connection = ClientConnection::new(Arc::new(config), name).expect("a client");
        StreamOwned::new(connection, tcp(addr))
    }
}

/// A directory with `ca.pem` and `server.pem`, and the log of the broker that runs in it.
struct Site {
    dir: TempDir,
    ca: Ca,
}

impl Site {
    fn new() -> Self {
        let (dir, ca) = (tempfile::tempdir().expect("a directory"), Ca::new("first"));
        let site = Self { dir, ca };
        site.write("ca.pem", &site.ca.0.pem());
        site.write("server.pem", &site.ca.issue("broker", "127.0.0.1"));
        site
    }

    fn write(&self, name: &str, content: &str) {
        fs::write(self.dir.path().join(name), content).expect("the file is writable");
    }

    /// The command that starts a broker; `more` is split at spaces.
    fn command(&self, listeners: &str, more: &str) -> std::process::Command {
        let files = "-c ssl.keystore.location=server.pem -c ssl.truststore.location=ca.pem";
        let more: Vec<&str> = files.split(' ').chain(more.split_whitespace()).collect();
        let mut command = Broker::command(self.dir.path(), listeners, &more);
        let log = File::create(self.dir.path().join("log")).expect("the file is writable");
        command.current_dir(self.dir.path()).stderr(log);
        command
    }

    /// Starts a broker, and returns it with its ready file.
    fn start(&self, listeners: &str, more: &str) -> (Broker, Value) {
        let broker = Broker::launch(self.command(listeners, more), self.dir.path());
        let broker = broker.unwrap_or_else(|_| panic!("it exited: {}", self.read("log")));
        (
            broker,
            serde_json::from_str(&self.read("ready.json")).expect("it is JSON"),
        )
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.dir.path().join(name)).expect("the file exists")
    }

    fn is_logged(&self, line: &str) -> bool {
        let began = Instant::now();
        while !self.read("log").contains(line) && began.elapsed() < LIMIT {
            thread::sleep(Duration::from_millis(20));
        }
        self.read("log").contains(line)
    }

    #[track_caller]
    fn await_log(&self, line: &str) {
        assert!(
            self.is_logged(line),
            "no {line:?} in:\n{}",
            self.read("log")
        );
    }
}

fn tcp(addr: &str) -> TcpStream {
    let socket = TcpStream::connect(addr).expect("the port is open");
    socket.set_read_timeout(Some(LIMIT)).expect("a timeout");
    socket
}

fn address(value: &Value) -> &str {
    value.as_str().expect("an address")
}

/// The addresses of the brokers in a Metadata response.
fn brokers(connection: &mut (impl Read + Write)) -> io::Result<Vec<String>> {
    connection.write_all(&METADATA)?;
    let mut len = [0; 4];
    connection.read_exact(&mut len)?;
    let mut frame = Vec::new();
    let len = u64::from(u32::from_be_bytes(len));
    if connection.take(len).read_to_end(&mut frame)? as u64 != len {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    let response = MetadataResponse::decode(&mut Bytes::from(frame).slice(4..), 0);
    let brokers = response.expect("a valid response").brokers.into_iter();
    Ok(brokers
        .map(|it| format!("{}:{}", it.host.as_str(), it.port))
        .collect())
}

#[test]
fn three_nodes_advertise_each_listener_and_replicate_over_tls() {
    let site = Site::new();
    let (broker, ready) = site.start(
        "INSIDE://127.0.0.1:0,OUTSIDE://127.0.0.1:0",
        "--nodes 3 -c security.inter.broker.protocol=SSL --advertised OUTSIDE://kafka.example:30000 \
         -c listener.security.protocol.map=INSIDE:PLAINTEXT,OUTSIDE:SSL",
    );
    let large = "x".repeat(700_000) + "\n";
    let produce = ["produce", "t", "-b", &broker.addr];
    succeeded(&produce, run_with_input(&produce, &large));
    let consumed = stdout_of(&[
        "consume",
        "t",
        "--offset",
        "start",
        "-n",
        "1",
        "-b",
        &broker.all[2],
    ]);
    assert!(consumed == large, "the record changed");
    stdout_of(&["cluster", "status", "--wait", "60", "-b", &broker.addr]);

    assert_eq!(
        brokers(&mut tcp(&broker.addr)).expect("a response"),
        broker.all
    );
    let mut outside = site
        .ca
        .connect(address(&ready["listener_brokers"]["OUTSIDE"][0]), None);
    let expected = [0, 1, 2].map(|index| format!("kafka.example:3000{index}"));
    assert_eq!(brokers(&mut outside).expect("a response"), expected);
    let (_, banner) = broker.stop();
    assert!(
        banner.contains("kafka.example:30002   OUTSIDE: SSL"),
        "{banner}"
    );
}

#[test]
fn brokers_reject_a_certificate_for_another_host() {
    let site = Site::new();
    site.write("server.pem", &site.ca.issue("broker", "other.example"));
    let mut command = site.command(
        "127.0.0.1:0",
        "--nodes 2 -c security.inter.broker.protocol=SSL",
    );
    let mut process = command.spawn().expect("the binary starts");
    let is_logged = site.is_logged("needs its host in cluster.nodes");
    process
        .kill()
        .and_then(|()| process.wait())
        .expect("it is our child");
    assert!(is_logged, "{}", site.read("log"));
    assert!(!site.dir.path().join("ready.json").exists());
}

#[test]
fn mutual_tls_admits_only_trusted_certificates_that_map_to_a_user() {
    let site = Site::new();
    let names = ["NONE", "FOREIGN", "UNMAPPED", "PLAIN", "SILENT", "OPTIONAL"];
    let list = |form: &str| names.map(|name| format!("{name}:{form}")).join(",");
    // The log is rate limited per listener, so each case has its own.
    let (_broker, ready) = site.start(
        &list("//127.0.0.1:0"),
        &format!(
            "-c listener.security.protocol.map={} -c ssl.client.auth=required \
             -c listener.name.optional.ssl.client.auth=requested \
             -c connection.authentication.timeout.ms=5000 \
             -c ssl.principal.mapping.rules=RULE:CN=(ann)/$1/",
            list("SSL")
        ),
    );
    let at = |name| address(&ready["listeners"][name]);
    let mut silent = tcp(at("SILENT"));
    let ask = |name, identity: Option<String>| {
        brokers(&mut site.ca.connect(at(name), identity.as_deref()))
    };
    assert!(ask("NONE", Some(site.ca.issue("ann", "a"))).is_ok());
    assert!(ask("OPTIONAL", None).is_ok());

    let error = ask("NONE", None).expect_err("it has no certificate");
    assert!(error.to_string().contains("CertificateRequired"), "{error}");
    site.await_log("NONE failed: it presented no certificate");
    for name in ["FOREIGN", "OPTIONAL"] {
        assert!(ask(name, Some(Ca::new("other").issue("ann", "a"))).is_err());
        site.await_log(&format!("{name} failed: no CA of ssl.truststore.location"));
    }
    assert!(ask("UNMAPPED", Some(site.ca.issue("bob", "a"))).is_err());
    site.await_log(r#"no user name for the certificate subject "CN=bob""#);
    assert!(brokers(&mut tcp(at("PLAIN"))).is_err());
    site.await_log("PLAIN failed: it does not speak TLS");
    assert_eq!(silent.read(&mut [0]).expect("the broker closes it"), 0);
    site.await_log("SILENT failed: it took more than 5000 ms");
}

#[test]
fn mqtt_is_served_over_tls_and_over_websocket_with_tls() {
    let site = Site::new();
    let (_broker, ready) = site.start(
        "127.0.0.1:0",
        "--mqtt-tls 127.0.0.1:0 --mqtt-wss 127.0.0.1:0",
    );
    let mut mqtt = site.ca.connect(address(&ready["mqtt_tls"]), None);
    mqtt.write_all(&[CONNECT, b"\xe0\0"].concat())
        .expect("it is open");
    let mut received = Vec::new();
    mqtt.read_to_end(&mut received)
        .expect("it ends with close_notify");
    assert_eq!(received, [0x20, 2, 0, 0]);

    let upgrade = "GET /mqtt HTTP/1.1\r\nHost: a\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
                   Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Version: 13\r\n\
                   Sec-WebSocket-Protocol: mqtt\r\n\r\n";
    let mut websocket = site.ca.connect(address(&ready["mqtt_wss"]), None);
    let frame = [0x82, 0x80 | CONNECT.len() as u8, 0, 0, 0, 0];
    websocket
        .write_all(&[upgrade.as_bytes(), &frame, CONNECT].concat())
        .expect("it is open");
    let mut received = Vec::new();
    while !received.ends_with(&[0x82, 4, 0x20, 2, 0, 0]) {
        let mut byte = [0];
        websocket.read_exact(&mut byte).expect("a CONNACK follows");
        received.extend(byte);
    }
}

#[test]
fn certificates_reload_without_closing_connections() {
    let (site, second) = (Site::new(), Ca::new("second"));
    let (broker, _) = site.start("SSL://127.0.0.1:0", "");
    let is_served = |ca: &Ca| brokers(&mut ca.connect(&broker.addr, None)).is_ok();
    let mut old = site.ca.connect(&broker.addr, None);
    brokers(&mut old).expect("a response");

    broker.send(libc::SIGHUP);
    site.await_log("reloaded the certificates of listener SSL");
    site.write("server.pem", "damaged");
    site.await_log("kept the previous certificates of listener SSL");
    assert!(is_served(&site.ca) && !is_served(&second));

    // Kubernetes replaces a symbolic link.
    site.write("second.pem", &second.issue("broker", "127.0.0.1"));
    let link = site.dir.path().join("link");
    symlink("second.pem", &link).expect("a link");
    fs::rename(link, site.dir.path().join("server.pem")).expect("it is replaced");
    let began = Instant::now();
    while !is_served(&second) {
        assert!(began.elapsed() < LIMIT, "{}", site.read("log"));
        thread::sleep(Duration::from_millis(100));
    }
    brokers(&mut old).expect("the old connection is still served");
}

#[test]
fn sighup_reloads_the_jwks_and_a_bad_one_is_reported() {
    let site = Site::new();
    let jwks = |count| {
        let key = format!(
            r#"{{"kty":"OKP","crv":"Ed25519","x":"{}"}}"#,
            "A".repeat(43)
        );
        format!(r#"{{"keys":[{}]}}"#, vec![key; count].join(","))
    };
    site.write("jwks.json", &jwks(1));
    let (broker, _) = site.start(
        "127.0.0.1:0",
        "-c sasl.oauthbearer.jwks.endpoint.url=file:jwks.json -c sasl.oauthbearer.expected.issuer=i",
    );
    site.await_log("loaded a JWKS with 1 key");
    for (count, line) in [
        (2, "loaded a JWKS with 2 keys"),
        (0, "cannot load the JWKS"),
    ] {
        site.write("jwks.json", &jwks(count));
        broker.send(libc::SIGHUP);
        site.await_log(line);
    }
}

#[test]
fn unsafe_or_incomplete_settings_stop_the_start_before_it_creates_anything() {
    let dir = tempfile::tempdir().expect("a directory");
    let data = dir.path().join("data");
    for (flags, expected) in [
        ("--kafka 0.0.0.0:0", "--insecure"),
        (
            "--kafka 127.0.0.1:0 --mqtt-ws :0",
            "listener MQTT_WS on 0.0.0.0:0",
        ),
        (
            "--kafka SSL://:0 -c ssl.keystore.location=absent",
            "--insecure",
        ),
        (
            "--kafka SSL://:0 -c ssl.keystore.location=absent --insecure",
            "cannot use absent",
        ),
        ("--mqtt-tls PLAINTEXT://127.0.0.1:0", "map it to SSL"),
        (
            "--kafka SASL_PLAINTEXT://127.0.0.1:0 -c sasl.enabled.mechanisms=OAUTHBEARER",
            "jwks",
        ),
    ] {
        let path = text(&data);
        let args: Vec<&str> = ["start", "-d", &path]
            .into_iter()
            .chain(flags.split(' '))
            .collect();
        let (code, said) = failure_of(&args);
        assert!(
            code == Some(2) && said.contains(expected),
            "{flags}: {said}"
        );
        assert!(!data.exists(), "{flags}");
    }
}
