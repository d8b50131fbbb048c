//! The memory that the metadata takes on a broker, by the user who has created it (ADR 54).

use std::collections::BTreeMap;

use highwater_types::{BrokerId, FairUsage, Growth, MemoryKind, Principal};

use super::{ConfigChange, MetadataRecord, MetadataState, PartitionState, Topic};
use crate::acl::Acl;
use crate::quotas::QuotaEntity;
use crate::settings::Configs;

/// A text is in the state, in the Raft log or its snapshot, and twice in the next snapshot.
const COPIES: usize = 4;
/// The memory of each kind of entry besides its texts.
const TOPIC_BYTES: usize = 2_048;
const PARTITION_BYTES: usize = 384;
const REPLICA_BYTES: usize = 4_096;
const SEGMENT_BYTES: usize = 128;
const LINK_PROGRESS_BYTES: usize = 384;
const SITE_BYTES: usize = 512;
const SETTING_BYTES: usize = 192;
const ENTRY_BYTES: usize = 512;
const CREDENTIAL_BYTES: usize = 1_536;

/// The memory that a record would add.
pub(crate) struct MetadataGrowth {
    pub(crate) owner: Principal,
    pub(crate) bytes: usize,
    pub(crate) growth: Growth,
}

impl MetadataState {
    /// The bytes of each user on `broker`. Visits all entries.
    #[must_use]
    pub fn memory_usage(&self, broker: BrokerId) -> FairUsage {
        let (cluster, anonymous) = (Principal::cluster(), Principal::anonymous());
        let mut bytes = BTreeMap::<&Principal, usize>::new();
        for topic in self.topics() {
            let creator = |first: u32| match topic.creators.range(..=first).next_back() {
                _ if topic.internal => &cluster,
                Some((_, creator)) => creator,
                None => &anonymous,
            };
            *bytes.entry(creator(0)).or_default() += topic_bytes(topic);
            for (index, partition) in (0..).zip(&topic.partitions) {
                let replica_count = usize::from(partition.replicas.contains(&broker));
                *bytes.entry(creator(index)).or_default() += PARTITION_BYTES
                    + replica_count * REPLICA_BYTES
                    + self.sealed(topic.id, index).len() * SEGMENT_BYTES;
            }
        }
        for (group, configs, creator) in self.group_configs.with_creators() {
            *bytes.entry(creator).or_default() += entry_bytes(group) + configs_bytes(configs);
        }
        let users = self.users.iter().flat_map(|users| {
            let bytes = |name: &str| users.credentials(name).count() * credential_bytes(name);
            users.names().map(move |name| bytes(name))
        });
        let acls = self.acls.iter().map(|acl| acl_bytes(acl));
        let quotas = self.quotas.iter().map(|(entity, _)| quota_bytes(entity));
        *bytes.entry(&cluster).or_default() += users.chain(acls).chain(quotas).sum::<usize>();
        *bytes.entry(&cluster).or_default() += self.links.progress_count() * LINK_PROGRESS_BYTES;
        *bytes.entry(&cluster).or_default() += self.sites.iter().len() * SITE_BYTES;

        let mut usage = FairUsage::new(MemoryKind::Metadata.resource());
        for (owner, bytes) in bytes {
            usage.add(owner, bytes);
        }
        usage
    }

    /// What applying `record` adds on the broker that it affects most. `None` for the records that
    /// add nothing, and for those that the cluster needs to work.
    pub(crate) fn memory_growth(&self, record: &MetadataRecord) -> Option<MetadataGrowth> {
        let creator = |topic: &Topic| topic.creators.get(&0).cloned().unwrap_or_default();
        let (owner, bytes, growth) = match record {
            // The topics that the broker needs have no creator.
            MetadataRecord::TopicCreated { topic }
                if !topic.internal && !topic.creators.is_empty() =>
            {
                let bytes = topic_bytes(topic) + partitions_bytes(&topic.partitions);
                (creator(topic), bytes, Growth::New)
            }
            MetadataRecord::PartitionsAdded {
                partitions,
                creator,
                ..
            } => (creator.clone(), partitions_bytes(partitions), Growth::New),
            MetadataRecord::TopicConfigured { id, changes, .. } => {
                let topic = self.topic_by_id(*id)?;
                let bytes = changes_bytes(Some(&topic.configs), changes);
                (creator(topic), bytes, Growth::Existing)
            }
            MetadataRecord::GroupConfigured {
                group,
                changes,
                creator,
            } => {
                let configs = self.group_configs.overrides(group);
                let bytes = changes_bytes(configs, changes);
                match configs {
                    None if bytes > 0 => (creator.clone(), bytes + entry_bytes(group), Growth::New),
                    _ => (creator.clone(), bytes, Growth::Existing),
                }
            }
            // With these an administrator stops the user who has filled the memory.
            MetadataRecord::AclChanged {
                acl,
                is_present: true,
            } => (Principal::cluster(), acl_bytes(acl), Growth::Existing),
            MetadataRecord::QuotasChanged { entity, values } if *values != Default::default() => {
                (Principal::cluster(), quota_bytes(entity), Growth::Existing)
            }
            MetadataRecord::CredentialChanged { change } if change.credential.is_some() => {
                let old = self
                    .users
                    .as_ref()
                    .and_then(|users| users.credential(&change.user, change.hash));
                let bytes = usize::from(old.is_none()) * credential_bytes(&change.user);
                (Principal::cluster(), bytes, Growth::Existing)
            }
            _ => return None,
        };
        (bytes > 0).then_some(MetadataGrowth {
            owner,
            bytes,
            growth,
        })
    }
}

fn topic_bytes(topic: &Topic) -> usize {
    TOPIC_BYTES + COPIES * topic.name.len() + configs_bytes(&topic.configs)
}

fn partitions_bytes(partitions: &[PartitionState]) -> usize {
    let mut counts = BTreeMap::<BrokerId, usize>::new();
    for broker in partitions.iter().flat_map(|partition| &partition.replicas) {
        *counts.entry(*broker).or_default() += 1;
    }
    partitions.len() * PARTITION_BYTES + counts.into_values().max().unwrap_or(0) * REPLICA_BYTES
}

fn setting_bytes(key: &str, value: &str) -> usize {
    SETTING_BYTES + COPIES * (key.len() + value.len())
}

fn configs_bytes(configs: &Configs) -> usize {
    let settings = configs.iter();
    settings.map(|(key, value)| setting_bytes(key, value)).sum()
}

fn changes_bytes(configs: Option<&Configs>, changes: &[ConfigChange]) -> usize {
    let (mut before, mut after) = (0, 0);
    for ConfigChange { key, value } in changes {
        let old = configs.and_then(|configs| configs.get(key));
        before += old.map_or(0, |old| setting_bytes(key, old));
        after += value
            .as_ref()
            .map_or(0, |new| setting_bytes(key, new.shown()));
    }
    after.saturating_sub(before)
}

fn entry_bytes(name: &str) -> usize {
    ENTRY_BYTES + COPIES * name.len()
}

fn acl_bytes(acl: &Acl) -> usize {
    entry_bytes(&acl.name) + entry_bytes(&acl.principal) + COPIES * acl.host.len()
}

fn quota_bytes(entity: &QuotaEntity) -> usize {
    let names = entity.components().map(|(_, name)| name.as_option());
    names
        .map(|name| entry_bytes(name.unwrap_or_default()))
        .sum()
}

fn credential_bytes(user: &str) -> usize {
    CREDENTIAL_BYTES + COPIES * user.len()
}
