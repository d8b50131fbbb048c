//! Opens the metadata in a data directory: recovers it, or bootstraps a new cluster.

use std::sync::Arc;

use bytes::Bytes;
use highwater_quorum::{Quorum, StartMode, Transport, Truncation};
use highwater_runtime::{DiskError, Lock, Runtime};
use highwater_sasl::MockKey;
use highwater_types::{BrokerId, ClusterLevel, UnsupportedLevel};
use thiserror::Error;

use super::{Metadata, Shared};
use crate::changes::ChangeQueue;
use crate::codec;
use crate::settings::{
    Layers, SettingError, StaticSettings, broker_key, group_key, shown_configs, topic_key,
};
use crate::state::{Limits, MetadataRecord, MetadataState};
use crate::state_machine::MetadataStateMachine;

/// Options for the metadata store. [`Default`] gives the production values.
#[derive(Clone, Debug)]
pub struct MetadataOptions {
    /// The limits on partition counts.
    pub limits: Limits,
    /// The size of the quorum's Raft log, in bytes, that triggers a snapshot.
    pub raft_log_bytes_max: u64,
    /// Whether a node with an empty data directory waits to be added to an existing cluster instead
    /// of bootstrapping a new one.
    pub joins: bool,
    /// The highest cluster level that all initial nodes support, if there are several.
    pub common_level: Option<ClusterLevel>,
    /// The broker's monitor and memory account. Without them, memory is not limited.
    pub limit_monitor: Option<highwater_runtime::LimitMonitor>,
}

impl Default for MetadataOptions {
    fn default() -> Self {
        Self {
            limits: Limits::default(),
            raft_log_bytes_max: 4 << 20,
            joins: false,
            common_level: None,
            limit_monitor: None,
        }
    }
}

/// The result of metadata recovery at startup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovery {
    /// Whether the data directory had no metadata.
    pub fresh: bool,
    /// The torn tail that was truncated, if any.
    pub truncation: Option<Truncation>,
}

/// Why the metadata could not be opened.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum OpenError {
    /// A disk operation failed.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The quorum's directory is unusable.
    #[error(transparent)]
    Quorum(#[from] highwater_quorum::OpenError),
    /// This release does not support the cluster level.
    #[error(transparent)]
    Level(#[from] UnsupportedLevel),
    /// A stored setting is not valid in this version. Run the version that wrote it.
    #[error("{place} has a stored setting that this version rejects: {error}")]
    Setting {
        /// The topic, broker or cluster that has the setting.
        place: String,
        /// What is wrong with it.
        error: SettingError,
    },
}

impl Metadata {
    /// Recovers the metadata from the data directory. An empty directory bootstraps a single-node
    /// cluster.
    ///
    /// # Errors
    /// [`OpenError`], which names the file. The operator must act; nothing is lost.
    pub async fn open(
        runtime: Runtime,
        statics: StaticSettings,
        options: MetadataOptions,
    ) -> Result<(Self, Recovery), OpenError> {
        Self::open_with_transport(runtime, statics, options, Arc::new(NullTransport)).await
    }

    /// Like [`Metadata::open`], for a node that reaches its peers through `transport`.
    ///
    /// # Errors
    /// As [`Metadata::open`].
    pub async fn open_with_transport(
        runtime: Runtime,
        statics: StaticSettings,
        options: MetadataOptions,
        transport: Arc<dyn Transport>,
    ) -> Result<(Self, Recovery), OpenError> {
        let broker = BrokerId(Layers::of_statics(&statics).broker_settings().node_id);
        let changes = Arc::new(ChangeQueue::default());
        let supported = statics.supported_levels();
        let state_machine = Arc::new(MetadataStateMachine::new(
            broker,
            supported,
            Arc::clone(&changes),
            Some(runtime.clone()),
        ));
        let exists = Quorum::<MetadataStateMachine>::exists(&runtime)?;
        let start_mode = if exists {
            StartMode::Existing
        } else if options.joins {
            StartMode::Join
        } else {
            let id = Arc::from(cluster_id(&runtime));
            let level = statics
                .initial_level()
                .or(options.common_level)
                .unwrap_or(supported.max);
            StartMode::Bootstrap {
                snapshot: codec::encode_all(
                    level,
                    &[
                        MetadataRecord::Cluster { id },
                        MetadataRecord::LevelChanged { level },
                        new_mock_key(&runtime),
                    ],
                )
                .into(),
            }
        };
        let quorum_options = highwater_quorum::Options {
            raft_log_bytes_max: options.raft_log_bytes_max,
        };
        let machine = Arc::clone(&state_machine);
        let opened = Quorum::open(
            runtime.clone(),
            broker,
            start_mode,
            transport,
            machine,
            quorum_options,
        )
        .await;
        if let Some(unsupported) = state_machine.unsupported.get() {
            return Err(unsupported.into());
        }
        let (quorum, recovery) = opened?;
        check_stored_settings(&state_machine.state())?;
        // Recovered records are already in the state and must not be delivered as changes.
        let mut guard = changes.acquire().await;
        while guard.next_commit().is_some() {}
        drop(guard);
        let unlimited = || highwater_runtime::LimitMonitor::new(&runtime, Default::default());
        let monitor = options.limit_monitor.unwrap_or_else(unlimited);
        let shared = Shared {
            memory: super::memory::MetadataMemory::new(monitor),
            runtime,
            quorum,
            state_machine,
            statics,
            limits: options.limits,
            broker,
            changes,
            preparer: std::sync::OnceLock::new(),
            producer_ids: Lock::new(0..0),
        };
        let recovery = Recovery {
            fresh: !exists,
            truncation: recovery.truncation,
        };
        Ok((
            Self {
                shared: Arc::new(shared),
            },
            recovery,
        ))
    }

    /// Whether the data directory has metadata.
    ///
    /// # Errors
    /// [`DiskError`] if the directory cannot be read.
    pub fn exists(runtime: &Runtime) -> Result<bool, DiskError> {
        Quorum::<MetadataStateMachine>::exists(runtime)
    }
}

/// Returns the path and content of the quorum's Raft log for a new cluster with the metadata
/// `state`, whose only voter is `broker`. `state` must have a cluster id.
#[must_use]
pub fn bootstrap_raft_log(
    runtime: &Runtime,
    broker: BrokerId,
    state: &MetadataState,
) -> (String, Bytes) {
    assert!(state.has_cluster_id(), "a new cluster needs an id");
    let mut records = state.records();
    records.push(new_mock_key(runtime));
    highwater_quorum::bootstrap_raft_log(broker, codec::encode_all(state.level(), &records).into())
}

fn new_mock_key(runtime: &Runtime) -> MetadataRecord {
    let words = [(); 4].map(|()| runtime.draw("metadata.mock-key").to_le_bytes());
    let key = MockKey(words.concat().try_into().expect("4 words have 32 bytes"));
    MetadataRecord::MockKeyGenerated { key }
}

/// The transport of a node without peers: drops every message.
struct NullTransport;

impl Transport for NullTransport {
    fn send(&self, _to: BrokerId, _message: Bytes) {}
}

/// Generates a cluster id in Kafka's format, 22 URL-safe base64 characters. The first is
/// alphanumeric, because Kafka's tools parse a leading dash as an option.
fn cluster_id(runtime: &Runtime) -> String {
    const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let high = runtime.draw("metadata.cluster-id") ^ runtime.incarnation();
    let bits = (u128::from(high) << 64) | u128::from(runtime.draw("metadata.cluster-id"));
    (0..22)
        .map(|nth| (nth, (bits >> (6 * nth)) as usize & 63))
        .map(|(nth, digit)| char::from(ALPHABET[if nth == 0 { digit % 62 } else { digit }]))
        .collect()
}

/// Stored settings were checked when they were set, but perhaps by another version.
fn check_stored_settings(state: &MetadataState) -> Result<(), OpenError> {
    for topic in state.topics() {
        Layers::check_stored(&topic.configs, topic_key).map_err(|error| OpenError::Setting {
            place: format!("topic {:?}", topic.name),
            error,
        })?;
    }
    for (group, configs) in state.configured_groups() {
        Layers::check_stored(configs, group_key).map_err(|error| OpenError::Setting {
            place: format!("group {group:?}"),
            error,
        })?;
    }
    for (place, configs) in state.all_broker_configs() {
        Layers::check_stored(&shown_configs(configs), broker_key)
            .map_err(|error| OpenError::Setting { place, error })?;
    }
    Ok(())
}
