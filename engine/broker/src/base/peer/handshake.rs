//! The peer handshake: both ends identify themselves and prove that they know the shared secret.
//!
//! ```text
//!  connector                          acceptor
//!  hello                     ------>
//!                            <------  hello
//!  proof [32] | proof [32]   ------>
//!                            <------  accepted u8 | proof [32]
//! ```
//! A proof is an HMAC over both hellos and the prover's role. Each hello contains a fresh nonce, so
//! a recorded proof is invalid on any other connection, and a node's own proof is invalid when
//! reflected back to it. A node has two secrets during a rotation, so the connector sends a proof
//! for each, and the acceptor responds with one that both have. See `docs/format/peer.md`.

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::Ordering;

use bytes::Bytes;
use highwater_protocol_peer::{HELLO_BYTES, Hello, PEER_VERSION, PEER_VERSION_OLDEST};
use highwater_runtime::{NetError, Runtime, Writer};
use highwater_types::BrokerId;
use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256};

use super::input::Input;
use super::recovered::{check_recovery, has_other_cluster_id};
use super::{HandshakeError, Identity};

const PROOF_BYTES: usize = 32;

/// Why a handshake failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Failed {
    Net(NetError),
    Rejected(HandshakeError),
}

impl From<NetError> for Failed {
    fn from(error: NetError) -> Self {
        Self::Net(error)
    }
}

impl From<HandshakeError> for Failed {
    fn from(rejection: HandshakeError) -> Self {
        Self::Rejected(rejection)
    }
}

/// The role of the end that computes a proof.
#[derive(Clone, Copy, Debug)]
pub(super) enum Side {
    Connector,
    Acceptor,
}

/// Runs the connector's side of the handshake and returns the acceptor's hello. If `expected` is
/// given, any other node is rejected.
///
/// # Errors
/// [`Failed`]: drop the connection.
pub(super) async fn connect(
    runtime: &Runtime,
    me: &Identity,
    expected: Option<BrokerId>,
    input: &mut Input,
    output: &mut Writer,
) -> Result<Hello, Failed> {
    let mine = hello(runtime, me);
    let sent = mine.encode();
    send(output, &[&sent]).await?;
    let got = read_hello(input).await?;
    let theirs = check(&mine, &got)?;
    let prove = |key| {
        proof(key, Side::Connector, &sent, &got)
            .finalize()
            .into_bytes()
    };
    let [first, second] = me.keys().map(prove);
    send(output, &[&first, &second]).await?;
    let accepted = read::<1>(input).await?;
    let their_proof = read::<PROOF_BYTES>(input).await?;
    let key = proven_key(me, &[their_proof], Side::Acceptor, &sent, &got);
    if accepted != [1] || key.is_none() {
        return Err(HandshakeError::OtherSecret(theirs.node).into());
    }
    check_recovery(&mine, &theirs)?;
    match expected {
        Some(expected) if expected != theirs.node => {
            let found = theirs.node;
            Err(HandshakeError::OtherNode { expected, found }.into())
        }
        _ => Ok(theirs),
    }
}

/// Runs the acceptor's side of the handshake for a connection from `from`, and returns the
/// connector's hello.
///
/// # Errors
/// [`Failed`]: drop the connection. The peer has received enough to determine the reason.
pub(super) async fn accept(
    runtime: &Runtime,
    me: &Identity,
    from: SocketAddr,
    input: &mut Input,
    output: &mut Writer,
) -> Result<Hello, Failed> {
    let got = read_hello(input).await?;
    let mine = hello(runtime, me);
    let sent = mine.encode();
    send(output, &[&sent]).await?;
    let theirs = check(&mine, &got)?;
    if me.secret.is_none() && !is_loopback(from.ip()) {
        return Err(HandshakeError::NeedsSecret.into());
    }
    let their_proofs = [read(input).await?, read(input).await?];
    // The connector proves first, so that an unauthenticated client gets no proof against which to
    // test guesses of the secret.
    let Some(key) = proven_key(me, &their_proofs, Side::Connector, &got, &sent) else {
        send(output, &[&[0; 1 + PROOF_BYTES]]).await?;
        return Err(HandshakeError::OtherSecret(theirs.node).into());
    };
    let proof = proof(key, Side::Acceptor, &got, &sent).finalize();
    send(output, &[&[1], &proof.into_bytes()]).await?;
    check_recovery(&mine, &theirs)?;
    if theirs.cluster != 0 && me.cluster.load(Ordering::Relaxed) == 0 {
        me.is_expected_member.store(true, Ordering::Relaxed);
    }
    Ok(theirs)
}

/// Exchanges only the hellos, which needs no secret. The result is not authenticated.
pub(super) async fn exchange_hellos(
    runtime: &Runtime,
    me: &Identity,
    input: &mut Input,
    output: &mut Writer,
) -> Option<Hello> {
    send(output, &[&hello(runtime, me).encode()]).await.ok()?;
    Hello::decode(&read_hello(input).await.ok()?)
}

/// Whether `address` (`host:port`) is on this machine: `localhost` or a loopback IP address.
pub(crate) fn is_loopback_address(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(is_loopback)
}

fn is_loopback(ip: IpAddr) -> bool {
    ip.to_canonical().is_loopback()
}

fn hello(runtime: &Runtime, me: &Identity) -> Hello {
    // With the incarnation the bytes differ even if the random generator starts twice in the same
    // state.
    let mut random = Sha256::new();
    for _ in 0..4 {
        random.update(runtime.draw("peer hello").to_be_bytes());
    }
    random.update(me.incarnation.to_be_bytes());
    random.update(me.node.0.to_be_bytes());
    let random: [u8; 32] = random.finalize().into();
    Hello {
        version: PEER_VERSION,
        oldest: PEER_VERSION_OLDEST,
        node: me.node,
        incarnation: me.incarnation,
        has_secret: me.secret.is_some(),
        random: *random.first_chunk().expect("a hash has 32 bytes"),
        cluster: me.cluster.load(Ordering::Relaxed),
    }
}

/// Validates the peer's hello. Both ends check the same two hellos, so neither has to send the
/// reason for a rejection.
fn check(mine: &Hello, theirs: &[u8; HELLO_BYTES]) -> Result<Hello, HandshakeError> {
    let theirs = Hello::decode(theirs).ok_or(HandshakeError::NotAPeer)?;
    let node = theirs.node;
    if node == mine.node {
        return Err(if theirs.incarnation == mine.incarnation {
            HandshakeError::SelfConnection
        } else {
            HandshakeError::DuplicateId(node)
        });
    }
    if mine.common_version(&theirs).is_none() {
        return Err(HandshakeError::Versions {
            node,
            theirs: (theirs.oldest, theirs.version),
            ours: (mine.oldest, mine.version),
        });
    }
    if has_other_cluster_id(mine, &theirs) {
        return Err(HandshakeError::OtherCluster(node));
    }
    match (theirs.has_secret, mine.has_secret) {
        (true, false) => Err(HandshakeError::NoSecretHere(node)),
        (false, true) => Err(HandshakeError::NoSecretThere(node)),
        _ => Ok(theirs),
    }
}

/// The first key of `me` with which one of `proofs` was computed.
fn proven_key<'a>(
    me: &'a Identity,
    proofs: &[[u8; PROOF_BYTES]],
    side: Side,
    connector: &[u8; HELLO_BYTES],
    acceptor: &[u8; HELLO_BYTES],
) -> Option<&'a [u8]> {
    me.keys().into_iter().find(|key| {
        let expected = proof(key, side, connector, acceptor);
        proofs
            .iter()
            .any(|got| expected.clone().verify_slice(got).is_ok())
    })
}

/// Computes the proof of `side`. Hellos and labels have fixed lengths, so the HMAC input is
/// unambiguous.
pub(super) fn proof(
    key: &[u8],
    side: Side,
    connector: &[u8; HELLO_BYTES],
    acceptor: &[u8; HELLO_BYTES],
) -> Hmac<Sha256> {
    let mut mac = Hmac::new_from_slice(key).expect("HMAC accepts a key of any length");
    mac.update(match side {
        Side::Connector => b"highwater connector",
        Side::Acceptor => b"highwater acceptor ",
    });
    mac.update(connector);
    mac.update(acceptor);
    mac
}

async fn send(output: &mut Writer, parts: &[&[u8]]) -> Result<(), NetError> {
    let mut parts = vec![Bytes::from(parts.concat())];
    output.write_all(&mut parts).await
}

/// Reads a hello, failing at the first byte that does not match the magic.
async fn read_hello(input: &mut Input) -> Result<[u8; HELLO_BYTES], Failed> {
    loop {
        if !Hello::may_start_with(input.buffered()) {
            return Err(HandshakeError::NotAPeer.into());
        }
        match input.take() {
            Some(hello) => return Ok(hello),
            None => input.read_to(HELLO_BYTES).await?,
        }
    }
}

async fn read<const N: usize>(input: &mut Input) -> Result<[u8; N], NetError> {
    loop {
        match input.take() {
            Some(bytes) => return Ok(bytes),
            None => input.read_to(N).await?,
        }
    }
}
