//! Recovery: builds a coordinator by replaying its partition's records in order.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_types::{Principal, ProducerId};

use crate::groups::consumer::ReplayedGroup;
use crate::groups::group::{Group, GroupState};
use crate::groups::join::arm_session_timer;
use crate::groups::member::Member;
use crate::groups::record::Key;
use crate::groups::step::Step;
use crate::groups::usage::{Tables, Usage};
use crate::groups::{
    Committed, Config, Coordinator, GroupValue, Now, Record, RecordError, SharePartitionValue,
};
use crate::machine::Loader;

/// The state built from the records replayed so far.
#[derive(Debug, Default)]
pub struct Replay {
    /// Only the offsets and the durable record of each group are set.
    groups: BTreeMap<Arc<str>, Group>,
    /// The records of consumer groups.
    consumers: BTreeMap<Arc<str>, ReplayedGroup>,
    /// The groups in which each producer's open transaction has committed offsets.
    transactions: BTreeMap<ProducerId, BTreeSet<Arc<str>>>,
    usage: Usage,
}

impl Loader<Coordinator> for Replay {
    fn record(
        &mut self,
        record: &Record,
        transaction: Option<ProducerId>,
    ) -> Result<(), RecordError> {
        let value = record.value.as_ref();
        match Key::decode(&record.key)? {
            Key::Group(id) => {
                let is_consumer = self.consumer(Arc::clone(&id)).group(value)?;
                let classic = value.filter(|_| !is_consumer);
                self.group(id).durable = classic.map(GroupValue::decode).transpose()?;
            }
            Key::Member { group, member } => self.consumer(group).member(member, value)?,
            Key::Target { group, member } => self.consumer(group).target(member, value)?,
            Key::SharePartition { group, partition } => {
                let value = value.map(SharePartitionValue::decode).transpose()?;
                self.group(group).share.restore((partition, value));
            }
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
                    Some(committed) => {
                        if group.is_unwritten() {
                            // The group's own record takes precedence, if there is one.
                            group.creator = committed.owner.clone();
                        }
                        group.store_offset(key, committed, transaction);
                    }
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
        for (id, replayed) in std::mem::take(&mut self.consumers) {
            replayed.restore(self.group(id));
        }
        self.groups.retain(|_, group| !group.is_unwritten());
        Coordinator::new(config, self.groups, self.transactions, self.usage, now)
    }
}

impl Replay {
    /// For a coordinator that charges its memory to `tables`.
    #[must_use]
    pub fn new(tables: Tables) -> Self {
        Self {
            usage: Usage::new(tables),
            ..Self::default()
        }
    }

    fn consumer(&mut self, id: Arc<str>) -> &mut ReplayedGroup {
        self.consumers.entry(id).or_default()
    }

    fn group(&mut self, id: Arc<str>) -> &mut Group {
        let group = self.groups.entry(id);
        group.or_insert_with_key(|id| Group::new(Arc::clone(id), Principal::anonymous(), 0))
    }
}

impl Group {
    /// Restores the generation and the members of a classic group from its record, and starts their
    /// sessions.
    pub(crate) fn restore(&mut self, step: &mut Step<'_>, value: &GroupValue) {
        self.since_ms = value.since_ms;
        self.creator = value.creator.clone();
        self.generation = value.generation.max(0);
        self.protocol_type.clone_from(&value.protocol_type);
        for member in &value.members {
            // No valid record lists a member twice; if one does, the later entry wins.
            self.remove(&member.id);
            let instance = member.instance_id.as_ref();
            if let Some(earlier) = instance.and_then(|it| self.instances.get(it)).cloned() {
                self.remove(&earlier);
            }
            let mut member = Member::recovered(member.clone(), step.now.mono_ms);
            arm_session_timer(step, &self.id, &mut member);
            self.add(member);
        }
        if self.members.is_empty() {
            return;
        }
        self.state = GroupState::Stable;
        self.protocol_name.clone_from(&value.protocol_name);
        let protocol = value.protocol_name.as_deref().unwrap_or_default();
        let is_supported = self.members.values().all(|it| it.supports(protocol));
        match &value.leader {
            // The record does not describe a completed rebalance.
            _ if !is_supported || self.generation == 0 => self.prepare_rebalance(step),
            Some(id) if self.members.contains_key(id) => self.leader = Some(Arc::clone(id)),
            Some(_) => {}
            // The group was converted from a consumer group.
            None => self.prepare_rebalance(step),
        }
    }
}
