//! A snapshot of the cluster for the `cluster` commands: broker states and partitions.

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use highwater_client::kafka::{
    Brokers, Client, ClientError, Cluster, ConfigResource, Partition, Reassignment,
};

/// Kafka's BROKER_NOT_AVAILABLE error code.
const BROKER_NOT_AVAILABLE: i16 = 8;

/// How long the controller may take to fence a dead broker.
const FENCING_DELAY: Duration = Duration::from_secs(2);

/// A broker's state, as seen from the command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BrokerState {
    /// The broker serves clients and can lead partitions.
    Live,
    /// The broker serves clients, but leads only partitions that no other broker can lead.
    Drained,
    /// The broker sends heartbeats to the controller, but this command cannot connect to it. Its
    /// advertised address may not be reachable from this host.
    Unreachable,
    /// The broker sends no heartbeats to the controller, or has not caught up yet.
    Fenced,
}

impl BrokerState {
    pub(super) fn label(self) -> &'static str {
        match self {
            Self::Live => "live",
            Self::Drained => "drained",
            Self::Unreachable => "live, unreachable from here",
            Self::Fenced => "fenced",
        }
    }
}

/// A snapshot of the cluster's brokers and topics.
pub(super) struct View {
    pub brokers: Brokers,
    pub states: BTreeMap<i32, BrokerState>,
    pub topics: Cluster,
}

impl View {
    /// # Errors
    /// See [`ClientError`].
    pub(super) fn of(client: &mut Client) -> Result<Self, ClientError> {
        let mut brokers = client.brokers()?;
        let mut status = BTreeMap::new();
        for (id, broker) in &brokers.brokers {
            let is = if broker.is_fenced {
                BrokerState::Fenced
            } else {
                broker_state(client, *id)?
            };
            status.insert(*id, is);
        }
        if status.values().any(|is| *is == BrokerState::Unreachable) {
            // A broker that has just died will be fenced shortly.
            thread::sleep(FENCING_DELAY);
            brokers = client.brokers()?;
            for (id, is) in &mut status {
                let broker = brokers.brokers.get(id);
                if *is == BrokerState::Unreachable && broker.is_none_or(|broker| broker.is_fenced) {
                    *is = BrokerState::Fenced;
                }
            }
        }
        Ok(Self {
            brokers,
            states: status,
            topics: client.cluster()?,
        })
    }

    /// Every partition with its topic's name.
    pub(super) fn partitions(&self) -> impl Iterator<Item = (&str, &Partition)> {
        self.topics.topics.values().flat_map(|topic| {
            let partitions = topic.partitions.iter();
            partitions.map(|partition| (topic.name.as_str(), partition))
        })
    }

    /// Whether a broker other than `id` could lead `partition` now.
    pub(super) fn others_can_lead(&self, partition: &Partition, id: i32) -> bool {
        self.leader_candidates(partition, id).next().is_some()
    }

    /// The live, undrained ISR members of `partition` other than `id`.
    pub(super) fn leader_candidates(
        &self,
        partition: &Partition,
        id: i32,
    ) -> impl Iterator<Item = i32> {
        let others = partition
            .isr
            .iter()
            .copied()
            .filter(move |other| *other != id);
        others.filter(|other| self.states.get(other) == Some(&BrokerState::Live))
    }
}

/// The brokers that the running rebalance removes, and therefore drains.
pub(super) fn decommissioning(client: &mut Client) -> Result<Vec<i32>, ClientError> {
    let running = client
        .rebalance_status()?
        .filter(|it| it.phase.is_running());
    Ok(running
        .into_iter()
        .flat_map(|it| it.decommission)
        .map(|id| id.0.cast_signed())
        .collect())
}

/// Queries the state of broker `id`.
fn broker_state(client: &mut Client, id: i32) -> Result<BrokerState, ClientError> {
    let configs = match client.configs(ConfigResource::Broker(id)) {
        Err(ClientError::Connect { .. } | ClientError::TimedOut { .. }) => {
            return Ok(BrokerState::Unreachable);
        }
        // The broker has died since it was listed; the controller has just fenced it or soon will.
        Err(
            ClientError::Closed { .. }
            | ClientError::Broken { .. }
            | ClientError::Rejected {
                code: BROKER_NOT_AVAILABLE,
                ..
            },
        ) => return Ok(BrokerState::Fenced),
        configs => configs?,
    };
    let is_drained = |config: &highwater_client::kafka::Config| {
        config.name == "broker.drained" && config.value.as_deref() == Some("true")
    };
    Ok(if configs.iter().any(is_drained) {
        BrokerState::Drained
    } else {
        BrokerState::Live
    })
}

/// The replica count of `partition`, excluding replicas that the reassignment `way` is adding.
/// Brokers cap `min.insync.replicas` at this count.
pub(super) fn original_replica_count(partition: &Partition, way: Option<&Reassignment>) -> usize {
    let is_new = |id: &i32| way.is_some_and(|way| way.adding.contains(id));
    partition.replicas.iter().filter(|id| !is_new(id)).count()
}
