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

mod compacted;
mod rebuild;
pub(crate) mod report_sealed;
pub(crate) mod scrub;
mod scrub_position;
pub(crate) mod serve;
mod unrepaired;

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use highwater_log::{
    CleanError, Corruption, CorruptionKind, ReplaceError, SegmentDigest, SyncedReplacement,
};
use highwater_partition::{Partition, ReadySet};
use highwater_protocol_peer::{Chunk, PeerRejection, Request, SegmentFetch};
use highwater_runtime::task::timeout;
use highwater_runtime::{DiskError, Lock, error, interval, warn};
use highwater_types::{BrokerId, Offset, SealedReport, SealedSegment, SegmentNo, TopicIdPartition};

use crate::background::repair::rebuild::{DeletedPrefix, Source};
use crate::background::repair::report_sealed::send_sealed_reports;
use crate::background::repair::scrub::{checksum_mismatch, recorded_segment, verify_segment};
use crate::background::repair::unrepaired::Unrepaired;
use crate::base::context::BrokerContext;
use crate::base::peer::{Link, PeerError};
use crate::control::controller_client::ControllerClient;

/// Timeouts for connecting and for each response.
const DIAL_LIMIT: Duration = Duration::from_secs(1);
const CHUNK_TIMEOUT: Duration = Duration::from_secs(10);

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

/// Repairs the corrupt segments of the local replicas.
pub(crate) struct Repairer {
    ctx: Arc<BrokerContext>,
    client: Arc<ControllerClient>,
    /// Partitions with a sealed segment that may be corrupt.
    corruption: Arc<ReadySet>,
    unrepaired: Lock<Unrepaired>,
}

impl Repairer {
    pub(crate) fn new(
        ctx: &Arc<BrokerContext>,
        client: &Arc<ControllerClient>,
        corruption: &Arc<ReadySet>,
    ) -> Arc<Self> {
        Arc::new(Self {
            ctx: Arc::clone(ctx),
            client: Arc::clone(client),
            corruption: Arc::clone(corruption),
            unrepaired: Lock::default(),
        })
    }

    /// Verifies suspected segments and repairs the corrupt ones, until the broker stops.
    pub(crate) async fn run(self: Arc<Self>) {
        let ctx = &self.ctx;
        while !ctx.is_stopping() {
            timeout(
                &ctx.runtime,
                interval::SLOW_TICK,
                self.corruption.notified(),
            )
            .await;
            let now = ctx.runtime.mono();
            let mut suspects = self
                .unrepaired
                .lock()
                .due(|key| self.other_replicas(key), now);
            for key in self.corruption.take() {
                let taken = ctx
                    .catalog()
                    .with_key(key)
                    .map(|partition| partition.take_suspects());
                for no in taken.unwrap_or_default() {
                    // A segment in backoff stays in backoff when a reader hits the corruption
                    // again.
                    if !self.is_awaiting_repair(key, no) && !suspects.contains(&(key, no)) {
                        suspects.push((key, no));
                    }
                }
            }
            for (key, no) in suspects {
                let partition = ctx.catalog().with_key(key).cloned();
                let sources = self.other_replicas(key);
                let is_good = match &partition {
                    Some(partition) => self.repair_segment(partition, no).await,
                    None => true,
                };
                if let Some(partition) = partition.filter(|_| is_good) {
                    partition.segment(no).mark_verified();
                    if let Some(Range { end, .. }) = partition.segment(no).sealed_range() {
                        partition.await_packed(end).await;
                    }
                }
                let (now, mut unrepaired) = (ctx.runtime.mono(), self.unrepaired.lock());
                if is_good {
                    unrepaired.remove((key, no));
                } else {
                    unrepaired.record_failure((key, no), sources, now);
                }
            }
        }
    }

    /// Whether segment `no` is corrupt and waiting for a repair retry.
    fn is_awaiting_repair(&self, key: TopicIdPartition, no: SegmentNo) -> bool {
        self.unrepaired.lock().contains((key, no))
    }

    /// The partitions with corrupt segments that are waiting for a repair retry.
    pub(crate) fn unrepaired_partitions(&self) -> BTreeSet<TopicIdPartition> {
        let segments = self.unrepaired.lock().segments();
        segments.into_iter().map(|(key, _)| key).collect()
    }

    /// The number of local replicas with a corrupt segment that could not be repaired. A
    /// single-node broker cannot repair, so it counts those where a read or a scrub has failed.
    pub(crate) fn corrupt_replica_count(&self) -> usize {
        let catalog = self.ctx.catalog();
        if self.ctx.is_single_node() {
            return catalog
                .partitions()
                .filter(|partition| partition.has_suspects())
                .count();
        }
        let segments = self.unrepaired.lock().segments();
        // A deleted segment stays in the list until its next retry.
        let kept = segments.into_iter().filter_map(|(key, no)| {
            catalog
                .with_key(key)?
                .segment(no)
                .sealed_range()
                .map(|_| key)
        });
        kept.collect::<BTreeSet<_>>().len()
    }

    /// Verifies a segment and replaces it if it is corrupt. Returns whether it is intact now.
    async fn repair_segment(&self, partition: &Arc<Partition>, no: SegmentNo) -> bool {
        let ctx = &self.ctx;
        let mut found = verify_segment(ctx, partition, no, Duration::ZERO).await;
        if let Some(Err(corruption)) = &found
            && matches!(corruption.reason, CorruptionKind::Disk(_))
        {
            // The I/O error may be transient.
            ctx.runtime.sleep(interval::DISK_RETRY).await;
            found = verify_segment(ctx, partition, no, Duration::ZERO).await;
        }
        let record = recorded_segment(ctx, partition, no);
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
                    send_sealed_reports(&self.client, vec![report(partition, sealed)]).await;
                    return true;
                }
                // The header was rebuilt, so the checksum cannot match the metadata (see
                // [`Repairer::rebuild_with_new_checksum`]). A follower does not report the new one.
                Some(_) if lacks_creation_time(partition, no) => return true,
                Some(_) if self.equals_leader(partition, no, &content).await => return true,
                Some(corruption) => corruption,
            },
            (Some(Err(found)), _) if found.is_unknown_format() => {
                let path = format!("{}/{no}.msg", partition.name());
                partition.on_unknown_format(&DiskError::unknown_format(&path));
                return false;
            }
            (Some(Err(corruption)), _) => corruption,
        };
        partition.segment(no).mark_corrupt();
        ctx.runtime.mark("segment.corrupt");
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
                        ctx.runtime.mark("segment.repaired");
                        warn!(
                            ctx.runtime,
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
        // The other replicas cannot provide records that are deleted, and nothing will read them here.
        let range = partition.segment(no).sealed_range();
        if range.is_none_or(|range| range.end <= partition.offsets().start) {
            return true;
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
        let ctx = &self.ctx;
        let name = partition.name();
        // Logged only on the first failure.
        if !self.is_awaiting_repair(partition.key(), no) {
            ctx.runtime.mark("segment.unrepaired");
            error!(
                ctx.runtime,
                topic = %name.topic,
                partition = name.partition,
                "{name}/{no}.msg is {corruption}. Repair failed and will be retried; the corrupt \
                 records are not served until a healthy replica can be copied: {why}"
            );
        }
        if let Some(offset) = partition
            .unreplicable_offset()
            .filter(|_| !ctx.has_other_eligible_replica(&partition.key()))
        {
            error!(
                ctx.runtime,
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
    /// different records, and the checksum in the metadata may be theirs. The leader comes last,
    /// because its copy is accepted even if it does not have that checksum.
    fn other_replicas(&self, key: TopicIdPartition) -> Vec<BrokerId> {
        let (state, me) = (self.ctx.metadata.state(), self.ctx.metadata.broker());
        let known = state.partition_by_id(key);
        let in_sync = known.map_or(&[][..], |known| &known.in_sync);
        let mut others = Vec::from_iter(in_sync.iter().copied().filter(|id| *id != me));
        others.sort_by_key(|id| known.is_some_and(|known| known.leader == Some(*id)));
        others
    }

    /// The leader of `partition` in this broker's metadata.
    fn leader_of(&self, partition: &Partition) -> Option<BrokerId> {
        let state = self.ctx.metadata.state();
        state.partition_by_id(partition.key())?.leader
    }

    /// Whether segment `no` of this follower, with the checksum `content`, has exactly the leader's
    /// batches. The metadata then describes another file, and only the leader can correct that.
    async fn equals_leader(
        &self,
        partition: &Arc<Partition>,
        no: SegmentNo,
        content: &SegmentDigest,
    ) -> bool {
        let peers = self.ctx.peers.as_ref().expect("a cluster has peers");
        let me = self.ctx.metadata.broker();
        let Some(leader) = self.leader_of(partition).filter(|leader| *leader != me) else {
            return false;
        };
        let Ok(link) = peers.dial(leader, DIAL_LIMIT).await else {
            return false;
        };
        let source = Source {
            link: &link,
            partition,
            prefix: DeletedPrefix::Required,
        };
        let expected = source.compute_checksum(no).await;
        expected.is_ok_and(|expected| checksum_mismatch(content, &expected).is_none())
    }

    /// Replaces segment `no` with a copy from `replica`. The old file stays until the new one is
    /// complete, has the expected checksum, and is durable.
    async fn copy_segment(
        &self,
        partition: &Arc<Partition>,
        no: SegmentNo,
        record: Option<SealedSegment>,
        (replica, front): (BrokerId, DeletedPrefix),
    ) -> Result<(), CopyError> {
        let peers = self.ctx.peers.as_ref().expect("a cluster has peers");
        let link = peers.dial(replica, DIAL_LIMIT).await?;
        let source = Source {
            link: &link,
            partition,
            prefix: front,
        };
        let copied = if partition.with_log(|log| log.is_compacted()) {
            Err(CopyError::Compacted)
        } else {
            let involves_leader =
                partition.is_leader() || self.leader_of(partition) == Some(replica);
            self.copy_original(&source, no, record, involves_leader)
                .await
        };
        if !matches!(copied, Err(CopyError::Compacted)) {
            return copied;
        }
        compacted::copy_segment(&link, partition, no).await?;
        self.ctx.runtime.mark("segment.compacted-repaired");
        Ok(())
    }

    /// Like [`Repairer::copy_segment`], if both replicas have all batches as they were appended.
    async fn copy_original(
        &self,
        source: &Source<'_>,
        no: SegmentNo,
        record: Option<SealedSegment>,
        involves_leader: bool,
    ) -> Result<(), CopyError> {
        let (link, partition) = (source.link, source.partition);
        if source.prefix == DeletedPrefix::Optional {
            self.ctx.runtime.mark("segment.head-skipped");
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
                        self.ctx.runtime.mark("segment.header-rebuilt");
                        return self.rebuild_with_new_checksum(source, no, true).await;
                    }
                    // The metadata can describe the file of a removed replica, with another creation
                    // time. Every batch has its own CRC, and the leader's log is authoritative.
                    Err(CopyError::Replace(ReplaceError::Mismatch { .. })) if involves_leader => {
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
        partition.segment(no).replace(new?)?;
        partition.sync_now().await;
        Ok(())
    }

    /// Rebuilds segment `no` from the other replica's batches although the result cannot match the
    /// checksum in the metadata. A leader then reports the new checksum.
    async fn rebuild_with_new_checksum(
        &self,
        source: &Source<'_>,
        no: SegmentNo,
        is_on_record: bool,
    ) -> Result<(), CopyError> {
        let wanted = source.compute_checksum(no).await?;
        let new = source.rebuild(wanted).await?;
        source.partition.segment(no).replace(new)?;
        source.partition.sync_now().await;
        if is_on_record && source.partition.is_leader() {
            send_sealed_reports(&self.client, vec![report(source.partition, wanted)]).await;
        }
        Ok(())
    }
}

/// Builds a replacement for the segment described by `record` from another replica's segment file.
async fn download_segment(
    link: &Link,
    partition: &Partition,
    record: SealedSegment,
) -> Result<SyncedReplacement, CopyError> {
    let mut new = partition.segment(record.no).begin_replacement(record)?;
    while !new.is_complete() {
        let segment = (record.no, record.start, record.end);
        new.add(&fetch_chunk(link, partition, segment, new.at()).await?)?;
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
    let TopicIdPartition {
        topic,
        partition: number,
    } = partition.key();
    let fetch = SegmentFetch {
        topic,
        partition: number,
        no,
        start,
        end,
        at,
    };
    request_chunk(link, fetch).await
}

/// Whether the creation time of segment `no` is unknown because its header was unreadable at
/// startup.
fn lacks_creation_time(partition: &Partition, no: SegmentNo) -> bool {
    partition.with_log(|log| {
        log.segments()
            .any(|segment| segment.no == no && segment.created_ms == 0)
    })
}

/// Whether this broker leads the partition and the log start offset lies inside segment `no`.
fn is_prefix_deleted(partition: &Partition, no: SegmentNo) -> bool {
    let start = partition.offsets().start;
    let range = partition.segment(no).sealed_range();
    partition.is_leader() && range.is_some_and(|range| range.start < start && start < range.end)
}

pub(crate) async fn request_chunk(
    link: &Link,
    request: impl Request<Response = Chunk>,
) -> Result<Bytes, CopyError> {
    match link.call(request, CHUNK_TIMEOUT).await? {
        Ok(Chunk::Bytes(bytes)) if !bytes.is_empty() => Ok(bytes),
        Err(PeerRejection::Unavailable(why)) => Err(CopyError::Rejected(why)),
        Ok(Chunk::Compacted) => Err(CopyError::Compacted),
        _ => Err(CopyError::Absent),
    }
}

fn report(partition: &Partition, sealed: SealedSegment) -> SealedReport {
    let TopicIdPartition {
        topic,
        partition: number,
    } = partition.key();
    SealedReport {
        topic,
        partition: number,
        leader_epoch: partition.epoch(),
        start: partition.offsets().start,
        segments: vec![sealed],
    }
}
