//! What is known about the remote topics to which records are pushed.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_protocol_admin::links::LinkProblem;
use highwater_runtime::Backoff;
use uuid::Uuid;

/// The leader of a partition that has none.
pub(super) const NO_LEADER: i32 = -1;
/// The most bytes of a batch before compression. It fits Kafka's default `max.message.bytes`.
const BATCH_BYTES_MAX: usize = 1_000_000;

/// The number of a name in [`RemoteNames`]. Mapping rules can send several local topics to one remote topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RemoteTopic(u32);

/// The names of the remote topics that a link has used on this broker.
#[derive(Debug, Default)]
pub(super) struct RemoteNames {
    names: Vec<String>,
    numbers: BTreeMap<String, RemoteTopic>,
}

impl RemoteNames {
    pub(super) fn number(&mut self, name: &str) -> RemoteTopic {
        if let Some(known) = self.numbers.get(name) {
            return *known;
        }
        let new = RemoteTopic(self.names.len() as u32);
        self.names.push(name.to_owned());
        self.numbers.insert(name.to_owned(), new);
        new
    }

    pub(super) fn name(&self, topic: RemoteTopic) -> &str {
        &self.names[topic.0 as usize]
    }
}

/// A remote topic. It is looked up once there is a record for it.
#[derive(Debug)]
pub(super) struct Target {
    /// Nil if the other cluster has no topic ids.
    id: Uuid,
    /// By partition, as of the last successful lookup.
    leaders: Vec<i32>,
    /// When that lookup has completed.
    pub(super) updated_at: Duration,
    /// Why the last lookup has failed.
    pub(super) problem: Option<LinkProblem>,
    /// Whether records wait for the next successful lookup.
    pub(super) is_wanted: bool,
    pub(super) retry_at: Duration,
    backoff: Backoff,
    /// Lowered when the topic rejects a batch for its size.
    pub(super) batch_len_max: usize,
}

impl Default for Target {
    fn default() -> Self {
        Self {
            id: Uuid::nil(),
            leaders: Vec::new(),
            updated_at: Duration::ZERO,
            problem: None,
            is_wanted: false,
            retry_at: Duration::ZERO,
            backoff: Backoff::OUTAGE,
            batch_len_max: BATCH_BYTES_MAX,
        }
    }
}

impl Target {
    /// 0 while the topic is unknown.
    pub(super) fn partition_count(&self) -> u32 {
        match self.problem {
            Some(_) => 0,
            None => self.leaders.len() as u32,
        }
    }

    pub(super) fn leader(&self, partition: u32) -> i32 {
        let leader = self.leaders.get(partition as usize);
        *leader
            .filter(|_| self.problem.is_none())
            .unwrap_or(&NO_LEADER)
    }

    /// Whether a topic with this `id` and `partition_count` is another one than the known topic.
    pub(super) fn is_replaced_by(&self, id: Uuid, partition_count: usize) -> bool {
        if id.is_nil() || self.id.is_nil() {
            partition_count < self.leaders.len()
        } else {
            id != self.id
        }
    }

    /// Records a successful lookup. A broker with old metadata may not know all partitions.
    pub(super) fn update(&mut self, id: Uuid, mut leaders: Vec<i32>, now: Duration) {
        leaders.extend(self.leaders.iter().skip(leaders.len()));
        *self = Self {
            id,
            leaders,
            updated_at: now,
            batch_len_max: self.batch_len_max,
            ..Self::default()
        };
    }

    /// Records a failed lookup. Returns whether it was due, because records wait for the topic.
    pub(super) fn fail(&mut self, problem: LinkProblem, now: Duration) -> bool {
        self.problem = Some(problem);
        let is_due = self.is_wanted && now >= self.retry_at;
        if is_due {
            self.retry_at = now + self.backoff.next_delay();
        }
        is_due
    }
}
