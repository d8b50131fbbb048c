//! The production object stores: an S3 bucket, or a directory (ADR 43).
//!
//! Both block. Each client has its own thread pool, whose first thread starts with the first request.

mod directory;
mod download;
mod http;
mod s3;
mod s3_credentials;
mod s3_error;
#[cfg(test)]
mod tests;

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use highwater_metadata::settings::Kind;
use highwater_runtime::{
    Lock, ObjectError, ObjectErrorKind, ObjectFuture, Objects, ObjectsBackend, ObjectsConfig,
};

use self::directory::Directory;
use self::s3::Bucket;
use crate::blocking::Blocking;

/// The concurrent requests of one client. Others wait in a queue.
const THREADS_MAX: usize = 64;
/// Lets a chunk pass a link of 0.5 Mbit/s. A stalled connection fails much sooner.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(300);
/// The stores give their advice in terms of these settings.
const TIER_SETTINGS: &str = "remote.storage.";

type Outcome<T> = Result<T, ObjectErrorKind>;

/// The blocking form of [`ObjectsBackend`].
trait Store: Send + Sync {
    fn put(&self, key: &str, parts: &[Bytes]) -> Outcome<()>;
    fn get(&self, key: &str, range: Option<Range<u64>>) -> Outcome<Bytes>;
    /// In any order.
    fn list(&self, dir: &str) -> Outcome<Vec<(String, u64)>>;
    fn copy(&self, from: &str, to: &str) -> Outcome<()>;
    fn delete(&self, key: &str) -> Outcome<()>;
}

struct Client {
    url: String,
    store: Arc<dyn Store>,
    pool: Blocking,
    /// The prefix of this store's settings.
    settings: &'static str,
}

/// Creates a client without any I/O. Its requests fail if the store is inside `data_dir`.
pub(crate) fn open(
    config: &ObjectsConfig,
    data_dir: Option<PathBuf>,
) -> Result<Objects, ObjectError> {
    let settings = if config.is_backup_store {
        "backup.storage."
    } else {
        TIER_SETTINGS
    };
    let rejected = |why: String| ObjectError {
        op: "open",
        url: Kind::StoreUrl.shown(&config.url).to_owned(),
        kind: ObjectErrorKind::Rejected(why.replace(TIER_SETTINGS, settings)),
    };
    let url = Kind::StoreUrl
        .check(&config.url)
        .map_err(|why| rejected(why.to_string()))?;
    let url = url.trim_end_matches('/').to_owned();
    let store: Arc<dyn Store> = match url.strip_prefix("file://") {
        Some(root) => Arc::new(Directory {
            root: root.into(),
            data_dir,
        }),
        None => Arc::new(Bucket::new(url.trim_start_matches("s3://"), config).map_err(rejected)?),
    };
    let pool = Blocking::named("store", THREADS_MAX);
    Ok(Objects::new(Client {
        url,
        store,
        pool,
        settings,
    }))
}

impl Client {
    fn run<T: Send + 'static>(
        &self,
        op: &'static str,
        key: &str,
        request: impl FnOnce(&dyn Store, &str) -> Outcome<T> + Send + 'static,
    ) -> ObjectFuture<T> {
        let url = format!("{}/{key}", self.url);
        // The future owns the request until a thread takes it, so that the payloads of abandoned
        // requests do not accumulate behind a hung file system.
        let owned = Arc::new(Lock::new(Some(request)));
        let (queued, store, key) = (
            Arc::downgrade(&owned),
            Arc::clone(&self.store),
            key.to_owned(),
        );
        let job = self.pool.run(move || {
            let request = queued.upgrade()?.lock().take()?;
            Some(request(&*store, &key))
        });
        let settings = self.settings;
        Box::pin(async move {
            let mut outcome = match tokio::time::timeout(REQUEST_TIMEOUT, job).await {
                Ok(Ok(outcome)) => outcome.expect("this future has kept the request"),
                Ok(Err(lost)) => Err(ObjectErrorKind::Unavailable(lost.to_string())),
                Err(_) => Err(ObjectErrorKind::Unavailable(format!(
                    "no response within {REQUEST_TIMEOUT:?}; check the store and the network"
                ))),
            };
            drop(owned);
            if let Err(ObjectErrorKind::Rejected(why) | ObjectErrorKind::Unavailable(why)) =
                &mut outcome
            {
                *why = why.replace(TIER_SETTINGS, settings);
            }
            outcome.map_err(|kind| ObjectError { op, url, kind })
        })
    }
}

impl ObjectsBackend for Client {
    fn put(&self, key: &str, parts: Vec<Bytes>) -> ObjectFuture<()> {
        self.run("write", key, move |store, key| store.put(key, &parts))
    }

    fn get(&self, key: &str, range: Option<Range<u64>>) -> ObjectFuture<Bytes> {
        self.run("read", key, |store, key| store.get(key, range))
    }

    fn entries(&self, dir: &str) -> ObjectFuture<Vec<(String, u64)>> {
        self.run("list", dir, |store, dir| {
            let mut names = store.list(dir)?;
            names.sort_unstable();
            names.dedup_by(|next, one| next.0 == one.0);
            Ok(names)
        })
    }

    fn copy(&self, from: &str, to: &str) -> ObjectFuture<()> {
        let to = to.to_owned();
        self.run("copy", from, move |store, from| store.copy(from, &to))
    }

    fn delete(&self, key: &str) -> ObjectFuture<()> {
        self.run("delete", key, |store, key| store.delete(key))
    }
}

fn rejected(why: impl Into<String>) -> ObjectErrorKind {
    ObjectErrorKind::Rejected(why.into())
}
