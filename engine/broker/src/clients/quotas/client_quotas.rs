//! Finds the token bucket of a client. Kafka: ClientQuotaManager.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use highwater_metadata::Metadata;
use highwater_metadata::quotas::{EntityType, QuotaKey, Quotas};
use highwater_metadata::settings::BrokerSettings;
use highwater_runtime::metrics::Counter;
use highwater_runtime::{Lock, Runtime};
use highwater_types::plant;
use sha2::{Digest, Sha256};

use super::Rate;
use super::buckets::{Buckets, SharedBucket};

/// The quotas that pause connections.
const KEYS: [QuotaKey; 3] = [
    QuotaKey::ProducerByteRate,
    QuotaKey::ConsumerByteRate,
    QuotaKey::RequestPercentage,
];

/// The lowest effective `request_percentage`, in microseconds per second. An administrator must
/// still get through to correct a mistake.
const REQUEST_US_MIN: u64 = 1_000;

/// The names by which quotas apply to a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuotaClient<'a> {
    /// The name of the principal, without `User:`.
    pub user: &'a str,
    /// The Kafka or MQTT client id; empty if there is none.
    pub client_id: &'a str,
}

/// What a bucket counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Usage {
    /// See [`Throttle`](super::Throttle).
    Traffic(QuotaKey),
    /// See [`StateQuota`](super::StateQuota).
    State,
}

/// The clients that share a bucket: those that agree in the components that their entity has. So a
/// default entity gives each user or client id a bucket of its own.
///
/// Names are hashed, because a client id can have 64 KiB.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct BucketKey {
    usage: Usage,
    user: Option<[u8; 32]>,
    client_id: Option<[u8; 32]>,
}

/// The usage of all clients of one broker, over all protocols. Shared by all cores; a connection
/// uses it through a [`super::Throttle`].
pub struct ClientQuotas {
    pub(super) runtime: Runtime,
    metadata: Metadata,
    burst: Duration,
    state_rate_min: u64,
    /// The latest [`Metadata::quotas_version`] that is known to have no quotas.
    empty_version: AtomicU64,
    table: Lock<Table>,
    /// The pauses for each of [`KEYS`], in microseconds.
    throttled_us: [Counter; KEYS.len()],
}

#[derive(Default)]
struct Table {
    /// A copy of the metadata's quotas, because the controller runs commands under that lock.
    quotas: Arc<Quotas>,
    /// `quotas` is at least as new as this [`Metadata::quotas_version`].
    version: u64,
    buckets: Buckets<BucketKey>,
}

impl ClientQuotas {
    /// Enforces the quotas in `metadata`, and follows their changes.
    pub fn new(runtime: &Runtime, metadata: &Metadata, settings: &BrokerSettings) -> Arc<Self> {
        Arc::new(Self {
            runtime: runtime.clone(),
            metadata: metadata.clone(),
            burst: settings.quotas.burst,
            state_rate_min: settings.quotas.state_rate_min,
            empty_version: AtomicU64::new(0),
            table: Lock::default(),
            throttled_us: Default::default(),
        })
    }

    /// The sum of the pauses that each quota has imposed on connections.
    pub fn throttled_time(&self) -> impl Iterator<Item = (QuotaKey, Duration)> {
        KEYS.into_iter().zip(
            self.throttled_us
                .iter()
                .map(|counter| Duration::from_micros(counter.get())),
        )
    }

    /// Whether the cluster is known to have no quotas. Takes no lock.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.version().is_none()
    }

    pub(super) fn count_pause(&self, key: QuotaKey, pause: Duration) {
        let at = KEYS
            .iter()
            .position(|candidate| *candidate == key)
            .expect("a client quota");
        self.throttled_us[at].add(pause.as_micros() as u64);
    }

    /// The version of the quotas; `None` if there are known to be none. Takes no lock.
    #[inline]
    pub(super) fn version(&self) -> Option<u64> {
        let version = self.metadata.quotas_version();
        (version != self.empty_version.load(Ordering::Relaxed)).then_some(version)
    }

    /// The bucket that limits `usage` for `client`, by the quotas of `version` or newer ones.
    pub(super) fn bucket(
        &self,
        usage: Usage,
        client: QuotaClient<'_>,
        version: u64,
    ) -> Option<SharedBucket> {
        let table = &mut *self.table.lock();
        if table.version < version {
            table.quotas = Arc::clone(self.metadata.state().quotas());
            table.version = version;
            if table.quotas.is_empty() {
                table.buckets = Buckets::default();
                self.empty_version.store(version, Ordering::Relaxed);
            }
        }
        let key = match usage {
            Usage::Traffic(key) => key,
            Usage::State => QuotaKey::ProducerByteRate,
        };
        let (entity, value) = table
            .quotas
            .for_client(key, client.user, client.client_id)?;
        let per_second = match usage {
            Usage::Traffic(QuotaKey::RequestPercentage) => {
                ((value.as_f64() * 10_000.0) as u64).max(REQUEST_US_MIN)
            }
            Usage::Traffic(_) => value.as_u64(),
            // Unrelated clients would share the bucket of the empty client id.
            Usage::State
                if client.client_id.is_empty() && entity.get(EntityType::ClientId).is_some() =>
            {
                return None;
            }
            Usage::State => value.as_u64().max(self.state_rate_min),
        };
        let hash_if = |entity_type, name| entity.get(entity_type).map(|_| hash(name));
        let key = BucketKey {
            usage,
            user: hash_if(EntityType::User, client.user),
            client_id: hash_if(EntityType::ClientId, client.client_id),
        };
        plant!("quota-per-connection" => table.buckets = Buckets::default());
        let rate = Rate::new(per_second, self.burst);
        Some(table.buckets.get(key, rate, self.runtime.mono()))
    }
}

fn hash(name: &str) -> [u8; 32] {
    Sha256::digest(name).into()
}
