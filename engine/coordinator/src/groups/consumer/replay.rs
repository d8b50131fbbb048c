//! Rebuilds a consumer group from its records, which compaction may have left in any order.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::Assignment;
use super::group::{ConsumerGroup, Header};
use super::member::Consumer;
use super::record::decode_target;
use super::writer::Dirty;
use crate::groups::RecordError;
use crate::groups::group::Group;

/// The latest value of each record of one group.
#[derive(Debug, Default)]
pub(crate) struct ReplayedGroup {
    header: Option<Header>,
    members: BTreeMap<Arc<str>, Consumer>,
    targets: BTreeMap<Arc<str>, Assignment>,
}

impl ReplayedGroup {
    /// Applies the group's own record, and returns whether it is that of a consumer group.
    pub(crate) fn group(&mut self, value: Option<&Bytes>) -> Result<bool, RecordError> {
        self.header = value.map(Header::decode).transpose()?.flatten();
        Ok(self.header.is_some())
    }

    pub(crate) fn member(
        &mut self,
        id: Arc<str>,
        value: Option<&Bytes>,
    ) -> Result<(), RecordError> {
        match value {
            Some(value) => self.members.insert(id, Consumer::decode(value)?),
            None => self.members.remove(&id),
        };
        Ok(())
    }

    pub(crate) fn target(
        &mut self,
        id: Arc<str>,
        value: Option<&Bytes>,
    ) -> Result<(), RecordError> {
        match value {
            Some(value) => self.targets.insert(id, decode_target(value)?),
            None => self.targets.remove(&id),
        };
        Ok(())
    }

    /// Makes `group` a consumer group if its record says so.
    pub(crate) fn restore(mut self, group: &mut Group) {
        let mut orphans = Dirty::default();
        if let Some(header) = self.header {
            group.creator = header.creator.clone();
            let mut consumer = ConsumerGroup::new(Arc::clone(&group.id), header);
            for (id, mut member) in std::mem::take(&mut self.members) {
                // No valid log has an instance id twice; if one does, the first member keeps it.
                let instance_id = &mut member.profile.instance_id;
                instance_id.take_if(|instance| consumer.instances.contains_key(instance));
                member.target = self.targets.remove(&id).unwrap_or_default();
                consumer.insert(&id, member);
            }
            group.consumer = Some(Box::new(consumer));
            group.protocol_type = Some(Arc::from(group.group_type().name()));
        }
        orphans.members.extend(self.members.into_keys());
        orphans.targets.extend(self.targets.into_keys());
        group.writer.has_records =
            group.consumer.is_some() || !orphans.members.is_empty() || !orphans.targets.is_empty();
        match &mut group.consumer {
            Some(consumer) => consumer.dirty = orphans,
            None => group.writer.orphans = orphans,
        }
    }
}
