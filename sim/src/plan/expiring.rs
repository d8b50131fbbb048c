//! The state that vanishing clients leave behind, and the plans in which it expires within seconds.

use highwater_sim_runtime::{chance, stream};
use kafka_protocol::messages::ApiKey;

use super::{ExtraClient, Plan, pick};

/// State that a broker keeps for a limited time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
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
    ValueWithMinLag,
    /// A replaced value that only `max.compaction.lag.ms` makes the log cleaner remove.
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

impl Plan {
    /// Adds vanishing clients to a share of the plans. All other clients must have been drawn.
    pub(super) fn add_vanishing_clients(&mut self) {
        let rng = &mut stream(self.seed, "plan.vanishing");
        let is_plain = self.hub_count() == 0
            && self.keyed.is_none()
            && self.secure.is_none()
            && self.clients.consumer_group.is_none()
            && !self.duplicates_requests(ApiKey::Produce);
        if is_plain && chance(rng, 300) {
            self.clients.vanishing.extend(BROKER_WIDE);
            self.remove_clients_with_lasting_state();
            let lifetimes = [
                ("offsets.retention.minutes", pick(rng, 1, 4)),
                ("transactional.id.expiration.ms", pick(rng, 500, 4_000)),
                ("producer.id.expiration.ms", pick(rng, 500, 4_000)),
                ("connections.max.idle.ms", pick(rng, 1_500, 4_000)),
            ];
            self.settings
                .extend(lifetimes.map(|(key, value)| (key, value.to_string())));
        } else if chance(rng, 250) {
            let kinds = Expiring::ALL
                .iter()
                .filter(|kind| !BROKER_WIDE.contains(kind));
            self.clients
                .vanishing
                .extend(kinds.filter(|_| chance(rng, 300)));
        }
        if self.clients.vanishing.contains(&Expiring::FetchSession) {
            let slots = pick(rng, 3, 6).to_string();
            self.settings
                .insert("max.incremental.fetch.session.cache.slots", slots);
        }
    }

    /// Removes the clients whose checks rely on state or connections that outlast any fault.
    fn remove_clients_with_lasting_state(&mut self) {
        (self.commits, self.recreate, self.measures_latency) = (false, false, false);
        self.members = 0;
        self.clients
            .extra
            .retain(|client| *client == ExtraClient::Reconfigurer);
        for producer in &mut self.producers {
            (producer.idempotent, producer.epoch_bump_percent) = (false, 0);
        }
    }
}
