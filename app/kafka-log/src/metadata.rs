//! Replays `__cluster_metadata`, the log and snapshots of KRaft, for what an import needs.
//!
//! ```text
//! value:  frame_version varint (1) | type varint | version varint | fields, all flexible
//! ```
//! Later versions of a record only add fields at its end, which are ignored.
//! Source: KIP-631 (records), KIP-630 (snapshots), KIP-868 (transactions).

use std::collections::{BTreeMap, BTreeSet};

use highwater_types::{LeaderEpoch, TopicId};

use crate::fields::{Fields, Malformed};

/// The name of the metadata log, which has one partition and is no topic.
pub const METADATA_TOPIC: &str = "__cluster_metadata";

const TOPIC: u32 = 2;
const PARTITION: u32 = 3;
const CONFIG: u32 = 4;
const PARTITION_CHANGE: u32 = 5;
const REMOVE_TOPIC: u32 = 9;
const DELEGATION_TOKEN: u32 = 10;
const SCRAM_CREDENTIAL: u32 = 11;
const CLIENT_QUOTA: u32 = 14;
const PRODUCER_IDS: u32 = 15;
const ACL: u32 = 18;
const REMOVE_ACL: u32 = 19;
const REMOVE_SCRAM_CREDENTIAL: u32 = 22;
const BEGIN_TRANSACTION: u32 = 23;
const END_TRANSACTION: u32 = 24;
const ABORT_TRANSACTION: u32 = 25;

const RESOURCE_TOPIC: i8 = 2;
const RESOURCE_BROKER: i8 = 4;
const RESOURCE_GROUP: i8 = 32;

const TAG_ISR: u32 = 0;
const TAG_LEADER: u32 = 1;
const LEADER_UNCHANGED: i32 = -2;

/// The metadata of a Kafka cluster, as far as its records were applied.
#[derive(Clone, Debug, Default)]
pub struct ClusterMetadata {
    /// The topics by id.
    pub topics: BTreeMap<TopicId, TopicMetadata>,
    /// The topics that were deleted after the snapshot.
    pub deleted: BTreeSet<TopicId>,
    /// The settings of each topic, by its name.
    pub topic_configs: BTreeMap<String, BTreeMap<String, String>>,
    /// The dynamic settings that apply to all brokers. Values may be passwords.
    pub cluster_configs: BTreeMap<String, String>,
    /// No producer id from this one on was allocated.
    pub next_producer_id: i64,
    /// The settings of each group, by its id.
    pub group_configs: BTreeMap<String, BTreeMap<String, String>>,
    /// The SCRAM users, each with the code of one of its mechanisms.
    pub users: BTreeSet<(String, i8)>,
    /// The principal of each ACL, by the id of the ACL.
    pub acls: BTreeMap<[u8; 16], String>,
    /// Each entity as text, with the key of one of its quotas.
    pub quotas: BTreeSet<(String, String)>,
    /// The other kinds of state that the cluster has or had, such as `delegation tokens`.
    pub skipped: BTreeSet<&'static str>,
    /// The state before the open transaction, if there is one.
    before_transaction: Option<Box<Self>>,
}

/// A topic of a Kafka cluster.
#[derive(Clone, Debug)]
pub struct TopicMetadata {
    /// The name.
    pub name: String,
    /// The partitions by index.
    pub partitions: BTreeMap<u32, PartitionMetadata>,
}

/// A partition of a Kafka cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionMetadata {
    /// The newest leader epoch, which clients may have seen although no record has it.
    pub leader_epoch: LeaderEpoch,
    /// The ids of the brokers in the ISR. It becomes empty when all brokers stop (KIP-966); this is
    /// then the last one that was not, or empty if that is unknown.
    pub isr: Vec<i32>,
}

impl ClusterMetadata {
    /// Applies the value of the next record that is not in a control batch.
    ///
    /// # Errors
    /// [`Malformed`], also if the record changes an unknown topic or partition. The state is then
    /// incomplete and must not be used.
    pub fn apply(&mut self, value: &[u8]) -> Result<(), Malformed> {
        let fields = &mut Fields::new(value, true);
        let (1, kind, _version) = (fields.varint()?, fields.varint()?, fields.varint()?) else {
            return Err(Malformed);
        };
        match kind {
            TOPIC => {
                let (name, partitions) = (fields.string()?.to_owned(), BTreeMap::new());
                let topic = TopicMetadata { name, partitions };
                self.topics.insert(fields.topic_id()?, topic);
            }
            REMOVE_TOPIC => {
                let id = fields.topic_id()?;
                let topic = self.topics.remove(&id).ok_or(Malformed)?;
                self.topic_configs.remove(&topic.name);
                self.deleted.insert(id);
            }
            PARTITION => self.add_partition(fields)?,
            PARTITION_CHANGE => self.change_partition(fields)?,
            CONFIG => self.configure(fields)?,
            PRODUCER_IDS => {
                let (_broker, _broker_epoch) = (fields.i32()?, fields.i64()?);
                self.next_producer_id = self.next_producer_id.max(fields.i64()?);
            }
            BEGIN_TRANSACTION => {
                self.abort_transaction();
                self.before_transaction = Some(Box::new(self.clone()));
            }
            END_TRANSACTION => self.before_transaction = None,
            ABORT_TRANSACTION => self.abort_transaction(),
            DELEGATION_TOKEN => _ = self.skipped.insert("delegation tokens"),
            SCRAM_CREDENTIAL => {
                _ = self
                    .users
                    .insert((fields.string()?.to_owned(), fields.i8()?))
            }
            REMOVE_SCRAM_CREDENTIAL => {
                self.users
                    .remove(&(fields.string()?.to_owned(), fields.i8()?));
            }
            CLIENT_QUOTA => self.change_quota(fields)?,
            ACL => {
                let (id, _type, _name) =
                    (fields.topic_id()?, fields.i8()?, fields.nullable_string()?);
                let (_pattern, principal) = (fields.i8()?, fields.string()?);
                self.acls.insert(id.0, principal.to_owned());
            }
            REMOVE_ACL => _ = self.acls.remove(&fields.topic_id()?.0),
            _ => {}
        }
        Ok(())
    }

    /// Undoes the open transaction, if there is one. Call it after the last record.
    pub fn abort_transaction(&mut self) {
        if let Some(before) = self.before_transaction.take() {
            *self = *before;
        }
    }

    fn add_partition(&mut self, fields: &mut Fields<'_>) -> Result<(), Malformed> {
        let (index, id) = (fields.partition()?, fields.topic_id()?);
        let (_replicas, isr) = (fields.i32s()?, fields.i32s()?);
        let (_removing, _adding, _leader) = (fields.i32s()?, fields.i32s()?, fields.i32()?);
        let leader_epoch = LeaderEpoch::from_wire(fields.i32()?).unwrap_or_default();
        let topic = self.topics.get_mut(&id).ok_or(Malformed)?;
        let partition = PartitionMetadata { leader_epoch, isr };
        topic.partitions.insert(index, partition);
        Ok(())
    }

    fn change_partition(&mut self, fields: &mut Fields<'_>) -> Result<(), Malformed> {
        let (index, id) = (fields.partition()?, fields.topic_id()?);
        let topic = self.topics.get_mut(&id).ok_or(Malformed)?;
        let partition = topic.partitions.get_mut(&index).ok_or(Malformed)?;
        for (tag, mut field) in fields.tagged()? {
            if tag == TAG_ISR {
                let isr = field.i32s()?;
                if !isr.is_empty() {
                    partition.isr = isr;
                }
            } else if tag == TAG_LEADER && field.i32()? != LEADER_UNCHANGED {
                // The record has no epoch: naming a leader, even the same one, increments it.
                partition.leader_epoch = partition.leader_epoch.next();
            }
        }
        Ok(())
    }

    fn change_quota(&mut self, fields: &mut Fields<'_>) -> Result<(), Malformed> {
        let mut parts = BTreeSet::new();
        for _ in 0..fields.count()? {
            let (kind, name, _tags) = (
                fields.string()?,
                fields.nullable_string()?,
                fields.tagged()?,
            );
            parts.insert(format!("{kind} {}", name.unwrap_or("default")));
        }
        let quota = (
            Vec::from_iter(parts).join(" with "),
            fields.string()?.to_owned(),
        );
        match (fields.i64()?, fields.i8()?) {
            (_value, 0) => self.quotas.insert(quota),
            _ => self.quotas.remove(&quota),
        };
        Ok(())
    }

    fn configure(&mut self, fields: &mut Fields<'_>) -> Result<(), Malformed> {
        let (resource, name) = (fields.i8()?, fields.string()?);
        let (key, value) = (fields.string()?, fields.nullable_string()?);
        let configs = match (resource, name) {
            (RESOURCE_TOPIC, _) => self.topic_configs.entry(name.to_owned()).or_default(),
            (RESOURCE_BROKER, "") => &mut self.cluster_configs,
            (RESOURCE_GROUP, _) => self.group_configs.entry(name.to_owned()).or_default(),
            _ => {
                self.skipped.insert(match resource {
                    RESOURCE_BROKER => "dynamic settings of single brokers",
                    _ => "client metrics subscriptions",
                });
                return Ok(());
            }
        };
        match value {
            Some(value) => configs.insert(key.to_owned(), value.to_owned()),
            None => configs.remove(key),
        };
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: TopicId = TopicId([7; 16]);

    fn record(kind: u32, fields: &[&[u8]]) -> Vec<u8> {
        [&[1, kind as u8, 0], &fields.concat()[..]].concat()
    }

    /// Creates the topic `t` with `k=v` and a partition in epoch 5, then elects broker 2.
    fn created() -> [Vec<u8>; 4] {
        let (index, one, two) = (&[0; 4], b"\x02\0\0\0\x01", b"\x02\0\0\0\x02");
        let leader_and_epoch = b"\0\0\0\x01\0\0\0\x05";
        let leader = b"\x01\x04\0\0\0\x02";
        [
            record(TOPIC, &[b"\x02t", &ID.0]),
            record(CONFIG, &[b"\x02\x02t\x02k\x02v"]),
            record(
                PARTITION,
                &[index, &ID.0, one, one, &[1, 1], leader_and_epoch],
            ),
            record(PARTITION_CHANGE, &[index, &ID.0, &[2, 0, 5], two, leader]),
        ]
    }

    fn replayed(records: &[Vec<u8>]) -> ClusterMetadata {
        let mut metadata = ClusterMetadata::default();
        for record in records {
            assert_eq!(metadata.apply(record), Ok(()));
        }
        metadata
    }

    #[test]
    fn an_election_increments_the_leader_epoch() {
        let (leader_epoch, isr) = (LeaderEpoch(6), vec![2]);
        let found = &replayed(&created()).topics[&ID].partitions[&0];
        assert_eq!(*found, PartitionMetadata { leader_epoch, isr });
    }

    #[test]
    fn a_deleted_topic_loses_its_settings() {
        let mut metadata = replayed(&created());
        assert_eq!(metadata.topic_configs["t"]["k"], "v");
        assert_eq!(metadata.apply(&record(REMOVE_TOPIC, &[&ID.0])), Ok(()));
        assert!(metadata.topic_configs.is_empty() && metadata.deleted.contains(&ID));
    }

    #[test]
    fn only_a_transaction_that_ended_takes_effect() {
        for (last, topic_count) in [
            (END_TRANSACTION, 1),
            (ABORT_TRANSACTION, 0),
            (DELEGATION_TOKEN, 0),
        ] {
            let (begin, last) = ([record(BEGIN_TRANSACTION, &[])], [record(last, &[])]);
            let mut metadata = replayed(&[&begin[..], &created(), &last].concat());
            metadata.abort_transaction();
            assert_eq!(metadata.topics.len(), topic_count);
        }
    }

    #[test]
    fn every_strict_prefix_of_a_record_is_malformed() {
        let records = created();
        for (nth, record) in records.iter().enumerate() {
            for cut in 0..record.len() {
                let applied = replayed(&records[..nth]).apply(&record[..cut]);
                assert_eq!(applied, Err(Malformed), "record {nth}, cut at byte {cut}");
            }
        }
    }
}
