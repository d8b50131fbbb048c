//! Stored state: the quorum's log, metadata, and the records of the internal topics.

use bytes::{Bytes, BytesMut};
use highwater_coordinator::groups::{self, Committed, GroupValue, Key, SharePartitionValue};
use highwater_coordinator::machine::{Loader, Machine, Now, Record};
use highwater_coordinator::{sessions, transactions};
use highwater_frontend_mqtt::{RetainedMessage, fuzz as mqtt};
use highwater_record::FrameView;
use highwater_types::Position;

use crate::{Decoder, parts};

/// The decoders of this target.
pub const DECODERS: &[Decoder] = &[
    Decoder::new("raft-log", raft_log),
    Decoder::new("metadata-records", highwater_metadata::fuzz::records),
    // Loading a group compiles the regular expressions of its members.
    Decoder::new("group-records", group_records).with_mib(32),
    Decoder::new("transaction-records", transaction_records),
    Decoder::new("session-records", load::<sessions::SessionCoordinator>),
    Decoder::new("session-subscriptions", mqtt::subscriptions),
    Decoder::new("session-progress", mqtt::progress),
    Decoder::new("session-will", mqtt::will),
    Decoder::new("shared-group", mqtt::shared_group),
    Decoder::new("retained-record", retained_record),
];

fn raft_log(input: &[u8]) -> bool {
    parts(input)
        .split_last()
        .is_some_and(|(tail, payloads)| highwater_quorum::fuzz::raft_log(payloads, tail))
}

fn group_records(input: &[u8]) -> bool {
    let name = "a".into();
    for Record { key, value } in records(input) {
        if let Ok(decoded) = Key::decode(&key) {
            assert_eq!(decoded.encode(), key);
        }
        let Some(value) = value else { continue };
        if let Ok(group) = GroupValue::decode(&value) {
            assert_eq!(group.record(&name).value.as_ref(), Some(&value));
        }
        if let (Ok(key), Ok(share)) = (Key::decode(&key), SharePartitionValue::decode(&value)) {
            assert_eq!(share.record(&key).value.as_ref(), Some(&value));
        }
        if let Ok(offset) = Committed::decode(&value) {
            let again = offset
                .record(&name, &name, 0)
                .value
                .expect("not a tombstone");
            assert_eq!(Committed::decode(&again), Ok(offset));
        }
    }
    load::<groups::Coordinator>(input)
}

fn transaction_records(input: &[u8]) -> bool {
    let mut loader = transactions::Replay::default();
    records(input).all(|record| {
        let decoded = transactions::decode_record(&record);
        if let Ok((id, Some(metadata))) = &decoded {
            assert_eq!(transactions::decode_record(&metadata.record(id)), decoded);
        }
        loader.record(&record, None).is_ok()
    })
}

/// Loads a coordinator, as after a failover.
fn load<M: Machine<Config: Default>>(input: &[u8]) -> bool {
    let mut loader = M::Loader::default();
    let is_valid = records(input).all(|record| loader.record(&record, None).is_ok());
    if is_valid {
        loader
            .finish(
                M::Config::default(),
                Now {
                    mono_ms: 1_000,
                    wall_ms: 1 << 40,
                },
            )
            .next_deadline();
    }
    is_valid
}

fn records(input: &[u8]) -> impl Iterator<Item = Record> {
    crate::records(input)
        .into_iter()
        .map(|(key, value)| Record {
            key: Bytes::copy_from_slice(key),
            value: value.map(Bytes::copy_from_slice),
        })
}

fn retained_record(input: &[u8]) -> bool {
    let _ = RetainedMessage::decode(input, &mut BytesMut::new())
        .map(|it| it.message.user_properties().count());
    let Ok(Some(frame)) = FrameView::decode(input, Position(0)) else {
        return false;
    };
    // Both topics store frames in the value of a record.
    mqtt::retained_record(&frame) | mqtt::queued_record(&frame)
}
