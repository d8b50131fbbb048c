//! Compares the final logs with the brokers' producer state, and with what the offline tools report.
//!
//! The tools run on copies, intact and with one defect each. A copy has only the live batches, because
//! a crash can leave any bytes in truncated tails and in segments that await deletion.

use std::collections::BTreeMap;
use std::ops::Range;

use highwater_log::{
    DifferenceKind, Finding, Log, SegmentInfo, Side, diff, dump, is_packed, unpack_intact_prefix,
    verify,
};
use highwater_record::{BatchHead, BatchKind, SegmentHeader};
use highwater_runtime::{Disk, DiskBackend};
use highwater_sim_runtime::SimDisk;

use super::is_compacted;
use crate::cluster::replica::Replica;
use crate::cluster::{Cursor, LogFiles};
use crate::history::Failure;
use crate::run::Run;

const PRODUCERS: &str = "producer state: a producer's recent batches can be rebuilt from the log";
const TOOLS: &str = "offline tools: dump, verify and diff report what a log contains";

/// A disk begins in incarnation 1, and each start of a process adds one.
const FIRST_INCARNATION: u64 = 2;

/// The partition directory on the disk of a copy.
const DIR: &str = "copy";
const NO_FAULTS: &str = "the disk of a copy has no faults";

/// Checks every online replica, unless the plan has bad disks: some corruption is never repaired.
///
/// # Errors
/// The first disagreement.
pub fn check(run: &Run) -> Result<(), Failure> {
    if !run.plan.preserves_durable_data() {
        return Ok(());
    }
    let mut first_copies = BTreeMap::new();
    for (node, broker) in run.cluster.brokers() {
        for partition in broker.catalog().partitions() {
            let replica = Replica::of(node, partition);
            let Some(copy) = LogCopy::of(run, &replica).filter(|_| replica.is_online) else {
                continue;
            };
            let fail = |property, what| {
                Failure::safety(property, format!("{replica}: {what}")).about(&replica)
            };
            (copy.check_producers(&replica)).map_err(|it| fail(PRODUCERS, it))?;
            match first_copies.get(&replica.key) {
                Some(first) => copy.check_equal(first),
                None => (copy.check_intact()).and_then(|()| copy.check_defects(run.plan.seed)),
            }
            .map_err(|it| fail(TOOLS, it))?;
            first_copies.entry(replica.key).or_insert(copy);
        }
    }
    Ok(())
}

struct LogCopy {
    files: BTreeMap<String, Vec<u8>>,
    segments: Vec<(SegmentInfo, Vec<BatchHead>)>,
    /// From the log start offset to the high watermark.
    committed: Range<u64>,
    is_compacted: bool,
}

impl LogCopy {
    /// Returns `None` unless each segment can be read to its end, and no packed one has a truncated tail.
    fn of(run: &Run, replica: &Replica<'_>) -> Option<Self> {
        let (disk, name) = (replica.node.disk(), replica.partition.name());
        let dir = name.to_string();
        let read = |file: &str| disk.peek(&format!("{dir}/{file}"), <[u8]>::to_vec);
        let log = LogFiles::of(replica.node, replica.partition);
        let mut files = BTreeMap::new();
        for entry in disk.list(&dir).ok()? {
            if entry.name == "partition.meta" || entry.name.ends_with(".producers") {
                files.insert(entry.name.clone(), read(&entry.name)?);
            }
        }
        let mut segments = Vec::new();
        for info in &log.segments {
            let mut cursor = Cursor::at(info.start.0);
            let mut heads = Vec::new();
            log.read_batches(&mut cursor, info.end.0, |_, it| heads.push(it.head.clone()));
            if cursor.offset != info.end.0 || info.broken {
                return None;
            }
            let mut bytes = log.content(info)?;
            let len = position_after(&heads);
            if !is_packed(&bytes) {
                SegmentHeader::decode(&bytes).ok().flatten()?;
                bytes.truncate(len);
            } else if unpack_intact_prefix(&bytes).len() != len {
                return None;
            }
            files.insert(file_of(info), bytes);
            segments.push((info.clone(), heads));
        }
        Some(Self {
            files,
            segments,
            committed: replica.offsets.start.max(log.segments[0].start.0)
                ..replica.offsets.high_watermark,
            is_compacted: is_compacted(run, &name.topic)
                || replica.partition.with_log(Log::is_compacted),
        })
    }

    fn heads(&self) -> impl Iterator<Item = &BatchHead> {
        self.segments.iter().flat_map(|(_, heads)| heads)
    }

    fn check_producers(&self, replica: &Replica<'_>) -> Result<(), String> {
        let mut from = self.committed.start;
        if self.is_compacted {
            // A truncation or recovery can restore state whose batches the cleaner has already
            // rewritten, and a follower can fetch such batches.
            let counts = replica.node.disk().counts();
            let errors = counts.syncs_failed
                + counts.appends_failed
                + counts.reads_failed
                + counts.rejected_full;
            let has_recovered = errors > 0 || replica.incarnation > FIRST_INCARNATION;
            match &replica.leader {
                Some(leader) if !has_recovered => from = from.max(leader.epoch_start),
                _ => return Ok(()),
            }
        }
        let stored: BTreeMap<_, _> = self
            .heads()
            .map(|it| (it.base_offset(), it.facts.producer))
            .collect();
        replica.partition.with_log(|log| {
            for (id, entry) in log.producers().iter() {
                for batch in entry.batches().iter().filter(|it| it.base_offset.0 >= from) {
                    let found = stored.get(&batch.base_offset).copied().flatten();
                    let found = found.map(|it| (it.id, it.epoch, it.base_sequence));
                    if found != Some((id, entry.epoch, batch.first_sequence)) {
                        return Err(format!(
                            "the log has no batch of producer {} with sequence {} at offset {}",
                            id.0, batch.first_sequence, batch.base_offset
                        ));
                    }
                }
            }
            Ok(())
        })
    }

    fn check_intact(&self) -> Result<(), String> {
        let disk = disk_with(&self.files);
        let text = dump(&disk, DIR).expect(NO_FAULTS);
        let mut lines = text.lines();
        for head in self.heads() {
            let (base, end) = (head.base_offset(), head.end_offset());
            let batch = format!("[{base}, {end}) epoch {},", head.facts.leader_epoch);
            if !lines.any(|it| it.contains(&batch)) {
                return Err(format!("dump omits the batch at offset {base}"));
            }
        }
        match findings(&disk).len() {
            0 => Ok(()),
            count => Err(format!("verify reports {count} problems in an intact log")),
        }
    }

    fn check_equal(&self, other: &Self) -> Result<(), String> {
        if self.is_compacted || other.is_compacted {
            return Ok(());
        }
        let found = diff(&disk_with(&self.files), &disk_with(&other.files), DIR).expect(NO_FAULTS);
        match found.difference.map(|it| it.offset.0) {
            Some(at) if self.committed.contains(&at) && other.committed.contains(&at) => Err(
                format!("diff reports that another replica differs at offset {at}"),
            ),
            _ => Ok(()),
        }
    }

    /// Flips a bit in the segment that `seed` selects, then tears its last batch, then removes it.
    fn check_defects(&self, seed: u64) -> Result<(), String> {
        let index = seed as usize % self.segments.len();
        let (info, heads) = &self.segments[index];
        let name = file_of(info);
        let Some((last, before)) = heads
            .split_last()
            .filter(|_| !is_packed(&self.files[&name]))
        else {
            return Ok(());
        };
        let expect =
            |holds: bool, what| holds.then_some(()).ok_or_else(|| format!("{what} {name}"));
        let mut files = self.files.clone();
        let end = position_after(heads);

        files.entry(name.clone()).or_default()[end - 1] ^= 1;
        let disk = disk_with(&files);
        let is_found =
            matches!(findings(&disk).first(), Some(Finding::Corrupt { file, .. }) if *file == name);
        expect(is_found, "verify misses a flipped bit in")?;
        let has_records = !self.is_compacted && last.facts.kind == BatchKind::Records;
        if has_records && info.sealed && self.committed.contains(&last.base_offset().0) {
            let found = diff(&disk_with(&self.files), &disk, DIR).expect(NO_FAULTS);
            let found = found.difference.map(|it| (it.offset, it.kind));
            let missing = (last.last_offset(), DifferenceKind::Missing(Side::Right));
            expect(found == Some(missing), "diff misses a flipped bit in")?;
        }

        files.entry(name.clone()).or_default().pop();
        let tail = Finding::Tail {
            file: name.clone(),
            at: position_after(before) as u64,
            len: last.len() as u64 - 1,
            zeros: false,
        };
        expect(
            findings(&disk_with(&files)).contains(&tail),
            "verify misses a torn batch in",
        )?;

        files.remove(&name);
        let is_gap = |it: &Finding| matches!(it, Finding::Gap { found, .. } if *found == info.end);
        let has_gap = findings(&disk_with(&files)).iter().any(is_gap);
        expect(
            has_gap == (index > 0 && info.sealed),
            "verify misreports the removal of",
        )
    }
}

fn file_of(segment: &SegmentInfo) -> String {
    format!("{}.msg", segment.no)
}

fn position_after(heads: &[BatchHead]) -> usize {
    SegmentHeader::LEN + heads.iter().map(BatchHead::len).sum::<usize>()
}

fn disk_with(files: &BTreeMap<String, Vec<u8>>) -> Disk {
    let disk = SimDisk::new(0);
    disk.create_dir(DIR).expect(NO_FAULTS);
    for (name, bytes) in files {
        let file = disk.create(&format!("{DIR}/{name}")).expect(NO_FAULTS);
        file.append(&[bytes]).expect(NO_FAULTS);
    }
    Disk::new(disk)
}

/// The problems in the segments. A torn producer snapshot may remain after a power loss.
fn findings(disk: &Disk) -> Vec<Finding> {
    let mut findings = verify(disk, DIR).expect(NO_FAULTS);
    findings.retain(|it| !matches!(it, Finding::Cache { .. }));
    findings
}
