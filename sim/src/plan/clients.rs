//! Client behaviour beyond plain producing and consuming, which a share of the plans enables.

use std::collections::BTreeSet;

use highwater_sim_runtime::{chance, stream};
use kafka_protocol::messages::ApiKey;

use super::{Action, ConsumerGroupPlan, Expiring, MessageFault, MessageKind, Plan, pick};

/// A client that has no settings and exists at most once in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ExtraClient {
    /// A producer with acks=0.
    AcksZero,
    /// A consumer with a `min_bytes` above 1.
    MinBytes,
    /// The only member of its group, which only sends heartbeats.
    IdleMember,
    /// Two static members of a group (KIP-345), which restart.
    StaticMembers,
    /// An admin client that sends the APIs that no other client sends.
    Inspector,
    /// An admin client that changes settings, mapping rules and partition counts.
    Reconfigurer,
    /// A producer and an MQTT client that repeat their payloads.
    Repeater,
    /// An operator who starts, throttles and cancels rebalances.
    Rebalancer,
    /// Like `Rebalancer`, and also decommissions brokers and adds them again with empty disks.
    Decommissioner,
}

impl ExtraClient {
    /// Every client.
    pub const ALL: [Self; 9] = [
        Self::AcksZero,
        Self::MinBytes,
        Self::IdleMember,
        Self::StaticMembers,
        Self::Inspector,
        Self::Reconfigurer,
        Self::Repeater,
        Self::Rebalancer,
        Self::Decommissioner,
    ];

    /// The client's `kind` in a scenario file.
    pub fn kind(self) -> &'static str {
        match self {
            Self::AcksZero => "acks-0-producer",
            Self::MinBytes => "min-bytes-consumer",
            Self::IdleMember => "idle-member",
            Self::StaticMembers => "static-members",
            Self::Inspector => "inspector",
            Self::Reconfigurer => "reconfigurer",
            Self::Repeater => "repeater",
            Self::Rebalancer => "rebalancer",
            Self::Decommissioner => "decommissioner",
        }
    }

    /// Looks up a client by its `kind`.
    pub fn of_kind(kind: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|client| client.kind() == kind)
    }
}

/// The optional behaviour of the Kafka clients. The default has none of it.
#[derive(Clone, Debug, Default)]
pub struct ClientsPlan {
    /// The additional clients.
    pub extra: BTreeSet<ExtraClient>,
    /// What clients that vanish for good leave behind.
    pub vanishing: BTreeSet<Expiring>,
    /// Whether group, offset and metadata requests use the newest version that the broker serves.
    pub newest_versions: bool,
    /// Whether consumers send `last_fetched_epoch`, where the Fetch version has it (KIP-595).
    pub last_fetched_epoch: bool,
    /// The group that uses the consumer protocol (KIP-848), if the run has it.
    pub consumer_group: Option<ConsumerGroupPlan>,
}

/// The share of the plans that has each [`ExtraClient`].
const EXTRA_PERMILLE: u32 = 200;

impl Plan {
    /// Draws the optional behaviour of the clients. The faults must have been drawn.
    pub(super) fn add_client_behaviour(&mut self) {
        let rng = &mut stream(self.seed, "plan.clients");
        let extra = ExtraClient::ALL
            .into_iter()
            .filter(|it| *it < ExtraClient::Repeater);
        self.clients = ClientsPlan {
            extra: extra.filter(|_| chance(rng, EXTRA_PERMILLE)).collect(),
            newest_versions: chance(rng, 500),
            last_fetched_epoch: chance(rng, 700),
            ..ClientsPlan::default()
        };
        // Mapping rules and partition counts change only under the repeater's load.
        if self.clients.extra.contains(&ExtraClient::Reconfigurer) && chance(rng, 500) {
            self.clients.extra.insert(ExtraClient::Repeater);
        }
        if self.duplicates_requests(ApiKey::Produce) {
            // A broker cannot deduplicate the batches of a producer that is not idempotent.
            self.clients.extra.remove(&ExtraClient::AcksZero);
            self.measures_latency = false;
        }
        if chance(rng, 400) {
            self.fetch_version = pick(rng, 13, 18) as i16;
        }
        for producer in &mut self.producers {
            if chance(rng, 300) {
                producer.version = 13;
            }
            if producer.idempotent && chance(rng, 400) {
                producer.epoch_bump_percent = [3, 10, 40][pick(rng, 0, 2) as usize];
            }
            if chance(rng, 300) {
                producer.null_percent = 30;
            }
        }
    }

    /// Adds an operator who rebalances. A rebalance would wait forever for a failed minority.
    pub(super) fn add_rebalancing(&mut self) {
        let rng = &mut stream(self.seed, "plan.rebalancing");
        let (client, permille) = match self.brokers {
            _ if self.minority_fails => return,
            ..=2 => return,
            3 => (ExtraClient::Rebalancer, 100),
            4.. => (ExtraClient::Decommissioner, 600),
        };
        if chance(rng, permille) {
            self.clients.extra.insert(client);
            if chance(rng, 300) {
                self.settings
                    .insert("auto.rebalance.enable", "true".to_owned());
                self.settings
                    .insert("leader.imbalance.check.interval.seconds", "2".to_owned());
            }
        }
    }

    /// Whether an operator rebalances.
    pub fn rebalances(&self) -> bool {
        self.decommissions() || self.clients.extra.contains(&ExtraClient::Rebalancer)
    }

    /// Whether brokers are decommissioned.
    pub fn decommissions(&self) -> bool {
        self.clients.extra.contains(&ExtraClient::Decommissioner)
    }

    /// Whether a fault duplicates client requests of `api`.
    pub fn duplicates_requests(&self, api: ApiKey) -> bool {
        self.steps.iter().any(|step| {
            matches!(&step.action, Action::Messages(rule)
                if rule.fault == MessageFault::Duplicate
                    && rule.kind == MessageKind::Request(api as i16))
        })
    }
}
