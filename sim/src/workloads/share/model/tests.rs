//! Scripts for the model.

use super::*;

fn at(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// A request that takes one second.
fn call(session: u64, sent: u64) -> Call {
    let time = at(sent)..at(sent + 1);
    Call {
        session,
        clock: time.clone(),
        time,
        load: Some(Load::default()),
        inherits_until: None,
    }
}

/// Session 1 has acquired offset 7. Its lock ends between 10 s and 11 s.
fn acquired() -> Model {
    let mut model = Model::new(at(10), 5, Duration::ZERO);
    assert!(model.acquire(&call(1, 0), 7, 1).is_empty());
    model
}

fn acknowledge(model: &mut Model, call: &Call, kind: AckType) -> Ack {
    let ack = model.send(call, 7, kind);
    model.succeed(call, ack);
    ack
}

#[test]
fn only_a_possible_owner_can_process_a_record() {
    let counts = [(1, 10), (1, 12), (2, 2)].map(|(session, sent)| {
        let mut model = acquired();
        acknowledge(&mut model, &call(session, sent), AckType::Accept);
        model.unprocessed_count(7, Duration::ZERO)
    });
    assert_eq!(counts, [None, Some(1), Some(1)]);
}

#[test]
fn a_record_is_acquired_again_only_after_its_renewed_lock() {
    let ownerships = [12, 15].map(|sent| {
        let mut model = acquired();
        acknowledge(&mut model, &call(1, 5), AckType::Renew);
        model.acquire(&call(2, sent), 7, 2);
        model.send(&call(1, sent + 1), 7, AckType::Accept).ownership
    });
    assert_eq!(ownerships, [Ownership::Revoked, Ownership::Impossible]);
}

#[test]
fn a_late_reset_takes_effect_once_and_only_from_its_offset_on() {
    let mut model = acquired();
    model.late_resets.push(Rewind {
        cause: Exemption::LateGroupRequest,
        from_offset: 5,
        skips_below: Some(5),
        done_by: None,
    });
    let is_decrease_allowed = |model: &mut Model, start, sent| {
        model.describe(7, call(0, sent).time);
        let conflict = model.describe(start, call(0, sent + 1).time).unwrap();
        model.explain(&conflict, start, at(sent + 2)).is_some()
    };
    assert!(!is_decrease_allowed(&mut model, 4, 1));
    assert!(is_decrease_allowed(&mut model, 5, 3));
    acknowledge(&mut model, &call(1, 6), AckType::Accept);
    assert!(!is_decrease_allowed(&mut model, 5, 8));
}
