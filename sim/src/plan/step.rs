//! The faults of a cluster and their targets. A target such as "the leader" is resolved when the
//! fault strikes.

use std::time::Duration;

use super::Fault;
use crate::history::Place;

/// A fault and when it comes, counted from the start of the clients.
#[derive(Clone, Debug)]
pub struct Step {
    /// When.
    pub at: Duration,
    /// What happens.
    pub act: Act,
}

/// One broker, resolved when the fault strikes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Who {
    /// The broker with this number.
    Node(u8),
    /// The partition's leader.
    Leader(Place),
    /// The leader before the present one.
    OldLeader(Place),
    /// An in-sync follower of the partition.
    Follower(Place),
    /// The leader of the metadata quorum.
    Controller,
}

/// Machines as seen from a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// All other brokers.
    Others,
    /// The clients.
    Clients,
    /// All other brokers and the clients.
    Everybody,
    /// One broker.
    One(Who),
}

/// Which direction of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    /// Both.
    Both,
    /// What the named broker sends.
    Out,
    /// What the named broker receives.
    In,
}

/// Something that happens to a cluster.
#[derive(Clone, Debug)]
pub enum Act {
    /// To one machine.
    Machine {
        /// Which one.
        who: Who,
        /// What.
        fault: Fault,
    },
    /// A broker's links are cut for a while.
    Cut {
        /// The broker.
        who: Who,
        /// The other ends of the links.
        from: Side,
        /// In which direction.
        way: Way,
        /// How long.
        lasts: Duration,
    },
    /// Brokers are parted in two groups for a while: these, and all others.
    Split {
        /// One of the groups.
        group: Vec<Who>,
        /// How long.
        lasts: Duration,
    },
    /// All other brokers are parted in two halves that reach this one but not each other.
    Bridge {
        /// The broker that both halves reach.
        who: Who,
        /// How long.
        lasts: Duration,
    },
    /// A broker's links are slow for a while.
    SlowLinks {
        /// The broker.
        who: Who,
        /// The other ends of the links.
        from: Side,
        /// In which direction.
        way: Way,
        /// How many times as long everything takes.
        times: u64,
        /// How long.
        lasts: Duration,
    },
    /// New connections to a broker hang for a while; old ones go on.
    Hang {
        /// The broker.
        who: Who,
        /// How long.
        lasts: Duration,
    },
    /// Single messages go astray.
    Messages(Message),
    /// Every broker is stopped and started again, one after the other.
    Roll {
        /// How long each is down.
        down: Duration,
    },
    /// All brokers stop cleanly. One gets the copy of its disk that an earlier clean stop left, and
    /// starts before the others.
    ColdStart {
        /// The broker with the old copy.
        who: Who,
        /// How long it went on after the copy was made.
        age: Duration,
        /// How much earlier it starts than the next one, and that one than the one after it.
        ahead: Duration,
    },
    /// All machines lose power. One disk lacks synced records afterwards and shows no sign of it;
    /// its broker starts before the others.
    Blackout {
        /// The broker with that disk.
        who: Who,
        /// It gets a snapshot that was taken so long before, while it ran. `None`: a bit flips
        /// behind the checkpoint of each log.
        snapshot: Option<Duration>,
        /// As in [`Act::ColdStart`].
        ahead: Duration,
    },
}

/// The kind of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Post {
    /// A message between brokers, by the number of its kind in `docs/format/peer.md`.
    Peer(u8),
    /// A client's request with this API key.
    Request(i16),
    /// The answer to a client's request with this API key.
    Answer(i16),
}

/// Messages that go astray.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Message {
    /// Which ones.
    pub post: Post,
    /// The broker that sends them or, for client messages, that is asked or answers; `None` for
    /// any.
    pub from: Option<Who>,
    /// How many arrive as usual first.
    pub after: u32,
    /// How many go astray.
    pub count: u32,
    /// What becomes of them.
    pub fate: Astray,
}

/// What becomes of a message that goes astray.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Astray {
    /// It is late. Messages sent after it wait for it, unless it is a reply between brokers.
    Late(Duration),
    /// It never arrives. A client's connection breaks with it.
    Lost,
    /// It arrives twice.
    Twice,
}

impl Act {
    /// The name under which reports count it.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Machine { fault, .. } => fault.kind(),
            Self::Cut { way: Way::Both, .. } => "cut",
            Self::Cut { .. } => "one-way-cut",
            Self::Split { .. } => "split",
            Self::Bridge { .. } => "bridge",
            Self::SlowLinks { way: Way::Both, .. } => "slow-links",
            Self::SlowLinks { .. } => "slow-one-way",
            Self::Hang { .. } => "hanging-connects",
            Self::Messages(Message {
                post: Post::Peer(_),
                ..
            }) => "messages-astray",
            Self::Messages(_) => "client-messages-astray",
            Self::Roll { .. } => "rolling-restart",
            Self::ColdStart { .. } => "cold-start",
            Self::Blackout { .. } => "blackout",
        }
    }
}

/// The requests of clients, by name.
pub const REQUESTS: [(&str, i16); 14] = [
    ("Produce", 0),
    ("Fetch", 1),
    ("ListOffsets", 2),
    ("Metadata", 3),
    ("OffsetCommit", 8),
    ("OffsetFetch", 9),
    ("FindCoordinator", 10),
    ("JoinGroup", 11),
    ("Heartbeat", 12),
    ("LeaveGroup", 13),
    ("SyncGroup", 14),
    ("CreateTopics", 19),
    ("DeleteRecords", 21),
    ("InitProducerId", 22),
];

/// The kinds of messages between brokers, by name.
pub const KINDS: [(&str, u8); 29] = [
    ("ping", 0),
    ("look", 1),
    ("join", 2),
    ("register", 3),
    ("heartbeat", 4),
    ("alter", 5),
    ("producer-ids", 6),
    ("forward", 7),
    ("fetch", 8),
    ("sealed", 9),
    ("segment", 10),
    ("records", 11),
    ("lost", 12),
    ("unread", 13),
    ("ends", 14),
    ("behind", 15),
    ("refused", 64),
    ("seen", 65),
    ("joined", 66),
    ("registered", 67),
    ("heard", 68),
    ("altered", 69),
    ("given-ids", 70),
    ("answer", 71),
    ("news", 72),
    ("piece", 73),
    ("ended", 74),
    ("quorum", 128),
    ("progress", 129),
];
