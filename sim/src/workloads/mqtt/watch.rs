//! Records the committed content of `mqtt.messages` from the brokers' disks. MQTT packets have no
//! offsets and retention deletes records, so the MQTT checkers cannot rely on the final logs.

pub mod faults;

use std::cell::RefCell;
use std::collections::BTreeMap;

use highwater_partition::Partition;
use highwater_record::StoredBatch;
use highwater_types::Offset;

use super::history::{LostRange, MqttHistory};
use crate::cluster::{Cursor, LogFiles, Node};
use crate::exec;
use crate::exemption::Exemption;
use crate::history::{MAPPED_TOPIC, MQTT_TOPIC, TopicPartition, topic_name};
use crate::run::Run;
use crate::run::store::batches;

/// The read position in each replica, with the broker incarnation that it belongs to.
#[derive(Default)]
pub struct Cursors(BTreeMap<(u8, TopicPartition), (u64, Cursor)>);

/// Brings [`MqttHistory::logs`] up to date with all running brokers.
pub fn observe(run: &Run) {
    let mut history = run.history.borrow_mut();
    let history = history.mqtt_mut();
    let mut cursors = run.state::<RefCell<Cursors>>().borrow_mut();
    let topics = [MQTT_TOPIC, MAPPED_TOPIC].map(|it| (it, topic_name(it)));
    // The lowest offset that a replica which is ahead of the recorded log still has.
    let mut resumes = BTreeMap::<TopicPartition, i64>::new();
    for (node, broker) in run.cluster.brokers() {
        let catalog = broker.catalog();
        let existing = topics
            .iter()
            .filter_map(|(index, name)| Some((*index, catalog.named(name)?)));
        for (topic, partition) in
            existing.flat_map(|(index, it)| it.online_partitions().map(move |it| (index, it)))
        {
            let topic_partition = TopicPartition {
                topic,
                partition: partition.key().partition as i32,
            };
            let offsets = partition.offsets();
            let log = history.logs.entry(topic_partition).or_default();
            let start = run.cluster.log_start_of(partition);
            if start > log.start_at(exec::now()) {
                log.starts.push((start, exec::now()));
            }
            if offsets.high_watermark.wire() <= log.end {
                continue;
            }
            let incarnation = node.disk().incarnation();
            let cursor = cursors
                .0
                .entry((node.number(), topic_partition))
                .or_default();
            let before = log.end;
            if cursor.0 != incarnation {
                // The broker may have rewritten its files after a restart.
                *cursor = (incarnation, Cursor::default());
            }
            read(
                run,
                node,
                (topic_partition, partition),
                &mut cursor.1,
                history,
            );
            if history.logs[&topic_partition].end == before {
                cursor.1 = Cursor::default();
                let resume = resumes.entry(topic_partition).or_insert(i64::MAX);
                *resume = start.min(*resume);
            }
        }
    }
    for (topic_partition, resume) in resumes {
        let log = history
            .logs
            .get_mut(&topic_partition)
            .expect("inserted above");
        if resume > log.end {
            let now = exec::now();
            let range = LostRange {
                cause: Exemption::DeletedUnobserved,
                offsets: log.end..resume,
                time: now..now,
                passed: now,
            };
            history.lost.insert((topic_partition, now), range);
            log.end = resume;
            run.marks.add("workload.mqtt-log-gap");
        }
    }
}

/// Brings [`MqttHistory::lost`] up to date with the permitted losses.
pub fn observe_cuts(run: &Run) {
    let mut history = run.history.borrow_mut();
    for partition in run.plan.partitions().filter(|it| it.topic == MQTT_TOPIC) {
        for cut in history.losses.of(partition) {
            if history.mqtt_mut().apply(partition, cut, exec::now()) {
                // The replicas may have truncated their files.
                let mut cursors = run.state::<RefCell<Cursors>>().borrow_mut();
                cursors.0.retain(|(_, other), _| *other != partition);
            }
        }
    }
}

/// Appends the records that `partition` has committed beyond the recorded log.
fn read(
    run: &Run,
    node: &Node,
    (topic_partition, partition): (TopicPartition, &Partition),
    cursor: &mut Cursor,
    history: &mut MqttHistory,
) {
    cursor.offset = history.logs[&topic_partition].end as u64;
    let files = LogFiles::of(node, partition);
    let to = partition.offsets().high_watermark.0;
    let (mut found, mut timestamps) = (Vec::new(), Vec::new());
    let mut take = |stored: &StoredBatch<'_>| {
        let frames = stored.frames().map_while(Result::ok);
        found.extend(frames.filter_map(|frame| {
            timestamps.push((frame.offset.wire(), frame.timestamp));
            Some((frame.offset.wire(), history.find(frame.key?, frame.value?)?))
        }));
    };
    if cursor.offset < partition.offsets().start.0 {
        let chunks = run
            .remote
            .borrow_mut()
            .tiered(run, partition.key(), Offset(cursor.offset));
        for stored in batches(partition.key(), &chunks) {
            if (stored.head.base_offset()..stored.head.end_offset())
                .contains(&Offset(cursor.offset))
            {
                take(&stored);
                *cursor = Cursor::at(stored.head.end_offset().0);
            }
        }
    }
    files.read_batches(cursor, to, |_, it| take(it));
    let log = history
        .logs
        .get_mut(&topic_partition)
        .expect("the caller added it");
    for (offset, message) in found.into_iter().filter(|(offset, _)| *offset >= log.end) {
        log.messages.push((offset, message));
        let message = &mut history.messages[message];
        if history.has_routing_changes && message.committed.is_none() {
            message.partition = topic_partition;
        }
        message.committed.get_or_insert((offset, exec::now()));
    }
    log.timestamps.extend(timestamps);
    log.end = cursor.offset as i64;
}
