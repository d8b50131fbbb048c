//! No resource leaks: a broker's resource usage grows with the number of clients and partitions,
//! never with time.
//!
//! The limits are several times what a healthy run needs. A leak per request or per tick exceeds
//! them within seconds.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_broker::Usage;
use highwater_log::Log;
use highwater_metadata::state::{OFFSETS_TOPIC, SESSIONS_TOPIC, TRANSACTIONS_TOPIC};
use highwater_types::MemoryKind;

use crate::cluster::{Node, SimBroker};
use crate::exec;
use crate::history::{Failure, RECOVERY_TIME};
use crate::plan::Plan;
use crate::run::Run;

/// The internal topics, and the kinds of memory of their coordinators.
const COORDINATOR_MEMORY: [(&str, MemoryKind); 4] = [
    (OFFSETS_TOPIC, MemoryKind::GroupMembers),
    (OFFSETS_TOPIC, MemoryKind::GroupOffsets),
    (SESSIONS_TOPIC, MemoryKind::MqttSessions),
    (TRANSACTIONS_TOPIC, MemoryKind::TransactionalIds),
];

/// The resource limits of a broker in one run.
#[derive(Clone, Debug)]
pub struct Limits {
    usage: Usage,
    /// Limit on file views (memory maps).
    views: usize,
    /// Limit on files and on open handles, excluding those of segments.
    files: usize,
    /// The peak segment count of each node. Files of deleted segments remain for a while.
    segments: BTreeMap<u8, usize>,
    /// Since when each node has used one of [`COORDINATOR_MEMORY`] without being a coordinator.
    unreleased: BTreeMap<(u8, MemoryKind), Duration>,
}

impl Limits {
    /// Computes the limits for the clients and topics of `plan`.
    pub fn of(plan: &Plan) -> Self {
        let setup = plan.setup();
        let clients = plan.client_counts().values().sum::<usize>() + setup.further_clients + 8;
        let own_partitions = setup.topics.iter().map(|it| it.partitions as usize);
        let partitions = plan.partitions().count() + own_partitions.sum::<usize>() + 20;
        // A delayed produce stays at its partition even after the producer has closed the
        // connection.
        let batches = setup.batches_in_flight * plan.partitions().count();
        Self {
            usage: Usage {
                connections: 8 * clients,
                requests: 8 * clients + 4 * batches,
                metadata_waiters: 20 + 2 * clients,
            },
            views: 20,
            files: 20 * partitions,
            segments: BTreeMap::new(),
            unreleased: BTreeMap::new(),
        }
    }

    /// Checks that a broker releases the memory of the coordinators that have moved away.
    ///
    /// # Errors
    /// It has not done so within [`RECOVERY_TIME`] without a fault.
    pub fn check_coordinators(
        &mut self,
        run: &Run,
        node: &Node,
        broker: &SimBroker,
    ) -> Result<(), Failure> {
        let state = broker.metadata().state();
        for (topic, kind) in COORDINATOR_MEMORY {
            let key = (node.number(), kind);
            let used = broker.limit_monitor().memory().used(kind);
            let mut partitions = state.topic(topic).into_iter().flat_map(|it| &it.partitions);
            if used == 0 || partitions.any(|it| it.leader == Some(broker.metadata().broker())) {
                self.unreleased.remove(&key);
                continue;
            }
            let since = *self.unreleased.entry(key).or_insert(exec::now());
            let disturbed = run.faults.last_active(&run.cluster, |_| true);
            if exec::now() > since.max(disturbed.unwrap_or_default()) + RECOVERY_TIME {
                return Err(Failure::safety(
                    "no resource leaks: an unloaded coordinator releases its memory",
                    format!(
                        "broker {} leads no partition of {topic}, but holds {used} bytes of {kind:?}",
                        node.number()
                    ),
                ));
            }
        }
        Ok(())
    }

    /// Compares the resource usage of `broker` on `node` with the limits.
    ///
    /// # Errors
    /// A limit is exceeded.
    pub fn check(&mut self, node: &Node, broker: &SimBroker) -> Result<(), Failure> {
        let (usage, disk) = (broker.usage(), node.disk().usage());
        let catalog = broker.catalog();
        let count = |log: &Log| log.segments().count();
        let segments: usize = catalog.partitions().map(|one| one.with_log(count)).sum();
        let most = self.segments.entry(node.number()).or_default();
        *most = segments.max(*most);
        let files = self.files + 4 * *most;
        let pairs = [
            ("connections", usage.connections, self.usage.connections),
            ("waiting requests", usage.requests, self.usage.requests),
            (
                "metadata waiters",
                usage.metadata_waiters,
                self.usage.metadata_waiters,
            ),
            ("open files", disk.open, files),
            ("file views", disk.views, self.views),
            ("files", disk.files, files),
        ];
        let over = pairs.iter().find(|(_, count, limit)| count > limit);
        over.map_or(Ok(()), |(what, count, limit)| {
            let property = "no resource leaks: usage is bounded by clients and partitions";
            let partition = format!("broker {}: {count} {what}, limit {limit}", node.number());
            Err(Failure::safety(property, partition))
        })
    }
}
