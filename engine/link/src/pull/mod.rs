//! Copies the records of a pull link's partitions that this broker leads, with equal offsets.
//!
//! ```text
//!  router ---- source leaders ----> fetcher (one per source broker)
//!                                      | queues the batches of each partition
//!  store <---- new source epochs ------+
//!    | stored                          v
//!    +-----------------------------> appender ---> log <--- log_start
//! ```
//! The local log end is the position. Each partition has a [`cursor::Cursor`], which decides what is
//! requested, accepted and stored; the tasks only perform that. All of them run on one core.

mod appender;
mod comparisons;
mod cursor;
mod epochs;
mod fetch_session;
mod fetch_size;
mod fetcher;
mod last_record;
mod log_start;
mod lookups;
mod partition;
mod problems;
mod router;
mod suspects;
mod tombstones;

pub(crate) use lookups::check_versions;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use futures_util::future::join5;
use highwater_runtime::task::{LocalBoxFuture, Notify, select_biased};
use highwater_runtime::{Backoff, Runtime, interval};
use highwater_types::{ClusterLevel, LinkProgress, TopicIdPartition};

use self::appender::Appender;
use self::cursor::Tracking;
pub(crate) use self::epochs::copied_epoch;
use self::partition::PulledPartition;
pub(crate) use self::problems::MISSED_TOMBSTONES;
use self::router::Source;
use self::tombstones::Contact;
use crate::context::LinkContext;
use crate::status::note_throttling;

/// Runs until the link stops on this broker.
pub(crate) fn run(context: &Arc<LinkContext>) -> LocalBoxFuture<'_, ()> {
    Box::pin(async move {
        let pull = Rc::new(Pull {
            context: Arc::clone(context),
            partitions: RefCell::default(),
            source: Source::default(),
            appender: Appender::default(),
            held: Rc::default(),
            progress_changed: Notify::default(),
            fetchable: Notify::default(),
        });
        let tasks = join5(
            pull.follow_leadership(),
            router::run(&pull),
            pull.store_progress(),
            appender::run(&pull),
            log_start::run(&pull),
        );
        select_biased(context.stopping(), tasks).await;
    })
}

/// What the tasks share. No borrow is held across an await.
struct Pull {
    context: Arc<LinkContext>,
    partitions: RefCell<BTreeMap<TopicIdPartition, Rc<PulledPartition>>>,
    source: Source,
    appender: Appender,
    /// The bytes of all responses that are not appended yet.
    held: Rc<Cell<usize>>,
    /// Notified when a partition has progress to store.
    progress_changed: Notify,
    /// Notified when a fetcher may have something new to request.
    fetchable: Notify,
}

impl Pull {
    fn runtime(&self) -> &Runtime {
        self.context.runtime()
    }

    fn all_partitions(&self) -> Vec<Rc<PulledPartition>> {
        self.partitions.borrow().values().cloned().collect()
    }

    fn tracking(&self, partition: &PulledPartition) -> Tracking {
        let broker = &self.context.broker;
        if broker.level() < ClusterLevel::WHOLE_COPIES {
            return Tracking::default();
        }
        let catalog = broker.catalog();
        let settings = catalog
            .with_id(partition.key().topic)
            .map(|topic| &topic.settings);
        let compacted = settings.filter(|settings| settings.cleanup_policy.compact);
        Tracking {
            stores_backlog_end: true,
            compaction: compacted.map(|settings| Contact {
                now_ms: self.runtime().wall_ms(),
                retention_ms: settings.delete_retention_ms,
            }),
        }
    }

    /// Tracks which partitions this broker leads, and reports their status.
    async fn follow_leadership(&self) {
        loop {
            let (mut old, now) = (self.partitions.take(), self.runtime().mono());
            let (mut partitions, mut statuses) = (BTreeMap::new(), Vec::new());
            let mut is_changed = false;
            for led in self.context.led_partitions() {
                // Until then a client can still append to a topic that the link has adopted.
                if !led.replica.is_mirrored() {
                    continue;
                }
                let key = led.replica.key();
                let partition = match old.remove(&key) {
                    Some(partition) if partition.continues(&led) => partition,
                    replaced => {
                        replaced.inspect(|partition| partition.retire());
                        is_changed = true;
                        Rc::new(PulledPartition::new(led, self.runtime()))
                    }
                };
                statuses.push(partition.status(now));
                partitions.insert(key, partition);
            }
            old.values().for_each(|partition| partition.retire());
            self.partitions.replace(partitions);
            if (self.source.client.borrow().as_ref()).is_some_and(|client| client.is_throttled()) {
                note_throttling(&mut statuses, "consumer_byte_rate");
            }
            self.context.status.set_partitions(statuses);
            if is_changed || !old.is_empty() {
                self.source.request_metadata();
                self.progress_changed.notify_all();
            }
            self.runtime().sleep(interval::TICK).await;
        }
    }

    /// Stores the changed progress of all partitions, in one commit at a time.
    async fn store_progress(&self) {
        let mut backoff = Backoff::PEER;
        loop {
            let changed = self.progress_changed.notified();
            let mut unstored = Vec::new();
            for partition in self.partitions.borrow().values() {
                let progress = partition.state.borrow().cursor.unstored().cloned();
                unstored.extend(progress.map(|progress| (Rc::clone(partition), progress)));
            }
            if unstored.is_empty() {
                changed.await;
                continue;
            }
            let request = unstored.iter().map(|(partition, progress)| {
                let progress = LinkProgress::Pull(progress.clone());
                (partition.key(), partition.epoch, progress)
            });
            let stored = self.context.store_progress(request.collect()).await;
            let is_complete = stored.len() == unstored.len();
            for (partition, progress) in unstored {
                if stored.contains(&partition.key()) {
                    partition.state.borrow_mut().cursor.on_stored(&progress);
                }
            }
            self.appender.retry_now();
            self.fetchable.notify_all();
            if is_complete {
                backoff = Backoff::PEER;
            } else {
                self.runtime().mark("link.pull-progress-unstored");
                backoff.wait(self.runtime()).await;
            }
        }
    }
}
