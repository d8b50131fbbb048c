//! The handshake: which nodes are accepted, and which error the rejected ones get.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use highwater_metadata::state::RecoveryId;
use highwater_protocol_peer::{Discover, HELLO_BYTES, Hello, PEER_VERSION, PEER_VERSION_OLDEST};
use highwater_runtime::{NetError, Reader, Writer};
use highwater_sim_runtime::TestRuntime;
use highwater_types::BrokerId;
use hmac::Mac;

use super::super::handshake::{self, Side, proof};
use super::super::input::Input;
use super::super::{ClusterSecret, HandshakeError, Identity, PeerError, Peers};
use super::world::{LONG, Pair, TWO, TWO_AT, TestService, ask, identity, response};

/// Returns the handshake error that `me`, on the machine of `runtime`, gets from `address`.
async fn handshake_error(runtime: &TestRuntime, me: Identity, address: &str) -> HandshakeError {
    let peers = Peers::new(runtime.handle(), me);
    match peers.call_at(address, Discover {}, LONG).await {
        Err(PeerError::Rejected { reason, .. }) => reason,
        other => panic!("expected a rejection: {other:?}"),
    }
}

#[test]
fn nodes_with_different_secrets_are_rejected() {
    let pair = Pair::new(1);
    let three = pair.one.machine(3);
    let with = |secret: &[&str]| Identity {
        secret: ClusterSecret::new(secret),
        ..identity(&three, 3)
    };
    pair.one.block_on(async {
        let other = handshake_error(&three, with(&["another"]), TWO_AT).await;
        assert_eq!(other, HandshakeError::OtherSecret(TWO));
        let none = handshake_error(&three, with(&[]), "127.0.0.1:9093");
        let _three = TestService::open(&three, identity(&three, 2)).await;
        assert_eq!(none.await, HandshakeError::NoSecretHere(TWO));
    });
    assert!(pair.service.seen().is_empty());
    assert_eq!(
        format!("{:?}", ClusterSecret::new(&["abc"])),
        "Some(ClusterSecret([[hidden], [hidden]]))"
    );
}

#[test]
fn nodes_connect_exactly_if_they_have_a_secret_in_common() {
    let lists: [&[&str]; 6] = [
        &["a"],
        &["b"],
        &["a", "b"],
        &["b", "a"],
        &["c", "b"],
        &["c", "d"],
    ];
    for (ours, theirs) in lists
        .iter()
        .flat_map(|ours| lists.map(|theirs| (*ours, theirs)))
    {
        let one = TestRuntime::new(1);
        let two = one.machine(2);
        let with = |runtime: &TestRuntime, node, secrets: &[&str]| Identity {
            secret: ClusterSecret::new(secrets),
            ..identity(runtime, node)
        };
        one.block_on(async {
            let _service = TestService::open(&two, with(&two, 2, theirs)).await;
            let peers = Peers::new(one.handle(), with(&one, 1, ours));
            let echo = peers.call_at(TWO_AT, ask("echo", b"x"), LONG).await;
            let has_common = ours.iter().any(|secret| theirs.contains(secret));
            assert_eq!(echo.is_ok(), has_common, "{ours:?} and {theirs:?}");
        });
    }
}

#[test]
fn without_a_secret_nodes_connect_over_loopback_only() {
    let one = TestRuntime::new(1);
    let two = one.machine(2);
    let open = |runtime: &TestRuntime, node| Identity {
        secret: None,
        ..identity(runtime, node)
    };
    one.block_on(async {
        let service = TestService::open(&two, open(&two, 2)).await;
        assert_eq!(
            handshake_error(&one, open(&one, 1), TWO_AT).await,
            HandshakeError::NeedsSecret
        );
        assert_eq!(
            handshake_error(&one, identity(&one, 1), TWO_AT).await,
            HandshakeError::NoSecretThere(TWO)
        );
        // A node that connects anyway is rejected.
        let (reader, mut output) = one.net().connect(TWO_AT, LONG).await.expect("open");
        let mut input = Input::new(reader);
        let me = open(&one, 1);
        let got = handshake::connect(&one, &me, None, &mut input, &mut output).await;
        assert_eq!(got, Err(NetError::Closed.into()));
        assert!(service.seen().is_empty());

        let neighbour = Peers::new(two.handle(), open(&two, 3));
        neighbour.set_address(TWO, "localhost:9093");
        let echo = neighbour.call(TWO, ask("echo", b"x"), LONG).await;
        assert_eq!(echo, Ok(response(b"x")));
    });
}

#[test]
fn a_duplicate_or_unexpected_node_id_is_rejected() {
    let pair = Pair::new(1);
    let three = pair.one.machine(3);
    pair.one.block_on(async {
        let itself = handshake_error(&pair.two, identity(&pair.two, 2), TWO_AT).await;
        assert_eq!(itself, HandshakeError::SelfConnection);
        let same = Identity {
            incarnation: 77,
            ..identity(&three, 2)
        };
        let same = handshake_error(&three, same, TWO_AT).await;
        assert_eq!(same, HandshakeError::DuplicateId(TWO));
        assert!(same.to_string().contains("also has node id 2"), "{same}");

        pair.peers.set_address(BrokerId(7), TWO_AT);
        let wrong = pair.peers.call(BrokerId(7), ask("echo", b""), LONG).await;
        let reason = HandshakeError::OtherNode {
            expected: BrokerId(7),
            found: TWO,
        };
        let address = TWO_AT.to_owned();
        assert_eq!(wrong, Err(PeerError::Rejected { address, reason }));
    });
    assert!(pair.service.seen().iter().all(|line| line == "1 is gone"));
}

#[test]
fn nodes_of_different_clusters_are_rejected() {
    let pair = Pair::new(1);
    let (three, four) = (pair.one.machine(3), pair.one.machine(4));
    let of = |runtime: &TestRuntime, node, cluster| {
        let identity = identity(runtime, node);
        identity.set_cluster_id(cluster, RecoveryId::default());
        identity
    };
    pair.one.block_on(async {
        let _three = TestService::open(&three, of(&three, 3, "a")).await;
        let other = handshake_error(&four, of(&four, 4, "b"), "10.0.0.3:9093").await;
        assert_eq!(other, HandshakeError::OtherCluster(BrokerId(3)));
        for friend in [of(&four, 4, "a"), identity(&four, 4)] {
            let peers = Peers::new(four.handle(), friend);
            let echo = peers.call_at("10.0.0.3:9093", ask("echo", b"x"), LONG);
            assert_eq!(echo.await, Ok(response(b"x")));
        }
    });
}

#[test]
fn a_node_that_joins_a_cluster_disconnects_nodes_of_other_clusters() {
    let pair = Pair::new(1);
    let (three, four) = (pair.one.machine(3), pair.one.machine(4));
    pair.one.block_on(async {
        let newborn = identity(&three, 3);
        let _three = TestService::open(&three, newborn.clone()).await;
        let stranger = identity(&four, 4);
        stranger.set_cluster_id("b", RecoveryId::default());
        let peers = Peers::new(four.handle(), stranger);
        peers.set_address(BrokerId(3), "10.0.0.3:9093");
        let echo = || peers.call(BrokerId(3), ask("echo", b"x"), LONG);
        assert_eq!(echo().await, Ok(response(b"x")));
        newborn.set_cluster_id("a", RecoveryId::default());
        assert!(matches!(echo().await, Err(PeerError::Broken { .. })));
        let rejected = echo().await;
        let reason = HandshakeError::OtherCluster(BrokerId(3));
        let address = "10.0.0.3:9093".to_owned();
        assert_eq!(rejected, Err(PeerError::Rejected { address, reason }));
    });
}

async fn read<const N: usize>(reader: &mut Reader) -> Option<[u8; N]> {
    let mut bytes = BytesMut::with_capacity(N);
    while bytes.len() < N {
        if reader.read(&mut bytes).await.ok()? == 0 {
            return None;
        }
    }
    bytes.first_chunk().copied()
}

async fn write(writer: &mut Writer, bytes: &[u8]) {
    let mut parts = vec![Bytes::copy_from_slice(bytes)];
    writer
        .write_all(&mut parts)
        .await
        .expect("the write succeeds");
}

/// Listens on machine 3. Sends one received hello back, changed by `change`, and then one received
/// proof unchanged.
async fn mirror(runtime: TestRuntime, change: fn(&mut Hello)) {
    let listener = runtime.net().listen("0.0.0.0:9093").await;
    let mut listener = listener.expect("the port is free");
    let (mut reader, mut writer, _) = listener.accept().await.expect("a connection");
    let hello = read::<HELLO_BYTES>(&mut reader).await.expect("a hello");
    let mut hello = Hello::decode(&hello).expect("a hello");
    change(&mut hello);
    write(&mut writer, &hello.encode()).await;
    if let Some(proof) = read::<64>(&mut reader).await {
        write(&mut writer, &[&[1], &proof[..32]].concat()).await;
    }
}

#[test]
fn a_version_mismatch_names_the_node_and_both_ranges() {
    let pair = Pair::new(1);
    let three = pair.one.machine(3);
    let newer = |hello: &mut Hello| {
        (hello.node, hello.oldest, hello.version) =
            (BrokerId(3), PEER_VERSION + 1, PEER_VERSION + 3);
    };
    three.spawn("newer", mirror(three.clone(), newer));
    pair.one.block_on(async {
        pair.one.sleep(Duration::from_millis(1)).await;
        let got = handshake_error(&pair.one, identity(&pair.one, 1), "10.0.0.3:9093").await;
        let text = format!(
            "node 3 supports peer protocol versions {} to {} and this node \
             {PEER_VERSION_OLDEST} to {PEER_VERSION}; upgrade the older node",
            PEER_VERSION + 1,
            PEER_VERSION + 3
        );
        assert_eq!(got.to_string(), text);
    });
}

#[test]
fn a_reflected_proof_is_rejected() {
    let pair = Pair::new(1);
    let three = pair.one.machine(3);
    let other_number = |hello: &mut Hello| hello.node = BrokerId(3);
    three.spawn("mirror", mirror(three.clone(), other_number));
    pair.one.block_on(async {
        pair.one.sleep(Duration::from_millis(1)).await;
        let got = handshake_error(&pair.one, identity(&pair.one, 1), "10.0.0.3:9093").await;
        assert_eq!(got, HandshakeError::OtherSecret(BrokerId(3)));
    });
}

#[test]
fn a_replayed_handshake_is_rejected() {
    let pair = Pair::new(1);
    let one = &pair.one;
    let hello = Hello {
        version: PEER_VERSION,
        oldest: PEER_VERSION,
        node: BrokerId(1),
        incarnation: 1,
        has_secret: true,
        random: [7; 24],
        cluster: 0,
    };
    let hello = hello.encode();
    one.block_on(async {
        let (mut reader, mut writer) = one.net().connect(TWO_AT, LONG).await.expect("open");
        write(&mut writer, &hello).await;
        let theirs = read::<HELLO_BYTES>(&mut reader).await.expect("a hello");
        let me = identity(one, 1);
        let recorded = proof(me.keys()[0], Side::Connector, &hello, &theirs).finalize();
        let recorded = recorded.into_bytes().repeat(2);
        write(&mut writer, &recorded).await;
        assert_eq!(read::<33>(&mut reader).await.map(|got| got[0]), Some(1));

        let (mut reader, mut writer) = one.net().connect(TWO_AT, LONG).await.expect("open");
        write(&mut writer, &hello).await;
        let newer = read::<HELLO_BYTES>(&mut reader).await.expect("a hello");
        assert_ne!(newer, theirs);
        write(&mut writer, &recorded).await;
        assert_eq!(read::<33>(&mut reader).await, Some([0; 33]));
        assert_eq!(read::<1>(&mut reader).await, None);
    });
}

#[test]
fn unauthenticated_connections_close_at_the_first_wrong_byte_or_after_five_seconds() {
    let pair = Pair::new(1);
    let one = &pair.one;
    one.block_on(async {
        let ends_after = async |bytes: &[u8]| {
            let (mut reader, mut writer) = one.net().connect(TWO_AT, LONG).await.expect("open");
            let began = one.mono();
            write(&mut writer, bytes).await;
            while read::<1>(&mut reader).await.is_some() {}
            one.mono() - began
        };
        for wrong in [
            &b"GET / HTTP/1.1\r\n"[..],
            &[0, 0, 0, 40, 0, 18],
            b"HWNODESX",
        ] {
            assert_eq!(ends_after(wrong).await, Duration::ZERO);
        }
        let limit = Duration::from_secs(5);
        assert_eq!(ends_after(b"HWNODES\n\0").await, limit);
        let hello = Hello {
            version: PEER_VERSION,
            oldest: PEER_VERSION,
            node: BrokerId(1),
            incarnation: 1,
            has_secret: true,
            random: [7; 24],
            cluster: 0,
        };
        assert_eq!(ends_after(&hello.encode()).await, limit);
        let echo = pair.peers.call(TWO, ask("echo", b"x"), LONG).await;
        assert_eq!(echo, Ok(response(b"x")));
    });
    assert_eq!(pair.service.seen(), ["echo 1"]);
}

#[test]
fn idle_unauthenticated_connections_do_not_lock_out_peers() {
    let pair = Pair::new(1);
    let one = &pair.one;
    one.block_on(async {
        let mut strangers = Vec::new();
        for _ in 0..300 {
            strangers.push(one.net().connect(TWO_AT, LONG).await.expect("open"));
        }
        let echo = pair.peers.call(TWO, ask("echo", b"x"), LONG).await;
        assert_eq!(echo, Ok(response(b"x")));
    });
}
