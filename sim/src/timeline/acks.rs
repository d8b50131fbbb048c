//! The results of the clients' writes, and which acknowledged records were lost later.

use kafka_protocol::ResponseError;

use super::model::{Event, EventKind};
use super::recorder::{PartitionRecording, ReplicaRecording, Role};
use super::series::Micros;
use crate::history::TopicPartition;

const DUPLICATE_SEQUENCE_NUMBER: i16 = 46;

/// The response to the write of one batch.
pub struct ProduceResult {
    /// The client's name.
    pub client: String,
    /// The partition.
    pub place: TopicPartition,
    /// The broker that responded as the leader; `None` if it is unknown or may have forwarded.
    pub leader: Option<u8>,
    /// Whether the request had acks=all, and not acks=1.
    pub acks_all: bool,
    /// The error code.
    pub code: i16,
    /// The offset of the first record; negative if the response has none.
    pub base_offset: i64,
    /// The number of records.
    pub record_count: usize,
}

/// Decides whether acknowledged records of one partition survived.
pub(super) struct Survival<'a> {
    partition: &'a PartitionRecording,
    /// The leaders' logs just before they stopped leading or advanced their log start offset, as
    /// epoch, time and replica, in that order.
    leader_logs: Vec<(u32, Micros, &'a ReplicaRecording)>,
}

impl<'a> Survival<'a> {
    pub fn new(partition: &'a PartitionRecording, end: Micros) -> Self {
        let mut leader_logs = Vec::new();
        for replica in partition.replicas.values() {
            let starts = replica
                .offsets
                .transitions()
                .filter_map(|(at, before, after)| {
                    ((*before?)?.start != (*after)?.start).then_some(at)
                });
            let starts: Vec<Micros> = starts.collect();
            for (from, to, role) in replica.roles.intervals(end + 1) {
                let Some((Role::Leader, epoch)) = *role else {
                    continue;
                };
                let times = starts.iter().copied().chain([to]);
                let times = times.filter(|at| from < *at && *at <= to);
                leader_logs.extend(times.map(|at| (epoch, at - 1, replica)));
            }
        }
        leader_logs.sort_by_key(|(epoch, at, _)| (*epoch, *at));
        Self {
            partition,
            leader_logs,
        }
    }

    /// The event for `result`, which a client received at the time `at`.
    pub fn event(&self, at: Micros, result: &ProduceResult) -> Event {
        let ProduceResult { client, code, .. } = result;
        let (kind, acks) = if result.acks_all {
            (EventKind::AckAll, "acks=all")
        } else {
            (EventKind::AckLeader, "acks=1")
        };
        let by = result.leader.map(|broker| format!(" by broker {broker}"));
        let by = by.unwrap_or_default();
        let mut event = if ![0, DUPLICATE_SEQUENCE_NUMBER].contains(code) {
            let text = format!(
                "{client}: write ({acks}) rejected{by}: {}",
                error_name(*code)
            );
            Event::new(at, EventKind::ProduceError, text)
        } else if let Ok(first) = u64::try_from(result.base_offset) {
            let last = first + result.record_count.saturating_sub(1) as u64;
            let offsets = if first == last {
                format!("offset {first}")
            } else {
                format!("offsets {first} to {last}")
            };
            let is_lost = self.is_lost(last, result.leader, at) == Some(true);
            let fate = if is_lost { ", later lost" } else { "" };
            let text = format!("{client}: {offsets} acknowledged{by} ({acks}){fate}");
            Event {
                is_lost,
                ..Event::new(at, kind, text)
            }
        } else {
            Event::new(at, kind, format!("{client}: write acknowledged{by}"))
        };
        event.broker = result.leader;
        event
    }

    /// Whether the record at `offset` that `leader` acknowledged at the time `at` is missing from
    /// the newest leader's log that had not deleted that offset. `None` if that cannot be decided.
    ///
    /// An offset and a leader epoch identify a record (KIP-101).
    fn is_lost(&self, offset: u64, leader: Option<u8>, at: Micros) -> Option<bool> {
        let replicas = self.partition.replicas.iter();
        let mut epochs = replicas
            .filter(|(broker, _)| leader.is_none_or(|leader| leader == **broker))
            .filter_map(|(_, replica)| replica.epoch_of(offset, at));
        let epoch = epochs.next()?;
        if epochs.any(|other| other != epoch) {
            return None;
        }
        let (newest, at, replica) = self.leader_logs.iter().rfind(|(_, at, replica)| {
            let offsets = replica.last_offsets(*at);
            offsets.is_some_and(|offsets| offsets.start <= offset)
        })?;
        (*newest >= epoch).then(|| replica.epoch_of(offset, *at) != Some(epoch))
    }
}

/// Kafka's name of the error `code`, such as `NOT_LEADER_OR_FOLLOWER`.
fn error_name(code: i16) -> String {
    let Some(error) = ResponseError::try_from_code(code) else {
        return format!("error {code}");
    };
    let mut name = String::new();
    for letter in format!("{error:?}").chars() {
        if letter.is_ascii_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.push(letter.to_ascii_uppercase());
    }
    name
}
