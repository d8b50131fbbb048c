//! The state of a cluster as commands show it: what each broker does, and which partitions are in
//! trouble.

use std::collections::{BTreeMap, BTreeSet};
use std::thread;
use std::time::Duration;

use crate::client::{Brokers, Client, ClientError, Cluster, Move, Owner, Partition};

/// Kafka's error for a broker that is not available.
const BROKER_NOT_AVAILABLE: i16 = 8;

/// How long the controller may take to notice that a broker is gone.
const NOTICED_WITHIN: Duration = Duration::from_secs(2);

/// What a broker does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Standing {
    /// It serves and leads.
    Live,
    /// It serves, and leads only what nobody else can.
    Drained,
    /// It sends heartbeats to the controller, but this command cannot connect to it: the advertised
    /// address may not work from here.
    OutOfReach,
    /// It sends no heartbeats to the controller, or it has not caught up yet.
    Fenced,
}

impl Standing {
    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Live => "live",
            Self::Drained => "drained",
            Self::OutOfReach => "live, out of reach from here",
            Self::Fenced => "fenced",
        }
    }
}

/// The brokers and topics of one moment.
pub(super) struct View {
    pub brokers: Brokers,
    pub standing: BTreeMap<i32, Standing>,
    /// The nodes that brokers were started with, as `cluster.nodes` names them.
    pub listed: BTreeSet<i32>,
    pub topics: Cluster,
}

impl View {
    /// # Errors
    /// See [`ClientError`].
    pub(super) fn of(client: &mut Client) -> Result<Self, ClientError> {
        let mut brokers = client.brokers()?;
        let (mut standing, mut listed) = (BTreeMap::new(), BTreeSet::new());
        for (id, broker) in &brokers.brokers {
            let is = match broker.is_fenced {
                true => Standing::Fenced,
                false => standing_of(client, *id, &mut listed)?,
            };
            standing.insert(*id, is);
        }
        if standing.values().any(|is| *is == Standing::OutOfReach) {
            // A broker that died a moment ago is fenced soon.
            thread::sleep(NOTICED_WITHIN);
            brokers = client.brokers()?;
            for (id, is) in &mut standing {
                let broker = brokers.brokers.get(id);
                if *is == Standing::OutOfReach && broker.is_none_or(|broker| broker.is_fenced) {
                    *is = Standing::Fenced;
                }
            }
        }
        Ok(Self {
            brokers,
            standing,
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
        self.heirs(partition, id).next().is_some()
    }

    /// The brokers other than `id` that could lead `partition` now.
    pub(super) fn heirs(&self, partition: &Partition, id: i32) -> impl Iterator<Item = i32> {
        let others = partition
            .isr
            .iter()
            .copied()
            .filter(move |other| *other != id);
        others.filter(|other| self.standing.get(other) == Some(&Standing::Live))
    }
}

/// What broker `id` does; adds the nodes that it was started with to `listed`.
fn standing_of(
    client: &mut Client,
    id: i32,
    listed: &mut BTreeSet<i32>,
) -> Result<Standing, ClientError> {
    let configs = match client.configs(Owner::Broker(id)) {
        Err(ClientError::Connect { .. }) => return Ok(Standing::OutOfReach),
        // The broker died since, and the controller has not noticed yet, or just has.
        Err(
            ClientError::Closed { .. }
            | ClientError::Broken { .. }
            | ClientError::Refused {
                code: BROKER_NOT_AVAILABLE,
                ..
            },
        ) => return Ok(Standing::Fenced),
        configs => configs?,
    };
    let nodes = configs.iter().find(|config| config.name == "cluster.nodes");
    let nodes = nodes.and_then(|config| config.value.as_deref());
    let numbers = nodes.unwrap_or_default().split(',');
    listed.extend(numbers.filter_map(|node| node.trim().split_once('@')?.0.parse::<i32>().ok()));
    let is_drained = |config: &crate::client::Config| {
        config.name == "broker.drained" && config.value.as_deref() == Some("true")
    };
    Ok(match configs.iter().any(is_drained) {
        true => Standing::Drained,
        false => Standing::Live,
    })
}

/// Partitions that are not as they should be, each as `topic-partition`.
#[derive(Default)]
pub(super) struct Trouble {
    /// They have no leader: nobody can write or read them.
    pub leaderless: Vec<String>,
    /// Replicas are missing from the in-sync set.
    pub under_replicated: Vec<String>,
    /// So many replicas are missing that `acks=all` is refused.
    pub under_min: Vec<String>,
    /// Their replicas are on their way to other brokers: no trouble by itself.
    pub moving: Vec<String>,
}

impl Trouble {
    /// # Errors
    /// See [`ClientError`].
    pub(super) fn of(client: &mut Client, view: &View) -> Result<Self, ClientError> {
        let moves = client.moves()?;
        let moving = moves
            .keys()
            .map(|(topic, index)| format!("{topic}-{index}"));
        let mut trouble = Self {
            moving: moving.collect(),
            ..Self::default()
        };
        // `min.insync.replicas` of each topic; asked only where a partition is under-replicated.
        let mut mins: BTreeMap<&str, usize> = BTreeMap::new();
        let mut gone = BTreeSet::new();
        // A new controller takes a moment to elect leaders for the partitions of a fenced broker.
        // Until then they count as leaderless here.
        let lives = |id: &&i32| view.standing.get(*id) != Some(&Standing::Fenced);
        for (topic, partition) in view.partitions() {
            let name = format!("{topic}-{}", partition.index);
            if partition.leader < 0 || !lives(&&partition.leader) {
                trouble.leaderless.push(name.clone());
            }
            let in_sync = partition.isr.iter().filter(lives).count();
            if in_sync >= partition.replicas.len() || gone.contains(topic) {
                continue;
            }
            trouble.under_replicated.push(name.clone());
            let min = match mins.get(topic) {
                Some(min) => *min,
                None => match min_in_sync(client, topic) {
                    // The topic was deleted since.
                    Err(ClientError::Refused { .. }) => {
                        gone.insert(topic);
                        continue;
                    }
                    min => *mins.entry(topic).or_insert(min?),
                },
            };
            let way = moves.get(&(topic.to_owned(), partition.index));
            if in_sync < min.min(held_count(partition, way)) {
                trouble.under_min.push(name);
            }
        }
        Ok(trouble)
    }

    /// Whether every partition has a leader and all its replicas in sync.
    pub(super) fn is_none(&self) -> bool {
        self.leaderless.is_empty() && self.under_replicated.is_empty()
    }
}

/// How many replicas `partition` has without those that the move `way` is adding. Brokers ask for no
/// more in sync, whatever `min.insync.replicas` says.
pub(super) fn held_count(partition: &Partition, way: Option<&Move>) -> usize {
    let is_new = |id: &i32| way.is_some_and(|way| way.adding.contains(id));
    partition.replicas.iter().filter(|id| !is_new(id)).count()
}

fn min_in_sync(client: &mut Client, topic: &str) -> Result<usize, ClientError> {
    let configs = client.configs(Owner::Topic(topic))?;
    let min = configs
        .into_iter()
        .find(|config| config.name == "min.insync.replicas");
    let min = min.and_then(|config| config.value?.parse().ok());
    Ok(min.unwrap_or(1))
}
