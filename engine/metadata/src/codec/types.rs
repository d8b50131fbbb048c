//! The encodings of the structs and enums in metadata records.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_codec::{BadReason, Field, Input, Output, converted, fields, tagged};
use highwater_sasl::{Credential, CredentialId, ScramHash};
use highwater_types::{
    BrokerId, Endpoint, LeaderEpoch, Principal, RebalancePhase, Release, TopicId, TopicIdPartition,
};

use crate::acl::{Acl, Author, Operation, PatternType, Permission, ResourceType};
use crate::quotas::{QuotaEntity, QuotaKey, QuotaValue, QuotaValues};
use crate::rebalance::{Amount, Move, Rebalance, RebalanceGoal};
use crate::settings::{Configs, Durability};
use crate::state::{BrokerState, ConfigChange, PartitionState, RecoveryId, Topic, Unverified};
use crate::{CredentialChange, GracePeriod};

fields!(RecoveryId {
    count: u32,
    checksum: u32,
});

fields!(Topic {
    id: TopicId,
    name: Arc<str>,
    internal: bool,
    default_durability: Durability,
    configs: Configs,
    partitions: Vec<PartitionState>,
    creators: BTreeMap<u32, Principal>,
});

tagged!(Durability {
    0 Fsync,
    1 Replicated,
});

fields!(PartitionState {
    leader: Option<BrokerId>,
    leader_epoch: LeaderEpoch,
    partition_epoch: u32,
    replicas: Vec<BrokerId>,
    in_sync: Vec<BrokerId>,
    eligible: Vec<BrokerId>,
    adding: Vec<BrokerId>,
    removing: Vec<BrokerId>,
    unclean_epoch: LeaderEpoch,
    last_known: Option<BrokerId>,
    unverified: BTreeMap<BrokerId, Unverified>,
});

tagged!(Unverified {
    0 AwaitsReport,
    1 Reported(end),
    2 AwaitsDirectory { incarnation },
});

impl Field for ConfigChange {
    const LEN_MIN: usize = <(String, Option<String>)>::LEN_MIN;

    fn put(&self, out: &mut Output) {
        self.key.put(out);
        let value = self.value.as_ref().map(|value| value.expose().clone());
        value.put(out);
    }

    fn take(input: &mut Input) -> Result<Self, BadReason> {
        let key = String::take(input)?;
        Ok(Self::new(&key, Field::take(input)?))
    }
}

fields!(Author {
    user: Arc<str>,
    host: std::net::IpAddr,
    deletion_count: Option<u32>,
});

fields!(BrokerState {
    id: BrokerId,
    incarnation: u64,
    endpoints: Vec<Endpoint>,
    address: String,
    rack: Option<String>,
    release: Release,
    fenced: bool,
    leaving: bool,
});

fields!(RebalanceGoal {
    decommission: Vec<BrokerId>,
    throttle: Option<u64>,
    is_automatic: bool,
});

fields!(Amount {
    moves: u64,
    bytes: u64,
});

fields!(Move {
    partition: TopicIdPartition,
    from: Vec<BrokerId>,
    to: Vec<BrokerId>,
    bytes: u64,
});

fields!(Rebalance {
    id: u64,
    phase: RebalancePhase,
    goal: RebalanceGoal,
    started_ms: i64,
    done: Amount,
    total: Amount,
    moving: BTreeMap<TopicIdPartition, Move>,
});

fields!(Acl {
    resource_type: ResourceType,
    pattern: PatternType,
    operation: Operation,
    permission: Permission,
    name: String,
    principal: String,
    host: String,
});

converted!(
    CredentialChange,
    (Arc<str>, (u8, Option<String>)),
    |change| (
        change.user.clone(),
        (
            change.hash as u8,
            change.credential.as_ref().map(Credential::to_text)
        )
    ),
    |(user, (mechanism, text))| {
        let hash = ScramHash::from_code(*mechanism as i8)?;
        let credential = match text {
            Some(text) => Some(
                text.parse()
                    .ok()
                    .filter(|credential: &Credential| credential.hash() == hash)?,
            ),
            None => None,
        };
        Some(Self {
            user: user.clone(),
            hash,
            credential,
        })
    }
);

converted!(
    GracePeriod,
    (Arc<str>, (u64, i64)),
    |period| (
        period.user.clone(),
        (period.credential.to_bits(), period.end_ms)
    ),
    |(user, (id, end_ms))| Some(Self {
        user: user.clone(),
        credential: CredentialId::from_bits(*id)?,
        end_ms: *end_ms
    })
);

converted!(
    QuotaEntity,
    Vec<(String, Option<String>)>,
    |entity| entity
        .components()
        .map(|(of, name)| (of.name().into(), name.as_option().map(Into::into)))
        .collect(),
    |all| Self::parse(all.iter().map(|(of, name)| (of.as_str(), name.as_deref()))).ok()
);

converted!(
    QuotaValues,
    Vec<(u8, u64)>,
    |values| values
        .iter()
        .map(|(key, value)| (key as u8, value.0))
        .collect(),
    |all| {
        let key_of = |code| QuotaKey::ALL.into_iter().find(|key| *key as u8 == code);
        all.iter()
            .map(|&(code, bits)| Some((key_of(code)?, QuotaValue(bits))))
            .collect()
    }
);
