//! Creates `__audit_log` and writes the records to it, at least once unless the process dies.

use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use highwater_metadata::state::{AUDIT_TOPIC, NewTopic};
use highwater_record::{Flags, NewRecord};
use highwater_runtime::{Charge, Lock, Runtime, Table, warn};
use highwater_types::{MemoryKind, Principal, TopicId, TopicIdPartition};

use super::record::{Category, Record};
use crate::Broker;
use crate::service::access::{self, PartitionWriter, Receipt, Router};

/// The pause between two writes to a partition, and the size at which a write takes no more records.
const WRITE_INTERVAL: Duration = Duration::from_millis(100);
const WRITE_BYTES: usize = 1 << 20;

/// How long a shutdown waits for the queues.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

/// How long the creation waits for more brokers, and for another attempt.
const CREATE_PAUSE: Duration = Duration::from_secs(5);

/// The records that are not committed yet, by category.
pub(super) struct TopicQueues {
    queues: [Queue; Category::ALL.len()],
}

struct Queue {
    entries: Lock<VecDeque<Entry>>,
    bytes: Table,
}

struct Entry {
    time: i64,
    json: Box<[u8]>,
    _charge: Charge,
}

impl TopicQueues {
    pub fn new(broker: &Broker) -> Arc<Self> {
        Arc::new(Self {
            queues: Category::ALL.map(|_| Queue {
                entries: Lock::default(),
                bytes: Table::new(MemoryKind::Audit, broker.limit_monitor()),
            }),
        })
    }

    /// Queues `record`, or drops and reports it if `owner` has reached its share of the queue.
    pub fn push(&self, category: Category, owner: &Principal, record: &Record<'_>) {
        let queue = &self.queues[category as usize];
        let json = serde_json::to_string(record).expect("it has no maps");
        // JSON itself allows some control characters, and operators print these records.
        let json = highwater_types::escaped(&json, &[]).into_bytes();
        let len = size_of::<Entry>() + json.len();
        if let Ok(charge) = queue.bytes.try_charge(owner, len) {
            queue.entries.lock().push_back(Entry {
                time: record.time,
                json: json.into(),
                _charge: charge,
            });
        }
    }

    /// Starts one task for each partition, so that an unavailable one does not delay the others.
    pub fn start(self: &Arc<Self>, broker: &Arc<Broker>) {
        let (this, router) = (
            Arc::clone(self),
            Rc::new(Router::shared(Arc::clone(broker))),
        );
        broker.runtime().spawn("audit topic", async move {
            let Some(topic) = ensure_topic(router.broker()).await else {
                return;
            };
            for category in Category::ALL {
                let partition = TopicIdPartition::new(topic, category as u32);
                let task = Arc::clone(&this).write(Rc::clone(&router), partition);
                router.broker().runtime().spawn("audit writer", task);
            }
        });
    }

    /// Waits until the queues are empty, for at most [`FLUSH_TIMEOUT`].
    pub async fn flush(&self, runtime: &Runtime) {
        let deadline = runtime.mono() + FLUSH_TIMEOUT;
        let queued = || {
            self.queues
                .iter()
                .map(|queue| queue.entries.lock().len())
                .sum::<usize>()
        };
        while let count @ 1.. = queued() {
            if runtime.mono() >= deadline {
                warn!(
                    runtime,
                    "{count} audit records were not committed to {AUDIT_TOPIC} before the shutdown; \
                     they are in this log"
                );
                return;
            }
            runtime.sleep(WRITE_INTERVAL).await;
        }
    }

    async fn write(self: Arc<Self>, router: Rc<Router>, partition: TopicIdPartition) {
        let (broker, queue) = (router.broker(), &self.queues[partition.partition as usize]);
        let writer = PartitionWriter::new(&router, partition, Flags(0));
        while !broker.is_stopping() {
            // After a failed receipt all later ones fail too, and their records are sent again.
            for receipt in queue.send(&writer) {
                if receipt.await.is_err() {
                    break;
                }
                queue.entries.lock().pop_front();
            }
            broker.runtime().sleep(WRITE_INTERVAL).await;
        }
    }
}

impl Queue {
    /// Passes the oldest records to `writer`, and returns a receipt for each.
    fn send(&self, writer: &PartitionWriter) -> Vec<Receipt> {
        let (mut entries, mut receipts, mut len) = (self.entries.lock(), Vec::new(), 0);
        if entries.is_empty() {
            entries.shrink_to_fit();
        }
        for entry in entries.iter() {
            receipts.push(writer.push(|batch| {
                batch.push(&NewRecord {
                    timestamp: entry.time,
                    key: None,
                    value: Some(&entry.json),
                    headers: &[],
                });
            }));
            len += entry.json.len();
            if len >= WRITE_BYTES {
                break;
            }
        }
        receipts
    }
}

/// Returns the topic's id once it exists, or `None` if the broker stops first. The topic is
/// replicated like `__consumer_offsets`; the controller adds replicas when more brokers join.
async fn ensure_topic(broker: &Arc<Broker>) -> Option<TopicId> {
    let (runtime, settings) = (broker.runtime(), broker.settings());
    let replicas_max = settings.offsets_topic.replication as usize;
    let (mut next_attempt, mut is_first) = (runtime.mono() + CREATE_PAUSE, true);
    while !broker.is_stopping() {
        let state = broker.metadata().state();
        if let Some(topic) = state.topic(AUDIT_TOPIC) {
            return Some(topic.id);
        }
        let live = state.brokers().filter(|broker| !broker.fenced).count();
        drop(state);
        let has_enough = broker.is_alone() || live >= replicas_max;
        if is_first && has_enough || runtime.mono() >= next_attempt {
            let topic = NewTopic {
                partitions: Category::ALL.len() as i32,
                replication: i16::try_from(live.clamp(1, replicas_max)).unwrap_or(i16::MAX),
                ..NewTopic::named(AUDIT_TOPIC)
            };
            access::create_topics(broker, &[topic]).await;
            (next_attempt, is_first) = (runtime.mono() + CREATE_PAUSE, false);
        }
        runtime.sleep(WRITE_INTERVAL).await;
    }
    None
}
