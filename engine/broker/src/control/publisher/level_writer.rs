//! Records the committed cluster level in `highwater.meta`.
//!
//! The broker writes at a level only after that, so an older release rejects the data directory
//! before it can misread a file.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use highwater_runtime::{DiskError, interval, warn};

use crate::base::context::BrokerContext;

/// Raises the level of the data directory, and retries in the background while the disk is full.
#[derive(Default)]
pub(super) struct LevelWriter {
    is_retrying: Arc<AtomicBool>,
}

impl LevelWriter {
    /// Makes one attempt if the directory's level is behind. The caller must hold the guard of
    /// `Metadata::changes`, which serializes the writes.
    pub(super) async fn update(&self, ctx: &Arc<BrokerContext>) {
        if self.is_retrying.load(Ordering::Relaxed) {
            return;
        }
        let Err(error) = write(ctx).await else {
            return;
        };
        ctx.runtime.mark("upgrade.level-write-failed");
        warn!(
            ctx.runtime,
            "cannot record the new cluster level: {error}. This broker stays at level {} and retries",
            ctx.data_dir.level()
        );
        self.is_retrying.store(true, Ordering::Relaxed);
        ctx.runtime.spawn(
            "level-writer",
            retry(Arc::clone(ctx), Arc::clone(&self.is_retrying)),
        );
    }
}

async fn retry(ctx: Arc<BrokerContext>, is_retrying: Arc<AtomicBool>) {
    while is_retrying.load(Ordering::Relaxed) {
        ctx.runtime.sleep(interval::BLOCKED_RETRY).await;
        let _guard = ctx.metadata.changes().await;
        if ctx.is_stopping() || write(&ctx).await.is_ok() {
            is_retrying.store(false, Ordering::Relaxed);
        }
    }
}

async fn write(ctx: &BrokerContext) -> Result<(), DiskError> {
    let level = ctx.metadata.state().level();
    ctx.data_dir.raise_level(level).await
}
