//! Online repair: replaces a corrupt sealed segment with a copy from another in-sync replica.
//!
//! ```text
//!  suspected (read, scrub) --> verified --> copied from an intact replica --> replaced
//!                                 ^                      |  no replica is intact
//!                                 +---- backoff ---------+
//! ```
//! If all other in-sync replicas have deleted the corrupt records, because an earlier leader did,
//! this leader deletes them too.
//!
//! A segment may be absent from the metadata: its leader has not reported it yet, or this replica
//! has different segment boundaries. It is then rebuilt from another replica's batches: see
//! [`Source`]. If either log is compacted, see [`compacted`].
//!
//! A single task repairs segments one at a time, so a segment never has two replacement files.

pub(crate) mod compacted;
pub(crate) mod rebuild;
pub(crate) mod report_sealed;
pub(crate) mod scrub;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use highwater_log::{CleanError, Corruption, CorruptionKind, Log, ReplaceError, SyncedReplacement};
use highwater_partition::{Partition, PartitionKey};
use highwater_protocol_peer::{Call, PeerRejection, Reply, SegmentFetch};
use highwater_runtime::task::timeout;
use highwater_runtime::{DiskError, error, warn};
use highwater_types::{BrokerId, Offset, SealedReport, SealedSegment, SegmentNo};

use crate::Broker;
use crate::peer::{Link, PeerError};
use crate::repair::rebuild::{DeletedPrefix, Source};
use crate::repair::scrub::checksum_mismatch;

/// How often the task checks whether a failed repair is due for a retry.
const TICK: Duration = Duration::from_secs(1);

/// Initial and maximum backoff before a failed repair is retried.
const BACKOFF: Duration = Duration::from_secs(5);
const BACKOFF_MAX: Duration = Duration::from_secs(600);

/// Delay before a read that failed with an I/O error is retried.
const READ_PAUSE: Duration = Duration::from_millis(200);

/// Timeouts for connecting and for each response.
const DIAL_LIMIT: Duration = Duration::from_secs(1);
const CHUNK_TIMEOUT: Duration = Duration::from_secs(10);

/// Approximate size in bytes of a response to [`Call::Records`].
const RECORDS_BYTES: usize = 1 << 20;

/// Retry state of a segment that could not be repaired.
pub(crate) struct RepairRetry {
    retry_at: Duration,
    backoff: Duration,
    /// The other ISR members at the last attempt. A new member is tried immediately: it may have
    /// the only intact copy, and not for long.
    sources: Vec<BrokerId>,
}

/// The segments that could not be repaired yet.
pub(crate) type Unrepaired = BTreeMap<(PartitionKey, SegmentNo), RepairRetry>;

/// Why a segment could not be copied from one replica.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CopyError {
    #[error(transparent)]
    Peer(#[from] PeerError),
    #[error("the replica does not have the segment")]
    Absent,
    #[error("the replica rejected the request: {0}")]
    Rejected(String),
    #[error("the segment is not committed yet")]
    Uncommitted,
    #[error("the replica's copy is {0}")]
    Corrupt(#[from] Corruption),
    #[error("the replica's log is compacted")]
    Compacted,
    #[error("one of the two replicas has removed tombstones that the other has not applied")]
    OtherCompaction,
    #[error(transparent)]
    Rewrite(#[from] CleanError),
    #[error(transparent)]
    Replace(#[from] ReplaceError),
}

impl Broker {
    /// Verifies suspected segments and repairs the corrupt ones, until the broker stops.
    pub(crate) async fn repair(self: Arc<Self>) {
        let ready_set = Arc::clone(&self.cluster.corruption);
        while !self.is_stopping() {
            timeout(&self.runtime, TICK, ready_set.notified()).await;
            let mut suspects = self.due_repairs();
            for key in ready_set.take() {
                let taken = self.catalog().with_key(key).map(|one| one.take_suspects());
                for no in taken.unwrap_or_default() {
                    // A segment in backoff stays in backoff when a reader hits the corruption
                    // again.
                    if !self.is_awaiting_repair(key, no) && !suspects.contains(&(key, no)) {
                        suspects.push((key, no));
                    }
                }
            }
            for (key, no) in suspects {
                let partition = self.catalog().with_key(key).cloned();
                let sources = self.other_replicas(key);
                let is_good = match &partition {
                    Some(partition) => self.repair_segment(partition, no).await,
                    None => true,
                };
                if let Some(partition) = partition.filter(|_| is_good) {
                    partition.segment_verified(no);
                }
                self.record_repair_outcome((key, no), sources, is_good);
            }
        }
    }

    /// Whether segment `no` is corrupt and waiting for a repair retry.
    pub(crate) fn is_awaiting_repair(&self, key: PartitionKey, no: SegmentNo) -> bool {
        let unrepaired = self.cluster.unrepaired.lock();
        unrepaired.contains_key(&(key, no))
    }

    /// The partitions with corrupt segments that are waiting for a repair retry.
    pub(crate) fn unrepaired_partitions(&self) -> BTreeSet<PartitionKey> {
        let unrepaired = self.cluster.unrepaired.lock();
        unrepaired.keys().map(|(key, _)| *key).collect()
    }

    /// The number of local replicas with a corrupt segment that could not be repaired. A
    /// single-node broker neither verifies nor repairs, so it counts those where a read has failed.
    pub fn corrupt_replica_count(&self) -> usize {
        let catalog = self.catalog();
        if self.is_alone() {
            return catalog.partitions().filter(|it| it.has_suspects()).count();
        }
        let unrepaired = self.cluster.unrepaired.lock();
        let segments: Vec<_> = unrepaired.keys().copied().collect();
        // A deleted segment stays in the list until its next retry.
        let kept = segments
            .into_iter()
            .filter_map(|(key, no)| catalog.with_key(key)?.sealed_range(no).map(|_| key));
        kept.collect::<BTreeSet<_>>().len()
    }

    fn due_repairs(&self) -> Vec<(PartitionKey, SegmentNo)> {
        let now = self.runtime.mono();
        let unrepaired = self.cluster.unrepaired.lock();
        let due = unrepaired.iter().filter(|((key, _), one)| {
            let is_new = |source: &BrokerId| !one.sources.contains(source);
            one.retry_at <= now || self.other_replicas(*key).iter().any(is_new)
        });
        due.map(|(segment, _)| *segment).collect()
    }

    fn record_repair_outcome(
        &self,
        (key, no): (PartitionKey, SegmentNo),
        sources: Vec<BrokerId>,
        is_good: bool,
    ) {
        let now = self.runtime.mono();
        let mut unrepaired = self.cluster.unrepaired.lock();
        if is_good {
            unrepaired.remove(&(key, no));
            return;
        }
        let before = unrepaired.get(&(key, no)).map(|one| one.backoff);
        let pause = before.map_or(BACKOFF, |before| (before * 2).min(BACKOFF_MAX));
        let again_at = now + pause;
        unrepaired.insert(
            (key, no),
            RepairRetry {
                retry_at: again_at,
                backoff: pause,
                sources,
            },
        );
    }

    /// Verifies a segment and replaces it if it is corrupt. Returns whether it is intact now.
    async fn repair_segment(self: &Arc<Self>, partition: &Arc<Partition>, no: SegmentNo) -> bool {
        let mut found = self.verify_segment(partition, no, Duration::ZERO).await;
        if let Some(Err(corruption)) = &found
            && matches!(corruption.reason, CorruptionKind::Disk(_))
        {
            // The I/O error may be transient.
            self.runtime.sleep(READ_PAUSE).await;
            found = self.verify_segment(partition, no, Duration::ZERO).await;
        }
        let record = self.recorded_segment(partition, no);
        let corruption = match (found, record) {
            (None, _) | (Some(Ok(_)), None) => return true,
            (Some(Ok(content)), Some(record)) => match checksum_mismatch(&content, &record) {
                None => return true,
                Some(_) if partition.is_leader() => {
                    // After an unclean election the leader's log is authoritative, so the checksum
                    // in the metadata is replaced.
                    let sealed = SealedSegment {
                        bytes: content.bytes,
                        crc: content.crc,
                        ..record
                    };
                    self.send_sealed_reports(vec![report(partition, sealed)])
                        .await;
                    return true;
                }
                // The header was rebuilt, so the checksum cannot match the metadata (see
                // [`Broker::rebuild_with_new_checksum`]). A follower does not report the new one.
                Some(_) if lacks_creation_time(partition, no) => return true,
                Some(corruption) => corruption,
            },
            (Some(Err(corruption)), _) => corruption,
        };
        partition.distrust(no);
        self.runtime.mark("segment.corrupt");
        let name = partition.name();
        let mut why = "no other replica is in sync".to_owned();
        for front in [DeletedPrefix::Required, DeletedPrefix::Optional] {
            if front == DeletedPrefix::Optional && !is_prefix_deleted(partition, no) {
                break;
            }
            for replica in self.other_replicas(partition.key()) {
                let source = (replica, front);
                match self.copy_segment(partition, no, record, source).await {
                    Ok(()) => {
                        self.runtime.mark("segment.repaired");
                        warn!(
                            self.runtime,
                            topic = %name.topic,
                            partition = name.partition,
                            "{name}/{no}.msg was {corruption}; repaired from broker {replica}{front}"
                        );
                        return true;
                    }
                    Err(error) => why = format!("broker {replica}: {error}"),
                }
            }
        }
        if let Some(start) = partition.followers_start_after(corruption.from)
            && partition
                .delete_records(Some(start), CHUNK_TIMEOUT)
                .await
                .is_ok()
        {
            self.runtime.mark("segment.corrupt-deleted");
            warn!(
                self.runtime,
                topic = %name.topic,
                partition = name.partition,
                "{name}/{no}.msg is {corruption}; all other replicas have deleted the records before \
                 offset {start}, so this broker deleted them too"
            );
            let range = partition.sealed_range(no);
            return range.is_none_or(|(_, end)| end <= start);
        }
        self.log_unrepaired(partition, no, &corruption, &why);
        false
    }

    fn log_unrepaired(
        &self,
        partition: &Partition,
        no: SegmentNo,
        corruption: &Corruption,
        why: &str,
    ) {
        let name = partition.name();
        // Logged only on the first failure.
        if !self.is_awaiting_repair(partition.key(), no) {
            self.runtime.mark("segment.unrepaired");
            error!(
                self.runtime,
                topic = %name.topic,
                partition = name.partition,
                "{name}/{no}.msg is {corruption}. Repair failed and will be retried; the corrupt \
                 records are not served until a healthy replica can be copied: {why}"
            );
        }
        if let Some(offset) = partition
            .stuck_at()
            .filter(|_| !self.has_other_eligible_replica(&partition.key()))
        {
            error!(
                self.runtime,
                topic = %name.topic,
                partition = name.partition,
                "partition {name} accepts no acks=all writes: followers cannot fetch the corrupt \
                 record at offset {offset}, and no other replica is in the ISR or ELR. To give up \
                 the records from there on, stop this broker, run `highwater cluster elect \
                 {}:{} --unclean`, and start the broker again",
                name.topic,
                name.partition
            );
        }
    }

    /// The replicas to repair from: the other ISR members. A replica outside the ISR may have
    /// different records, and the checksum in the metadata may be theirs.
    fn other_replicas(&self, key: PartitionKey) -> Vec<BrokerId> {
        let (state, me) = (self.metadata.state(), self.metadata.broker());
        let known = state.partition_by_id(key);
        let in_sync = known.map_or(&[][..], |known| &known.in_sync);
        in_sync.iter().copied().filter(|id| *id != me).collect()
    }

    /// Replaces segment `no` with a copy from `replica`. The old file stays until the new one is
    /// complete, has the expected checksum, and is durable.
    async fn copy_segment(
        self: &Arc<Self>,
        partition: &Arc<Partition>,
        no: SegmentNo,
        record: Option<SealedSegment>,
        (replica, front): (BrokerId, DeletedPrefix),
    ) -> Result<(), CopyError> {
        let peers = self.cluster.peers.as_ref().expect("a cluster has peers");
        let link = peers.dial(replica, DIAL_LIMIT).await?;
        let source = Source {
            link: &link,
            partition,
            prefix: front,
        };
        let copied = match partition.with_log(|log| log.is_compacted()) {
            true => Err(CopyError::Compacted),
            false => self.copy_original(&source, no, record).await,
        };
        if !matches!(copied, Err(CopyError::Compacted)) {
            return copied;
        }
        compacted::copy_segment(&link, partition, no).await?;
        self.runtime.mark("segment.compacted-repaired");
        Ok(())
    }

    /// Like [`Broker::copy_segment`], if both replicas have all batches as they were appended.
    async fn copy_original(
        self: &Arc<Self>,
        source: &Source<'_>,
        no: SegmentNo,
        record: Option<SealedSegment>,
    ) -> Result<(), CopyError> {
        let (link, partition) = (source.link, source.partition);
        if source.prefix == DeletedPrefix::Optional {
            self.runtime.mark("segment.head-skipped");
            return self
                .rebuild_with_new_checksum(source, no, record.is_some())
                .await;
        }
        let same = match record {
            Some(record) => download_segment(link, partition, record).await,
            None => Err(CopyError::Absent),
        };
        let new = match (same, record) {
            // The other replica's file may be corrupt at other positions: combine the intact
            // batches of both.
            (Err(error), Some(record)) if !matches!(error, CopyError::Peer(_)) => {
                match source.rebuild(record).await {
                    // The corrupt header held the segment's creation time, so the file described in
                    // the metadata cannot be reproduced.
                    Err(CopyError::Replace(ReplaceError::Mismatch { .. }))
                        if lacks_creation_time(partition, no) =>
                    {
                        self.runtime.mark("segment.header-rebuilt");
                        return self.rebuild_with_new_checksum(source, no, true).await;
                    }
                    found => found,
                }
            }
            (Err(CopyError::Absent), None) => {
                source.rebuild(source.compute_checksum(no).await?).await
            }
            (same, _) => same,
        };
        partition.replace(no, new?)?;
        partition.sync_now().await;
        Ok(())
    }

    /// Rebuilds segment `no` from the other replica's batches although the result cannot match the
    /// checksum in the metadata. A leader then reports the new checksum.
    async fn rebuild_with_new_checksum(
        self: &Arc<Self>,
        source: &Source<'_>,
        no: SegmentNo,
        is_on_record: bool,
    ) -> Result<(), CopyError> {
        let wanted = source.compute_checksum(no).await?;
        let new = source.rebuild(wanted).await?;
        source.partition.replace(no, new)?;
        source.partition.sync_now().await;
        if is_on_record && source.partition.is_leader() {
            self.send_sealed_reports(vec![report(source.partition, wanted)])
                .await;
        }
        Ok(())
    }

    /// Handles [`Call::Records`]: returns whole batches starting at `from`, regardless of segment
    /// boundaries.
    pub(crate) fn handle_records_fetch(&self, key: PartitionKey, from: Offset) -> Reply {
        let partition = self.catalog().with_key(key).cloned();
        let found = partition.map(|one| {
            one.with_log(|log| match compacted_reply(log) {
                Some(reply) => Ok(reply),
                None => log.repair_read(from, RECORDS_BYTES).map(Reply::Chunk),
            })
        });
        match found {
            Some(Ok(reply)) => reply,
            Some(Err(error)) => Reply::Rejected(PeerRejection::Unavailable(error.to_string())),
            None => {
                let why = "there is no such partition".to_owned();
                Reply::Rejected(PeerRejection::Impossible(why))
            }
        }
    }

    /// Handles [`Call::Segment`]: returns raw bytes of a sealed segment file. The receiver verifies
    /// them.
    pub(crate) async fn handle_segment_fetch(&self, fetch: SegmentFetch) -> Reply {
        let unavailable = |error: DiskError| {
            let why = error.to_string();
            Reply::Rejected(PeerRejection::Unavailable(why))
        };
        let key = (fetch.topic, fetch.partition);
        let place = (fetch.no, fetch.start, fetch.end);
        let partition = self.catalog().with_key(key).cloned();
        if let Some(reply) = partition
            .as_ref()
            .and_then(|one| one.with_log(compacted_reply))
        {
            return reply;
        }
        let piece =
            partition.map(|one| one.with_log(|log| log.read_chunk(&self.runtime, place, fetch.at)));
        match piece {
            Some(Ok(Some(piece))) => match piece.await {
                Ok(bytes) => Reply::Chunk(bytes.into()),
                Err(error) => unavailable(error),
            },
            Some(Err(error)) => unavailable(error),
            Some(Ok(None)) | None => {
                let why = "there is no such segment".to_owned();
                Reply::Rejected(PeerRejection::Impossible(why))
            }
        }
    }
}

/// The reply that redirects a caller to [`Call::CompactedRecords`], if `log` holds compacted batches.
fn compacted_reply(log: &Log) -> Option<Reply> {
    let (compaction, bytes) = (log.compaction(), Bytes::new());
    compaction
        .basis
        .map(|_| Reply::CompactedRecords { compaction, bytes })
}

/// Builds a replacement for the segment described by `record` from another replica's segment file.
async fn download_segment(
    link: &Link,
    partition: &Partition,
    record: SealedSegment,
) -> Result<SyncedReplacement, CopyError> {
    let mut new = partition.replacement(record)?;
    while !new.is_complete() {
        let place = (record.no, record.start, record.end);
        new.add(&fetch_chunk(link, partition, place, new.at()).await?)?;
    }
    Ok(new.finish().await?)
}

/// Fetches the next chunk of another replica's segment file, starting at byte `at`.
async fn fetch_chunk(
    link: &Link,
    partition: &Partition,
    (no, start, end): (SegmentNo, Offset, Offset),
    at: u64,
) -> Result<Bytes, CopyError> {
    let (topic, number) = partition.key();
    let fetch = SegmentFetch {
        topic,
        partition: number,
        no,
        start,
        end,
        at,
    };
    request_chunk(link, Call::Segment(fetch)).await
}

/// Whether the creation time of segment `no` is unknown because its header was unreadable at
/// startup.
fn lacks_creation_time(partition: &Partition, no: SegmentNo) -> bool {
    partition.with_log(|log| {
        log.segments()
            .any(|one| one.no == no && one.created_ms == 0)
    })
}

/// Whether this broker leads the partition and the log start offset lies inside segment `no`.
fn is_prefix_deleted(partition: &Partition, no: SegmentNo) -> bool {
    let start = partition.offsets().start;
    let range = partition.sealed_range(no);
    partition.is_leader() && range.is_some_and(|(from, end)| from < start && start < end)
}

pub(crate) async fn request_chunk(link: &Link, call: Call) -> Result<Bytes, CopyError> {
    match link.call(call, CHUNK_TIMEOUT).await? {
        Reply::Chunk(bytes) if !bytes.is_empty() => Ok(bytes),
        Reply::Rejected(PeerRejection::Unavailable(why)) => Err(CopyError::Rejected(why)),
        Reply::CompactedRecords { .. } => Err(CopyError::Compacted),
        _ => Err(CopyError::Absent),
    }
}

fn report(partition: &Partition, sealed: SealedSegment) -> SealedReport {
    let (topic, number) = partition.key();
    SealedReport {
        topic,
        partition: number,
        leader_epoch: partition.epoch(),
        start: partition.offsets().start,
        segments: vec![sealed],
    }
}
