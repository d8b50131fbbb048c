//! One record of each kind in `__mqtt_sessions`.

use highwater_golden::{assert_covers, check, line, variant_name};
use highwater_types::TopicId;

use super::*;

const PARTITION: TopicIdPartition = TopicIdPartition::new(TopicId([7; 16]), 3);

fn sample_session(is_connected: bool) -> Session {
    Session {
        owner: ConnectionId {
            node: BrokerId(1),
            incarnation: 2,
            number: 3,
        },
        epoch: 4,
        snapshot: 5,
        expiry_s: 6,
        is_resumed: is_connected,
        has_cancelled_will: !is_connected,
        disconnected_ms: (!is_connected).then_some(7),
        timer: (!is_connected).then_some((8, 0)),
        presence_address: is_connected.then(|| "h:1".into()),
        progress: "progress".into(),
        subscriptions: Subscriptions::default(),
    }
}

/// A state and all its keys.
fn sample() -> (SessionLoader, Vec<Key>) {
    use DisconnectReason::*;
    let (id, group) = (SessionKey::new("c".into(), "u"), SessionKey::internal("g"));
    let anonymous = SessionKey::new("c".into(), highwater_types::Principal::ANONYMOUS);
    let mut state = SessionLoader {
        checkpoint_ms: 9,
        ..SessionLoader::default()
    };
    state.sessions.insert(id.clone(), sample_session(true));
    state.sessions.insert(group.clone(), sample_session(false));
    state.subscriptions.entry(id.clone()).or_default().set(
        &id,
        &Arc::<str>::from("a/#"),
        Some(&Bytes::from("options")),
    );
    let will = Will {
        delay_s: 1,
        message: "will".into(),
        retained_end: highwater_types::Offset(2),
        can_be_superseded: true,
        grace_s: 3,
    };
    state.wills.stored.insert(anonymous.clone(), will);
    state.wills.rounds.insert(
        PARTITION,
        Round {
            keys: [id.clone()].into(),
            batch: "wills".into(),
        },
    );
    state.presence.round = Some((PARTITION, "events".into()));
    let reasons = [
        Disconnect,
        ConnectionLost,
        Rejected,
        BrokerLost,
        Closed(0x8e),
    ];
    assert_covers!(
        reasons,
        Disconnect,
        ConnectionLost,
        Rejected,
        BrokerLost,
        Closed(_)
    );
    for (number, reason) in (0..).zip(reasons.map(Some).into_iter().chain([None])) {
        let event = PresenceEvent {
            key: id.clone(),
            address: "h:1".into(),
            broker: BrokerId(1),
            time_ms: 2,
            reason,
        };
        state.presence.events.insert(number, event);
    }
    let mut keys = vec![
        Key::Session(id.clone()),
        Key::Session(group),
        Key::Subscription(id, "a/#".into()),
        Key::Will(anonymous),
        Key::Round(PARTITION),
        Key::Clock,
        Key::PresenceRound,
    ];
    keys.extend(
        state
            .presence
            .events
            .keys()
            .copied()
            .map(Key::PresenceEvent),
    );
    (state, keys)
}

fn encode(mut state: SessionLoader, keys: &[Key]) -> Vec<Record> {
    for (id, subscriptions) in state.subscriptions {
        state.sessions.get_mut(&id).unwrap().subscriptions = subscriptions;
    }
    let clock = CoordinatorClock::resume(state.checkpoint_ms, 0);
    let value = |key: &Key| key.value(&state.sessions, &state.wills, &state.presence, &clock);
    keys.iter()
        .map(|key| Record {
            key: key.encode(),
            value: value(key),
        })
        .collect()
}

#[test]
fn every_record_has_its_golden_bytes_and_is_loaded() {
    let (state, keys) = sample();
    assert_covers!(
        keys.clone(),
        Key::Session(_),
        Key::Subscription(..),
        Key::Will(_),
        Key::Round(_),
        Key::Clock,
        Key::PresenceEvent(_),
        Key::PresenceRound
    );
    let (records, mut loaded) = (encode(state, &keys), SessionLoader::default());
    records
        .iter()
        .for_each(|it| loaded.record(it, None).unwrap());
    assert_eq!(encode(loaded, &keys), records);
    let line = |(key, it): (&Key, &Record)| {
        line(line(variant_name(key), &it.key), it.value.as_ref().unwrap())
    };
    check("sessions", |_| {
        keys.iter().zip(&records).map(line).collect()
    });
}
