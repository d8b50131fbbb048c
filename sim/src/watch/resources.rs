//! No resource leaks: a broker's resource usage grows with the number of clients and partitions,
//! never with time.
//!
//! The limits are several times what a healthy run needs. A leak per request or per tick exceeds
//! them within seconds.

use std::collections::BTreeMap;

use highwater_broker::Usage;
use highwater_log::Log;

use crate::cluster::{Node, SimBroker};
use crate::history::Failure;
use crate::plan::Plan;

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
                metadata_waiters: 40,
            },
            views: 20,
            files: 20 * partitions,
            segments: BTreeMap::new(),
        }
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
            let place = format!("broker {}: {count} {what}, limit {limit}", node.number());
            Err(Failure::safety(property, place))
        })
    }
}
