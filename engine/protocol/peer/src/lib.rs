//! The peer protocol: Highwater's own protocol between the nodes of a cluster, with frames of bounded
//! size. Specified in `docs/format/peer.md`.
//!
//! This crate declares the requests of the core. A front end declares its own with [`message!`], and
//! adds their handlers to [`Handlers`].

// The tests install an allocator.
#![cfg_attr(not(test), forbid(unsafe_code))]

#[cfg(test)]
extern crate self as highwater_protocol_peer;

mod controller;
mod frame;
mod groups;
mod handlers;
mod hello;
mod partition;
mod rebalance;
mod remote;
mod replication;
mod request;
mod retained;
#[cfg(test)]
#[path = "../../testing.rs"]
mod testing;
#[cfg(test)]
mod tests;
mod upgrade;

pub use controller::{
    AllocateProducerIds, AlterIsr, AlterIsrErrorCode, ClearReaderLosses, CreateTopics, Discover,
    Discovered, Heartbeat, HeartbeatAck, Join, NewTopic, PrepareTransfer, ProbeDisk, Registration,
    ReportClockStep, ReportDisk, ReportLogEnds, ReportLost, ReportReaderLosses, ReportSealed,
    ReportUnreadable,
};
pub use frame::{
    EncodedFrame, Frame, FrameTooLarge, Notice, PEER_FRAME_BYTES_MAX, PEER_LEN_BYTES, Route,
    peer_frame_len,
};
pub use groups::{
    CopyGroupOffsets, CopyOutcome, CopyRound, CopyShareOffsets, CreateOffsetsTopic, GroupOffsets,
    GroupPartitions, ListCopiedOffsets, RemoveCopiedOffsets,
};
pub use handlers::{Caller, Handlers, Pending};
pub use hello::{HELLO_BYTES, Hello, PEER_VERSION, PEER_VERSION_OLDEST};
pub use highwater_codec::{BadReason, DecodeError, Field, Input, Output, encoded, tagged};
pub use partition::{
    Append, AppendAt, AppendForClients, AppendOnce, AppendOutcome, CommittedEnd, NextSequence,
    Read, ReadOutcome, SeekQuery, SeekResult, SeekTarget,
};
pub use rebalance::{
    BrokerPlan, CancelRebalance, DescribeLogSizes, DescribeRebalance, HasMqttClients, LogSizes,
    PartitionMove, PlanRebalance, RebalancePlan, RebalanceStatus, StartRebalance,
};
pub use remote::{
    BackupProgress, BackupStatus, CommitHold, CommitTier, CopyPartition, CopyStep, CreateBackup,
    Cut, DeleteBackup, DescribeBackup, HoldCommits, ListBackups, ReadProbe, RecordVerification,
    ReleaseCommits, TakeOverStore, VerifyBackup,
};
pub use replication::{
    Chunk, CompactedRecords, FetchCompactedRecords, FetchRecords, PartitionFetchResponse,
    ReplicaBudget, ReplicaFetch, ReportBudget, SegmentFetch,
};
pub use request::{AnyResponse, EncodedRequest, PeerRejection, Request, Response, ResponseBody};
pub use retained::{ListRetainedGaps, ReadSourceRetained, SourceRetained};
pub use upgrade::DescribeUpgrade;
