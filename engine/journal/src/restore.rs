//! Replays the entries of logs that have failed, while the journal is in use.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_runtime::task::LocalBoxFuture;
use highwater_runtime::{DiskError, error};
use highwater_types::plant;

use crate::Journal;
use crate::replay::Replay;

/// The error of a replay is returned for this long before the journal is read again, because a disk
/// fault can make thousands of logs retry.
const RETRY_PAUSE: Duration = Duration::from_millis(400);

/// Why a replay has not restored a directory.
#[derive(Clone, Debug)]
pub(crate) enum Unrestored {
    /// Entries are lost, or their file is missing or too short.
    Incomplete,
    Failed(DiskError),
}

/// The result of the last replay.
#[derive(Default)]
pub(crate) struct LastReplay {
    pub(crate) unrestored: BTreeMap<String, Unrestored>,
    pub(crate) ended: Duration,
}

impl Journal {
    /// Replays and releases the runs of `dir`, if it has any. Its files must not be used from the
    /// first call until one succeeds. If entries are lost, `report_loss` is awaited before they are
    /// released.
    ///
    /// # Errors
    /// An I/O error. The entries are kept; retry later.
    pub fn restore<'a>(
        &'a self,
        dir: &'a str,
        report_loss: LocalBoxFuture<'a, ()>,
    ) -> LocalBoxFuture<'a, Result<(), DiskError>> {
        Box::pin(async move {
            plant!("journal-drops-failed-run" => self.discard(dir));
            self.lock().state.runs.fail(dir);
            // Also without runs: a replay in progress may still write to an earlier log in `dir`.
            let permit = self.replays().acquire().await;
            if self.needs_replay(dir) {
                self.replay_failed_runs().await;
            }
            let unrestored = self.lock().last_replay.unrestored.get(dir).cloned();
            drop(permit);
            match unrestored {
                None => {}
                Some(Unrestored::Failed(error)) => return Err(error),
                Some(Unrestored::Incomplete) => {
                    self.runtime().mark("journal.entries-lost");
                    error!(
                        self.runtime(),
                        "{dir} may have lost its last records: its segment is missing or too short, or \
                         the journal is corrupt. They are fetched from another replica if one exists. \
                         Check the disk"
                    );
                    report_loss.await;
                    self.discard(dir);
                }
            }
            self.release(dir).await
        })
    }

    /// The directories with lost entries, which are kept until [`Journal::restore`] has reported
    /// them or until [`Journal::discard`].
    #[must_use]
    pub fn incomplete_dirs(&self) -> Vec<String> {
        let mut all = self.lock().last_replay.unrestored.clone();
        all.retain(|_, why| matches!(why, Unrestored::Incomplete));
        all.into_keys().collect()
    }

    fn needs_replay(&self, dir: &str) -> bool {
        let inner = self.lock();
        match inner.last_replay.unrestored.get(dir) {
            None => inner.state.runs.has(dir),
            Some(Unrestored::Incomplete) => false,
            Some(Unrestored::Failed(_)) => {
                self.runtime().mono() >= inner.last_replay.ended + RETRY_PAUSE
            }
        }
    }

    /// Replays the failed runs of all directories in one pass.
    async fn replay_failed_runs(&self) {
        let (dirs, manifest) = self.lock().state.failed_runs();
        let replay = Replay::run(self.runtime(), self.decode(), &manifest, &|| {}).await;
        let (mut found, of_others) = match replay {
            Ok(replay) => (
                replay.unrestored(),
                replay.is_corrupt.then_some(Unrestored::Incomplete),
            ),
            Err(error) => (BTreeMap::new(), Some(Unrestored::Failed(error))),
        };
        for dir in dirs {
            if let Some(why) = found.remove(&dir).or_else(|| of_others.clone()) {
                let mut inner = self.lock();
                // The log may have been deleted meanwhile.
                if inner.state.runs.has(&dir) {
                    inner.last_replay.unrestored.insert(dir, why);
                }
            } else {
                self.runtime().mark("journal.restored");
                self.discard(&dir);
            }
        }
        self.lock().last_replay.ended = self.runtime().mono();
    }
}
