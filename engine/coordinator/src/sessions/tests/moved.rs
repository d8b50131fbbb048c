//! The wills of clients that a drained or stopping broker has disconnected.

use super::*;

fn moved(expiry_s: u32, delay_s: u32) -> Harness {
    let mut harness = Harness::default();
    harness.connect(1, true, expiry_s, Some(delay_s));
    let saved = harness.save(1, 1, expiry_s, Some(ConnectionEnd::Moved { grace_s: 10 }));
    assert_eq!(saved, Some(SessionResponse::Saved));
    harness
}

#[test]
fn a_will_waits_for_its_delay_and_its_grace_period_across_a_restart() {
    for (expiry_s, delay_s, due_ms) in [
        (0, 0, 10_000),
        (0, 30, 10_000),
        (99, 5, 10_000),
        (99, 30, 30_000),
    ] {
        let mut harness = moved(expiry_s, delay_s);
        harness.restart();
        harness.pass(due_ms - 1);
        assert!(harness.published.is_empty());
        harness.pass(1);
        assert_eq!(harness.published, ["1 will1"]);
    }
}

#[test]
fn any_connection_in_the_grace_period_cancels_the_will_and_no_session_is_extended() {
    for (expiry_s, clean_start, is_present) in [
        (0, true, false),
        (0, false, false),
        (99, true, false),
        (99, false, true),
    ] {
        let mut harness = moved(expiry_s, 0);
        harness.pass(9_000);
        assert_eq!(harness.connect(2, clean_start, 0, None), Some(is_present));
        harness.pass(60_000);
        harness.restart();
        harness.pass(60_000);
        assert!(harness.published.is_empty());
    }
}
