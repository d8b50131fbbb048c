//! Recovery: builds a coordinator by replaying its partition's records in order.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_types::ProducerId;

use crate::groups::group::{Group, GroupState};
use crate::groups::member::Member;
use crate::groups::record::Key;
use crate::groups::{Committed, Config, Coordinator, GroupValue, Now, Record, RecordError};
use crate::machine::Loader;

/// The state built from the records replayed so far.
#[derive(Debug, Default)]
pub struct Replay {
    /// Only the offsets and the durable record of each group are set.
    groups: BTreeMap<Arc<str>, Group>,
    /// The groups in which each producer's open transaction has committed offsets.
    transactions: BTreeMap<ProducerId, BTreeSet<Arc<str>>>,
}

impl Loader<Coordinator> for Replay {
    fn record(
        &mut self,
        record: &Record,
        transaction: Option<ProducerId>,
    ) -> Result<(), RecordError> {
        let value = record.value.as_ref();
        match Key::decode(&record.key)? {
            Key::Group(id) => self.group(id).durable = value.map(GroupValue::decode).transpose()?,
            Key::Offset {
                group,
                topic,
                partition,
            } => {
                if let Some(producer) = transaction {
                    let groups = self.transactions.entry(producer).or_default();
                    groups.insert(Arc::clone(&group));
                }
                let (group, key) = (self.group(group), (topic, partition));
                match value.map(Committed::decode).transpose()? {
                    Some(committed) => group.store_offset(key, committed, transaction),
                    None => group.remove_offsets(&[key]),
                }
            }
        }
        Ok(())
    }

    fn marker(&mut self, producer: ProducerId, commit: bool) {
        for id in self.transactions.remove(&producer).unwrap_or_default() {
            self.group(id).end_transaction(producer, commit);
        }
    }

    /// The sessions of recovered members start at `now`.
    fn finish(mut self, config: Config, now: Now) -> Coordinator {
        self.groups.retain(|_, group| !group.is_unwritten());
        self.groups
            .values_mut()
            .for_each(|group| restore_members(group, now));
        Coordinator::new(config, self.groups, self.transactions, now)
    }
}

impl Replay {
    fn group(&mut self, id: Arc<str>) -> &mut Group {
        let group = self.groups.entry(id);
        group.or_insert_with_key(|id| Group::new(Arc::clone(id), 0))
    }
}

/// Restores the generation and the members of `group` from its durable record.
fn restore_members(group: &mut Group, now: Now) {
    group.since_ms = now.wall_ms;
    let Some(value) = group.durable.take() else {
        return;
    };
    group.since_ms = value.since_ms;
    group.generation = value.generation;
    group.protocol_type.clone_from(&value.protocol_type);
    for member in &value.members {
        // No valid record lists a member twice; if one does, the later entry wins.
        group.remove(&member.id);
        group.add(Member::recovered(member.clone(), now.mono_ms));
    }
    if !group.members.is_empty() {
        group.state = GroupState::Stable;
        group.protocol_name.clone_from(&value.protocol_name);
        let leader = value.leader.clone();
        if let Some(leader) = leader.filter(|id| group.members.contains_key(id)) {
            group.leader = Some(leader);
        }
    }
    group.durable = Some(value);
}
