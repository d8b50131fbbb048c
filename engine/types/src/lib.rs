//! The engine's basic types: newtypes for all numbers that could be confused with each other.

#![forbid(unsafe_code)]

mod backup;
mod clock_history;
mod cluster_level;
mod compaction;
mod deletion_inputs;
mod disk_problem;
mod endpoint;
mod escape;
mod fair_usage;
mod fetch_result;
mod ids;
mod inventory;
mod isr_change;
mod knob;
mod link;
mod link_progress;
mod log_end;
mod memory_budget;
mod memory_kind;
mod mqtt_session;
mod offset;
mod plant;
mod principal;
mod producer_id;
mod reader_losses;
mod rebalance_phase;
mod remote_log;
mod replica;
mod sealed;
mod secret;
mod session_key;
mod share_state;
mod site;
pub mod strict_checks;
mod topic_id_partition;
mod transaction;
mod upgrade_status;
mod uptime;

// It has no code, but selects the features of the dependencies.
use highwater_features as _;

pub use backup::{
    BackupFailure, BackupState, BackupSummary, LogCopy, RunningBackup, Verification, VerifyCursor,
    VerifyStep,
};
pub use clock_history::{BrokerClock, CLOCK_TOLERANCE_MS, ClockHistory, ClockPeriod, ClockStep};
pub use cluster_level::{ClusterLevel, LEVELS, LevelRange, Release, UnsupportedLevel};
pub use compaction::{CleanOffsets, CompactionState};
pub use deletion_inputs::{DeletionInputs, majority_limit};
pub use disk_problem::DiskProblem;
pub use endpoint::Endpoint;
pub use escape::{escaped, is_padded};
pub use fair_usage::{FairUsage, LimitExceeded, Resource};
pub use fetch_result::{EpochEnd, FetchResult, ProducerPage};
pub use ids::{
    BrokerId, FenceEpoch, LeaderEpoch, ProducerEpoch, RoutingEpoch, SegmentNo, TopicId,
    TopicPartition,
};
pub use inventory::{CopyMethod, Coverage, Omission, StateKind};
pub use isr_change::IsrChange;
pub use knob::{Knob, KnobValue, override_knobs};
pub use link::{
    Link, LinkDefinition, LinkDirection, LinkId, LinkLogin, LinkOAuth, LinkSasl, LinkTls,
    NamePatterns, SCHEMAS_TOPIC,
};
pub use link_progress::{
    BatchDigest, EarlierPlacement, LinkProgress, PlacementRules, ProducerBatches, PullProgress,
    PullStop, PushProgress, SourceEpoch, StoredProgress,
};
pub use log_end::LogEndReport;
pub use memory_budget::{Growth, MemoryBudget, MemoryUse, StateLimits};
pub use memory_kind::{MemoryClass, MemoryKind};
pub use mqtt_session::{
    AcquireSession, ConnectionEnd, ConnectionId, OnlineClient, SaveSession, SessionInfo,
    SessionRequest, SessionResponse, SessionWill,
};
pub use offset::{Offset, Position};
#[cfg(debug_assertions)]
pub use plant::planted_bug;
pub use principal::Principal;
pub use producer_id::{OwnerTag, ProducerId};
pub use reader_losses::{LossTally, MissedOffsets, MqttLosses, ReaderLosses};
pub use rebalance_phase::RebalancePhase;
pub use remote_log::{Extent, ObjectKind, ObjectName, ObjectWriter, RemoteLog, StoreToken, Tier};
pub use replica::{ReplicaPosition, SegmentBoundary};
pub use sealed::{SealedReport, SealedSegment};
pub use secret::{HIDDEN, Secret, shown_secret_path};
pub use session_key::SessionKey;
pub use share_state::{
    DeliveryFailure, DeliveryState, ShareLoadId, ShareRange, ShareState, ShareStateRequest,
    ShareStateResponse,
};
pub use site::{Site, SiteKey, SiteReport};
pub use topic_id_partition::TopicIdPartition;
pub use transaction::{EndTransaction, ProducerIdAndEpoch, TransactionSequence};
pub use upgrade_status::{NodeRelease, UpgradeBlocker, UpgradeStatus};
pub use uptime::{UPTIME_INTERVAL_MS_MAX, Uptime, UptimePeriod};
