//! Starts and stops the tasks of the links on this broker.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use highwater_broker::{Broker, TransferParticipant};
use highwater_kafka_client::Dialer;
use highwater_protocol_admin::links::BrokerLinkStatus;
use highwater_runtime::task::{LocalBoxFuture, Notify, timeout};
use highwater_runtime::{Gauge, Lock};
use highwater_types::{LeaderEpoch, Link, LinkId, MemoryKind, TopicIdPartition};

use crate::change_log::log_changes;
use crate::context::LinkContext;
use crate::{Sites, mirror, pull, push};

/// How long a shutdown waits for push links to get their acknowledgements and store their progress.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The links on one broker. Shared by all cores.
pub struct Links {
    pub(crate) broker: Arc<Broker>,
    pub(crate) dialer: Lock<Arc<dyn Dialer>>,
    pub(crate) memory: Gauge,
    pub(crate) sites: Arc<Sites>,
    running: Lock<BTreeMap<LinkId, Arc<LinkContext>>>,
    /// Notified when a link leaves `running`.
    ended: Notify,
    is_started: AtomicBool,
    is_draining: AtomicBool,
}

impl Links {
    /// Creates the service. No link runs before [`Links::start`].
    pub fn new(broker: &Arc<Broker>) -> Arc<Self> {
        let links = Arc::new(Self {
            broker: Arc::clone(broker),
            dialer: Lock::new(Arc::new(broker.runtime().net().clone())),
            memory: broker.limit_monitor().memory().gauge(MemoryKind::Links),
            sites: Sites::new(broker),
            running: Lock::default(),
            ended: Notify::default(),
            is_started: AtomicBool::new(false),
            is_draining: AtomicBool::new(false),
        });
        broker.set_transfer_participant(Arc::<Self>::downgrade(&links));
        links
    }

    /// Sets how links connect. Call it before [`Links::start`].
    pub fn set_dialer(&self, dialer: Arc<dyn Dialer>) {
        *self.dialer.lock() = dialer;
    }

    /// Runs the links on the calling core until the broker stops. Later calls do nothing.
    pub fn start(self: &Arc<Self>) {
        if !self.is_started.swap(true, Ordering::Relaxed) {
            self.broker
                .runtime()
                .spawn("links", Arc::clone(self).supervise());
        }
    }

    /// Stops the links before a shutdown. A push link stores its progress, so that the restart repeats
    /// no record.
    pub fn drain(&self) -> LocalBoxFuture<'_, ()> {
        Box::pin(async {
            self.is_draining.store(true, Ordering::Relaxed);
            self.running.lock().values().for_each(|link| link.stop());
            let ended = self.ended.wait_until(|| self.running.lock().is_empty());
            timeout(self.broker.runtime(), DRAIN_TIMEOUT, ended).await;
        })
    }

    /// The sites that push to this cluster.
    #[must_use]
    pub fn sites(&self) -> &Sites {
        &self.sites
    }

    /// The status of each link on this broker.
    pub fn statuses(&self) -> Vec<BrokerLinkStatus> {
        let running = Vec::from_iter(self.running.lock().values().cloned());
        running.iter().map(|link| link.report()).collect()
    }

    /// The records that the link `id` has sent again from this broker, and that may have arrived twice.
    #[must_use]
    pub fn possible_repeat_count(&self, id: LinkId) -> u64 {
        (self.context(id)).map_or(0, |link| link.status.possible_repeat_count())
    }

    /// The link `id`, if it runs on this broker.
    pub(crate) fn context(&self, id: LinkId) -> Option<Arc<LinkContext>> {
        self.running.lock().get(&id).cloned()
    }

    async fn supervise(self: Arc<Self>) {
        let metadata = self.broker.metadata();
        let mut known = metadata.state().links().clone();
        while !self.broker.is_stopping() {
            let event = metadata.next_event();
            let old = std::mem::replace(&mut known, metadata.state().links().clone());
            if metadata.is_controller() {
                log_changes(self.broker.runtime(), &old, &known);
            }
            self.reconcile();
            event.await;
        }
    }

    /// Starts the links that were added, and stops those that were removed.
    fn reconcile(self: &Arc<Self>) {
        let state = self.broker.metadata().state();
        let mut running = self.running.lock();
        // Read under the lock, so that `drain` stops whatever is started here.
        if self.is_draining.load(Ordering::Relaxed) {
            return;
        }
        for (id, context) in &*running {
            if state.links().get(*id).is_none() {
                context.stop();
            }
        }
        for link in state.links().iter() {
            running.entry(link.id).or_insert_with(|| self.spawn(link));
        }
    }

    fn spawn(self: &Arc<Self>, link: &Link) -> Arc<LinkContext> {
        let context = LinkContext::new(self, link);
        let (this, own) = (Arc::clone(self), Arc::clone(&context));
        let is_push = link.definition.is_push();
        self.broker.runtime().spawn("link", async move {
            if is_push {
                futures_util::future::join(push::run(&own), push::report::run(&this, &own)).await;
            } else {
                futures_util::future::join(pull::run(&own), mirror::run(&own)).await;
            }
            assert!(
                own.is_stopping(),
                "the tasks of link {} ended early",
                own.name
            );
            this.running.lock().remove(&own.id);
            this.ended.notify_all();
        });
        context
    }
}

impl TransferParticipant for Links {
    fn prepare_transfer(&self, partitions: &[(TopicIdPartition, LeaderEpoch)]) -> bool {
        let running = Vec::from_iter(self.running.lock().values().cloned());
        let mut is_ready = true;
        for context in running {
            is_ready &= push::prepare_transfer(&context, partitions);
        }
        is_ready
    }
}
