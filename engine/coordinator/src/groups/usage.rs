//! The memory that each principal holds in the group coordinators of a broker.
//!
//! The amounts are upper bounds: the last count, plus all growth that was admitted since. A coordinator
//! counts again periodically and before it rejects, so nothing that frees memory has to report it.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_runtime::{Charge, MemoryAccount, Table};
use highwater_types::{Growth, Knob, LimitExceeded, MemoryKind, Principal};

use crate::groups::group::Group;
use crate::groups::pending::{Change, PendingLog};
use crate::groups::{Committed, GroupValue, Protocol};
use crate::machine::Now;

/// The memory of each kind of entry besides its strings, including B-tree nodes and timers.
const GROUP_BYTES: usize = 2_048;
const MEMBER_BYTES: usize = 1_024;
const PROTOCOL_BYTES: usize = 96;
const TOPIC_BYTES: usize = 1_280;
const OFFSET_BYTES: usize = 192;
/// The least that is charged for a classic member's metadata, for its assignment, and for the
/// metadata of an offset. Ordinary updates are therefore not growth, and are never rejected.
pub(crate) const MEMBER_FIELD_BYTES_MIN: usize = 512;
const OFFSET_METADATA_BYTES_MIN: usize = 64;
/// After a count, the next one waits a millisecond for this many entries. That limits the time
/// that a flood of rejected requests can take.
const ENTRIES_PER_MS: u64 = 500;
/// The interval of the counts that only update the metrics.
const COUNT_INTERVAL_MS: Knob<u64> = Knob::new("group.count.interval.ms", 60_000);

/// An amount of memory of each of the two kinds, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Size {
    pub(crate) members: usize,
    /// Includes the groups themselves, which last as long as their offsets.
    pub(crate) offsets: usize,
}

impl Size {
    pub(crate) fn offsets(offsets: usize) -> Self {
        Self {
            members: 0,
            offsets,
        }
    }
}

/// What all group coordinators of a broker hold.
#[derive(Clone, Debug)]
pub struct Tables {
    members: Table,
    offsets: Table,
}

impl Tables {
    /// Empty tables in `account`.
    #[must_use]
    pub fn new(account: &MemoryAccount) -> Self {
        Self {
            members: Table::unmonitored(MemoryKind::GroupMembers, account),
            offsets: Table::unmonitored(MemoryKind::GroupOffsets, account),
        }
    }
}

/// For a coordinator outside a broker.
impl Default for Tables {
    fn default() -> Self {
        Self::new(&MemoryAccount::default())
    }
}

/// The charges of one coordinator.
#[derive(Debug, Default)]
pub(crate) struct Usage {
    tables: Tables,
    /// For members and for offsets.
    charges: BTreeMap<Principal, [Charge; 2]>,
    next_count_ms: u64,
}

impl Usage {
    pub(crate) fn new(tables: Tables) -> Self {
        Self {
            tables,
            charges: BTreeMap::new(),
            next_count_ms: 0,
        }
    }

    /// Counts `groups`, and what the appends in `log` will add to them.
    pub(crate) fn count(&mut self, groups: &BTreeMap<Arc<str>, Group>, log: &PendingLog, now: Now) {
        let mut count = Count::default();
        groups.values().for_each(|group| count.add_group(group));
        for pending in log.iter() {
            match &pending.change {
                Change::Assign { group, value, .. } => count.add_record(&groups[group], value),
                Change::Commit {
                    group,
                    transaction,
                    offsets,
                    ..
                } => {
                    let mut growth = OffsetGrowth::new(group, groups.get(group));
                    for (topic, partition, it) in offsets {
                        let staged = groups[group].staged.get(&(Arc::clone(topic), *partition));
                        let is_copy = transaction.is_some() && !staged.is_empty();
                        count.of(&it.owner).offsets +=
                            growth.of_stored(topic, *partition, it, is_copy);
                    }
                }
                _ => {}
            }
        }
        self.next_count_ms = now.mono_ms + count.entry_count / ENTRIES_PER_MS;
        self.charges.retain(|it, _| count.sizes.contains_key(it));
        for (owner, size) in count.sizes {
            let [members, offsets] = self.charges_of(owner);
            members.resize(size.members);
            offsets.resize(size.offsets);
        }
    }

    pub(crate) fn is_outdated(&self, now: Now) -> bool {
        now.mono_ms >= self.next_count_ms + COUNT_INTERVAL_MS.get()
    }

    pub(crate) fn account(&self) -> &MemoryAccount {
        self.tables.members.account()
    }

    /// Whether to count again before deciding on `bytes` more.
    pub(crate) fn needs_count(&self, bytes: usize, now: Now) -> bool {
        now.mono_ms >= self.next_count_ms && bytes > self.account().state_room()
    }

    /// Charges `growth` to `owner` if its share allows that.
    pub(crate) fn charge(&mut self, owner: &Principal, growth: Size) -> Result<(), LimitExceeded> {
        // A group that exists can be joined as long as its user's clients can connect.
        let why = if growth.offsets == 0 {
            Growth::Existing
        } else {
            Growth::New
        };
        let Tables { members, offsets } = &self.tables;
        let named = if growth.members > growth.offsets {
            members
        } else {
            offsets
        };
        named.admit(owner, growth.members + growth.offsets, why)?;
        let [members, offsets] = self.charges_of(owner);
        members.resize(members.amount() + growth.members);
        offsets.resize(offsets.amount() + growth.offsets);
        Ok(())
    }

    fn charges_of(&mut self, owner: &Principal) -> &mut [Charge; 2] {
        let new = || [&self.tables.members, &self.tables.offsets].map(|it| it.charge(owner, 0));
        self.charges.entry(owner.clone()).or_insert_with(new)
    }
}

/// A count in progress.
#[derive(Default)]
struct Count<'a> {
    sizes: BTreeMap<&'a Principal, Size>,
    entry_count: u64,
}

impl<'a> Count<'a> {
    fn of(&mut self, owner: &'a Principal) -> &mut Size {
        self.entry_count += 1;
        self.sizes.entry(owner).or_default()
    }

    fn add_group(&mut self, group: &'a Group) {
        self.of(&group.creator).offsets += group_bytes(&group.id, group.protocol_type.as_deref());
        for bytes in group.share.charges(&group.id) {
            self.of(&group.creator).offsets += bytes;
        }
        for (id, owner) in &group.pending_members {
            self.of(owner).members += MEMBER_BYTES + id.len();
        }
        for member in group.members.values() {
            self.of(&member.owner).members += member.bytes() + assignment_bytes(&member.assignment);
        }
        match (&group.consumer, &group.durable) {
            (Some(consumer), _) => {
                if group.is_share() {
                    self.of(&group.creator).offsets += consumer.reserved_state_bytes(&group.share);
                }
                for (owner, bytes) in consumer.charges() {
                    self.of(owner).members += bytes;
                    // Sizing a member visits each of its topics.
                    self.entry_count += (bytes / MEMBER_BYTES) as u64;
                }
            }
            (None, Some(value)) => self.add_record(group, value),
            (None, None) => {}
        }
        let mut growth = OffsetGrowth::new(&group.id, None);
        for (topic, partitions) in &group.offsets {
            for (partition, it) in partitions {
                self.of(&it.owner).offsets += growth.of_stored(topic, *partition, it, false);
            }
        }
        let (mut growth, mut previous) = (OffsetGrowth::new(&group.id, Some(group)), None);
        for (key, _, it) in group.staged.iter() {
            let is_copy = previous.replace(key) == Some(key);
            self.of(&it.owner).offsets += growth.of_stored(&key.0, key.1, it, is_copy);
        }
    }

    /// Adds by how much the members in a record of `group` are larger than its current members.
    fn add_record(&mut self, group: &Group, value: &'a GroupValue) {
        for it in &value.members {
            let stored = member_bytes(
                [&it.id, &it.client_id],
                it.instance_id.as_deref(),
                &it.protocols,
            ) + assignment_bytes(&it.assignment);
            // A static member that has restarted has a new member id.
            let successor = it
                .instance_id
                .as_ref()
                .and_then(|id| group.instances.get(id));
            let member = group.members.get(successor.unwrap_or(&it.id));
            let current = member.map_or(0, |it| it.bytes() + assignment_bytes(&it.assignment));
            self.of(&it.owner).members += stored.saturating_sub(current);
        }
    }
}

/// Computes what each offset of a sequence adds to a group.
pub(crate) struct OffsetGrowth<'a> {
    group_id: &'a str,
    group: Option<&'a Group>,
    previous_topic: Option<&'a str>,
}

impl<'a> OffsetGrowth<'a> {
    pub(crate) fn new(group_id: &'a str, group: Option<&'a Group>) -> Self {
        Self {
            group_id,
            group,
            previous_topic: None,
        }
    }

    /// The growth by one offset. One open transaction may update an existing offset for free; the
    /// offset of each further transaction `is_copy`, and counts as new.
    pub(crate) fn of(
        &mut self,
        (topic, partition): (&'a str, u32),
        (owner, metadata): (&Principal, &str),
        is_copy: bool,
    ) -> usize {
        let metadata_bytes = |text: &str| text.len().max(OFFSET_METADATA_BYTES_MIN);
        let partitions = self.group.and_then(|group| group.offsets.get(topic));
        if let Some(existing) = partitions.and_then(|it| it.get(&partition))
            && !is_copy
        {
            return metadata_bytes(metadata).saturating_sub(metadata_bytes(&existing.metadata));
        }
        let adds_topic = partitions.is_none() && self.previous_topic.replace(topic) != Some(topic);
        let topic_bytes = if adds_topic {
            TOPIC_BYTES + topic.len()
        } else {
            0
        };
        // Each record and tombstone of the offset repeats the group id.
        topic_bytes
            + OFFSET_BYTES
            + self.group_id.len()
            + owner.as_str().len()
            + metadata_bytes(metadata)
    }

    fn of_stored(
        &mut self,
        topic: &'a str,
        partition: u32,
        it: &Committed,
        is_copy: bool,
    ) -> usize {
        self.of((topic, partition), (&it.owner, &it.metadata), is_copy)
    }
}

/// The memory of a group without members and offsets.
pub(crate) fn group_bytes(id: &str, protocol_type: Option<&str>) -> usize {
    // The usual protocol types are part of the constant.
    GROUP_BYTES + id.len() + protocol_type.map_or(0, |it| it.len().saturating_sub(64))
}

/// The memory of a classic member, without its assignment.
pub(crate) fn member_bytes(
    [id, client_id]: [&str; 2],
    instance_id: Option<&str>,
    protocols: &[Protocol],
) -> usize {
    MEMBER_BYTES
        + id.len()
        + client_id.len()
        + instance_id.map_or(0, str::len)
        + protocols_bytes(protocols)
}

/// The memory of the metadata of a member that uses the classic protocol.
pub(crate) fn protocols_bytes(protocols: &[Protocol]) -> usize {
    let bytes: usize = protocols.iter().map(|it| PROTOCOL_BYTES + it.bytes()).sum();
    bytes.max(MEMBER_FIELD_BYTES_MIN)
}

pub(crate) fn assignment_bytes(assignment: &[u8]) -> usize {
    assignment.len().max(MEMBER_FIELD_BYTES_MIN)
}
