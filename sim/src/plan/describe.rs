//! Describes a plan and its faults in English, for traces and reports.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use super::bad_disks::{Corruption, Files};
use super::topic::Durability;
use super::{
    Action, Direction, DiskChange, Fault, MessageFault, MessageKind, MessageRule, Peers, Plan,
    Target, all_requests,
};
use crate::history::topic_name;

/// Formats a count with its noun: "1 fault", "2 faults".
pub fn counted(count: impl fmt::Display, noun: &str) -> String {
    let count = count.to_string();
    let plural = if count == "1" { "" } else { "s" };
    format!("{count} {noun}{plural}")
}

/// Formats a duration to the millisecond.
fn time(time: &Duration) -> String {
    match time.as_millis() {
        ms @ ..1_000 => format!("{ms} ms"),
        ms => format!("{} s", ms as f64 / 1_000.0),
    }
}

impl Plan {
    /// Describes each topic: its size, replication and deletion settings.
    pub fn describe_topics(&self) -> Vec<String> {
        let topics = self.all_topics().map(|(index, topic)| {
            let mut parts = vec![counted(topic.partitions, "partition")];
            if self.brokers > 1 {
                parts.push(counted(topic.replicas, "replica"));
                parts.push(format!("min.insync.replicas={}", topic.min_in_sync));
            }
            let has_retention = topic.retention_ms.or(topic.retention_bytes).is_some();
            let optional = [
                (
                    topic.durability == Durability::Replicated,
                    "durability=replicated",
                ),
                (topic.unclean, "unclean elections"),
                (topic.compaction.is_some(), "compacted"),
                (self.is_tiered(topic), "tiered"),
                (has_retention, "retention"),
                (topic.deletes_records, "DeleteRecords"),
            ];
            let optional = optional.iter().filter(|(is_set, _)| *is_set);
            parts.extend(optional.map(|(_, name)| (*name).to_owned()));
            format!("{}: {}", topic_name(index), parts.join(", "))
        });
        topics.collect()
    }

    /// The names of the plan's workloads, the kinds of its clients, and `quiet` for a long run.
    pub fn names(&self) -> impl Iterator<Item = String> {
        self.workloads
            .iter()
            .map(|it| it.0.to_owned())
            .chain(self.client_counts().into_keys())
            .chain((self.safety > Duration::from_secs(65)).then(|| "quiet".to_owned()))
    }

    /// The number of clients of each `kind` in the plan's scenario file.
    pub fn client_counts(&self) -> BTreeMap<String, usize> {
        let mut counts = BTreeMap::new();
        for table in self.workloads.iter().flat_map(|(_, it)| it.write()) {
            if let Some(kind) = table.get("kind") {
                let count = table.get("count").and_then(|it| it.parse().ok());
                *counts.entry(kind.to_owned()).or_default() += count.unwrap_or(1);
            }
        }
        counts
    }
}

/// The syntax of scenario files.
impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(node) => write!(f, "{node}"),
            Self::Leader(partition) => write!(f, "leader({partition})"),
            Self::OldLeader(partition) => write!(f, "old-leader({partition})"),
            Self::Follower(partition) => write!(f, "follower({partition})"),
            Self::Controller => f.write_str("controller"),
            Self::Coordinator(role) => f.write_str(role),
        }
    }
}

impl Target {
    /// Names the broker `node` to which the target was resolved, with its role.
    pub fn describe(self, node: u8) -> String {
        match self {
            Self::Node(_) => format!("broker {node}"),
            role => format!("broker {node}, {role}"),
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let down_for = |what: &str, down| format!("{what}, down for {}", time(down));
        let lasting = |what: &str, lasts| format!("{what} for {}", time(lasts));
        let next = |count: &u32, what: &str| match count {
            1 => format!("the next {what}"),
            _ => format!("the next {count} {what}s"),
        };
        let failing = |count, what| format!("I/O error in {}", next(count, what));
        f.write_str(&match self {
            Self::Kill { down } => down_for("killed", down),
            Self::Stop { down } => down_for("clean shutdown", down),
            Self::Power { down, tear } => {
                let kept = tear.keep_percent;
                down_for(
                    &format!("power loss that keeps {kept} % of the unsynced data"),
                    down,
                )
            }
            Self::PowerAt { trap, down, .. } => {
                let (op, file) = (&trap.op, &trap.file);
                down_for(&format!("power loss after the next {op} of *{file}*"), down)
            }
            Self::CrashInQos2 {
                step, down, tear, ..
            } => {
                let crash = tear.map_or("killed", |_| "power loss");
                down_for(&format!("{crash} at QoS 2 step {}", step.name()), down)
            }
            Self::FailSyncs { count } => failing(count, "fsync"),
            Self::FailDirSyncs { count } => failing(count, "directory fsync"),
            Self::FailAppends { count } => failing(count, "append"),
            Self::FailReads { count } => failing(count, "read"),
            Self::NoSpaceOnSync { count } => {
                format!("ENOSPC in {}", next(count, "fsync"))
            }
            Self::Stall { lasts } => lasting("disk stalls", lasts),
            Self::Slow { mean, lasts } => lasting(&format!("fsyncs take {}", time(mean)), lasts),
            Self::Full { free, lasts } => lasting(&format!("disk has {free} bytes free"), lasts),
            Self::FullPower { free, lasts, .. } => {
                let lasts = time(lasts);
                format!("disk has {free} bytes free for {lasts}, with a power loss halfway")
            }
            Self::AtMark(fault) => fault.to_string(),
            Self::CorruptFile { what, down, tear } => {
                let crash = tear.map_or("killed", |_| "power loss");
                down_for(&format!("{crash}, {what}"), down)
            }
            Self::Upgrade(restart) => format!("upgrade: {}", restart.fault()),
            Self::RollBack(restart) => format!("rollback: {}", restart.fault()),
            Self::Finalize { lasts } => {
                lasting("asked to finalize the upgrade, with retries", lasts)
            }
            Self::Reset => "all connections reset".to_owned(),
            Self::CorruptKv => "killed, index store and checkpoint corrupted".to_owned(),
            Self::CorruptSegment { how, down } => {
                let how = match how {
                    Corruption::Bit => "bit flip",
                    Corruption::Misplaced | Corruption::OtherPartition => "misdirected write",
                    Corruption::Unreadable => "unreadable sector",
                    Corruption::Stale => "stale read",
                };
                down_for(&format!("killed, {how} in a sealed segment"), down)
            }
            Self::UnreadableFiles { what, down } => match what {
                Files::Index => down_for("killed, index files unreadable", down),
                Files::Quorum => down_for("killed, Raft log unreadable", down),
            },
            Self::Pause { lasts } => lasting("process paused", lasts),
            Self::Suspend { lasts } => lasting("machine suspended", lasts),
            Self::ClockStep { by_ms } => format!("wall clock set to {:+} s", *by_ms as f64 / 1e3),
            Self::SlowLookups { takes, lasts } => lasting(
                &format!(
                    "connections reset, and lookups take {} ms",
                    takes.as_millis()
                ),
                lasts,
            ),
            Self::SmallVolume { bytes } => format!("volume of {bytes} bytes"),
            Self::Unmount { lasts } => lasting("restarted without its volume", lasts),
            Self::Wipe { down } => down_for("disk replaced with an empty one", down),
            Self::LoseLogHead { down } => down_for("oldest segments lost", down),
            Self::SwapDirs { down } => down_for("two partition directories swapped", down),
            Self::OldDisk { age, down } => down_for(
                &format!("disk restored from a copy that is {} old", time(age)),
                down,
            ),
        })
    }
}

impl Action {
    /// The broker that the fault targets, if it has one target.
    pub fn target(&self) -> Option<Target> {
        match self {
            Self::Machine { target, .. }
            | Self::Isolate { target, .. }
            | Self::Bridge { target, .. }
            | Self::SlowLinks { target, .. }
            | Self::Hang { target, .. }
            | Self::Restore { target }
            | Self::ColdStart { target, .. }
            | Self::Blackout { target, .. } => Some(*target),
            Self::Messages(rule) => rule.from,
            Self::Split { .. }
            | Self::AtMark(_)
            | Self::CrashVoters { .. }
            | Self::Roll { .. }
            | Self::Recover { .. }
            | Self::SecondCluster { .. }
            | Self::Outage { .. } => None,
        }
    }
}

/// What happens to the fault's target, which the text does not name.
impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&match self {
            Self::Machine { fault, .. } => fault.to_string(),
            Self::Isolate {
                from,
                direction,
                lasts,
                ..
            } => {
                format!("{} blocked for {}", traffic(*from, *direction), time(lasts))
            }
            Self::Split { lasts, .. } => format!("network partition for {}", time(lasts)),
            Self::Bridge { lasts, .. } => {
                format!(
                    "bridges a network partition of the others for {}",
                    time(lasts)
                )
            }
            Self::SlowLinks {
                from,
                direction,
                times,
                lasts,
                ..
            } => {
                let traffic = traffic(*from, *direction);
                format!("{traffic} {times} times slower for {}", time(lasts))
            }
            Self::Hang { lasts, .. } => format!("new connections hang for {}", time(lasts)),
            Self::Messages(MessageRule {
                kind,
                after,
                count,
                fault,
                ..
            }) => {
                let messages = counted(count, &kind.to_string());
                match after {
                    0 => format!("{messages} {fault}"),
                    _ => format!("{messages} {fault}, after {after} delivered normally"),
                }
            }
            Self::CrashVoters { down, tear, .. } => {
                let crash = tear.map_or("killed", |_| "power loss");
                format!("{crash} right after its vote, down for {}", time(down))
            }
            Self::Roll { down } => format!("rolling restart, each down for {}", time(down)),
            Self::Recover { .. } => "the only survivors of a power loss, recovered".to_owned(),
            Self::Restore { .. } => "gets a backup after the loss of all disks".to_owned(),
            Self::SecondCluster { from, lasts } => {
                format!("a second cluster from a {from:?} for {}", time(lasts)).to_lowercase()
            }
            Self::Outage {
                down,
                stagger,
                stall,
                ..
            } => {
                let (down, stagger) = (time(down), time(stagger));
                let before = if stall.is_zero() {
                    String::new()
                } else {
                    format!("fsyncs stall for {}, then ", time(stall))
                };
                format!("{before}power loss, down for {down}, restarted {stagger} apart")
            }
            Self::ColdStart { disk, ahead, .. } => starts_first("shutdown", disk, ahead),
            Self::Blackout { disk, ahead, .. } => starts_first("power loss", disk, ahead),
            Self::AtMark(fault) => fault.to_string(),
        })
    }
}

fn starts_first(outage: &str, disk: &DiskChange, ahead: &Duration) -> String {
    let disk = match disk {
        DiskChange::Intact => String::new(),
        DiskChange::Tails => ", bit flips in the tails of its logs".to_owned(),
        DiskChange::File(what) => format!(", {what}"),
        DiskChange::OldCopy(age) => format!(", from a disk copy that is {} old", time(age)),
    };
    let ahead = time(ahead);
    format!("starts {ahead} ahead after a {outage} of all brokers{disk}")
}

fn traffic(peers: Peers, direction: Direction) -> String {
    let direction = match direction {
        Direction::Both => "to and from",
        Direction::Out => "to",
        Direction::In => "from",
    };
    match peers {
        Peers::Others => format!("traffic {direction} the other brokers"),
        Peers::Clients => format!("traffic {direction} the clients"),
        Peers::All => format!("traffic {direction} brokers and clients"),
        Peers::One(Target::Node(node)) => format!("traffic {direction} broker {node}"),
        Peers::One(role) => format!("traffic {direction} {role}"),
    }
}

impl MessageKind {
    /// The name of the peer message or of the API, as in scenario files.
    pub fn name(self) -> &'static str {
        let name = match self {
            Self::Peer(name) => Some(name),
            Self::Request(api) | Self::Response(api) => {
                all_requests().find(|one| one.1 == api).map(|one| one.0)
            }
        };
        name.expect("faults select only the listed messages")
    }
}

impl fmt::Display for MessageKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let noun = match self {
            Self::Peer(_) if self.name() == "fetch" => return f.write_str("replica fetch request"),
            Self::Peer(_) if self.name() == "fetched" => {
                return f.write_str("replica fetch response");
            }
            Self::Peer(_) => "peer message",
            Self::Request(_) => "request",
            Self::Response(_) => "response",
        };
        write!(f, "{} {noun}", self.name())
    }
}

impl fmt::Display for MessageFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Delay(by) => write!(f, "delayed by {}", time(by)),
            Self::Drop => f.write_str("dropped"),
            Self::Duplicate => f.write_str("duplicated"),
        }
    }
}
