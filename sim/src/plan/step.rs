//! Cluster faults and their targets. A target such as "the leader" is resolved when the fault is
//! injected.

use std::time::Duration;

use highwater_protocol_kafka::message::api::APIS;
use highwater_sim_runtime::Tear;
use kafka_protocol::messages::ApiKey;
use serde::{Deserialize, Serialize};

use super::fault_keys::{BlackoutKeys, ColdStartKeys, CrashKeys, MessageKeys, TearKeys};
use super::{DiskChange, Fault, MarkFault, Plan};
use crate::history::TopicPartition;
use crate::keys::{Via, ms, number};

/// A scheduled cluster fault.
#[derive(Clone, Debug)]
pub struct Step {
    /// The injection time, relative to the start of the workload.
    pub at: Duration,
    /// The fault to inject.
    pub action: Action,
}

/// The broker that a fault targets, resolved at injection time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Target {
    /// The broker with this number.
    Node(u8),
    /// The partition's leader.
    Leader(TopicPartition),
    /// The partition's previous leader.
    OldLeader(TopicPartition),
    /// A follower in the partition's ISR.
    Follower(TopicPartition),
    /// The leader of the metadata quorum.
    Controller,
    /// The coordinator of a group, transactional id or MQTT session, by the name that a workload gives it.
    Coordinator(Role),
}

/// An alias, so that `serde` does not try to borrow it from the file.
type Role = &'static str;

/// The remote ends of the links that a network fault affects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Peers {
    /// All other brokers.
    #[default]
    Others,
    /// The clients.
    Clients,
    /// All other brokers and the clients.
    All,
    /// One broker.
    One(Target),
}

/// The direction of a link fault.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Direction {
    /// Both directions.
    #[default]
    Both,
    /// Traffic that the target sends.
    Out,
    /// Traffic that the target receives.
    In,
}

/// A cluster fault. The `serde` attributes define its keys and defaults in scenario files.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Action {
    /// A fault of one machine.
    #[serde(skip)]
    Machine {
        /// The target broker.
        target: Target,
        /// The fault.
        fault: Fault,
    },
    /// A broker is isolated: its links are blocked.
    Isolate {
        /// The target broker.
        #[serde(rename = "node")]
        target: Target,
        /// The other ends of the links.
        #[serde(default)]
        from: Peers,
        /// The affected direction.
        #[serde(default)]
        direction: Direction,
        /// The duration of the fault.
        #[serde(rename = "for", default = "ms::<2_000>")]
        lasts: Duration,
    },
    /// A network partition separates `group` from all other brokers.
    Split {
        /// The brokers on one side.
        group: Vec<Target>,
        /// The duration of the fault.
        #[serde(rename = "for", default = "ms::<2_000>")]
        lasts: Duration,
    },
    /// A partial network partition: the other brokers form two halves that can reach the target but
    /// not each other.
    Bridge {
        /// The broker that both halves reach.
        #[serde(rename = "node")]
        target: Target,
        /// The duration of the fault.
        #[serde(rename = "for", default = "ms::<2_000>")]
        lasts: Duration,
    },
    /// A broker's links are slow.
    SlowLinks {
        /// The target broker.
        #[serde(rename = "node")]
        target: Target,
        /// The other ends of the links.
        #[serde(default)]
        from: Peers,
        /// The affected direction.
        #[serde(default)]
        direction: Direction,
        /// The latency multiplier.
        #[serde(default = "number::<50, _>")]
        times: u64,
        /// The duration of the fault.
        #[serde(rename = "for", default = "ms::<2_000>")]
        lasts: Duration,
    },
    /// New connections to a broker hang. Established connections keep working.
    Hang {
        /// The target broker.
        #[serde(rename = "node")]
        target: Target,
        /// The duration of the fault.
        #[serde(rename = "for", default = "ms::<2_000>")]
        lasts: Duration,
    },
    /// Individual messages are delayed, dropped or duplicated.
    #[serde(rename = "message", with = "Via::<MessageKeys>")]
    Messages(MessageRule),
    /// Nodes of the metadata quorum crash right after they have requested or granted a vote. Other
    /// faults must cause the election.
    CrashVoters {
        /// Number of vote requests and grants that pass first.
        #[serde(default)]
        skip: u32,
        /// Maximum number of crashes, one after the other.
        #[serde(default = "number::<1, _>")]
        count: u32,
        /// How long the fault waits for votes.
        #[serde(rename = "for", default = "ms::<2_000>")]
        lasts: Duration,
        /// The downtime of each node.
        #[serde(default = "ms::<20>")]
        down: Duration,
        /// Which unsynced data survives a power loss. With `None`, the process is killed instead.
        #[serde(with = "Via::<CrashKeys>")]
        tear: Option<Tear>,
    },
    /// A rolling restart of all brokers.
    #[serde(rename = "rolling-restart")]
    Roll {
        /// The downtime of each broker.
        #[serde(default = "ms::<100>")]
        down: Duration,
    },
    /// All machines lose power at the same time.
    Outage {
        /// The time until the first broker starts.
        #[serde(default = "ms::<300>")]
        down: Duration,
        /// The interval between broker startups.
        #[serde(default)]
        stagger: Duration,
        /// For this long before, fsyncs do not complete. Whatever is acknowledged meanwhile without its
        /// fsync is then lost.
        #[serde(default)]
        stall: Duration,
        /// The share of the top-level directories that this affects, the same on each broker.
        #[serde(default = "number::<1_000, _>")]
        stalled_permille: u32,
        /// Which unsynced data survives.
        #[serde(with = "Via::<TearKeys>")]
        tear: Tear,
    },
    /// All brokers shut down cleanly. An old copy is taken at an earlier clean shutdown.
    ColdStart {
        /// The broker that starts first.
        #[serde(rename = "node")]
        target: Target,
        /// What happens to its disk.
        #[serde(with = "Via::<ColdStartKeys>")]
        disk: DiskChange,
        /// The interval between broker startups.
        #[serde(default = "ms::<1_000>")]
        ahead: Duration,
    },
    /// All machines lose power, and one disk is bad. An old copy is taken from the running broker.
    Blackout {
        /// The broker that starts first.
        #[serde(rename = "node")]
        target: Target,
        /// What happens to its disk.
        #[serde(with = "Via::<BlackoutKeys>")]
        disk: DiskChange,
        /// The interval between broker startups.
        #[serde(default = "ms::<1_000>")]
        ahead: Duration,
    },
    /// All machines lose power, and an operator runs `highwater cluster recover` on `group`. The
    /// other brokers return with their old disks, and then with empty ones.
    Recover {
        /// The survivors. If empty, the fewest brokers that together are in every ISR.
        group: Vec<Target>,
        /// How often a crash may interrupt the command on each of them.
        #[serde(default)]
        crashes: u32,
        /// Whether the checkers allow the loss of what `group` lacks. Otherwise only unclean topics may lose
        /// records.
        #[serde(default)]
        stale: bool,
    },
    /// All disks are lost. An operator restores the newest backup on one machine, and starts the others empty.
    Restore {
        /// The machine that gets the backup.
        #[serde(rename = "node")]
        target: Target,
    },
    /// An operator starts a second cluster by mistake, and stops it again.
    SecondCluster {
        /// Where its data directories come from.
        from: Origin,
        /// How long it runs.
        #[serde(rename = "for", default = "ms::<2_000>")]
        lasts: Duration,
    },
    /// A crash or an I/O error of the first broker that reaches a coverage mark.
    #[serde(skip)]
    AtMark(MarkFault),
}

/// The kind of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageKind {
    /// A message between brokers, by its name in [`super::peer_kind`].
    Peer(&'static str),
    /// A client's request with this API key.
    Request(i16),
    /// The response to a client's request with this API key.
    Response(i16),
}

/// A rule that selects messages and applies a fault to them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MessageRule {
    /// The kind of message to match.
    pub kind: MessageKind,
    /// The sending broker or, for client messages, the broker that receives the request or sends
    /// the response. `None` matches any broker.
    pub from: Option<Target>,
    /// Number of matching messages that are delivered normally first.
    pub after: u32,
    /// Number of messages that the fault applies to.
    pub count: u32,
    /// The fault to apply.
    pub fault: MessageFault,
}

/// A fault of a single message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageFault {
    /// The message is delayed. Later messages queue up after it, unless it is a peer reply or
    /// a call about a transaction or a share partition.
    Delay(Duration),
    /// The message is dropped. On a client connection this also resets the connection.
    Drop,
    /// The message is delivered twice.
    Duplicate,
}

impl Plan {
    /// Adds a fault, unless it needs a cluster and the plan has a single node.
    pub(crate) fn add_step(&mut self, at: Duration, mut action: Action) {
        if self.brokers == 1 {
            if !action.fits_single_node() {
                return;
            }
            action
                .targets_mut()
                .into_iter()
                .for_each(|it| *it = Target::Node(1));
        }
        self.steps.push(Step { at, action });
    }

    /// Whether a fault duplicates client requests of `api`.
    pub fn duplicates_requests(&self, api: ApiKey) -> bool {
        self.steps.iter().any(|step| {
            matches!(&step.action, Action::Messages(rule)
                if rule.fault == MessageFault::Duplicate
                    && rule.kind == MessageKind::Request(api as i16))
        })
    }

    /// Every broker that a fault names.
    pub fn targets_mut(&mut self) -> impl Iterator<Item = &mut Target> {
        self.steps
            .iter_mut()
            .flat_map(|step| step.action.targets_mut())
    }

    /// Rejects a target that the plan does not have. A scenario with one would pass without testing anything.
    pub(crate) fn check_target(&self, target: Target) -> Result<(), String> {
        let (name, known) = match target {
            Target::Controller => return Ok(()),
            Target::Node(node) => (
                node.to_string(),
                Vec::from_iter((1..=self.brokers).map(|it| it.to_string())),
            ),
            Target::Leader(partition)
            | Target::OldLeader(partition)
            | Target::Follower(partition) => (
                partition.to_string(),
                self.partitions().map(|it| it.to_string()).collect(),
            ),
            Target::Coordinator(role) => (
                role.to_owned(),
                self.setup()
                    .coordinators
                    .into_keys()
                    .map(String::from)
                    .collect(),
            ),
        };
        if known.contains(&name) {
            return Ok(());
        }
        Err(format!(
            "there is no broker {target}: expected one of {known:?}"
        ))
    }
}

/// How the data directories of [`Action::SecondCluster`] are made.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Origin {
    /// Copies of all disks, which later start on another network with the same object store.
    Copy,
    /// The last broker is stopped and recovered alone.
    Recovery,
    /// The last broker is stopped, and a backup is restored in its place.
    Restore,
}

impl Action {
    /// Whether a broker without peers can have and tolerate the fault.
    pub(crate) fn fits_single_node(&self) -> bool {
        matches!(
            self,
            Self::Machine { .. } | Self::AtMark(_) | Self::Outage { .. }
        ) && !self.affects_durable_data()
    }

    fn targets_mut(&mut self) -> Vec<&mut Target> {
        match self {
            Self::Isolate {
                target,
                from: Peers::One(peer),
                ..
            }
            | Self::SlowLinks {
                target,
                from: Peers::One(peer),
                ..
            } => vec![target, peer],
            Self::Machine { target, .. }
            | Self::Isolate { target, .. }
            | Self::Bridge { target, .. }
            | Self::SlowLinks { target, .. }
            | Self::Hang { target, .. }
            | Self::Restore { target }
            | Self::ColdStart { target, .. }
            | Self::Blackout { target, .. } => vec![target],
            Self::Split { group, .. } | Self::Recover { group, .. } => group.iter_mut().collect(),
            Self::Messages(rule) => rule.from.iter_mut().collect(),
            Self::AtMark(_)
            | Self::CrashVoters { .. }
            | Self::Roll { .. }
            | Self::SecondCluster { .. }
            | Self::Outage { .. } => Vec::new(),
        }
    }

    /// The fault's name in reports.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Machine { fault, .. } => fault.kind(),
            Self::Isolate {
                direction: Direction::Both,
                ..
            } => "blocked-link",
            Self::Isolate { .. } => "one-way-blocked-link",
            Self::Split { .. } => "split",
            Self::Bridge { .. } => "bridge",
            Self::SlowLinks {
                direction: Direction::Both,
                ..
            } => "slow-links",
            Self::SlowLinks { .. } => "slow-one-way",
            Self::Hang { .. } => "hanging-connects",
            Self::Messages(MessageRule {
                kind: MessageKind::Peer(_),
                ..
            }) => "message-faults",
            Self::Messages(_) => "client-message-faults",
            Self::CrashVoters { .. } => "voter-crash",
            Self::Roll { .. } => "rolling-restart",
            Self::Outage { .. } => "outage",
            Self::Recover { .. } => "recover",
            Self::Restore { .. } => "restore",
            Self::SecondCluster { .. } => "second-cluster",
            Self::AtMark(fault) => fault.kind(),
            Self::ColdStart { .. } => "cold-start",
            Self::Blackout { .. } => "blackout",
        }
    }
}

/// The API keys of all client requests that a fault can select, by name.
pub fn all_requests() -> impl Iterator<Item = (&'static str, i16)> {
    static NAMES: std::sync::LazyLock<Vec<String>> =
        std::sync::LazyLock::new(|| APIS.iter().map(|it| format!("{:?}", it.key)).collect());
    NAMES
        .iter()
        .map(String::as_str)
        .zip(APIS.iter().map(|it| it.key as i16))
}
