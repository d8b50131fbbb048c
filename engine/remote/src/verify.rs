//! Downloads and checks every object of a backup, in steps that each fit into an admin request.

use std::cell::LazyCell;
use std::time::Duration;

use futures_util::future::join_all;
use highwater_metadata::{MetadataState, codec};
use highwater_runtime::{ObjectError, ObjectErrorKind};
use highwater_types::{
    Extent, LevelRange, Offset, RemoteLog, TopicIdPartition, Verification, VerifyCursor, VerifyStep,
};

use crate::backup::path_of;
use crate::manifest::is_chunk;
use crate::{BackupContents, CONTENTS_DIR, ClusterStore, ObjectId};

/// A step starts no downloads after this time, and retries each for as long.
const STEP_DURATION: Duration = Duration::from_secs(2);
const CONCURRENT_READS: usize = 4;

/// An object that is not checked yet.
#[derive(Clone, Copy)]
struct Pending {
    /// The number of its log in the backup.
    log: u64,
    /// The start of that log. No restore needs the objects before it.
    start: Offset,
    partition: TopicIdPartition,
    extent: Extent,
}

impl ClusterStore {
    /// Checks the objects of `found.backup` from `cursor` on. A missing or corrupt object is part
    /// of the result, and is added to `found`. The chunks that a damaged manifest lists cannot be
    /// checked. A backup above the `supported` levels is rejected.
    pub async fn verify_step(
        &self,
        found: &mut Verification,
        cursor: VerifyCursor,
        supported: LevelRange,
    ) -> Result<VerifyStep, ObjectError> {
        let id = found.backup;
        let mut step = VerifyStep::default();
        let read = async || self.backup_contents(&self.backup_summary(id).await?).await;
        let contents = note_damage(self.retry(STEP_DURATION, read).await, &mut step, || {
            found.add_damage(CONTENTS_DIR, Offset::ZERO, Offset::ZERO);
            String::new()
        })?;
        codec::check_level(&contents.metadata, supported).map_err(|error| {
            self.error(
                "verify",
                &path_of(id),
                ObjectErrorKind::Rejected(error.to_string()),
            )
        })?;
        let metadata =
            LazyCell::new(|| MetadataState::from_snapshot(&contents.metadata).unwrap_or_default());
        let is_unchecked =
            |it: &Pending| (it.log, it.extent.end) > cursor && it.extent.end > it.start;
        let mut stack = Vec::from_iter(roots_of(&contents).filter(is_unchecked));
        stack.reverse();

        let deadline = self.runtime.mono() + STEP_DURATION;
        while let Some(&Pending { log, extent, .. }) = stack.last() {
            if (log, extent.base) > cursor && self.runtime.mono() >= deadline {
                step.next = Some((log, extent.base));
                break;
            }
            // No chunk is checked before those of an earlier manifest, so one cursor is enough.
            let alike = stack
                .iter()
                .rev()
                .take_while(|it| is_chunk(&it.extent) == is_chunk(&extent));
            let count = alike.take(CONCURRENT_READS).count();
            let objects = stack.split_off(stack.len() - count);
            let checks = objects.iter().map(|&it| {
                self.retry(STEP_DURATION, async move || {
                    self.check_object(it.partition, it.extent).await
                })
            });
            for (parent, listed) in objects.iter().zip(join_all(checks).await) {
                let Extent { base, end, .. } = parent.extent;
                let place = || {
                    found.add_damage(parent.partition, base, end);
                    format!(
                        " ({}, offsets from {base} and before {end})",
                        metadata.partition_name(parent.partition)
                    )
                };
                let listed = note_damage(listed, &mut step, place)?.into_iter().rev();
                stack.extend(
                    listed
                        .map(|extent| Pending { extent, ..*parent })
                        .filter(is_unchecked),
                );
            }
        }
        step.remaining_len = stack
            .iter()
            .map(|it| it.extent.stored_len)
            .fold(0, u64::saturating_add);
        Ok(step)
    }

    /// The offset after the last damaged object of `log`, if there is one. Downloads all later ones, and
    /// repeats each request for `retry_limit`.
    pub async fn damage_end(
        &self,
        partition: TopicIdPartition,
        log: &RemoteLog,
        retry_limit: Duration,
    ) -> Result<Option<Offset>, ObjectError> {
        let (mut stack, mut found) = (Vec::from_iter(log.root), VerifyStep::default());
        while let Some(extent) = stack.pop().filter(|it| it.end > log.start) {
            let check = async || self.check_object(partition, extent).await;
            stack.extend(note_damage(
                self.retry(retry_limit, check).await,
                &mut found,
                String::new,
            )?);
            if !found.damaged.is_empty() {
                return Ok(Some(extent.end));
            }
        }
        Ok(None)
    }

    /// Verifies an object, and copies it to `target` under the same name. Returns the objects that it lists.
    pub async fn copy_object(
        &self,
        partition: TopicIdPartition,
        extent: Extent,
        target: &Self,
    ) -> Result<Vec<Extent>, ObjectError> {
        let id = ObjectId(partition, extent.object);
        let path = id.path();
        if !is_chunk(&extent) {
            let manifest = self.manifest(partition, extent).await?;
            target.write(&path, &manifest).await?;
            return Ok(manifest.extents);
        }
        let bytes = self.read_chunk(partition, extent).await?.bytes;
        if self.is_same_client(target) && !self.is_standalone() && !target.is_standalone() {
            self.objects()
                .copy(&self.key(&path), &target.key(&path))
                .await?;
        } else {
            target.write_chunk(id, vec![bytes]).await?;
        }
        Ok(Vec::new())
    }

    /// Downloads and verifies an object. Returns the objects that it lists.
    pub async fn check_object(
        &self,
        partition: TopicIdPartition,
        extent: Extent,
    ) -> Result<Vec<Extent>, ObjectError> {
        if !is_chunk(&extent) {
            return Ok(self.manifest(partition, extent).await?.extents);
        }
        let chunk = self.read_chunk(partition, extent).await?;
        for (block, stored) in chunk.blocks {
            if self
                .runtime
                .compute(move || block.unpack(&stored).is_none())
                .await
            {
                return Err(self.corrupt(chunk.id));
            }
        }
        Ok(Vec::new())
    }
}

fn roots_of(contents: &BackupContents) -> impl Iterator<Item = Pending> {
    let copies = contents.partitions.iter();
    let logs = copies.flat_map(|(key, it)| [(*key, &it.tiered), (*key, &it.log)]);
    logs.zip(0..).filter_map(|((partition, it), log)| {
        Some(Pending {
            log,
            start: it.start,
            partition,
            extent: it.root?,
        })
    })
}

/// Adds a damaged object to `step`, and treats it as empty.
fn note_damage<T: Default>(
    read: Result<T, ObjectError>,
    step: &mut VerifyStep,
    place: impl FnOnce() -> String,
) -> Result<T, ObjectError> {
    match read {
        Err(ObjectError {
            url,
            kind: kind @ (ObjectErrorKind::NotFound | ObjectErrorKind::Corrupt),
            ..
        }) => {
            step.damaged.push((url, format!("{kind}{}", place())));
            Ok(T::default())
        }
        read => read,
    }
}
