//! A [`BulkLoader`] on a real directory, with blocking forms of its asynchronous methods.

use std::ops::{Deref, DerefMut};
use std::path::Path;

use highwater_metadata::MetadataState;
use highwater_real_runtime::{RealDisk, RealRuntime};
use highwater_recovery::{BulkLoadError, BulkLoader, BulkLog};
use highwater_types::{BrokerId, LeaderEpoch, Offset};

use super::write_failure;
use crate::ToolError;

pub(crate) struct BlockingLoader {
    tokio: tokio::runtime::Runtime,
    loader: BulkLoader,
}

impl BlockingLoader {
    pub(crate) fn create(root: &Path, node_id: BrokerId) -> Result<Self, ToolError> {
        let tokio = tokio::runtime::Builder::new_current_thread().build()?;
        let disk = RealDisk::open(root).map_err(|error| write_failure(&error))?;
        let loader = tokio.block_on(BulkLoader::create(
            RealRuntime::new(disk)?.handle(),
            node_id,
        ))?;
        Ok(Self { tokio, loader })
    }

    pub(crate) fn append(
        &self,
        log: &mut BulkLog,
        base: Offset,
        batches: &[u8],
        rolls: bool,
    ) -> Result<(), BulkLoadError> {
        self.tokio
            .block_on(self.loader.append(log, base, batches, rolls))
    }

    pub(crate) fn close_log(
        &mut self,
        log: BulkLog,
        start: Offset,
        gaps_end: Offset,
        epoch: Option<LeaderEpoch>,
    ) -> Result<u64, BulkLoadError> {
        self.tokio
            .block_on(self.loader.close_log(log, start, gaps_end, epoch))
    }

    pub(crate) fn finish(self, state: MetadataState) -> Result<(), BulkLoadError> {
        self.tokio.block_on(self.loader.finish(state))
    }
}

impl Deref for BlockingLoader {
    type Target = BulkLoader;

    fn deref(&self) -> &BulkLoader {
        &self.loader
    }
}

impl DerefMut for BlockingLoader {
    fn deref_mut(&mut self) -> &mut BulkLoader {
        &mut self.loader
    }
}
