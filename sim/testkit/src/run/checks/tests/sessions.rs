//! Which messages an MQTT subscriber has missed.

use super::*;
use crate::traffic::{Delivery, Session, Subscription};

const MISSED: &str = "missed: out-0 offset 1";
const UNCHECKED: &str = "unchecked: out-0 offset 1";

/// The subscriber is away for the second of three messages. `change` applies to both its sessions.
fn away(letters: &str, change: impl Fn(&mut Session)) -> Evidence {
    let mut evidence = written(
        &[0, 1, 2].map(|it| (&letters[it..=it], Some(it as i64))),
        letters,
    );
    for write in &mut evidence.traffic.writes {
        write.mode = Mode::Mqtt {
            name: "m/1".into(),
            qos: 1,
            retain: false,
        };
    }
    let start = Duration::from_millis(500);
    evidence.faults.push(fault(FaultKind::Disconnect, start));
    for second in [0, 2] {
        let at = origin(second).at;
        let content = evidence.traffic.writes[second as usize].records[0].content;
        let subscription = Subscription {
            filter: "m/+".to_owned(),
            qos: 1,
            no_local: false,
            at,
            is_unsubscribed: false,
        };
        let mut session = Session {
            origin: Origin {
                client: "c".into(),
                ..origin(second)
            },
            accepted: at,
            subscriptions: vec![subscription],
            received: vec![Delivery {
                content,
                dup: false,
                qos: 1,
                acknowledged: None,
                at,
            }],
            end: Some(at + start),
            is_interrupted: true,
            ..Session::default()
        };
        change(&mut session);
        evidence.traffic.sessions.insert(second, session);
    }
    evidence
}

fn missed(change: impl Fn(&mut Session)) -> String {
    summary(away("abc", change).findings())
}

fn session(evidence: &mut Evidence, id: u64) -> &mut Session {
    evidence.traffic.sessions.get_mut(&id).unwrap()
}

#[test]
fn messages_are_missed_unless_the_session_keeps_them() {
    assert_eq!(missed(|_| {}), MISSED);
    assert_eq!(missed(|it| it.is_persistent = true), MISSED);
    assert_eq!(missed(|it| it.is_resumed = true), "");
    assert_eq!(
        missed(|it| (it.is_resumed, it.subscriptions[0].qos) = (true, 0)),
        MISSED
    );
    assert_eq!(
        summary(away("aaa", |_| {}).findings()),
        "missed: among out-0 offsets 0-2"
    );
}

#[test]
fn unwanted_messages_are_not_missed() {
    assert_eq!(missed(|it| it.is_interrupted = false), "");
    assert_eq!(missed(|it| it.subscriptions[0].is_unsubscribed = true), "");
    let no_local = away("abc", |it| it.subscriptions[0].no_local = true);
    assert_eq!(
        found(no_local, |it| it.traffic.writes[1].origin.client =
            "c".into()),
        ""
    );
    assert_eq!(found(away("abc", |_| {}), |it| it.faults.clear()), "");
    let takeover = |it: &mut Evidence| {
        session(it, 0).end = Some(origin(1).at);
        session(it, 2).origin.at = origin(1).at;
    };
    assert_eq!(found(away("abc", |_| {}), takeover), "");
}

#[test]
fn a_client_that_does_not_subscribe_again_misses_messages_only_if_it_returns() {
    let case = || away("abc", |_| {});
    assert_eq!(
        found(case(), |it| session(it, 2).subscriptions.clear()),
        MISSED
    );
    assert_eq!(
        found(case(), |it| drop(it.traffic.sessions.remove(&2))),
        "unchecked: out-0 offsets 1-2"
    );
}

#[test]
fn an_expiry_in_skipped_time_is_no_error() {
    let evidence = away("abc", |it| it.is_persistent = true);
    assert_eq!(
        found(evidence, |it| it.faults[0].kind = FaultKind::Evict),
        UNCHECKED
    );
}

#[test]
fn a_shared_subscription_misses_what_no_member_got() {
    let case = || {
        away("abc", |it| {
            it.subscriptions[0].filter = "$share/g/m/+".into()
        })
    };
    assert_eq!(found(case(), |_| {}), MISSED);
    let other_member = |it: &mut Evidence| {
        session(it, 2).origin.client = "other".into();
        session(it, 2).received[0].content = it.traffic.writes[1].records[0].content;
    };
    assert_eq!(found(case(), other_member), "");
}
