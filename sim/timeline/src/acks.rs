//! Which acknowledged records were lost later.

use crate::event::{Event, EventKind};
use crate::recorder::{PartitionRecording, ReplicaRecording, Role};
use crate::series::Micros;

/// Decides whether acknowledged records of one partition survived.
pub(crate) struct Survival<'a> {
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

    /// Marks `event` of this partition if it acknowledges records that were lost.
    pub fn judge(&self, event: &mut Event) {
        if let (EventKind::AckAll | EventKind::AckLeader, [(_, offsets)]) =
            (event.kind, &event.records[..])
            && self.is_lost(offsets.end - 1, event.broker, event.at) == Some(true)
        {
            event.is_lost = true;
            event.text += "; the write is later lost";
        }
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
