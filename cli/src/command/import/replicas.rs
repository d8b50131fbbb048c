//! Chooses the most complete replica of a partition, and reads it.
//!
//! The replica whose last record has the newest leader epoch wins, then the one with the highest log
//! end offset. A longer log of an older epoch has diverged, and Kafka would truncate it (KIP-101).

use std::cmp::Reverse;
use std::ops::Range;

use highwater_kafka_log::{Batch, Partition, ReadError, Start, Summary};
use highwater_types::{LeaderEpoch, Offset};

use super::Failure;
use super::report::Report;
use super::source::{Replica, Source};
use crate::command::interrupt;

/// The progress bar is updated after this many bytes.
const PROGRESS_BYTES: u64 = 4 << 20;

/// Takes the batches of a replica.
pub(super) trait Target {
    /// Starts with the replica `partition`, discarding the batches of an earlier one.
    fn begin(&mut self, partition: &Partition) -> Result<(), Stop>;
    /// Takes the next batch, which may be below the log start offset.
    fn push(&mut self, batch: &Batch<'_>) -> Result<(), Stop>;
    /// Takes the summary, after the last batch.
    fn end(&mut self, _summary: &Summary) -> Result<(), Stop> {
        Ok(())
    }
}

/// Why a replica was not read into its target.
pub(super) enum Stop {
    /// The replica cannot be used, for this reason; another one may be.
    Unusable(String),
    /// The import cannot continue.
    Failed(Failure),
}

impl From<ReadError> for Stop {
    fn from(error: ReadError) -> Self {
        Self::Unusable(error.to_string())
    }
}

/// The result of reading a partition.
pub(super) enum Outcome<'a> {
    /// The target has this replica.
    Read(&'a Replica, Summary),
    /// No replica is usable, and the target must be discarded. Has the reason, and the offsets that
    /// the partition is known to have had.
    LeftOut(String, Range<Offset>),
}

/// Reads the replicas of a [`Source`].
pub(super) struct ReplicaReader<'a> {
    pub(super) source: &'a Source,
    pub(super) report: &'a Report,
}

struct Candidate<'a> {
    replica: &'a Replica,
    partition: Partition,
    /// The last leader epoch and the log end offset; not determined for an only replica.
    rank: (Option<LeaderEpoch>, Offset),
    /// The log end offset and the number of readable records, once the replica was read.
    scanned: Option<(Offset, u64)>,
}

impl ReplicaReader<'_> {
    /// Reads the best of `replicas`, of which there is at least one, into `target`. A corrupt replica
    /// is replaced only by one that is as complete. Failing that, `salvage` takes the one with the
    /// most readable records.
    pub(super) fn read<'r>(
        &self,
        replicas: &[&'r Replica],
        salvage: bool,
        target: &mut dyn Target,
    ) -> Result<Outcome<'r>, Failure> {
        let outcome = self.read_best(replicas, salvage, target)?;
        let log_len = replicas.iter().map(|it| it.log_len).max();
        self.report.partition_done(log_len.unwrap_or(0));
        if let Outcome::Read(replica, summary) = &outcome
            && summary.faults.is_corrupt()
        {
            let text = "salvaged; the records that are unreadable are lost";
            self.report.note(&name_of(replica), text);
        }
        Ok(outcome)
    }

    fn read_best<'r>(
        &self,
        replicas: &[&'r Replica],
        salvage: bool,
        target: &mut dyn Target,
    ) -> Result<Outcome<'r>, Failure> {
        let (mut candidates, mut reasons) = (Vec::new(), Vec::new());
        for replica in replicas {
            match Candidate::open(replica, replicas.len() > 1) {
                Ok(candidate) => candidates.push(candidate),
                Err(error) => reasons.push(error.to_string()),
            }
        }
        candidates.sort_by_key(|it| (Reverse(it.rank), it.partition.log_start));
        let (best, is_only) = (candidates.first().map(|it| it.rank), candidates.len() == 1);
        for candidate in candidates.iter_mut().take_while(|it| Some(it.rank) == best) {
            match self.pass(candidate, salvage && is_only, Some(&mut *target)) {
                Ok(summary) => {
                    for reason in reasons {
                        let text = format!("another replica was imported: {reason}");
                        self.report.note(&name_of(candidate.replica), &text);
                    }
                    return Ok(Outcome::Read(candidate.replica, summary));
                }
                Err(stop) => reasons.push(stop.reason()?),
            }
        }
        if salvage && !is_only {
            for candidate in candidates.iter_mut().filter(|it| it.scanned.is_none()) {
                if let Err(stop) = self.pass(candidate, true, None) {
                    reasons.push(stop.reason()?);
                }
            }
            let scanned = candidates.iter_mut().filter(|it| it.scanned.is_some());
            let most = scanned.max_by_key(|it| (it.rank.0, it.scanned.map(|(_, count)| count)));
            if let Some(candidate) = most {
                match self.pass(candidate, true, Some(target)) {
                    Ok(summary) => {
                        if Some(candidate.rank) != best {
                            let text = "salvaged from a replica that lacks the newest records";
                            self.report.note(&name_of(candidate.replica), text);
                        }
                        return Ok(Outcome::Read(candidate.replica, summary));
                    }
                    Err(stop) => reasons.push(stop.reason()?),
                }
            }
        } else if candidates.iter().any(|it| Some(it.rank) != best) {
            reasons.push("the other replicas lack its newest records".to_owned());
        }
        let offsets = candidates.first().map(|it| {
            let end = it.scanned.map_or(it.rank.1, |(end, _)| end);
            it.partition.log_start..end.max(it.partition.log_start)
        });
        let offsets = offsets.unwrap_or_default();
        Ok(Outcome::LeftOut(reasons.join("; "), offsets))
    }

    /// Reads a whole replica, and prints its faults the first time. Unless `salvage` is set,
    /// `target` gets no batch after the first corruption.
    fn pass(
        &self,
        candidate: &mut Candidate<'_>,
        salvage: bool,
        mut target: Option<&mut dyn Target>,
    ) -> Result<Summary, Stop> {
        let (replica, partition) = (candidate.replica, &candidate.partition);
        let (name, mut progress_at) = (name_of(replica), 0);
        let mut result = target.as_mut().map_or(Ok(()), |it| it.begin(partition));
        let mut reader = partition.read(Start::FirstBatch);
        while !matches!(result, Err(Stop::Failed(_))) {
            if interrupt::is_requested() {
                return Err(Stop::Failed(Failure::failed("interrupted.")));
            }
            if reader.bytes_read() >= progress_at {
                self.report.progress(&name, reader.bytes_read());
                progress_at = reader.bytes_read() + PROGRESS_BYTES;
            }
            let is_wanted = result.is_ok() && (salvage || !reader.faults().is_corrupt());
            let Some(batch) = reader.next_batch()? else {
                break;
            };
            if let Some(target) = target.as_mut().filter(|_| is_wanted) {
                result = target.push(&batch);
            }
        }
        if let Err(failed @ Stop::Failed(_)) = result {
            return Err(failed);
        }
        let summary = reader.finish()?;
        let scanned = (summary.log_end, summary.record_count);
        if candidate.scanned.replace(scanned).is_none() {
            let dir = &self.source.dirs[replica.source].path;
            let place = (replica.dir.topic.as_str(), replica.dir.partition);
            let printed = self.report.faults(dir, Some(place), &summary.faults);
            printed.map_err(Stop::Failed)?;
        }
        let path = replica.dir.path.display();
        if !salvage && summary.faults.is_corrupt() {
            return Err(Stop::Unusable(format!("{path} is corrupt")));
        }
        match result.and_then(|()| target.map_or(Ok(()), |it| it.end(&summary))) {
            Ok(()) => Ok(summary),
            Err(Stop::Unusable(why)) => Err(Stop::Unusable(format!("{path}: {why}"))),
            Err(failed) => Err(failed),
        }
    }
}

impl Stop {
    fn reason(self) -> Result<String, Failure> {
        match self {
            Self::Unusable(reason) => Ok(reason),
            Self::Failed(failure) => Err(failure),
        }
    }
}

impl<'a> Candidate<'a> {
    fn open(replica: &'a Replica, has_rivals: bool) -> Result<Self, ReadError> {
        let partition = replica.dir.open()?;
        let mut rank = (None, Offset::ZERO);
        if has_rivals {
            let (end, mut epoch) = partition.end()?;
            if epoch.is_none() {
                // Retention may have deleted all records of a replica that is up to date.
                let epochs = partition.checkpointed_epochs()?.unwrap_or_default();
                epoch = epochs.iter().rfind(|it| it.start <= end).map(|it| it.epoch);
            }
            rank = (epoch, end);
        }
        Ok(Self {
            replica,
            partition,
            rank,
            scanned: None,
        })
    }
}

fn name_of(replica: &Replica) -> String {
    format!("{}-{}", replica.dir.topic, replica.dir.partition)
}
