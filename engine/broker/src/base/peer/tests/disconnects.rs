//! Connection failures and node restarts.

use std::time::Duration;

use bytes::Bytes;
use highwater_protocol_peer::{Frame, Notice};
use highwater_runtime::NetError;

use super::super::input::Input;
use super::super::{CloseReason, PeerError, Peers, Probe, handshake};
use super::world::{LONG, Pair, TWO, TWO_AT, TestService, ask, identity, response};

fn broken(reason: CloseReason) -> PeerError {
    PeerError::Broken {
        address: TWO_AT.to_owned(),
        reason,
    }
}

#[test]
fn a_broken_connection_fails_every_open_call_at_once() {
    let pair = Pair::new(1);
    pair.one.block_on(async {
        let calls = [0; 3].map(|_| pair.peers.call(TWO, ask("never", b""), LONG));
        pair.one.sleep(Duration::from_millis(10)).await;
        pair.two.sim_net().reset_connections();
        for call in calls {
            let error = call.await.expect_err("the connection broke");
            assert_eq!(error, broken(CloseReason::Closed));
            assert!(error.may_have_executed());
        }
        assert!(pair.one.mono() < Duration::from_millis(20));
        // The next call opens a new connection.
        let next = pair.peers.call(TWO, ask("echo", b"x"), LONG).await;
        assert_eq!(next, Ok(response(b"x")));
    });
    let gone = |line: &String| line == "1 is gone";
    assert_eq!(
        pair.service.seen().iter().filter(|line| gone(line)).count(),
        1
    );
}

#[test]
fn a_powered_off_machine_is_detected_within_ten_seconds() {
    let pair = Pair::new(1);
    pair.one.block_on(async {
        let open = pair.peers.call(TWO, ask("never", b""), LONG);
        pair.one.sleep(Duration::from_secs(20)).await;
        pair.two.sim_net().power_off();
        let dark = pair.one.mono();
        assert_eq!(open.await, Err(broken(CloseReason::ReadTimeout)));
        assert!(pair.one.mono() - dark <= Duration::from_secs(10));

        let limit = Duration::from_secs(1);
        assert_eq!(pair.peers.probe(TWO, limit).await, Probe::Unknown);
        let late = pair.peers.call(TWO, ask("echo", b""), limit).await;
        let late = late.expect_err("the machine is off");
        assert!(!late.may_have_executed(), "{late}");
    });
}

#[test]
fn a_restarted_node_has_a_new_incarnation() {
    let pair = Pair::new(1);
    let limit = Duration::from_secs(1);
    let probe = || pair.one.block_on(pair.peers.probe(TWO, limit));
    let echo = || {
        let call = pair.peers.call(TWO, ask("echo", b"x"), limit);
        pair.one.block_on(call)
    };
    let alive = |incarnation| Probe::Alive { incarnation };
    assert_eq!(probe(), alive(pair.two.incarnation()));
    assert_eq!(echo(), Ok(response(b"x")));

    let two = pair.two.kill();
    assert_eq!(probe(), Probe::PortClosed);
    let rejected = PeerError::Unreachable {
        address: TWO_AT.to_owned(),
        reason: NetError::Refused,
    };
    assert_eq!(echo(), Err(rejected));

    let _service = pair
        .one
        .block_on(TestService::open(&two, identity(&two, 2)));
    assert_ne!(two.incarnation(), pair.two.incarnation());
    assert_eq!(probe(), alive(two.incarnation()));
    assert_eq!(echo(), Ok(response(b"x")));
}

#[test]
fn a_closed_port_at_the_old_address_does_not_mark_a_node_down() {
    let pair = Pair::new(1);
    let limit = Duration::from_secs(1);
    pair.peers.set_address(TWO, "10.0.0.2:1");
    let probe = || pair.one.block_on(pair.peers.probe(TWO, limit));
    assert_eq!(probe(), Probe::PortClosed);
    pair.peers.add_address(TWO, TWO_AT);
    let incarnation = pair.two.incarnation();
    assert_eq!(probe(), Probe::Alive { incarnation });
}

#[test]
fn a_closed_port_is_retried_once_a_second() {
    let pair = Pair::new(1);
    let _two = pair.two.kill();
    let mut tries = 0;
    pair.one.block_on(async {
        while pair.one.mono() < Duration::from_secs(20) {
            let tried = pair.peers.call(TWO, ask("echo", b""), LONG).await;
            assert!(matches!(tried, Err(PeerError::Unreachable { .. })));
            tries += 1;
        }
    });
    assert!((20..30).contains(&tries), "{tries} tries in 20 s");
}

#[test]
fn a_node_that_moves_is_called_at_its_new_address() {
    let pair = Pair::new(1);
    let three = pair.one.machine(3);
    pair.one.block_on(async {
        let open = pair.peers.call(TWO, ask("never", b""), LONG);
        pair.one.sleep(Duration::from_millis(1)).await;
        let service = TestService::open(&three, identity(&three, 2)).await;
        pair.peers.set_address(TWO, TWO_AT);
        pair.peers.set_address(TWO, "10.0.0.3:9093");
        assert_eq!(open.await, Err(broken(CloseReason::Moved)));
        assert_eq!(pair.peers.address(TWO).as_deref(), Some("10.0.0.3:9093"));
        let moved = pair.peers.call(TWO, ask("echo", b"x"), LONG).await;
        assert_eq!(moved, Ok(response(b"x")));
        assert_eq!(service.seen(), ["echo 1"]);
    });
}

#[test]
fn a_node_that_moved_is_found_though_the_list_is_old() {
    let pair = Pair::new(1);
    let _two = pair.two.kill();
    let three = pair.one.machine(3);
    pair.one.block_on(async {
        let service = TestService::open(&three, identity(&three, 2)).await;
        pair.peers.add_address(TWO, TWO_AT);
        pair.peers.add_address(TWO, "10.0.0.3:9093");
        assert_eq!(pair.peers.address(TWO).as_deref(), Some(TWO_AT));
        let first = pair.peers.call(TWO, ask("echo", b"x"), LONG).await;
        assert!(matches!(first, Err(PeerError::Unreachable { .. })));
        let second = pair.peers.call(TWO, ask("echo", b"x"), LONG).await;
        assert_eq!(second, Ok(response(b"x")));
        assert_eq!(service.seen(), ["echo 1"]);
        // `dial` finds the node at its second address, too.
        pair.peers.set_address(TWO, TWO_AT);
        pair.peers.add_address(TWO, "10.0.0.3:9093");
        assert!(pair.peers.dial(TWO, LONG).await.is_err());
        assert!(pair.peers.dial(TWO, LONG).await.is_ok());
    });
}

/// Runs a node 3 that accepts a connection, sends pings and never reads.
async fn non_reading_node(runtime: highwater_sim_runtime::TestRuntime) {
    let me = identity(&runtime, 3);
    let listener = runtime.net().listen("0.0.0.0:9093").await;
    let mut listener = listener.expect("the port is free");
    let (reader, mut output, from) = listener.accept().await.expect("a connection");
    let mut input = Input::new(reader);
    let hello = handshake::accept(&runtime, &me, from, &mut input, &mut output).await;
    hello.expect("node 1 is accepted");
    let ping = Frame::encode_ping();
    while output.write_all(&mut ping.clone()).await.is_ok() {
        runtime.sleep(Duration::from_secs(1)).await;
    }
}

#[test]
fn a_node_that_reads_nothing_loses_notices_and_then_the_link() {
    let pair = Pair::new(1);
    let three = pair.one.machine(3);
    three.spawn("deaf", non_reading_node(three.clone()));
    let node = highwater_types::BrokerId(3);
    pair.peers.set_address(node, "10.0.0.3:9093");
    pair.one.block_on(async {
        pair.one.sleep(Duration::from_millis(1)).await;
        let link = pair.peers.dial(node, LONG).await.expect("a link");
        let mib = Bytes::from(vec![0; 1 << 20]);
        let notify = || link.notify(Notice::Quorum(mib.clone()));
        let taken = (0..100).take_while(|_| notify()).count();
        assert!((15..18).contains(&taken), "{taken} MiB were queued");
        link.broken().await;
        let reason = match link.error() {
            Some(PeerError::Broken { reason, .. }) => reason,
            other => panic!("the link broke by {other:?}"),
        };
        assert_eq!(reason, CloseReason::WriteTimeout);
        assert!(!notify(), "a broken link accepts nothing");
        assert!(pair.one.mono() <= Duration::from_secs(11));
    });
}

#[test]
fn a_caller_that_stalls_inside_a_frame_is_disconnected() {
    let pair = Pair::new(1);
    let three = pair.one.machine(3);
    pair.one.block_on(async {
        let (reader, mut output) = three.net().connect(TWO_AT, LONG).await.expect("open");
        let mut input = Input::new(reader);
        let me = identity(&three, 3);
        let hello = handshake::connect(&three, &me, None, &mut input, &mut output).await;
        assert_eq!(hello.map(|hello| hello.node), Ok(TWO));
        // The length prefix of a 64 MiB frame, followed by only 4 bytes.
        let mut start = vec![Bytes::from_static(&[4, 0, 0, 0, 7, 0, 0, 0])];
        output
            .write_all(&mut start)
            .await
            .expect("the write succeeds");
        while input.frame(|| ()).await.is_ok() {}
        let passed = three.mono();
        assert!(passed > Duration::from_secs(5) && passed <= Duration::from_secs(10));
    });
    assert_eq!(pair.service.seen(), ["3 is gone"]);
}

#[test]
fn a_malformed_frame_closes_only_its_own_connection() {
    let pair = Pair::new(1);
    let three = pair.one.machine(3);
    let peers = Peers::new(three.handle(), identity(&three, 3));
    peers.set_address(TWO, TWO_AT);
    pair.one.block_on(async {
        let other = peers.call(TWO, ask("after 100", b"x"), LONG);
        three.sleep(Duration::from_millis(1)).await;
        for bytes in [&[0xff; 4][..], &[0, 0, 0, 9, 99, 0, 0, 0, 0, 0, 0, 0, 1]] {
            let (reader, mut output) = pair.one.net().connect(TWO_AT, LONG).await.expect("open");
            let mut input = Input::new(reader);
            let me = identity(&pair.one, 1);
            let hello = handshake::connect(&pair.one, &me, None, &mut input, &mut output).await;
            assert!(hello.is_ok());
            let mut bytes = vec![Bytes::copy_from_slice(bytes)];
            output
                .write_all(&mut bytes)
                .await
                .expect("the write succeeds");
            assert_eq!(input.frame(|| ()).await, Err(CloseReason::Closed));
        }
        assert_eq!(other.await, Ok(response(b"x")));
    });
    assert_eq!(
        pair.service.seen(),
        ["after 100 1", "1 is gone", "1 is gone"]
    );
}

#[test]
fn dropping_peers_closes_the_shared_connections() {
    let Pair {
        one,
        peers,
        service,
        ..
    } = Pair::new(1);
    let open = peers.call(TWO, ask("never", b""), LONG);
    one.advance(Duration::from_millis(1));
    drop(peers);
    assert_eq!(one.block_on(open), Err(broken(CloseReason::Dropped)));
    one.advance(Duration::from_millis(1));
    assert_eq!(service.seen(), ["never 0", "1 is gone"]);
}
