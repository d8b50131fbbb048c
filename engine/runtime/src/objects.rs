//! The object store, for backups and tiered storage (ADR 43).

use std::fmt;
use std::ops::Range;

use bytes::Bytes;
use highwater_types::Secret;

use crate::handle::handle;
use crate::task::LocalBoxFuture;

handle! {
    /// A client of an object store. Shared by all cores.
    Objects: ObjectsBackend
}

/// A request that has already started, and ends within a bounded time. A write that fails, or whose
/// future is dropped, may still take effect later.
pub type ObjectFuture<T> = LocalBoxFuture<'static, Result<T, ObjectError>>;

/// A store with read-after-write consistency. Keys are paths relative to [`ObjectsConfig::url`].
pub trait ObjectsBackend: Send + Sync + 'static {
    /// Atomically and durably creates or replaces an object with the concatenation of `parts`.
    fn put(&self, key: &str, parts: Vec<Bytes>) -> ObjectFuture<()>;

    /// Reads an object, or a `range` that is not empty. Returns fewer bytes if the object ends earlier.
    fn get(&self, key: &str, range: Option<Range<u64>>) -> ObjectFuture<Bytes>;

    /// The sorted names of the objects and directories directly in `dir`, which need not exist. The
    /// empty string is the root. Each has its length in bytes, which for a directory means nothing.
    fn entries(&self, dir: &str) -> ObjectFuture<Vec<(String, u64)>>;

    /// The names of [`ObjectsBackend::entries`].
    fn list(&self, dir: &str) -> ObjectFuture<Vec<String>> {
        let entries = self.entries(dir);
        Box::pin(async { Ok(entries.await?.into_iter().map(|it| it.0).collect()) })
    }

    /// Durably copies an object within the store.
    fn copy(&self, from: &str, to: &str) -> ObjectFuture<()>;

    /// Deletes an object, if it exists.
    fn delete(&self, key: &str) -> ObjectFuture<()>;
}

/// The location of an object store, and how to authenticate. `Debug` shows only the URL.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ObjectsConfig {
    /// `s3://BUCKET[/PREFIX]` or `file:///DIRECTORY`.
    pub url: String,
    /// The URL of an S3-compatible server.
    pub endpoint: Option<String>,
    /// The bucket's region.
    pub region: Option<String>,
    /// The access key id. Without it, the credentials come from the environment.
    pub access_key_id: Option<Secret>,
    /// The secret access key.
    pub secret_access_key: Option<Secret>,
    /// Whether the bucket is a part of the host name, and not of the path.
    pub is_virtual_hosted: bool,
    /// The KMS key with which the server encrypts new objects.
    pub kms_key_id: Option<String>,
    /// Whether these are the settings `backup.storage.*`, and not `remote.storage.*`.
    pub is_backup_store: bool,
    /// `backup.encryption.key`. The caller of a backend encrypts the objects.
    pub encryption_key: Option<Secret>,
}

impl fmt::Debug for ObjectsConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ObjectsConfig")
            .field("url", &self.url)
            .finish_non_exhaustive()
    }
}

/// A failed request. Its text contains no credentials.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot {op} {url}: {kind}")]
pub struct ObjectError {
    /// The operation, as a verb.
    pub op: &'static str,
    /// The full URL of the object.
    pub url: String,
    /// What happened.
    pub kind: ObjectErrorKind,
}

impl ObjectError {
    /// Whether the store works, but the object is missing or corrupt.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        matches!(
            self.kind,
            ObjectErrorKind::NotFound | ObjectErrorKind::Corrupt
        )
    }
}

/// Why a request failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ObjectErrorKind {
    /// The store exists, but the object does not.
    #[error("the object is missing")]
    NotFound,
    /// The object does not have the bytes that were written. Backends never return this.
    #[error("the object is corrupt")]
    Corrupt,
    /// The settings, the credentials or the bucket are wrong. An operator must act as the text says.
    #[error("{0}")]
    Rejected(String),
    /// The store is unreachable, slow or full. Retry.
    #[error("{0}")]
    Unavailable(String),
}
