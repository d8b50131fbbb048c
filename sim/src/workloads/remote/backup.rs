//! The guarantee of a backup: it has everything that was committed before it began, and no position
//! is ahead of its data. This is checked on its objects, because a restore clamps positions.

use std::collections::BTreeMap;

use bytes::Buf;
use highwater_record::FrameView;
use highwater_timeline::Subject;
use highwater_types::{TopicId, TopicIdPartition};

use crate::cluster::{OFFSETS_TOPIC, SESSIONS_TOPIC, TRANSACTIONS_TOPIC};
use crate::exemption::Exemption;
use crate::history::{Failure, TopicPartition};
use crate::run::CheckInput;
use crate::run::backup::{Backup, PartitionCopy};
use crate::workloads::groups::committed_offset::{Allowed, CommitId};
use crate::workloads::groups::history::{GroupsHistory, partition_named};
use crate::workloads::keyed::plan::TRANSACTIONAL_IDS;

/// The property of a backup's records.
pub(crate) const COMPLETE: &str =
    "backup completeness: it has everything that was committed before it began";
const POSITIONS: &str = "backup consistency: no position is ahead of its data";

impl Backup {
    /// Compares the backup with the history of the run.
    pub(super) fn check(&self, evidence: &CheckInput<'_>) -> Result<(), Failure> {
        for (key, end) in &self.before.ends {
            self.check_end(evidence, (*key, end.wire()), COMPLETE, "the high watermark")?;
        }
        // The first scheduled backup begins before the topics are created.
        let existed =
            |partition: &_| !self.before.at.is_zero() || self.copy_of(*partition).is_some();
        for partition in evidence.plan.partitions().filter(existed) {
            let copy = self
                .copy_of(partition)
                .filter(|it| it.offsets().start <= evidence.final_state.starts_max[&partition]);
            let copy = copy.ok_or_else(|| {
                self.failure(COMPLETE, format!("the start of {partition} is missing"))
            })?;
            self.check_records(evidence, partition, copy)?;
        }
        super::keyed::check(evidence, self)?;
        for position in self
            .records_of(SESSIONS_TOPIC)
            .filter_map(|it| session_positions(&it))
            .flatten()
        {
            self.check_end(evidence, position, POSITIONS, "an MQTT session")?;
        }
        for record in self.records_of("__mqtt_retained") {
            let source = record
                .headers
                .last_chunk::<28>()
                .expect("the last header is the source");
            self.check_end(
                evidence,
                take_position(&mut &source[..]),
                POSITIONS,
                "the copier of retained messages",
            )?;
        }
        self.check_groups(evidence)
    }

    /// Checks that the copy of `key` reaches the `offset` at which `holder` was.
    fn check_end(
        &self,
        evidence: &CheckInput<'_>,
        (key, offset): (TopicIdPartition, i64),
        property: &str,
        holder: &str,
    ) -> Result<(), Failure> {
        let Some(topic) = self
            .metadata
            .topic_by_id(key.topic)
            .filter(|it| &*it.name != TRANSACTIONS_TOPIC)
        else {
            return Ok(());
        };
        let end = self.partitions.get(&key).map_or(0, |it| it.offsets().end);
        let exemption =
            || evidence.offset_exemption(evidence.plan.partition(&topic.name, key.partition)?, end);
        if offset <= end || evidence.excuses(exemption()) {
            return Ok(());
        }
        Err(self
            .failure(
                property,
                format!(
                    "{}-{} ends at offset {end}, but {holder} was at {offset}",
                    topic.name, key.partition
                ),
            )
            .about(
                Subject::default()
                    .partition(self.metadata.partition_name(key))
                    .offset(end),
            ))
    }

    /// Compares the copy of a partition without transactions with what consumers have read.
    fn check_records(
        &self,
        evidence: &CheckInput<'_>,
        partition: TopicPartition,
        copy: &PartitionCopy,
    ) -> Result<(), Failure> {
        let Some(last) = evidence.final_state.logs.get(&partition) else {
            return Ok(());
        };
        let (records, _) = copy.records();
        let read = evidence
            .history
            .read
            .get(&partition)
            .into_iter()
            .flat_map(|it| it.values());
        for read in read
            .chain(&last.records)
            .filter(|it| copy.offsets().contains(&it.offset))
        {
            let found = records
                .get(&read.offset)
                .map(|it| (it.key, it.value, it.timestamp));
            if found != Some((read.key.as_deref(), read.value.as_deref(), read.timestamp))
                && !evidence.excuses(evidence.offset_exemption(partition, read.offset))
            {
                return Err(self
                    .failure(COMPLETE, format!("{partition} lacks {read}"))
                    .about(partition.at(read.offset)));
            }
        }
        Ok(())
    }

    /// Checks the offsets of the groups that consume records. Other clients commit arbitrary numbers.
    fn check_groups(&self, evidence: &CheckInput<'_>) -> Result<(), Failure> {
        let offsets = self.group_offsets();
        let models = &evidence.history.of::<GroupsHistory>().partitions;
        for (key @ (group, partition), (offset, _)) in &offsets {
            let consumes =
                models.contains_key(key) || TRANSACTIONAL_IDS.iter().any(|it| it.1 == *group);
            if let Some(copy) = self.copy_of(*partition).filter(|_| consumes) {
                self.check_end(
                    evidence,
                    (copy.key, *offset),
                    POSITIONS,
                    &format!("group {group}"),
                )?;
            }
        }
        for (key @ (group, partition), model) in models {
            let id = offsets.get(key).map(|it| it.1).unwrap_or_default();
            let allowed =
                model
                    .committed
                    .check_backup(id, self.before.at)
                    .map_err(|(_, what)| {
                        self.failure(COMPLETE, format!("group {group}, {partition}: {what}"))
                    })?;
            (evidence.exemptions).excuses(Exemption::LateRequest, allowed == Allowed::Late);
        }
        Ok(())
    }

    /// The last commit of each group in each partition of the plan. A deleted offset is -1.
    pub(super) fn group_offsets(&self) -> BTreeMap<(&str, TopicPartition), (i64, CommitId)> {
        let records = self.records_of(OFFSETS_TOPIC);
        records.filter_map(|it| committed_offset(&it)).collect()
    }

    fn records_of(&self, topic: &str) -> impl Iterator<Item = FrameView<'_>> {
        let id = self.metadata.topic(topic).map(|it| it.id);
        self.partitions
            .values()
            .filter(move |it| Some(it.key.topic) == id)
            .flat_map(|it| it.records().0.into_values())
    }
}

/// The positions of a session or a shared subscription group, if `record` has any.
fn session_positions(record: &FrameView<'_>) -> Option<Vec<(TopicIdPartition, i64)>> {
    /// The fields before `disconnected_ms`.
    const FIXED_BYTES: usize = 40;
    record.key?.strip_prefix(&[0, 0])?;
    let value = &mut &record.value?[FIXED_BYTES..];
    if value.get_i64() != -1 {
        value.advance(8);
    }
    let _address = take_text(value);
    (value.get_u32() > 0).then(|| (0..value.get_u32()).map(|_| take_position(value)).collect())
}

/// The group and partition, and the offset and commit id, if `record` is a commit for a consumed topic.
fn committed_offset<'a>(
    record: &FrameView<'a>,
) -> Option<((&'a str, TopicPartition), (i64, CommitId))> {
    let key = &mut record.key?.strip_prefix(&[0, 1])?;
    let group = take_text(key)?;
    let partition = partition_named(take_text(key)?, key.get_u32())?;
    let Some(mut value) = record.value else {
        return Some(((group, partition), (-1, CommitId::default())));
    };
    let _version = value.get_u16();
    let offset = value.get_i64();
    let _leader_epoch = value.get_i32();
    // The length of a commit id fits into one byte of the varint.
    let len = usize::from(value.get_u8()).checked_sub(1)?;
    let metadata = std::str::from_utf8(value.get(..len)?).ok()?;
    Some((
        (group, partition),
        (offset, CommitId::from_metadata(metadata)),
    ))
}

fn take_text<'a>(input: &mut &'a [u8]) -> Option<&'a str> {
    let len = usize::try_from(input.get_i16()).ok()?;
    std::str::from_utf8(input.split_off(..len)?).ok()
}

fn take_position(input: &mut &[u8]) -> (TopicIdPartition, i64) {
    (
        TopicIdPartition::new(TopicId(input.get_u128().to_be_bytes()), input.get_u32()),
        input.get_i64(),
    )
}
