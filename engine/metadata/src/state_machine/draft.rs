//! The working copy of the metadata on which a command runs.

use highwater_types::{BrokerId, ClusterLevel, LeaderEpoch, TopicIdPartition};

use crate::leader_transfers::LeaderTransfers;
use crate::metadata::Applied;
use crate::state::{MetadataGrowth, MetadataRecord, MetadataState, ResponsiveBrokers};

/// A command's working copy of the state, and the records that the command has produced so far.
pub struct Draft<'a> {
    state: &'a mut MetadataState,
    responsive: &'a ResponsiveBrokers,
    records: Vec<MetadataRecord>,
    transfers: LeaderTransfers,
    growths: Vec<MetadataGrowth>,
}

/// What a command has added to its [`Draft`].
pub(super) struct DraftOutput {
    pub records: Applied,
    /// The cluster level after the records.
    pub level: ClusterLevel,
    /// The partitions that healthy leaders lose.
    pub transfers: LeaderTransfers,
    pub growths: Vec<MetadataGrowth>,
}

impl<'a> Draft<'a> {
    pub(super) fn new(state: &'a mut MetadataState, responsive: &'a ResponsiveBrokers) -> Self {
        Self {
            state,
            responsive,
            records: Vec::new(),
            transfers: LeaderTransfers::new(),
            growths: Vec::new(),
        }
    }

    /// The state with all added records applied.
    #[must_use]
    pub fn state(&self) -> &MetadataState {
        self.state
    }

    /// The brokers that are known to be alive.
    #[must_use]
    pub fn responsive(&self) -> &ResponsiveBrokers {
        self.responsive
    }

    /// Whether adding `record` would make the command wait for a leader.
    pub(crate) fn needs_transfer(&self, record: &MetadataRecord) -> bool {
        transfer_of(record, self.state)
            .is_some_and(|transfer| is_healthy(self.state, transfer.from))
    }

    /// Applies and adds a record that was derived from [`Draft::state`].
    ///
    /// # Panics
    /// If the record is inconsistent with the state, or violates one of its invariants.
    pub fn add(&mut self, record: MetadataRecord) {
        if let Some(transfer) = transfer_of(&record, self.state) {
            let partitions = self.transfers.entry(transfer.from).or_default();
            partitions.push((transfer.partition, transfer.next_leader_epoch));
        }
        self.growths.extend(self.state.memory_growth(&record));
        let fence_epoch = self.state.fence_epoch_after(&record);
        self.state
            .apply(&record)
            .expect("a command's records are consistent with the state they came from");
        self.state.check_record(&record);
        self.records.push(record);
        if let Some(record) = fence_epoch {
            self.add(record);
        }
    }

    /// Adds each of `records`, as [`Draft::add`] does.
    pub fn add_all(&mut self, records: Vec<MetadataRecord>) {
        for record in records {
            self.add(record);
        }
    }

    pub(super) fn finish(mut self) -> DraftOutput {
        self.transfers
            .retain(|leader, _| is_healthy(self.state, *leader));
        DraftOutput {
            records: self.records.into(),
            level: self.state.level(),
            transfers: self.transfers,
            growths: self.growths,
        }
    }
}

/// A partition that moves from one leader to another.
struct LeaderTransfer {
    from: BrokerId,
    partition: TopicIdPartition,
    next_leader_epoch: LeaderEpoch,
}

/// Whether `leader` can be asked to prepare a transfer. A failover does not wait for a failed broker.
fn is_healthy(state: &MetadataState, leader: BrokerId) -> bool {
    state.is_unfenced(leader) && state.disk_problem(leader).is_none()
}

/// The transfer in `record`, if it gives a partition that has a leader in `before` another one.
fn transfer_of(record: &MetadataRecord, before: &MetadataState) -> Option<LeaderTransfer> {
    let MetadataRecord::PartitionChanged {
        id,
        partition,
        state,
    } = record
    else {
        return None;
    };
    Some(LeaderTransfer {
        from: state.leader.and(deposed_by(record, before))?,
        partition: TopicIdPartition::new(*id, *partition),
        next_leader_epoch: state.leader_epoch,
    })
}

/// The broker that loses a partition leadership when `record` is applied to `before`.
pub(super) fn deposed_by(record: &MetadataRecord, before: &MetadataState) -> Option<BrokerId> {
    let MetadataRecord::PartitionChanged {
        id,
        partition,
        state,
    } = record
    else {
        return None;
    };
    let leader = before
        .partition_by_id(TopicIdPartition::new(*id, *partition))?
        .leader;
    leader.filter(|_| leader != state.leader)
}
