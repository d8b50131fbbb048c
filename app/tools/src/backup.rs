//! Lists, verifies and restores the backups in an object store, without a cluster.

use std::cell::Cell;
use std::path::Path;
use std::time::Duration;

use highwater_real_runtime::disk::{META_FILE, OpenError, RealDisk};
use highwater_real_runtime::runtime::{RealRuntime, on_core};
use highwater_recovery::open_backups;
pub use highwater_recovery::{RestoreError, RestoreOptions, Restored};
use highwater_remote::{BackupCatalog, ClusterStore};
pub use highwater_remote::{FIRST_SALVAGE_ID, ListedBackup};
use highwater_runtime::{ObjectError, ObjectErrorKind, ObjectsConfig};
use highwater_types::{LevelRange, Verification, VerifyCursor, VerifyStep};

use crate::staging::{Layout, Staging};
use crate::{Observer, ToolError, ToolErrorKind};

const LAYOUT: Layout = Layout {
    command: "restore",
    source: "the backup",
    option: "--data-dir",
    staging: "restore.tmp",
    commit_file: META_FILE,
};
/// For how long requests are repeated: briefly at first, because the endpoint may be wrong.
const FIRST_RETRY_LIMIT: Duration = Duration::from_secs(3);
const RETRY_LIMIT: Duration = Duration::from_secs(60);

/// The backups of one cluster.
///
/// # Errors
/// All methods fail with an error whose message says what to do.
pub struct StoredBackups(BackupCatalog);

impl StoredBackups {
    /// Opens the backups of `cluster_id`, or of the only cluster that has any.
    pub fn open<E: From<ToolError> + From<RestoreError>>(
        config: &ObjectsConfig,
        cluster_id: Option<&str>,
    ) -> Result<Self, E> {
        let runtime = runtime_without_disk()?;
        let opened = on_core(open_backups(
            &runtime,
            config,
            cluster_id,
            FIRST_RETRY_LIMIT,
        ));
        let catalog = opened.map_err(ToolError::from)??;
        catalog.check_key().map_err(RestoreError::from)?;
        Ok(Self(catalog))
    }

    /// The cluster that took the backups.
    #[must_use]
    pub fn cluster_id(&self) -> &str {
        self.store().cluster_id()
    }

    /// See [`BackupCatalog::summaries`].
    pub fn list(&self) -> Result<Vec<ListedBackup>, ToolError> {
        self.run(async || self.0.summaries().await)
    }

    /// See [`ClusterStore::verify_step`].
    pub fn verify_step(&self, id: u64, cursor: VerifyCursor) -> Result<VerifyStep, ToolError> {
        let store = self.0.store_of(id).ok_or(RestoreError::UnknownBackup(id))?;
        self.run(async || {
            let mut found = Verification {
                backup: id,
                ..Verification::default()
            };
            store
                .verify_step(&mut found, cursor, LevelRange::RELEASED)
                .await
        })
    }

    fn store(&self) -> &ClusterStore {
        self.0.newest().expect("`open` has found a backup").1
    }

    fn run<T>(&self, request: impl AsyncFn() -> Result<T, ObjectError>) -> Result<T, ToolError> {
        Ok(on_core(self.store().retry(RETRY_LIMIT, request))?.map_err(RestoreError::from)?)
    }
}

/// Restores a backup to `data_dir`, which must be missing or empty. It is usable only once it is
/// complete.
///
/// # Errors
/// [`ToolError`]. Nothing was restored.
pub fn restore(
    options: &RestoreOptions,
    data_dir: &Path,
    observer: &dyn Observer,
) -> Result<Restored, ToolError> {
    let staging = Staging::create(&LAYOUT, data_dir, &[])?;
    let (runtime, has_begun) = (
        runtime_on(RealDisk::open(staging.path()))?,
        Cell::new(false),
    );
    let progress = |done_len, total_len| {
        if !has_begun.replace(true) {
            observer.begin(total_len);
        }
        observer.progress("", done_len);
        !observer.is_interrupted()
    };
    let restored = on_core(highwater_recovery::restore(&runtime, options, &progress))??;
    observer.end();
    drop(runtime);
    staging.commit()?;
    Ok(restored)
}

/// A runtime for an object store. It needs a disk, although no file is read.
pub(crate) fn runtime_without_disk() -> Result<RealRuntime, ToolError> {
    runtime_on(RealDisk::open_read_only(Path::new("/")))
}

fn runtime_on(disk: Result<RealDisk, OpenError>) -> Result<RealRuntime, ToolError> {
    Ok(RealRuntime::new(
        disk.map_err(|error| ToolError::failed(error.to_string()))?,
    )?)
}

impl From<RestoreError> for ToolError {
    fn from(error: RestoreError) -> Self {
        match &error {
            RestoreError::Store(ObjectError {
                kind: ObjectErrorKind::NotFound | ObjectErrorKind::Corrupt,
                ..
            }) => Self {
                kind: ToolErrorKind::Corrupt,
                message: format!(
                    "{error}. `highwater backup verify --url URL` names all damaged objects. Choose \
                     another --backup, or restore the records after the damage with --salvage."
                ),
            },
            _ => Self::failed(format!("{error}.")),
        }
    }
}
