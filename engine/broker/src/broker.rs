//! The broker: what every connection of every core shares.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use highwater_log::{DataDir, PageCacheTrust};
use highwater_metadata::Metadata;
use highwater_metadata::settings::BrokerSettings;
use highwater_partition::{Partition, TailBudget};
use highwater_protocol::message::MessageError;
use highwater_runtime::{Listener, NetError, Runtime};
use highwater_types::TopicId;

use crate::arriving::Arriving;
use crate::buffers::Buffers;
use crate::catalog::{Catalog, Place};
use crate::cluster::Cluster;
use crate::connection;
use crate::error_code::ResponseError;
use crate::groups::Groups;
use crate::postponed::Postponed;
use crate::scratch::ScratchPool;
use crate::seldom::Seldom;
use crate::session::SessionCache;
use crate::unsent::Unsent;

/// How long to wait before accepting again when descriptors ran out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// How many damage messages are remembered, so that each is logged once.
const TOLD_MAX: usize = 1_000;

/// One broker. Shared by all cores.
pub struct Broker<R: Runtime> {
    pub(crate) runtime: R,
    pub(crate) kv: Option<R::Kv>,
    pub(crate) data_dir: DataDir<R>,
    pub(crate) metadata: Metadata<R>,
    pub(crate) settings: Mutex<Arc<BrokerSettings>>,
    pub(crate) catalog: Mutex<Arc<Catalog<R>>>,
    pub(crate) sessions: Mutex<SessionCache>,
    pub(crate) groups: Groups<R>,
    pub(crate) cluster: Cluster<R>,
    pub(crate) advertised: (String, u16),
    pub(crate) tails: Arc<TailBudget>,
    pub(crate) scratch: ScratchPool,
    pub(crate) buffers: Buffers,
    pub(crate) unsent: Unsent,
    pub(crate) arriving: Arriving,
    pub(crate) connections: AtomicUsize,
    /// The log line about connections that are refused because too many are open.
    pub(crate) full: Seldom,
    /// The log line about connections that are closed because of what the client sent.
    pub(crate) rejected: Seldom,
    /// Batches that were refused for now.
    pub(crate) postponed: Postponed,
    pub(crate) disk_full: AtomicBool,
    /// So little disk space is free that no records are copied from leaders either.
    pub(crate) no_room: Arc<AtomicBool>,
    pub(crate) page_cache: Arc<PageCacheTrust>,
    /// Names of topics that were deleted in this run.
    pub(crate) deleted: Mutex<BTreeSet<Arc<str>>>,
    /// Damage messages that were logged.
    pub(crate) told: Mutex<BTreeSet<String>>,
    pub(crate) stopping: AtomicBool,
    /// Whether the sweeper is doing its duties: see [`Broker::end_sweep`].
    pub(crate) sweeping: AtomicBool,
}

impl<R: Runtime> Broker<R> {
    /// The world that the broker runs in: clock, disk, network and tasks.
    pub fn runtime(&self) -> &R {
        &self.runtime
    }

    /// The effective settings of this broker, at this moment.
    pub fn settings(&self) -> Arc<BrokerSettings> {
        Arc::clone(&self.settings.lock().expect("no panic holds this lock"))
    }

    /// The topics that this broker serves at this moment.
    pub fn catalog(&self) -> Arc<Catalog<R>> {
        Arc::clone(&self.catalog.lock().expect("no panic holds this lock"))
    }

    /// The cluster's metadata, as far as this broker has applied it.
    pub fn metadata(&self) -> &Metadata<R> {
        &self.metadata
    }

    /// This broker's number.
    pub(crate) fn node_id(&self) -> i32 {
        i32::try_from(self.settings().node_id).expect("a node id is a positive 32-bit number")
    }

    /// Whether the broker is stopping.
    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Acquire)
    }

    /// The host and port that clients are told to connect to.
    pub fn advertised(&self) -> (String, u16) {
        self.advertised.clone()
    }

    pub(crate) fn sessions(&self) -> MutexGuard<'_, SessionCache> {
        self.sessions.lock().expect("no panic holds this lock")
    }

    /// The live partition `index` of the topic called `name`.
    pub(crate) fn partition_by_name(
        &self,
        name: &str,
        index: i32,
    ) -> Result<Arc<Partition<R>>, ResponseError> {
        let catalog = self.catalog();
        let topic = catalog
            .named(name)
            .ok_or(ResponseError::UnknownTopicOrPartition)?;
        partition_of(&topic.partitions, index)
    }

    /// The live partition `index` of the topic with identity `id`.
    pub(crate) fn partition_by_id(
        &self,
        id: TopicId,
        index: i32,
    ) -> Result<Arc<Partition<R>>, ResponseError> {
        let catalog = self.catalog();
        let topic = catalog.with_id(id).ok_or(ResponseError::UnknownTopicId)?;
        partition_of(&topic.partitions, index)
    }

    /// Whether `topic` is an internal topic, in which the broker keeps its own records.
    pub(crate) fn is_internal(&self, topic: &str) -> bool {
        self.catalog()
            .named(topic)
            .is_some_and(|topic| topic.internal)
    }

    /// Whether so little space is left that nothing may be appended.
    pub(crate) fn disk_is_full(&self) -> bool {
        self.disk_full.load(Ordering::Relaxed)
    }

    /// Whether producers' batches are kept for readers at the tail.
    pub(crate) fn keeps_tails(&self) -> bool {
        self.tails.keeps_any()
    }

    /// Serves the connections of `listener` on this core until the broker stops. `runtime` must
    /// be this core's.
    pub async fn serve<L: Listener>(self: Arc<Self>, runtime: R, mut listener: L) {
        while !self.stopping.load(Ordering::Acquire) {
            match listener.accept().await {
                Ok((reader, writer, peer)) => {
                    let broker = Arc::clone(&self);
                    let max =
                        usize::try_from(self.settings().connections_max).unwrap_or(usize::MAX);
                    if self.connections.fetch_add(1, Ordering::AcqRel) >= max {
                        // Dropping both halves closes it; the client tries again later.
                        self.connections.fetch_sub(1, Ordering::AcqRel);
                        self.log_full(max);
                        continue;
                    }
                    runtime.spawn("connection", async move {
                        connection::serve(Arc::clone(&broker), reader, writer, peer).await;
                        broker.connections.fetch_sub(1, Ordering::AcqRel);
                    });
                }
                Err(NetError::Exhausted) => runtime.sleep(ACCEPT_PAUSE).await,
                Err(_) => return,
            }
        }
    }

    /// Clients connected at this moment.
    pub fn connection_count(&self) -> usize {
        self.connections.load(Ordering::Acquire)
    }

    /// Logs that a handler built an answer that cannot be encoded.
    pub(crate) fn log_bug(&self, error: &MessageError) {
        self.runtime
            .log(format_args!("bug, please report: {error}"));
    }

    /// Logs that stored bytes are damaged or cannot be read: once, however often clients read them.
    pub(crate) fn log_corrupt(&self, place: &str, error: &dyn std::error::Error) {
        let what = format!("{place}: {error}");
        let mut told = self.told.lock().expect("no panic holds this lock");
        if told.len() >= TOLD_MAX {
            told.clear();
        }
        if told.insert(what.clone()) {
            let way_out = match self.cluster.is_alone() {
                true => "Restore the file from a copy, or let readers go on behind it",
                false => "The segment is checked, and copied anew from another replica",
            };
            self.runtime.log(format_args!(
                "{what}; readers there get an error, other records are served. {way_out}; \
                 `highwater log verify` says more"
            ));
        }
    }
}

fn partition_of<R: Runtime>(
    partitions: &[Place<R>],
    index: i32,
) -> Result<Arc<Partition<R>>, ResponseError> {
    let slot = usize::try_from(index)
        .ok()
        .and_then(|index| partitions.get(index));
    match slot.ok_or(ResponseError::UnknownTopicOrPartition)? {
        Place::Here(partition) => Ok(Arc::clone(partition)),
        Place::Missing => Err(ResponseError::KafkaStorageError),
        Place::Elsewhere => Err(ResponseError::NotLeaderOrFollower),
    }
}
