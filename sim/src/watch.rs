//! Checks the brokers of a cluster while they run: what must hold at every moment.
//!
//! Each property has its own file, draws no randomness and changes nothing. A broken property ends
//! the run soon after.

mod canon;
mod commits;
mod counted;
mod epochs;
mod isr;
mod leaders;
mod log;
mod offsets;
mod resources;
mod unclean;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use highwater_metadata::{MetadataState, PartitionState};
use highwater_partition::{Partition, Status};
use highwater_types::{BrokerId, LeaderEpoch, TopicId};

use crate::exec;
use crate::history::{Failure, Place};
use crate::node::Node;
use crate::runtime::SimRuntime;
use crate::workload::{Phase, Workload};

pub use log::{Batch, Cursor, read_batches};

/// The time between two checks.
const INTERVAL: Duration = Duration::from_millis(40);

/// One in this many checks counts the resources of brokers: that takes longest, and a leak grows
/// slowly.
const COUNTED_IN: u64 = 10;

/// One replica at one moment.
pub struct Replica<'a> {
    /// Its machine.
    pub node: &'a Node,
    /// The partition in the broker's memory.
    pub partition: &'a Partition<SimRuntime>,
    /// The partition, by identity.
    pub key: (TopicId, u32),
    /// The partition in the plan, if it is there.
    pub place: Option<Place>,
    /// The newest leader epoch that it knows.
    pub epoch: LeaderEpoch,
    /// Its leadership, if it leads in that epoch.
    pub led: Option<Led>,
    /// Whether its disk works.
    pub is_online: bool,
    /// Its log start, log end and watermarks.
    pub stand: offsets::Stand,
    /// The offset up to which it says that its log is synced.
    pub synced: u64,
}

/// A leadership at one moment.
pub struct Led {
    /// The log end when it began.
    pub began_at: u64,
    /// The replicas without which the leader commits nothing.
    pub counts: Vec<BrokerId>,
}

impl std::fmt::Display for Replica<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (name, node) = (self.partition.name(), self.node.number());
        write!(f, "{name} on broker {node} in epoch {}", self.epoch)
    }
}

impl<'a> Replica<'a> {
    fn of(node: &'a Node, partition: &'a Partition<SimRuntime>) -> Self {
        let (name, offsets) = (partition.name(), partition.offsets());
        let epoch = partition.epoch();
        let (log, began_at) = partition.with_log(|log| {
            // The end of the previous epoch in the log's own list: what the leadership believes may
            // be wrong.
            let before = epoch.0.checked_sub(1).map(LeaderEpoch);
            let began_at = before.and_then(|before| log.end_offset_for(before));
            let stand = (log.start().0, log.end().0, log.synced().0);
            (stand, began_at.map_or(0, |end| end.end_offset.0))
        });
        let led = partition.with_leadership(|leadership| Led {
            began_at,
            counts: leadership.maximal().collect(),
        });
        Self {
            node,
            partition,
            key: partition.key(),
            place: Place::named(&name.topic, name.partition),
            epoch,
            led,
            is_online: partition.status() == Status::Online,
            stand: offsets::Stand {
                log_start: log.0,
                start: offsets.start.0,
                last_stable: offsets.last_stable.0,
                high_watermark: offsets.high_watermark.0,
                end: log.1,
            },
            synced: log.2,
        }
    }
}

/// Everything that is remembered from one check to the next.
struct Memory {
    looks: u64,
    limits: resources::Limits,
    commits: commits::Commits,
    leaders: leaders::Leaders,
    in_sync: isr::InSync,
    epochs: epochs::Epochs,
    canon: canon::Canon,
    /// The metadata of each partition that was added to the trace last.
    said: BTreeMap<Place, PartitionState>,
}

/// Checks until the run is over or a property is broken.
pub async fn run(workload: Rc<Workload>) {
    let mut memory = Memory {
        looks: 0,
        limits: resources::Limits::of(&workload.plan),
        commits: commits::Commits::default(),
        leaders: leaders::Leaders::default(),
        in_sync: isr::InSync::default(),
        epochs: epochs::Epochs::default(),
        canon: canon::Canon::default(),
        said: BTreeMap::new(),
    };
    while workload.phase.get() != Phase::Done {
        if let Err(failure) = memory.look(&workload) {
            workload.fail(failure);
            return;
        }
        exec::sleep(INTERVAL).await;
    }
}

impl Memory {
    fn look(&mut self, workload: &Workload) -> Result<(), Failure> {
        self.looks += 1;
        let Some(truth) = workload.world.truth() else {
            return Ok(());
        };
        self.epochs.said(&truth)?;
        unclean::look(workload, &truth)?;
        for (node, broker) in workload.world.brokers() {
            let now = canon::Applied {
                node: node.number(),
                start: node.disk().incarnation(),
                index: broker.metadata().applied(),
            };
            self.canon.look(now, || broker.metadata().state())?;
            if self.looks % COUNTED_IN == 0 {
                self.limits.check(node, &broker)?;
            }
            let catalog = broker.catalog();
            for partition in catalog.partitions() {
                let replica = Replica::of(node, partition);
                offsets::check(&replica)?;
                counted::check(&truth, &replica)?;
                self.epochs.look(&replica)?;
                if replica
                    .place
                    .is_some_and(|place| !is_judged(workload, place))
                {
                    // A fault may have taken records here: a loss is no bug.
                    self.commits.forget(replica.key);
                    self.epochs.forget(replica.key);
                    continue;
                }
                self.leaders.look(workload, &replica)?;
                let batches = self.commits.look(&replica)?;
                self.epochs.wrote(&replica, &batches)?;
                self.in_sync.look(&replica);
            }
        }
        self.tell_changes(workload, &truth);
        self.in_sync.check(workload, &truth, &self.commits)
    }

    /// Adds the leader, the in-sync and the eligible replicas of each partition to the trace
    /// whenever its metadata has changed.
    fn tell_changes(&mut self, workload: &Workload, truth: &MetadataState) {
        for place in workload.places() {
            let topic = truth.topic(&place.topic_name());
            let state = topic.and_then(|topic| topic.partitions.get(place.partition as usize));
            let Some(state) = state.filter(|state| self.said.get(&place) != Some(state)) else {
                continue;
            };
            let numbers = |ids: &[BrokerId]| ids.iter().map(|id| id.0).collect::<Vec<_>>();
            workload.tell(
                "metadata",
                format!(
                    "{place}: {:?} leads in epoch {}, in sync {:?}, eligible {:?}",
                    state.leader.map(|id| id.0),
                    state.leader_epoch,
                    numbers(&state.in_sync),
                    numbers(&state.eligible)
                ),
            );
            self.said.insert(place, state.clone());
        }
    }
}

/// Whether `place` must keep everything that it committed.
fn is_judged(workload: &Workload, place: Place) -> bool {
    usize::from(place.topic) < workload.plan.topics.len() && workload.is_durable(place)
}
