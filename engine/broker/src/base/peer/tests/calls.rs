//! Calls and notices between healthy nodes.

use std::time::Duration;

use bytes::Bytes;
use highwater_protocol_peer::{Discover, Notice, PeerRejection};
use highwater_types::BrokerId;

use super::super::{CloseReason, PeerError};
use super::world::{LONG, Pair, Scripted, TWO, TWO_AT, ask, response};

fn quorum(text: String) -> Notice {
    Notice::Quorum(Bytes::from(text))
}

#[test]
fn a_slow_response_does_not_block_others() {
    let pair = Pair::new(1);
    pair.one.block_on(async {
        let slow = pair.peers.call(TWO, ask("after 500", b"slow"), LONG);
        let fast = pair.peers.call(TWO, ask("echo", b"fast"), LONG);
        assert_eq!(fast.await, Ok(response(b"fast")));
        assert!(pair.one.mono() < Duration::from_millis(500));
        assert_eq!(slow.await, Ok(response(b"slow")));
    });
    assert_eq!(pair.service.seen(), ["after 500 4", "echo 4"]);
}

#[test]
fn ten_thousand_notices_and_calls_start_in_the_order_in_which_they_were_sent() {
    for seed in 0..3 {
        let pair = Pair::new(seed);
        pair.one.sim_net().set_faults(|faults| {
            faults.delay_us_max = 500;
            faults.slow_permille = 20;
            faults.short_read_permille = 100;
        });
        let mut sent = Vec::new();
        pair.one.block_on(async {
            let link = pair.peers.dial(TWO, LONG).await.expect("a link");
            let mut calls = Vec::new();
            for number in 0..10_000 {
                if number % 10 == 0 {
                    // No call is polled before the next notice is sent.
                    calls.push(link.call(ask(&format!("after {}", number % 70), b""), LONG));
                    sent.push(format!("after {} 0", number % 70));
                } else {
                    assert!(link.notify(quorum(number.to_string())));
                    sent.push(number.to_string());
                }
            }
            for call in calls {
                assert_eq!(call.await, Ok(response(b"")));
            }
        });
        assert_eq!(pair.service.seen(), sent, "seed {seed}");
    }
}

#[test]
fn the_first_notice_opens_the_connection() {
    let pair = Pair::new(1);
    pair.peers.notify(TWO, quorum("vote".to_owned()));
    pair.peers.notify(BrokerId(3), quorum("lost".to_owned()));
    pair.one.advance(Duration::from_millis(1));
    assert_eq!(pair.service.seen(), ["vote"]);
}

#[test]
fn large_messages_pass_and_oversized_ones_are_rejected_on_both_sides() {
    let pair = Pair::new(1);
    pair.one.block_on(async {
        let got = pair.peers.call(TWO, ask("bytes 9000000", b""), LONG).await;
        assert_eq!(got, Ok(Ok(vec![0; 9_000_000].into())));

        let got = pair
            .peers
            .call(TWO, ask("bytes 140000000", b""), LONG)
            .await;
        let is_refused = matches!(got, Ok(Err(PeerRejection::Impossible(_))));
        assert!(is_refused, "{got:?}");

        let call = Scripted {
            script: String::new(),
            body: vec![0; 140_000_000].into(),
        };
        let got = pair.peers.call(TWO, call, LONG).await;
        assert!(matches!(got, Err(PeerError::TooLarge(_))), "{got:?}");
    });
}

#[test]
fn a_node_with_an_unknown_id_is_called_by_address() {
    let pair = Pair::new(1);
    pair.one.block_on(async {
        let requested = pair.peers.call_at(TWO_AT, Discover {}, LONG);
        let rejected = Err(PeerRejection::Unsupported);
        assert_eq!(requested.await, Ok(rejected));
        pair.one.sleep(Duration::from_millis(1)).await;
    });
    assert_eq!(pair.service.seen(), ["1 sends request 1", "1 is gone"]);
}

#[test]
fn an_unsupported_request_leaves_the_connection_open_and_a_malformed_response_closes_it() {
    let pair = Pair::new(1);
    pair.one.block_on(async {
        let link = pair.peers.dial(TWO, LONG).await.expect("a link");
        let unsupported = link.call(Discover {}, LONG).await;
        assert_eq!(unsupported, Ok(Err(PeerRejection::Unsupported)));
        assert_eq!(link.call(ask("echo", b"x"), LONG).await, Ok(response(b"x")));
        let malformed = link.call(ask("malformed", b""), LONG).await;
        let error = malformed.expect_err("the body is too short");
        assert!(error.may_have_executed(), "{error}");
        assert_eq!(link.error(), Some(error));
    });
}

#[test]
fn a_timed_out_call_does_not_affect_others() {
    let pair = Pair::new(1);
    pair.one.block_on(async {
        let limit = Duration::from_millis(100);
        let late = pair.peers.call(TWO, ask("after 200", b"late"), limit).await;
        let late = late.expect_err("it was too slow");
        assert!(late.may_have_executed(), "{late}");
        let other = pair.peers.call(TWO, ask("after 300", b"other"), LONG);
        assert_eq!(other.await, Ok(response(b"other")));
    });
}

#[test]
fn in_flight_calls_to_an_unresponsive_node_are_limited() {
    let pair = Pair::new(1);
    let ask = || pair.peers.call(TWO, ask("never", b""), LONG);
    let open: Vec<_> = (0..4096).map(|_| ask()).collect();
    let busy = PeerError::Busy {
        address: TWO_AT.to_owned(),
    };
    assert_eq!(pair.one.block_on(ask()), Err(busy));
    drop(open);
    let late = pair.one.block_on(ask());
    assert!(matches!(late, Err(PeerError::TimedOut { .. })), "{late:?}");
}

#[test]
fn peers_and_links_are_send_and_sync() {
    fn shared<T: Send + Sync>(_: &T) {}
    let pair = Pair::new(1);
    shared(&pair.peers);
    shared(&pair.one.block_on(pair.peers.dial(TWO, LONG)));
}

#[test]
fn an_idle_connection_closes_and_the_next_call_reconnects() {
    let pair = Pair::new(1);
    let echo = || pair.peers.call(TWO, ask("echo", b"x"), LONG);
    assert_eq!(pair.one.block_on(echo()), Ok(response(b"x")));
    pair.one.advance(Duration::from_secs(50));
    assert_eq!(pair.service.seen(), ["echo 1"]);
    pair.one.advance(Duration::from_secs(30));
    assert_eq!(pair.service.seen(), ["1 is gone"]);
    assert_eq!(pair.one.block_on(echo()), Ok(response(b"x")));
}

#[test]
fn a_dedicated_connection_stays_open_until_it_is_dropped() {
    let pair = Pair::new(1);
    pair.one.block_on(async {
        let link = pair.peers.dial(TWO, LONG).await.expect("a link");
        pair.one.sleep(LONG).await;
        assert_eq!(link.error(), None);
        let open = link.call(ask("never", b""), LONG);
        drop(link);
        let broken = PeerError::Broken {
            address: TWO_AT.to_owned(),
            reason: CloseReason::Dropped,
        };
        assert_eq!(open.await, Err(broken));
        pair.one.sleep(Duration::from_millis(1)).await;
    });
    assert_eq!(
        pair.service.seen().last().map(String::as_str),
        Some("1 is gone")
    );
}

#[test]
fn a_large_response_does_not_time_out_while_it_keeps_arriving() {
    let pair = Pair::new(1);
    pair.one.sim_net().set_faults(|faults| {
        faults.delay_us_max = 10_000;
        faults.short_read_permille = 1_000;
    });
    static MUCH: [u8; 4 << 20] = [7; 4 << 20];
    let limit = Duration::from_millis(300);
    pair.one.block_on(async {
        let link = pair.peers.dial(TWO, LONG).await.expect("a link");
        let late = link.call(ask("echo", &MUCH), limit).await;
        late.expect_err("it takes longer");
        let got = link.call_bulk(ask("echo", &MUCH), limit, LONG).await;
        assert_eq!(got, Ok(response(&MUCH)));
        // A call times out after `limit` as usual if no part of the response arrives.
        let began = pair.one.mono();
        let none = link.call_bulk(ask("after 5000", b""), limit, LONG).await;
        none.expect_err("nothing came");
        assert!(pair.one.mono() < began + 3 * limit);
    });
}
