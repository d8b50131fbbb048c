//! A server session against rustls's own buffered client, without sockets.

use std::io::{Read, Write};
use std::sync::Arc;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};
use rustls::pki_types::PrivateKeyDer;
use rustls::version::{TLS12, TLS13};
use rustls::{
    ClientConfig, ClientConnection, RootCertStore, ServerConfig, SupportedProtocolVersion,
};

use super::*;
use crate::tls::provider;
use crate::tls::rustls_connection::RustlsConnection;

struct Pair {
    client: ClientConnection,
    server: Session,
    received: Vec<u8>,
}

impl Pair {
    /// `fragment` limits the client's records, which also splits its handshake messages.
    fn new(version: &'static SupportedProtocolVersion, fragment: Option<usize>) -> Self {
        let own = rcgen::generate_simple_self_signed(["a".to_owned()]).expect("a certificate");
        let key = PrivateKeyDer::Pkcs8(own.signing_key.serialize_der().into());
        let server = ServerConfig::builder_with_provider(provider());
        let server = server
            .with_safe_default_protocol_versions()
            .expect("versions");
        let server = server
            .with_no_client_auth()
            .with_single_cert(vec![own.cert.der().clone()], key);
        let server = RustlsConnection::server(Arc::new(server.expect("the key matches")));
        let mut roots = RootCertStore::empty();
        roots.add(own.cert.der().clone()).expect("it is valid");
        let client = ClientConfig::builder_with_provider(provider());
        let client = client
            .with_protocol_versions(&[version])
            .expect("a version");
        let mut client = client.with_root_certificates(roots).with_no_client_auth();
        client.max_fragment_size = fragment;
        let client = ClientConnection::new(Arc::new(client), "a".try_into().expect("a name"));
        let mut client = client.expect("a client");
        client.set_buffer_limit(None);
        Self {
            client,
            server: Session::new(server.expect("a server"), None).expect("a session"),
            received: Vec::new(),
        }
    }

    fn connected(mut self, step: usize) -> Self {
        for _ in 0..3 {
            let flight = self.client_output();
            self.feed_server(&flight, step).expect("a valid handshake");
            self.feed_client(&[]).expect("a valid handshake");
        }
        assert!(!self.server.is_handshaking());
        self
    }

    fn client_output(&mut self) -> Vec<u8> {
        let mut ciphertext = Vec::new();
        while self.client.wants_write() {
            self.client
                .write_tls(&mut ciphertext)
                .expect("a vector takes it");
        }
        ciphertext
    }

    /// Passes `ciphertext` to the server `step` bytes at a time, and reads in small pieces.
    fn feed_server(&mut self, ciphertext: &[u8], step: usize) -> Result<(), NetError> {
        for piece in ciphertext.chunks(step) {
            let mut into = BytesMut::with_capacity(1_000);
            let mut input = [self.server.incomplete(), piece].concat();
            self.server.receive(&mut input, &mut into)?;
            while !into.is_empty() {
                assert_eq!(into.capacity(), 1_000, "the buffer must not grow");
                self.received.extend_from_slice(&into);
                into.clear();
                self.server.read(&mut into)?;
            }
        }
        Ok(())
    }

    /// Passes the server's unsent bytes and `more` to the client, and returns the plaintext.
    fn feed_client(&mut self, more: &[u8]) -> Result<Vec<u8>, rustls::Error> {
        let ciphertext = [self.server.unsent(), more].concat();
        self.server.mark_sent(self.server.unsent().len());
        let (mut rest, mut plaintext) = (&ciphertext[..], Vec::new());
        while !rest.is_empty() {
            self.client
                .read_tls(&mut rest)
                .expect("the client has room");
            self.client.process_new_packets()?;
            // This ends with `WouldBlock`.
            let _ = self.client.reader().read_to_end(&mut plaintext);
        }
        Ok(plaintext)
    }

    /// Sends `parts` to the client. Returns what it received, and the length of the ciphertext.
    fn send(&mut self, mut parts: Vec<Bytes>) -> (Vec<u8>, usize) {
        let (mut buffer, mut ciphertext) = (vec![0; BUFFER_BYTES], Vec::new());
        while parts.iter().any(|part| !part.is_empty()) {
            let len = self
                .server
                .encrypt(&mut parts, &mut buffer)
                .expect("it is open");
            ciphertext.extend_from_slice(&buffer[..len]);
        }
        (
            self.feed_client(&ciphertext).expect("valid records"),
            ciphertext.len(),
        )
    }
}

fn random_bytes(rng: &mut ChaCha8Rng, len: usize) -> Vec<u8> {
    let mut bytes = vec![0; len];
    rng.fill_bytes(&mut bytes);
    bytes
}

#[test]
fn input_may_be_cut_anywhere_and_nothing_stays_allocated() {
    let sent = random_bytes(&mut ChaCha8Rng::seed_from_u64(1), 40_000);
    for version in [&TLS12, &TLS13] {
        for (step, fragment) in [
            (1, Some(64)),
            (7, Some(32)),
            (5_000, None),
            (1 << 20, Some(99)),
        ] {
            let mut pair = Pair::new(version, fragment).connected(step);
            pair.client
                .writer()
                .write_all(&sent)
                .expect("it is buffered");
            let ciphertext = pair.client_output();
            pair.feed_server(&ciphertext, step).expect("valid records");
            assert!(pair.received == sent, "{version:?}, step {step}");
            let Session {
                incomplete, output, ..
            } = &pair.server;
            let held = [
                incomplete.capacity(),
                output.plaintext.capacity(),
                output.unsent.capacity(),
            ];
            assert_eq!(held, [0; 3]);
        }
    }
}

#[test]
fn parts_of_any_size_are_sent_in_full_records() {
    const LENS: [usize; 7] = [
        0,
        1,
        900,
        RECORD_BYTES - 1,
        RECORD_BYTES,
        50_000,
        BATCH_BYTES + 1,
    ];
    for (version, overhead, record_len) in [
        (&TLS12, 29, RECORD_BYTES),
        (&TLS13, 22, RECORD_BYTES),
        (&TLS12, 29, 63),
        (&TLS13, 22, 928),
    ] {
        let mut pair = Pair::new(version, None).connected(4_096);
        pair.server.record_len = record_len;
        for seed in 0..16 {
            let mut rng = ChaCha8Rng::seed_from_u64(seed);
            let parts = (0..seed).map(|_| {
                let len = LENS[rng.next_u32() as usize % LENS.len()];
                Bytes::from(vec![rng.next_u32() as u8; len])
            });
            let parts: Vec<Bytes> = parts.collect();
            let expected = parts.concat();
            let (received, ciphertext_len) = pair.send(parts);
            assert!(received == expected, "seed {seed}");
            let records = expected.len().div_ceil(record_len);
            assert_eq!(
                ciphertext_len,
                expected.len() + records * overhead,
                "seed {seed}"
            );
        }
    }
}

#[test]
fn writes_continue_during_a_key_update_that_arrives_byte_by_byte() {
    let mut pair = Pair::new(&TLS13, None).connected(4_096);
    pair.client
        .refresh_traffic_keys()
        .expect("TLS 1.3 has them");
    pair.client
        .writer()
        .write_all(b"after")
        .expect("it is buffered");
    for byte in pair.client_output() {
        pair.feed_server(&[byte], 1).expect("valid records");
        assert_eq!(pair.send(vec![Bytes::from_static(b"x")]).0, b"x");
    }
    assert_eq!(pair.received, b"after");
}

#[test]
fn a_changed_record_fails_the_session_with_an_alert() {
    let mut pair = Pair::new(&TLS13, None).connected(4_096);
    pair.client
        .writer()
        .write_all(b"secret")
        .expect("it is buffered");
    let mut ciphertext = pair.client_output();
    ciphertext[7] ^= 1;
    assert!(pair.feed_server(&ciphertext, 4_096).is_err());
    assert!(pair.server.read(&mut BytesMut::with_capacity(9)).is_err());
    assert!(matches!(
        pair.feed_client(&[]),
        Err(rustls::Error::AlertReceived(_))
    ));
}

#[test]
fn a_damaged_client_hello_never_panics() {
    let mut rng = ChaCha8Rng::seed_from_u64(2);
    for round in 0..200 {
        let mut pair = Pair::new([&TLS12, &TLS13][round % 2], Some(48));
        let mut hello = pair.client_output();
        let at = rng.next_u32() as usize % hello.len();
        hello[at] = rng.next_u32() as u8;
        hello.extend(random_bytes(&mut rng, 20));
        let _ = pair.feed_server(&hello, 1 + round);
        assert!(pair.server.is_handshaking(), "round {round}");
        assert!(pair.server.close().is_err(), "round {round}");
    }
}

#[test]
fn an_oversized_handshake_message_is_rejected() {
    let mut pair = Pair::new(&TLS13, None);
    // Records of 4,096 bytes; the first starts a ClientHello of 61,440.
    let mut record = [&[0x16, 3, 1, 0x10, 0][..], &[0; 4_096]].concat();
    record[5..9].copy_from_slice(&[1, 0, 0xf0, 0]);
    let failed = pair.feed_server(&record.repeat(9), 4_000);
    assert!(failed.is_err_and(|error| error.to_string().contains("32 KiB")));
}
