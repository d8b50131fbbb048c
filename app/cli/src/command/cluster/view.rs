//! A snapshot of the cluster for the `cluster` commands: broker states and unhealthy partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::thread;
use std::time::Duration;

use highwater_client::kafka::{
    Brokers, Client, ClientError, Cluster, ConfigResource, Partition, Reassignment,
};
use highwater_metadata::state::LeaderlessPartitions;
use highwater_server::health::PartitionFacts;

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
    /// The node ids in the brokers' `cluster.nodes` settings.
    pub listed: BTreeSet<i32>,
    pub topics: Cluster,
}

impl View {
    /// # Errors
    /// See [`ClientError`].
    pub(super) fn of(client: &mut Client) -> Result<Self, ClientError> {
        let mut brokers = client.brokers()?;
        let (mut status, mut listed) = (BTreeMap::new(), BTreeSet::new());
        for (id, broker) in &brokers.brokers {
            let is = if broker.is_fenced {
                BrokerState::Fenced
            } else {
                broker_state(client, *id, &mut listed)?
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
            listed,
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

/// Queries the state of broker `id`, and adds the ids in its `cluster.nodes` to `listed`.
fn broker_state(
    client: &mut Client,
    id: i32,
    listed: &mut BTreeSet<i32>,
) -> Result<BrokerState, ClientError> {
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
    let nodes = configs.iter().find(|config| config.name == "cluster.nodes");
    let nodes = nodes.and_then(|config| config.value.as_deref());
    let numbers = nodes.unwrap_or_default().split(',');
    listed.extend(numbers.filter_map(|node| node.trim().split_once('@')?.0.parse::<i32>().ok()));
    let is_drained = |config: &highwater_client::kafka::Config| {
        config.name == "broker.drained" && config.value.as_deref() == Some("true")
    };
    Ok(if configs.iter().any(is_drained) {
        BrokerState::Drained
    } else {
        BrokerState::Live
    })
}

/// Unhealthy partitions, each as `topic-partition`.
#[derive(Default)]
pub(super) struct PartitionHealth {
    /// Partitions without a leader; they cannot be written or read.
    pub leaderless: Vec<String>,
    /// The brokers for which those partitions wait.
    pub awaited: LeaderlessPartitions,
    /// Partitions whose ISR is too small, not counting replicas that a reassignment adds.
    pub under_replicated: Vec<String>,
    /// Partitions under `min.insync.replicas`; they reject `acks=all` writes.
    pub under_min: Vec<String>,
    /// Partitions being reassigned; not a problem in itself.
    pub reassigning: Vec<String>,
}

impl PartitionHealth {
    /// # Errors
    /// See [`ClientError`].
    pub(super) fn of(client: &mut Client, view: &View) -> Result<Self, ClientError> {
        let moves = client.reassignments()?;
        let moving = moves
            .keys()
            .map(|(topic, index)| format!("{topic}-{index}"));
        let mut trouble = Self {
            reassigning: moving.collect(),
            ..Self::default()
        };
        // `min.insync.replicas` by topic; fetched only for topics with under-replicated partitions.
        let mut mins: BTreeMap<&str, usize> = BTreeMap::new();
        let mut gone = BTreeSet::new();
        // A new controller takes a moment to elect leaders for the partitions of a fenced broker.
        // Until then they count as leaderless here.
        let lives = |id: &&i32| view.states.get(*id) != Some(&BrokerState::Fenced);
        for (topic, partition) in view.partitions() {
            let name = format!("{topic}-{}", partition.index);
            let way = moves.get(&(topic.to_owned(), partition.index));
            let mut facts = PartitionFacts {
                has_leader: partition.leader >= 0 && lives(&&partition.leader),
                isr_count: partition.isr.iter().filter(lives).count(),
                replica_count: original_replica_count(partition, way),
                min_isr: 1,
            };
            if facts.is_offline() {
                trouble.leaderless.push(name.clone());
            }
            if !facts.is_under_replicated() || gone.contains(topic) {
                continue;
            }
            trouble.under_replicated.push(name.clone());
            facts.min_isr = match mins.get(topic) {
                Some(min) => *min,
                None => match min_in_sync(client, topic) {
                    Err(error) if error.is_denied() => return Err(error),
                    // The topic has been deleted in the meantime.
                    Err(ClientError::Rejected { .. }) => {
                        gone.insert(topic);
                        continue;
                    }
                    min => *mins.entry(topic).or_insert(min?),
                },
            };
            if facts.is_under_min_isr() {
                trouble.under_min.push(name);
            }
        }
        if !trouble.leaderless.is_empty() {
            trouble.awaited = client.leaderless_partitions()?;
        }
        Ok(trouble)
    }

    /// Whether every partition has a leader and a full ISR.
    pub(super) fn is_healthy(&self) -> bool {
        self.leaderless.is_empty() && self.under_replicated.is_empty()
    }
}

/// The replica count of `partition`, excluding replicas that the reassignment `way` is adding.
/// Brokers cap `min.insync.replicas` at this count.
pub(super) fn original_replica_count(partition: &Partition, way: Option<&Reassignment>) -> usize {
    let is_new = |id: &i32| way.is_some_and(|way| way.adding.contains(id));
    partition.replicas.iter().filter(|id| !is_new(id)).count()
}

fn min_in_sync(client: &mut Client, topic: &str) -> Result<usize, ClientError> {
    let configs = client.configs(ConfigResource::Topic(topic))?;
    let min = configs
        .into_iter()
        .find(|config| config.name == "min.insync.replicas");
    let min = min.and_then(|config| config.value?.parse().ok());
    Ok(min.unwrap_or(1))
}
