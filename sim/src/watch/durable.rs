//! Durable claims: what a replica counts as fsynced would survive a power loss at this instant.
//!
//! Every acknowledgement of stored data, and every position that a follower reports, rests on that
//! offset. The check needs no crash: it replays the journal on a copy of the durable part of a disk.

use std::collections::{BTreeMap, BTreeSet};

use highwater_log::{is_packed, unpack_intact_prefix};
use highwater_record::{CrcSeed, SegmentHeader, StoredBatch};
use highwater_runtime::{Disk, DiskBackend};
use highwater_sim_runtime::SimDisk;
use highwater_timeline::Subject;
use highwater_types::Position;

use crate::cluster::replica::Replica;
use crate::cluster::{Batch, Cursor, LogFiles, Node};
use crate::exemption::Exemption;
use crate::history::Failure;
use crate::run::Run;

const PROPERTY: &str = "durable claims: what a replica counts as fsynced survives a power loss now";

/// One broker is checked once in this many rounds, because a check copies its disk.
const CHECK_EVERY: u64 = 5;

/// What the check keeps between rounds.
#[derive(Default)]
pub struct Claims {
    rounds: u64,
    /// For each broker, its incarnation and the number of fsyncs that had failed before that.
    failed_before: BTreeMap<u8, (u64, u64)>,
}

impl Claims {
    /// Checks the broker whose turn it is. No fault of the run may corrupt or remove durable data.
    ///
    /// # Errors
    /// A power loss would remove a batch that a replica counts as fsynced.
    pub fn check(&mut self, run: &Run) -> Result<(), Failure> {
        let nodes = run.cluster.nodes();
        for node in nodes {
            let now = (node.incarnation(), node.disk().counts().syncs_failed);
            let known = self.failed_before.entry(node.number()).or_insert(now);
            if known.0 != now.0 {
                *known = now;
            }
        }
        self.rounds += 1;
        if !self.rounds.is_multiple_of(CHECK_EVERY) {
            return Ok(());
        }
        let node = &nodes[(self.rounds / CHECK_EVERY) as usize % nodes.len()];
        let Some(broker) = node.broker().filter(|_| !node.disk().is_frozen()) else {
            return Ok(());
        };
        let copy = node.disk().durable_copy();
        highwater_journal::replay_in_place(&Disk::new(copy.clone()), highwater_log::decode_entry)
            .expect("a copy has no faults");
        for partition in broker.catalog().partitions() {
            let replica = Replica::of(node, partition);
            if let Some(batch) = first_lost(&replica, &copy)
                && !self.excuses(run, node)
            {
                let synced = replica.synced;
                let what = format!("{replica} is fsynced up to {synced}, but would lose {batch}");
                let subject = Subject::from(&replica).offset(batch.base);
                return Err(Failure::safety(PROPERTY, what).about(subject));
            }
        }
        Ok(())
    }

    fn excuses(&self, run: &Run, node: &Node) -> bool {
        let has_failed_before = self.failed_before[&node.number()].1 > 0;
        (run.exemptions).excuses(Exemption::FailedFsyncBeforeRestart, has_failed_before)
    }
}

/// The first batch that `replica` counts as fsynced, and that no segment on `copy` has.
fn first_lost(replica: &Replica<'_>, copy: &SimDisk) -> Option<Batch> {
    if !replica.is_online {
        return None;
    }
    let files = LogFiles::of(replica.node, replica.partition);
    let rewritten_end = (replica.partition).with_log(|log| log.pending_compaction().end().0);
    let mut durable = None;
    for segment in &files.segments {
        // The batches that the cleaner has replaced are as good as the new ones.
        let from = (segment.start.0.max(replica.offsets.start)).max(rewritten_end);
        let to = segment.end.0.min(replica.synced);
        if from >= to || files.is_same_on(copy, segment) {
            continue;
        }
        let durable = durable.get_or_insert_with(|| batches_in(copy, &files.dir, files.seed));
        let (mut lost, cursor) = (None, &mut Cursor::at(from));
        files.read_batches(cursor, to, |batch, _| {
            if batch.base >= rewritten_end && !durable.contains(&(batch.base, batch.epoch)) {
                lost.get_or_insert(batch);
            }
        });
        if lost.is_some() {
            return lost;
        }
    }
    None
}

/// The base offset and leader epoch of the intact batches at the start of each segment in `dir`.
fn batches_in(disk: &SimDisk, dir: &str, seed: CrcSeed) -> BTreeSet<(u64, u32)> {
    let mut found = BTreeSet::new();
    let files = disk.list(dir).unwrap_or_default();
    for file in files.iter().filter(|file| file.name.ends_with(".msg")) {
        disk.peek(&format!("{dir}/{}", file.name), |bytes| {
            let unpacked = is_packed(bytes).then(|| unpack_intact_prefix(bytes));
            let (bytes, mut at) = (unpacked.as_deref().unwrap_or(bytes), SegmentHeader::LEN);
            while let Some(rest) = bytes.get(at..)
                && let Ok(Some(batch)) = StoredBatch::parse(rest, Position(at as u64), seed)
                && batch.verify().is_ok()
            {
                found.insert((batch.head.base_offset().0, batch.head.facts.leader_epoch.0));
                at += batch.head.len();
            }
        });
    }
    found
}
