//! The broker's object stores, for tiered records and backups (ADR 43).

mod check;
mod chunk_source;
mod location;
mod owner;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use highwater_metadata::settings::RemoteSettings;
use highwater_partition::OffsetError;
use highwater_protocol_peer::PeerRejection;
use highwater_record::Corrupt;
use highwater_remote::ClusterStore;
use highwater_runtime::metrics::{Counter, KeyedCounter};
use highwater_runtime::{Lock, LogLimiter, ObjectError, ObjectsConfig, error};
use highwater_types::{BrokerId, TopicIdPartition};

pub(crate) use self::check::PROBE_PREFIX;
pub(crate) use self::chunk_source::ChunkSource;
pub(crate) use self::owner::OWNER_CHECK_INTERVAL;
use crate::base::context::BrokerContext;

/// A failure counts as a current problem for this long. All activities but the cleanup retry sooner.
const PROBLEM_LIFETIME: Duration = Duration::from_secs(10);

/// Why an operation on the object store failed. Nothing is lost; retry once the cause is gone.
#[derive(Debug, thiserror::Error)]
pub enum RemoteError {
    /// There is no store.
    #[error("no object store is configured: set the broker setting remote.storage.url")]
    NotConfigured,
    /// A lost setting must not turn encryption off.
    #[error(
        "backup.encryption.key is not set, but {0} has encrypted backups. Set the key again. To turn \
         encryption off, move that directory away, or use another URL"
    )]
    KeyMissing(String),
    /// A cluster that was restored from an encrypted backup has not been given a key.
    #[error(
        "backup.encryption.key is not set, but backup.encryption.required is, as after the restore of \
         an encrypted backup. Set the key, or run `highwater config set backup.encryption.required=false`"
    )]
    KeyRequired,
    /// A request failed, or an object is missing or corrupt.
    #[error(transparent)]
    Store(#[from] ObjectError),
    /// The brokers have different stores.
    #[error(
        "broker {0} does not find what this broker writes to the object store: all brokers need \
             the same bucket or shared directory, and the same backup.encryption.key"
    )]
    NotShared(BrokerId),
    /// Another cluster with this id has a greater token in the store, or this one has moved.
    #[error(
        "this cluster's data directories were copied or moved, or another cluster with its id has used \
         the object store. This one uploads and deletes nothing. If it is the one to keep, make sure that \
         no other runs, and run `highwater backup take-over`"
    )]
    OtherOwner,
    /// The settings would take the store away from the tiered topic of this name.
    #[error(
        "topic {0} has its tiered records at the current remote.storage.url: stop its uploads and copy \
             the objects to the new location first, or turn off remote.storage.enable"
    )]
    InUse(Arc<str>),
    /// The settings would take the store away from a backup.
    #[error("backup {0} is using the current store and key: wait for it, or delete it")]
    BackupRunning(u64),
    /// The local replica cannot be read, or no longer leads.
    #[error(transparent)]
    Partition(#[from] OffsetError),
    /// The local replica has corrupt records.
    #[error("the local log is corrupt: {0}")]
    Corrupt(#[from] Corrupt),
    /// Another broker, or the metadata quorum, did not do its part.
    #[error(transparent)]
    Peer(#[from] PeerRejection),
}

impl From<RemoteError> for PeerRejection {
    fn from(error: RemoteError) -> Self {
        match error {
            RemoteError::Peer(rejection) => rejection,
            other => Self::impossible(other),
        }
    }
}

/// What a broker does with the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Activity {
    /// Checks the settings.
    Check,
    /// Uploads and expires tiered records.
    Upload,
    /// Reads tiered records.
    Read,
    /// Takes a backup.
    Backup,
    /// Deletes unreferenced objects.
    Cleanup,
    /// Deletes unreferenced objects of standalone backups.
    BackupCleanup,
    /// Verifies a backup on schedule.
    Verification,
    /// Finds that another cluster owns the store.
    Ownership,
}

impl Activity {
    /// All variants.
    pub const ALL: [Self; 8] = [
        Self::Check,
        Self::Upload,
        Self::Read,
        Self::Backup,
        Self::Cleanup,
        Self::BackupCleanup,
        Self::Verification,
        Self::Ownership,
    ];

    /// The name in metrics and log lines.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Check => "check",
            Self::Upload => "upload",
            Self::Read => "read",
            Self::Backup => "backup",
            Self::Cleanup => "cleanup",
            Self::BackupCleanup => "backup_cleanup",
            Self::Verification => "verification",
            Self::Ownership => "ownership",
        }
    }
}

/// Counters for metrics, since the start of the broker.
#[derive(Debug, Default)]
pub struct RemoteCounters {
    /// The length of the chunks written, for tiers and backups.
    pub uploaded_bytes: Counter,
    /// The length of the blocks and key indexes read.
    pub downloaded_bytes: Counter,
    /// The objects deleted.
    pub deleted_objects: Counter,
    /// A gauge: about how many bytes are due for upload in the partitions that this broker leads.
    pub upload_lag_bytes: Counter,
    /// The failed attempts.
    pub errors: KeyedCounter<Activity>,
}

/// One of a broker's two stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StoreRole {
    /// Has the tiers, and the backups that refer to them.
    Tier,
    /// Has standalone backups.
    Standalone,
}

impl StoreRole {
    pub(crate) const ALL: [Self; 2] = [Self::Tier, Self::Standalone];

    pub(crate) fn config(self, settings: &RemoteSettings) -> Option<&ObjectsConfig> {
        match self {
            Self::Tier => settings.store.as_ref(),
            Self::Standalone => settings.standalone.as_ref(),
        }
    }
}

/// The client of one store, until its settings change.
struct Client {
    config: ObjectsConfig,
    store: ClusterStore,
    /// The other brokers that took part in the last successful check.
    checked_with: Option<Vec<BrokerId>>,
    /// When the last check of the owner began, if it succeeded.
    owned_at: Option<Duration>,
}

/// Opens the stores of the current settings on first use, and keeps track of their failures.
pub struct RemoteStore {
    ctx: Arc<BrokerContext>,
    /// By [`StoreRole`].
    clients: Lock<[Option<Client>; 2]>,
    location: Lock<location::Location>,
    problems: Lock<BTreeMap<Activity, Problem>>,
    /// For metrics.
    pub counters: RemoteCounters,
}

#[derive(Default)]
struct Problem {
    message: String,
    at: Duration,
    log: LogLimiter,
}

impl RemoteStore {
    pub(crate) fn new(ctx: &Arc<BrokerContext>) -> Arc<Self> {
        Arc::new(Self {
            ctx: Arc::clone(ctx),
            clients: Lock::default(),
            location: Lock::default(),
            problems: Lock::default(),
            counters: RemoteCounters::default(),
        })
    }

    /// The last failure of each activity that has failed in the last seconds.
    pub fn problems(&self) -> Vec<(Activity, String)> {
        let (problems, now) = (self.problems.lock(), self.ctx.runtime.mono());
        let current = problems.iter().filter(|(activity, problem)| {
            matches!(activity, Activity::Cleanup | Activity::BackupCleanup)
                || now < problem.at + PROBLEM_LIFETIME
        });
        current
            .map(|(activity, problem)| (*activity, problem.message.clone()))
            .collect()
    }

    /// The store for new backups.
    pub(crate) fn backup_role(&self) -> StoreRole {
        match self.ctx.settings().remote.standalone {
            Some(_) => StoreRole::Standalone,
            None => StoreRole::Tier,
        }
    }

    /// A store, for reads. Writers use [`RemoteStore::writable`].
    pub(crate) fn open(&self, role: StoreRole) -> Result<ClusterStore, RemoteError> {
        let settings = self.ctx.settings();
        let config = role
            .config(&settings.remote)
            .ok_or(RemoteError::NotConfigured)?;
        if let Some(client) = &self.clients.lock()[role as usize]
            && client.config == *config
        {
            return Ok(client.store.clone());
        }
        let store = self.open_with(config)?;
        self.clients.lock()[role as usize] = Some(Client {
            config: config.clone(),
            store: store.clone(),
            checked_with: None,
            owned_at: None,
        });
        Ok(store)
    }

    /// Opens the store for new backups.
    pub(crate) fn open_backups(&self) -> Result<ClusterStore, RemoteError> {
        self.open(self.backup_role())
    }

    /// Returns `None` if the settings have changed since `store` was opened.
    fn with_client<T>(
        &self,
        store: &ClusterStore,
        access: impl FnOnce(&mut Client) -> T,
    ) -> Option<T> {
        let mut clients = self.clients.lock();
        clients
            .iter_mut()
            .flatten()
            .find(|client| client.store.is_same_client(store))
            .map(access)
    }

    fn open_with(&self, config: &ObjectsConfig) -> Result<ClusterStore, RemoteError> {
        let state = self.ctx.metadata.state();
        if !state.has_cluster_id() {
            return Err(PeerRejection::unavailable("the node is starting").into());
        }
        Ok(ClusterStore::open(
            &self.ctx.runtime,
            config,
            state.cluster_id(),
        )?)
    }

    /// Ends the problem of `ended`, unless it was reported at or after `since`.
    pub(crate) fn end_problem(&self, ended: Activity, since: Duration) {
        self.problems
            .lock()
            .retain(|activity, problem| *activity != ended || problem.at >= since);
    }

    /// Counts and logs a failure.
    pub(crate) fn report(&self, activity: Activity, error: impl Display) {
        self.record(activity, "", &error);
    }

    /// Like [`RemoteStore::report`]. Only the log names the partition, because problems are public.
    pub(crate) fn report_for(
        &self,
        activity: Activity,
        key: TopicIdPartition,
        error: impl Display,
    ) {
        self.record(
            activity,
            &format!(" of {}", self.ctx.metadata.state().partition_name(key)),
            &error,
        );
    }

    fn record(&self, activity: Activity, subject: &str, error: &dyn Display) {
        let runtime = &self.ctx.runtime;
        self.counters.errors.increment(activity);
        let mut problems = self.problems.lock();
        let problem = problems.entry(activity).or_default();
        (problem.message, problem.at) = (error.to_string(), runtime.mono());
        if problem.log.allows(problem.at) {
            error!(
                runtime,
                "object store: {}{subject} failed, and will be retried: {error}",
                activity.name()
            );
        }
    }
}
