//! Reads and replaces the Raft log of a stopped node, to recover from the loss of a majority.

use bytes::Bytes;
use highwater_runtime::Disk;
use highwater_types::BrokerId;

use crate::entry::{Body, HardState, LogId, Snapshot};
use crate::error::OpenError;
use crate::members::Members;
use crate::raft_log::frame::FullState;
use crate::raft_log::{RaftLogWriter, recover};

/// The last entry of a Raft log, which may be uncommitted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftLogEnd {
    /// The term of the entry.
    pub term: u64,
    /// The index of the entry.
    pub index: u64,
    /// The voters as of the entry, ascending.
    pub voters: Vec<BrokerId>,
}

/// Makes the Raft log durable, as a startup does, and returns its end.
///
/// # Errors
/// [`OpenError`], which names the file. No entry is lost.
pub async fn sync_raft_log(disk: &Disk) -> Result<RaftLogEnd, OpenError> {
    let recovered = recover(disk)?.ok_or(OpenError::Missing)?;
    let log = recovered.log.clone();
    let mut writer = RaftLogWriter::new(disk.clone(), Some(recovered), 0);
    writer.rotate(&log).await?;
    let (mut last, mut members) = (log.base.log_id, log.base.members);
    for entry in log.entries {
        last = entry.log_id();
        if let Body::Change(change) = entry.body {
            members.apply(change);
        }
    }
    Ok(RaftLogEnd {
        term: last.term,
        index: last.index,
        voters: members.voters,
    })
}

/// Atomically replaces the Raft log with a committed snapshot of `state` at `end`. All members of
/// the new quorum must get the same arguments.
///
/// # Errors
/// [`OpenError`]. The node has either the old or the new log; retry.
pub async fn replace_raft_log(
    disk: &Disk,
    end: RaftLogEnd,
    learners: Vec<BrokerId>,
    state: Bytes,
) -> Result<(), OpenError> {
    let RaftLogEnd {
        term,
        index,
        voters,
    } = end;
    let members = Members { voters, learners };
    assert!(members.is_valid(), "invalid membership: {members:?}");
    let log = FullState {
        hard: HardState {
            term,
            vote: None,
            commit: index,
        },
        base: Snapshot {
            log_id: LogId { index, term },
            members,
            state,
        },
        entries: Vec::new(),
    };
    let mut writer = RaftLogWriter::new(disk.clone(), recover(disk)?, 0);
    Ok(writer.rotate(&log).await?)
}
