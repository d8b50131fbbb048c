//! The state that vanishing clients leave behind, and the plans in which it expires within seconds.

use std::collections::BTreeSet;

use highwater_sim_runtime::{SimRng, chance};
use kafka_protocol::messages::ApiKey;
use serde::{Deserialize, Serialize};

use crate::keys::{Fields, Table};
use crate::plan::{Plan, Setup, WorkloadPlan, pick};
use crate::workloads::groups::{ConsumerGroupPlan, GroupsPlan};
use crate::workloads::inspector::InspectorPlan;
use crate::workloads::log::LogPlan;
use crate::workloads::security::SecurePlan;

/// State that a broker keeps for a limited time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Expiring {
    /// A dynamic or static member of a classic group.
    ClassicMember,
    /// A dynamic or static member with the consumer protocol.
    ConsumerMember,
    /// An offset that was committed without group membership.
    Offset,
    /// A group with a committed offset, whose only member has vanished.
    Group,
    /// An open transaction.
    Transaction,
    /// A transactional id.
    TransactionalId,
    /// The state by which a partition deduplicates an idempotent producer's retries.
    ProducerId,
    /// A fetch session, while other clients ask for new ones.
    FetchSession,
    /// An idle connection.
    Connection,
    /// The active segment of an idle log, under `segment.ms`.
    ActiveSegment,
    /// A record under `retention.ms`.
    Record,
    /// A tombstone under `delete.retention.ms`.
    Tombstone,
    /// A replaced value under `min.compaction.lag.ms`.
    #[serde(rename = "min-compaction-lag")]
    ValueWithMinLag,
    /// A replaced value that only `max.compaction.lag.ms` makes the log cleaner remove.
    #[serde(rename = "max-compaction-lag")]
    ValueWithMaxLag,
}

macro_rules! names {
    ($($kind:ident => $name:literal,)*) => {
        impl Expiring {
            /// Every kind.
            pub const ALL: &[Self] = &[$(Self::$kind),*];

            /// The name in a scenario file.
            pub fn name(self) -> &'static str {
                match self { $(Self::$kind => $name),* }
            }

            /// The coverage event that counts the observed expiries.
            pub fn event(self) -> &'static str {
                match self { $(Self::$kind => concat!("workload.expired-", $name)),* }
            }

            /// The topic of the client, if it writes records.
            pub fn topic(self) -> &'static str {
                match self { $(Self::$kind => concat!("expiry.", $name)),* }
            }
        }
    };
}

names! {
    ClassicMember => "classic-member",
    ConsumerMember => "consumer-member",
    Offset => "offset",
    Group => "group",
    Transaction => "transaction",
    TransactionalId => "transactional-id",
    ProducerId => "producer-id",
    FetchSession => "fetch-session",
    Connection => "connection",
    ActiveSegment => "active-segment",
    Record => "record",
    Tombstone => "tombstone",
    ValueWithMinLag => "min-compaction-lag",
    ValueWithMaxLag => "max-compaction-lag",
}

impl Expiring {
    /// The kinds whose topics are compacted.
    pub const COMPACTED: [Self; 3] = [
        Self::Tombstone,
        Self::ValueWithMinLag,
        Self::ValueWithMaxLag,
    ];
}

/// The kinds whose lifetime is the same for all clients of a broker.
const BROKER_WIDE: [Expiring; 5] = [
    Expiring::Offset,
    Expiring::Group,
    Expiring::TransactionalId,
    Expiring::ProducerId,
    Expiring::Connection,
];

/// Clients that vanish for good.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct VanishingPlan {
    /// What they leave behind.
    pub leaves: BTreeSet<Expiring>,
}

impl WorkloadPlan for VanishingPlan {
    fn draw(plan: &mut Plan, rng: &mut SimRng) -> Option<Self> {
        let mut leaves = BTreeSet::new();
        let is_plain = plan.setup().hubs == 0
            && plan.keyed_topics.is_empty()
            && plan.get::<SecurePlan>().is_none()
            && ConsumerGroupPlan::of(plan).is_none()
            && !plan.duplicates_requests(ApiKey::Produce);
        if is_plain && chance(rng, 300) {
            leaves.extend(BROKER_WIDE);
            remove_clients_with_lasting_state(plan);
            let lifetimes = [
                ("offsets.retention.minutes", pick(rng, 1, 4)),
                ("transactional.id.expiration.ms", pick(rng, 500, 4_000)),
                ("producer.id.expiration.ms", pick(rng, 500, 4_000)),
                ("connections.max.idle.ms", pick(rng, 1_500, 4_000)),
            ];
            plan.settings
                .extend(lifetimes.map(|(key, value)| (key, value.to_string())));
        } else if chance(rng, 250) {
            let kinds = Expiring::ALL
                .iter()
                .filter(|kind| !BROKER_WIDE.contains(kind));
            leaves.extend(kinds.filter(|_| chance(rng, 300)));
        }
        if Expiring::COMPACTED.iter().any(|kind| leaves.contains(kind)) {
            // With tiny steps, a pass of the log cleaner takes longer than these lifetimes.
            let steps = ["knob.key.index.", "knob.log.cleaner.", "knob.log.rewrite."];
            plan.settings
                .retain(|key, _| !steps.iter().any(|prefix| key.starts_with(prefix)));
        }
        if leaves.contains(&Expiring::FetchSession) {
            let slots = pick(rng, 3, 6).to_string();
            plan.settings
                .insert("max.incremental.fetch.session.cache.slots", slots);
        }
        (!leaves.is_empty()).then_some(Self { leaves })
    }

    fn parse(file: &Fields<'_>, _: &mut Plan) -> Result<Option<Self>, String> {
        let clients = file.clients::<Self>("vanishing")?.into_iter();
        let leaves = BTreeSet::from_iter(clients.flat_map(|it| it.leaves));
        Ok((!leaves.is_empty()).then_some(Self { leaves }))
    }

    fn write(&self) -> Vec<Table> {
        let each = self.leaves.iter().map(|kind| Self {
            leaves: [*kind].into(),
        });
        each.map(|it| Table::client("vanishing").with(&it))
            .collect()
    }

    fn configure(&self, plan: &Plan, setup: &mut Setup) {
        for kind in &self.leaves {
            if let Some(settings) = super::topic_settings(plan, *kind) {
                setup.add_topic(kind.topic(), 1, settings);
            }
        }
    }

    fn broker_settings(&self, plan: &Plan) -> Vec<(&'static str, String)> {
        let mut settings = Vec::new();
        if self.leaves.contains(&Expiring::ConsumerMember) && ConsumerGroupPlan::of(plan).is_none()
        {
            settings.extend([
                ("group.consumer.heartbeat.interval.ms", "300".to_owned()),
                ("group.consumer.session.timeout.ms", "1500".to_owned()),
            ]);
        }
        if Expiring::COMPACTED
            .iter()
            .any(|it| self.leaves.contains(it))
            && plan.keyed_topics.is_empty()
        {
            settings.push(("log.cleaner.backoff.ms", "200".to_owned()));
        }
        settings
    }
}

/// The setting for how long state must be idle before a broker may evict it.
pub(super) const EVICTION_IDLE: &str = "producer.eviction.min.idle.ms";

/// Lets the brokers evict idle producers within the run, in some plans whose other clients have none.
/// Returns whether it did, and the caller then fills the memory.
pub(crate) fn draw_eviction(plan: &mut Plan, rng: &mut SimRng) -> bool {
    let vanishing = plan.get::<VanishingPlan>();
    let Some(mut vanishing) = vanishing
        .filter(|it| it.leaves.contains(&Expiring::ProducerId) && chance(rng, 400))
        .cloned()
    else {
        return false;
    };
    // Each of these needs new entries, and must not be evicted while it is open.
    vanishing.leaves.insert(Expiring::Transaction);
    plan.workloads.insert(vanishing);
    plan.settings
        .insert(EVICTION_IDLE, pick(rng, 50, 400).to_string());
    plan.settings
        .insert("knob.eviction.kept.divisor", "1000000000".to_owned());
    true
}

/// Removes the clients whose checks rely on state or connections that outlast any fault.
fn remove_clients_with_lasting_state(plan: &mut Plan) {
    plan.workloads.take::<GroupsPlan>();
    plan.workloads.take::<InspectorPlan>();
    let mut log: LogPlan = plan.workloads.take().expect("every run has it");
    log.optional.0.retain(|kind| *kind == "admin");
    for producer in &mut log.producers {
        (producer.idempotent, producer.epoch_bump_percent) = (false, 0);
    }
    plan.workloads.insert(log);
}
