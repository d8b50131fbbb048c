//! Applies [`crate::recovery`] when a single node starts after a crash, if one of MQTT's topics has
//! `durability=replicated`. A power loss then leaves each log as it was at a different time.
//!
//! This runs before anything is appended, and is durable before a client is served. After another
//! crash, the next startup repeats it.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use highwater_broker::Broker;
use highwater_broker::access::read_local;
use highwater_coordinator::machine::Record;
use highwater_metadata::settings::Durability;
use highwater_metadata::state::{RETAINED_TOPIC, SESSIONS_TOPIC};
use highwater_partition::Partition;
use highwater_record::{FrameView, StagedBatch};
use highwater_runtime::{error, interval};
use highwater_types::{Offset, TopicIdPartition};

use crate::recovery::{RetainedCheckpoints, batch_of, restore_session, truncate_session};

const READ_BYTES: u32 = 1 << 20;

type EndOf<'a> = &'a dyn Fn(TopicIdPartition) -> Offset;

/// Whether a crash of `broker` can lose committed records of MQTT.
pub(crate) fn applies_to(broker: &Broker) -> bool {
    broker.is_alone() && {
        let state = broker.metadata().state();
        let mapped = state.mapped_topics().into_iter().map(|(topic, _)| topic);
        let mut topics = mapped.chain(state.topic(SESSIONS_TOPIC));
        topics.any(|it| it.durability() == Durability::Replicated)
    }
}

/// Corrects the sessions and the checkpoints of the retained messages. Neither may be loaded yet.
pub(crate) async fn run(broker: &Broker) {
    let catalog = broker.catalog();
    let end_of = |key| {
        let replica = catalog.with_key(key);
        replica.map_or(Offset::MAX, |it| it.offsets().end)
    };
    for name in [SESSIONS_TOPIC, RETAINED_TOPIC] {
        let topic = catalog.named(name);
        for replica in topic.iter().flat_map(|it| it.online_partitions()) {
            let batches = match name {
                SESSIONS_TOPIC => session_corrections(broker, replica, &end_of).await,
                _ => retained_corrections(broker, replica, &end_of).await,
            };
            let now_ms = broker.runtime().wall_ms();
            let append =
                |mut it: Vec<_>| it.is_empty() || replica.append_all(&mut it, now_ms).is_ok();
            if !batches.is_some_and(append) {
                error!(
                    broker.runtime(),
                    "cannot read or write {} after the crash. If records were lost, MQTT may skip \
                     as many new ones; check the disk and its free space",
                    replica.name()
                );
            }
            replica.sync_now().await;
        }
    }
}

async fn session_corrections(
    broker: &Broker,
    replica: &Arc<Partition>,
    end_of: EndOf<'_>,
) -> Option<Vec<StagedBatch>> {
    // Without fsync, a session can be older than its messages, as in a backup.
    let correct = match broker.catalog().named(SESSIONS_TOPIC)?.settings.durability {
        Durability::Fsync => truncate_session,
        Durability::Replicated => restore_session,
    };
    let mut latest = BTreeMap::new();
    let mut visit = |frame: &FrameView<'_>| {
        let record = Record {
            key: Bytes::copy_from_slice(frame.key.unwrap_or_default()),
            value: frame.value.map(Bytes::copy_from_slice),
        };
        // The coordinator reports a record that cannot be decoded.
        match correct(&record, end_of) {
            Ok(Some(corrected)) => latest.insert(record.key, corrected),
            Ok(None) | Err(_) => latest.remove(&record.key),
        };
    };
    read_all(broker, replica, &mut visit).await?;
    if !latest.is_empty() {
        broker.runtime().mark("mqtt.sessions-corrected");
    }
    let now_ms = broker.runtime().wall_ms();
    Some(latest.values().map(|it| batch_of(it, now_ms)).collect())
}

async fn retained_corrections(
    broker: &Broker,
    replica: &Arc<Partition>,
    end_of: EndOf<'_>,
) -> Option<Vec<StagedBatch>> {
    let mut checkpoints = RetainedCheckpoints::default();
    read_all(broker, replica, &mut |frame| checkpoints.apply(frame)).await?;
    Some(checkpoints.truncations(end_of, broker.runtime().wall_ms()))
}

async fn read_all(
    broker: &Broker,
    replica: &Arc<Partition>,
    visit: &mut dyn FnMut(&FrameView<'_>),
) -> Option<()> {
    // Compaction could otherwise remove the tombstone of a record that was already visited.
    let _pause = replica.pause_cleaning();
    replica.sync_now().await;
    let mut from = replica.offsets().start;
    while from < replica.offsets().end {
        let records = read_local(broker, replica, from, READ_BYTES, interval::SLOW_TICK).await;
        let records = records.filter(|it| it.end() > from)?;
        records.frames().for_each(|frame| visit(&frame));
        from = records.end();
    }
    Some(())
}
