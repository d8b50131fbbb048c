//! The binary encoding of metadata records. All integers are big-endian.
//!
//! Specified in `docs/format/metadata.md`; a change here changes that page and the version.

#[cfg(any(test, debug_assertions))]
pub mod fuzz;
mod mapping;
mod quotas;
mod rebalance;
mod security;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Buf, BufMut};
use highwater_codec::{Field, Input, Output};
use highwater_sasl::MockKey;
use highwater_types::{
    BrokerId, ClusterLevel, Endpoint, LeaderEpoch, LevelRange, Offset, Principal, SealedSegment,
    SegmentNo, TopicId,
};

use crate::settings::{Configs, Durability};
use crate::state::{
    BrokerState, ConfigChange, MetadataRecord, PartitionState, RecoveryId, Topic, check_topic_name,
};

const CLUSTER: u8 = 1;
const TOPIC_CREATED: u8 = 2;
const TOPIC_DELETED: u8 = 3;
const PARTITIONS_ADDED: u8 = 4;
const PARTITION_CHANGED: u8 = 5;
const TOPIC_CONFIGURED: u8 = 6;
const BROKER_CONFIGURED: u8 = 7;
const PRODUCER_IDS_ALLOCATED: u8 = 8;
const BROKER_REGISTERED: u8 = 10;
const BROKER_CHANGED: u8 = 11;
const BROKER_REMOVED: u8 = 12;
const SEGMENTS_SEALED: u8 = 13;
const MAPPING_CHANGED: u8 = 14;
const ACL_CHANGED: u8 = 15;
const CREDENTIAL_CHANGED: u8 = 16;
const USERS_INITIALIZED: u8 = 17;
const QUOTAS_CHANGED: u8 = 18;
const GROUP_CONFIGURED: u8 = 19;
const GRACE_PERIOD_GRANTED: u8 = 20;
const MOCK_KEY_GENERATED: u8 = 24;
const CLUSTER_RECOVERED: u8 = 29;
const REBALANCE_CHANGED: u8 = 30;
const DECOMMISSION_CHANGED: u8 = 31;
const TIER_CHANGED: u8 = 32;
const BACKUPS_CHANGED: u8 = 33;
const LEVEL_CHANGED: u8 = 34;

/// Written for "no broker": -1 as a signed number, as in Kafka.
const NO_BROKER: u32 = u32::MAX;

/// Appends the record's bytes to `out`.
pub fn encode(record: &MetadataRecord, out: &mut Vec<u8>) {
    match record {
        MetadataRecord::Cluster { id } => {
            out.put_u8(CLUSTER);
            put_text(id, out);
        }
        MetadataRecord::TopicCreated { topic } => {
            out.put_u8(TOPIC_CREATED);
            put_topic(topic, out);
        }
        MetadataRecord::TopicDeleted { id } => {
            out.put_u8(TOPIC_DELETED);
            out.put_slice(&id.0);
        }
        MetadataRecord::PartitionsAdded {
            id,
            first,
            partitions,
            creator,
        } => {
            out.put_u8(PARTITIONS_ADDED);
            out.put_slice(&id.0);
            out.put_u32(*first);
            put_partitions(partitions, out);
            put_creator(creator, out);
        }
        MetadataRecord::PartitionChanged {
            id,
            partition,
            state,
        } => {
            out.put_u8(PARTITION_CHANGED);
            out.put_slice(&id.0);
            out.put_u32(*partition);
            put_partition(state, out);
        }
        MetadataRecord::TopicConfigured {
            id,
            changes,
            default_durability,
        } => {
            out.put_u8(TOPIC_CONFIGURED);
            out.put_slice(&id.0);
            put_changes(changes, out);
            put_durability(*default_durability, out);
        }
        MetadataRecord::BrokerConfigured { broker, changes } => {
            out.put_u8(BROKER_CONFIGURED);
            out.put_u32(broker.map_or(NO_BROKER, |broker| broker.0));
            put_changes(changes, out);
        }
        MetadataRecord::GroupConfigured {
            group,
            changes,
            creator,
        } => {
            out.put_u8(GROUP_CONFIGURED);
            put_text(group, out);
            put_changes(changes, out);
            put_creator(creator, out);
        }
        MetadataRecord::QuotasChanged { entity, values } => {
            out.put_u8(QUOTAS_CHANGED);
            quotas::put_quotas(entity, values, out);
        }
        MetadataRecord::ProducerIdsAllocated { first, end } => {
            out.put_u8(PRODUCER_IDS_ALLOCATED);
            out.put_i64(*first);
            out.put_i64(*end);
        }
        MetadataRecord::BrokerRegistered { broker } => {
            out.put_u8(BROKER_REGISTERED);
            put_broker(broker, out);
        }
        MetadataRecord::BrokerChanged {
            broker,
            fenced,
            leaving,
        } => {
            out.put_u8(BROKER_CHANGED);
            out.put_u32(broker.0);
            out.put_slice(&[u8::from(*fenced), u8::from(*leaving)]);
        }
        MetadataRecord::AclChanged { acl, is_present } => {
            out.put_slice(&[ACL_CHANGED, u8::from(*is_present)]);
            security::put_acl(acl, out);
        }
        MetadataRecord::CredentialChanged { change } => {
            out.put_u8(CREDENTIAL_CHANGED);
            security::put_change(change, out);
        }
        MetadataRecord::LevelChanged { level } => out.put_slice(&[LEVEL_CHANGED, level.0]),
        MetadataRecord::UsersInitialized => out.put_u8(USERS_INITIALIZED),
        MetadataRecord::ClusterRecovered { id } => {
            out.put_u8(CLUSTER_RECOVERED);
            out.put_u32(id.count);
            out.put_u32(id.checksum);
        }
        MetadataRecord::MockKeyGenerated { key } => {
            out.put_u8(MOCK_KEY_GENERATED);
            out.put_slice(&key.0);
        }
        MetadataRecord::GracePeriodGranted { period } => {
            out.put_u8(GRACE_PERIOD_GRANTED);
            security::put_grace_period(period, out);
        }
        MetadataRecord::TierChanged { partition, tier } => {
            out.put_u8(TIER_CHANGED);
            put_field(partition, out);
            put_field(&**tier, out);
        }
        MetadataRecord::BackupsChanged { backups } => {
            out.put_u8(BACKUPS_CHANGED);
            put_field(&**backups, out);
        }
        MetadataRecord::RebalanceChanged { rebalance } => {
            out.put_u8(REBALANCE_CHANGED);
            rebalance::put_rebalance(rebalance, out);
        }
        MetadataRecord::DecommissionChanged {
            broker,
            is_decommissioned,
        } => {
            out.put_slice(&[DECOMMISSION_CHANGED, u8::from(*is_decommissioned)]);
            out.put_u32(broker.0);
        }
        MetadataRecord::BrokerRemoved { broker } => {
            out.put_u8(BROKER_REMOVED);
            out.put_u32(broker.0);
        }
        MetadataRecord::SegmentsSealed {
            id,
            partition,
            start,
            segments,
        } => {
            out.put_u8(SEGMENTS_SEALED);
            out.put_slice(&id.0);
            out.put_u32(*partition);
            out.put_u64(start.0);
            put_segments(segments, out);
        }
        MetadataRecord::MappingChanged { mapping } => {
            out.put_u8(MAPPING_CHANGED);
            mapping::put_mapping(mapping, out);
        }
    }
}

/// The bytes of one commit: `level u8 | record_count u32 | record*`.
#[must_use]
pub fn encode_all(level: ClusterLevel, records: &[MetadataRecord]) -> Vec<u8> {
    let mut out = Vec::with_capacity(256);
    out.put_u8(level.0);
    out.put_u32(u32::try_from(records.len()).expect("a commit has few records"));
    for record in records {
        encode(record, &mut out);
    }
    out
}

/// The cluster level at which a commit or snapshot was written; `None` if `input` is empty.
#[must_use]
pub fn level_of(input: &[u8]) -> Option<ClusterLevel> {
    input.first().copied().map(ClusterLevel)
}

/// Reads what [`encode_all`] wrote; `None` for other bytes.
#[must_use]
pub fn decode_all(input: &[u8]) -> Option<Vec<MetadataRecord>> {
    let (&level, rest) = input.split_first()?;
    if !LevelRange::WITH_TESTING.contains(ClusterLevel(level)) {
        return None;
    }
    let (count, mut rest) = rest.split_first_chunk()?;
    let count = u32::from_be_bytes(*count);
    let records: Option<Vec<_>> = (0..count).map(|_| decode(&mut rest)).collect();
    records.filter(|_| rest.is_empty())
}

/// Decodes one record from the front of `input`; `None` if it is invalid or
/// incomplete.
pub fn decode(input: &mut &[u8]) -> Option<MetadataRecord> {
    let record = match input.try_get_u8().ok()? {
        CLUSTER => MetadataRecord::Cluster {
            id: Arc::from(text(input)?),
        },
        TOPIC_CREATED => MetadataRecord::TopicCreated {
            topic: Arc::new(topic(input)?),
        },
        TOPIC_DELETED => MetadataRecord::TopicDeleted {
            id: topic_id(input)?,
        },
        PARTITIONS_ADDED => MetadataRecord::PartitionsAdded {
            id: topic_id(input)?,
            first: input.try_get_u32().ok()?,
            partitions: partitions(input)?,
            creator: creator(input)?,
        },
        PARTITION_CHANGED => MetadataRecord::PartitionChanged {
            id: topic_id(input)?,
            partition: input.try_get_u32().ok()?,
            state: partition(input)?,
        },
        TOPIC_CONFIGURED => MetadataRecord::TopicConfigured {
            id: topic_id(input)?,
            changes: changes(input)?,
            default_durability: durability(input)?,
        },
        BROKER_CONFIGURED => MetadataRecord::BrokerConfigured {
            broker: optional_broker(input)?,
            changes: changes(input)?,
        },
        GROUP_CONFIGURED => MetadataRecord::GroupConfigured {
            group: Arc::from(text(input)?),
            changes: changes(input)?,
            creator: creator(input)?,
        },
        QUOTAS_CHANGED => {
            let (entity, values) = quotas::quotas(input)?;
            MetadataRecord::QuotasChanged { entity, values }
        }
        PRODUCER_IDS_ALLOCATED => MetadataRecord::ProducerIdsAllocated {
            first: input.try_get_i64().ok()?,
            end: input.try_get_i64().ok()?,
        },
        BROKER_REGISTERED => MetadataRecord::BrokerRegistered {
            broker: Arc::new(broker(input)?),
        },
        BROKER_CHANGED => MetadataRecord::BrokerChanged {
            broker: BrokerId(input.try_get_u32().ok()?),
            fenced: flag(input)?,
            leaving: flag(input)?,
        },
        TIER_CHANGED => MetadataRecord::TierChanged {
            partition: field(input)?,
            tier: Arc::new(field(input)?),
        },
        BACKUPS_CHANGED => MetadataRecord::BackupsChanged {
            backups: Arc::new(field(input)?),
        },
        REBALANCE_CHANGED => MetadataRecord::RebalanceChanged {
            rebalance: Arc::new(rebalance::rebalance(input)?),
        },
        DECOMMISSION_CHANGED => MetadataRecord::DecommissionChanged {
            is_decommissioned: flag(input)?,
            broker: BrokerId(input.try_get_u32().ok()?),
        },
        BROKER_REMOVED => MetadataRecord::BrokerRemoved {
            broker: BrokerId(input.try_get_u32().ok()?),
        },
        ACL_CHANGED => MetadataRecord::AclChanged {
            is_present: flag(input)?,
            acl: Arc::new(security::acl(input)?),
        },
        CREDENTIAL_CHANGED => MetadataRecord::CredentialChanged {
            change: security::change(input)?,
        },
        LEVEL_CHANGED => MetadataRecord::LevelChanged {
            level: ClusterLevel(input.try_get_u8().ok()?),
        },
        USERS_INITIALIZED => MetadataRecord::UsersInitialized,
        CLUSTER_RECOVERED => MetadataRecord::ClusterRecovered {
            id: RecoveryId {
                count: input.try_get_u32().ok()?,
                checksum: input.try_get_u32().ok()?,
            },
        },
        MOCK_KEY_GENERATED => MetadataRecord::MockKeyGenerated {
            key: MockKey(*input.split_off(..32)?.as_array()?),
        },
        GRACE_PERIOD_GRANTED => MetadataRecord::GracePeriodGranted {
            period: security::grace_period(input)?,
        },
        SEGMENTS_SEALED => MetadataRecord::SegmentsSealed {
            id: topic_id(input)?,
            partition: input.try_get_u32().ok()?,
            start: offset(input)?,
            segments: segments(input)?,
        },
        MAPPING_CHANGED => MetadataRecord::MappingChanged {
            mapping: Arc::new(mapping::mapping(input)?),
        },
        _ => return None,
    };
    Some(record)
}

fn put_text(text: &str, out: &mut Vec<u8>) {
    let len = u16::try_from(text.len()).expect("names and values are checked to be short");
    out.put_u16(len);
    out.put_slice(text.as_bytes());
}

fn text(input: &mut &[u8]) -> Option<String> {
    let len = input.try_get_u16().ok()? as usize;
    let (bytes, rest) = input.split_at_checked(len)?;
    *input = rest;
    String::from_utf8(bytes.to_vec()).ok()
}

fn topic_id(input: &mut &[u8]) -> Option<TopicId> {
    let (id, rest) = input.split_first_chunk()?;
    *input = rest;
    Some(TopicId(*id))
}

/// Writes `value` in the encoding of the peer protocol, after its length.
fn put_field(value: &impl Field, out: &mut Vec<u8>) {
    let mut encoded = Output::new();
    value.put(&mut encoded);
    out.put_u32(encoded.written() as u32);
    encoded
        .into_parts()
        .iter()
        .for_each(|part| out.put_slice(part));
}

fn field<T: Field>(input: &mut &[u8]) -> Option<T> {
    let len = input.try_get_u32().ok()? as usize;
    Input::decode(input.split_off(..len)?.to_vec().into(), T::take).ok()
}

fn put_broker(broker: &BrokerState, out: &mut Vec<u8>) {
    out.put_u32(broker.id.0);
    out.put_u64(broker.incarnation);
    out.put_u16(u16::try_from(broker.endpoints.len()).expect("there are few listeners"));
    for endpoint in &broker.endpoints {
        put_text(&endpoint.listener, out);
        put_text(&endpoint.host, out);
        out.put_u16(endpoint.port);
    }
    put_text(&broker.address, out);
    out.put_u8(u8::from(broker.rack.is_some()));
    if let Some(rack) = &broker.rack {
        put_text(rack, out);
    }
    put_field(&broker.release, out);
    out.put_slice(&[u8::from(broker.fenced), u8::from(broker.leaving)]);
}

fn broker(input: &mut &[u8]) -> Option<BrokerState> {
    let id = BrokerId(input.try_get_u32().ok()?);
    let incarnation = input.try_get_u64().ok()?;
    let endpoints = (0..input.try_get_u16().ok()?).map(|_| {
        Some(Endpoint {
            listener: text(input)?,
            host: text(input)?,
            port: input.try_get_u16().ok()?,
        })
    });
    let endpoints = endpoints.collect::<Option<_>>()?;
    let address = text(input)?;
    let rack = if flag(input)? {
        Some(text(input)?)
    } else {
        None
    };
    Some(BrokerState {
        id,
        incarnation,
        endpoints,
        address,
        rack,
        release: field(input)?,
        fenced: flag(input)?,
        leaving: flag(input)?,
    })
}

fn put_topic(topic: &Topic, out: &mut Vec<u8>) {
    out.put_slice(&topic.id.0);
    put_text(&topic.name, out);
    out.put_u8(u8::from(topic.internal));
    put_durability(topic.default_durability, out);
    out.put_u16(u16::try_from(topic.configs.len()).expect("there are few keys"));
    for (key, value) in &topic.configs {
        put_text(key, out);
        put_text(value, out);
    }
    put_partitions(&topic.partitions, out);
    out.put_u32(u32::try_from(topic.creators.len()).expect("the limits keep it small"));
    for (first, creator) in &topic.creators {
        out.put_u32(*first);
        put_creator(creator, out);
    }
}

fn topic(input: &mut &[u8]) -> Option<Topic> {
    let (id, name) = (topic_id(input)?, text(input)?);
    // The name is used in directory names.
    check_topic_name(&name).ok()?;
    let (internal, default_durability) = (flag(input)?, durability(input)?);
    let mut configs = Configs::new();
    for _ in 0..input.try_get_u16().ok()? {
        configs.insert(text(input)?, text(input)?);
    }
    let partitions = partitions(input)?;
    let creators =
        (0..input.try_get_u32().ok()?).map(|_| Some((input.try_get_u32().ok()?, creator(input)?)));
    Some(Topic {
        creators: creators.collect::<Option<_>>()?,
        name: Arc::from(name),
        id,
        internal,
        configs,
        default_durability,
        partitions,
    })
}

/// The name in a token or a certificate can be longer than a text.
fn put_creator(creator: &Principal, out: &mut Vec<u8>) {
    let name = creator.user_name().expect("a creator is a user");
    out.put_u32(u32::try_from(name.len()).expect("a request is shorter"));
    out.put_slice(name.as_bytes());
}

fn creator(input: &mut &[u8]) -> Option<Principal> {
    let len = input.try_get_u32().ok()? as usize;
    Some(Principal::user(
        str::from_utf8(input.split_off(..len)?).ok()?,
    ))
}

fn put_durability(durability: Durability, out: &mut Vec<u8>) {
    out.put_u8(u8::from(durability == Durability::Replicated));
}

fn durability(input: &mut &[u8]) -> Option<Durability> {
    Some(if flag(input)? {
        Durability::Replicated
    } else {
        Durability::Fsync
    })
}

fn put_partitions(partitions: &[PartitionState], out: &mut Vec<u8>) {
    out.put_u32(u32::try_from(partitions.len()).expect("the limits keep it small"));
    for partition in partitions {
        put_partition(partition, out);
    }
}

fn partitions(input: &mut &[u8]) -> Option<Vec<PartitionState>> {
    // Grows as partitions are read: the count alone allocates nothing.
    (0..input.try_get_u32().ok()?)
        .map(|_| partition(input))
        .collect()
}

fn put_partition(state: &PartitionState, out: &mut Vec<u8>) {
    out.put_u32(state.leader.map_or(NO_BROKER, |leader| leader.0));
    out.put_u32(state.leader_epoch.0);
    out.put_u32(state.partition_epoch);
    let PartitionState {
        replicas,
        in_sync,
        eligible,
        adding,
        removing,
        ..
    } = state;
    for brokers in [replicas, in_sync, eligible, adding, removing] {
        put_brokers(brokers, out);
    }
    out.put_u32(state.unclean.0);
    out.put_u32(state.last_known.map_or(NO_BROKER, |broker| broker.0));
    out.put_u16(u16::try_from(state.unverified.len()).expect("there are few replicas"));
    for (broker, end) in &state.unverified {
        out.put_u32(broker.0);
        out.put_u8(u8::from(end.is_some()));
        if let Some(end) = end {
            out.put_u64(end.0);
        }
    }
}

fn partition(input: &mut &[u8]) -> Option<PartitionState> {
    Some(PartitionState {
        leader: optional_broker(input)?,
        leader_epoch: leader_epoch(input)?,
        partition_epoch: input.try_get_u32().ok()?,
        replicas: brokers(input)?,
        in_sync: brokers(input)?,
        eligible: brokers(input)?,
        adding: brokers(input)?,
        removing: brokers(input)?,
        unclean: leader_epoch(input)?,
        last_known: optional_broker(input)?,
        unverified: unverified(input)?,
    })
}

fn unverified(input: &mut &[u8]) -> Option<BTreeMap<BrokerId, Option<Offset>>> {
    let mut members = BTreeMap::new();
    for _ in 0..input.try_get_u16().ok()? {
        let broker = BrokerId(input.try_get_u32().ok()?);
        if members.keys().next_back() >= Some(&broker) {
            return None;
        }
        let end = if flag(input)? {
            Some(offset(input)?)
        } else {
            None
        };
        members.insert(broker, end);
    }
    Some(members)
}

/// Decodes a leader epoch. Clients receive it as an `i32`, so larger values are rejected.
fn leader_epoch(input: &mut &[u8]) -> Option<LeaderEpoch> {
    let epoch = input.try_get_u32().ok()?;
    i32::try_from(epoch).is_ok().then_some(LeaderEpoch(epoch))
}

fn put_brokers(brokers: &[BrokerId], out: &mut Vec<u8>) {
    out.put_u16(u16::try_from(brokers.len()).expect("there are few brokers"));
    for broker in brokers {
        out.put_u32(broker.0);
    }
}

fn brokers(input: &mut &[u8]) -> Option<Vec<BrokerId>> {
    (0..input.try_get_u16().ok()?)
        .map(|_| Some(BrokerId(input.try_get_u32().ok()?)))
        .collect()
}

fn optional_broker(input: &mut &[u8]) -> Option<Option<BrokerId>> {
    let broker = input.try_get_u32().ok()?;
    Some((broker != NO_BROKER).then_some(BrokerId(broker)))
}

fn put_changes(changes: &[ConfigChange], out: &mut Vec<u8>) {
    out.put_u16(u16::try_from(changes.len()).expect("there are few keys"));
    for ConfigChange { key, value } in changes {
        put_text(key, out);
        out.put_u8(u8::from(value.is_some()));
        if let Some(value) = value {
            put_text(value, out);
        }
    }
}

fn changes(input: &mut &[u8]) -> Option<Vec<ConfigChange>> {
    (0..input.try_get_u16().ok()?)
        .map(|_| {
            let key = text(input)?;
            let value = if flag(input)? {
                Some(text(input)?)
            } else {
                None
            };
            Some(ConfigChange { key, value })
        })
        .collect()
}

fn put_segments(segments: &[SealedSegment], out: &mut Vec<u8>) {
    out.put_u32(u32::try_from(segments.len()).expect("a log has fewer segments"));
    for segment in segments {
        out.put_u64(segment.no.0);
        out.put_u64(segment.start.0);
        out.put_u64(segment.end.0);
        out.put_u32(segment.bytes);
        out.put_u32(segment.crc);
    }
}

/// Decodes a list of segments, which must be sorted, non-empty and non-overlapping.
fn segments(input: &mut &[u8]) -> Option<Vec<SealedSegment>> {
    let mut before = Offset::ZERO;
    (0..input.try_get_u32().ok()?)
        .map(|_| {
            let segment = SealedSegment {
                no: SegmentNo(input.try_get_u64().ok()?),
                start: offset(input)?,
                end: offset(input)?,
                bytes: input.try_get_u32().ok()?,
                crc: input.try_get_u32().ok()?,
            };
            let is_next = before <= segment.start && segment.start < segment.end;
            before = segment.end;
            is_next.then_some(segment)
        })
        .collect()
}

fn offset(input: &mut &[u8]) -> Option<Offset> {
    let offset = Offset(input.try_get_u64().ok()?);
    (offset <= Offset::MAX).then_some(offset)
}

fn flag(input: &mut &[u8]) -> Option<bool> {
    match input.try_get_u8().ok()? {
        0 => Some(false),
        1 => Some(true),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
