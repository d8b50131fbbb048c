//! The start of a connection: both ends say who they are and prove that they know the secret.
//!
//! ```text
//!  connector                          acceptor
//!  hello                     ------>
//!                            <------  hello
//!  proof [32]                ------>
//!                            <------  accepted u8 | proof [32]
//! ```
//! A proof is an HMAC over both hellos and the side that proves. Each hello has random bytes that
//! its sender never sent before. So a recorded proof is wrong on any other connection, and a node's
//! own proof, sent back to it, is wrong there, too. `docs/format/peer.md` says more.

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::Ordering;

use bytes::Bytes;
use highwater_protocol_peer::{HELLO_BYTES, Hello, PEER_VERSION, PEER_VERSION_OLDEST};
use highwater_runtime::{NetError, Reader, Runtime, Writer};
use highwater_types::BrokerId;
use hmac::{Hmac, Mac};
use sha2::{Digest, Sha256};

use super::input::Input;
use super::{Identity, Refusal};

const PROOF_BYTES: usize = 32;

/// Why there is no connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Failed {
    Net(NetError),
    Refused(Refusal),
}

impl From<NetError> for Failed {
    fn from(error: NetError) -> Self {
        Self::Net(error)
    }
}

impl From<Refusal> for Failed {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

/// Which end of a connection gives a proof.
#[derive(Clone, Copy, Debug)]
pub(super) enum Side {
    Connector,
    Acceptor,
}

/// The connector's part of the handshake. Answers the hello of the node that listens. If `expected`
/// is given, any other node is refused.
///
/// # Errors
/// [`Failed`]: drop the connection.
pub(super) async fn connect<R: Runtime>(
    runtime: &R,
    me: &Identity,
    expected: Option<BrokerId>,
    input: &mut Input<impl Reader>,
    output: &mut impl Writer,
) -> Result<Hello, Failed> {
    let mine = hello(runtime, me);
    let sent = mine.encode();
    send(output, &[&sent]).await?;
    let got = read_hello(input).await?;
    let theirs = check(&mine, &got)?;
    let proof = proof(me, Side::Connector, &sent, &got).finalize();
    send(output, &[&proof.into_bytes()]).await?;
    let accepted = read::<1>(input).await?;
    let their_proof = read::<PROOF_BYTES>(input).await?;
    let expected_proof = self::proof(me, Side::Acceptor, &sent, &got);
    if accepted != [1] || expected_proof.verify_slice(&their_proof).is_err() {
        return Err(Refusal::OtherSecret(theirs.node).into());
    }
    match expected {
        Some(expected) if expected != theirs.node => {
            let found = theirs.node;
            Err(Refusal::OtherNode { expected, found }.into())
        }
        _ => Ok(theirs),
    }
}

/// The acceptor's part of the handshake, for a connection from `from`. Answers the other node's
/// hello.
///
/// # Errors
/// [`Failed`]: drop the connection. The other side was told enough to know why.
pub(super) async fn accept<R: Runtime>(
    runtime: &R,
    me: &Identity,
    from: SocketAddr,
    input: &mut Input<impl Reader>,
    output: &mut impl Writer,
) -> Result<Hello, Failed> {
    let got = read_hello(input).await?;
    let mine = hello(runtime, me);
    let sent = mine.encode();
    send(output, &[&sent]).await?;
    let theirs = check(&mine, &got)?;
    if me.secret.is_none() && !is_loopback(from.ip()) {
        return Err(Refusal::NeedsSecret.into());
    }
    let their_proof = read::<PROOF_BYTES>(input).await?;
    // The connector proves first, so that a stranger gets no proof on which it could test guesses
    // of the secret.
    let expected = proof(me, Side::Connector, &got, &sent);
    if expected.verify_slice(&their_proof).is_err() {
        send(output, &[&[0; 1 + PROOF_BYTES]]).await?;
        return Err(Refusal::OtherSecret(theirs.node).into());
    }
    let proof = proof(me, Side::Acceptor, &got, &sent).finalize();
    send(output, &[&[1], &proof.into_bytes()]).await?;
    if theirs.has_cluster() && me.cluster.load(Ordering::Relaxed) == 0 {
        me.is_missed.store(true, Ordering::Relaxed);
    }
    Ok(theirs)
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

fn hello<R: Runtime>(runtime: &R, me: &Identity) -> Hello {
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

/// Checks the other node's hello. Both ends check the same two hellos, so neither has to tell the
/// other why it refuses.
fn check(mine: &Hello, theirs: &[u8; HELLO_BYTES]) -> Result<Hello, Refusal> {
    let theirs = Hello::decode(theirs).ok_or(Refusal::NoNode)?;
    let node = theirs.node;
    if node == mine.node {
        return Err(if theirs.incarnation == mine.incarnation {
            Refusal::Oneself
        } else {
            Refusal::SameNumber(node)
        });
    }
    if mine.common_version(&theirs).is_none() {
        return Err(Refusal::Versions {
            node,
            theirs: (theirs.oldest, theirs.version),
            ours: (mine.oldest, mine.version),
        });
    }
    if theirs.is_of_other_cluster(mine.cluster) {
        return Err(Refusal::OtherCluster(node));
    }
    match (theirs.has_secret, mine.has_secret) {
        (true, false) => Err(Refusal::NoSecretHere(node)),
        (false, true) => Err(Refusal::NoSecretThere(node)),
        _ => Ok(theirs),
    }
}

/// The proof of `side`. Both hellos have the same fixed length, and so have both labels: different
/// inputs never give the same bytes.
pub(super) fn proof(
    me: &Identity,
    side: Side,
    connector: &[u8; HELLO_BYTES],
    acceptor: &[u8; HELLO_BYTES],
) -> Hmac<Sha256> {
    let secret = me.secret.as_ref().map_or(&[][..], |secret| secret.bytes());
    let mut mac = Hmac::new_from_slice(secret).expect("a key of any length is taken");
    mac.update(match side {
        Side::Connector => b"highwater connector",
        Side::Acceptor => b"highwater acceptor ",
    });
    mac.update(connector);
    mac.update(acceptor);
    mac
}

async fn send(output: &mut impl Writer, parts: &[&[u8]]) -> Result<(), NetError> {
    let mut parts = vec![Bytes::from(parts.concat())];
    output.write_all(&mut parts).await
}

/// Reads a hello. Fails at the first byte that no hello can have.
async fn read_hello(input: &mut Input<impl Reader>) -> Result<[u8; HELLO_BYTES], Failed> {
    loop {
        if !Hello::may_start_with(input.arrived()) {
            return Err(Refusal::NoNode.into());
        }
        match input.take() {
            Some(hello) => return Ok(hello),
            None => input.read_to(HELLO_BYTES).await?,
        }
    }
}

async fn read<const N: usize>(input: &mut Input<impl Reader>) -> Result<[u8; N], NetError> {
    loop {
        match input.take() {
            Some(bytes) => return Ok(bytes),
            None => input.read_to(N).await?,
        }
    }
}
