//! An object store in an S3 bucket. `object_store` finds the credentials, and builds and signs requests.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use highwater_metadata::settings::Kind;
use highwater_runtime::{ObjectErrorKind, ObjectsConfig};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, AwsCredential, Checksum};
use object_store::path::Path;
use object_store::{
    GetOptions, ObjectStore, ObjectStoreExt, RetryConfig, StaticCredentialProvider,
};

use super::http::Transport;
use super::s3_credentials::LastCredentials;
use super::s3_error::{self, KEY_SETTINGS};
use super::{Outcome, Store, rejected};

/// The pauses between attempts. They cover a connection that the server closed while it was idle, and
/// a sporadic 500 or 503. The callers retry for longer.
const RETRY_BACKOFFS: [Duration; 2] = [Duration::from_millis(50), Duration::from_millis(250)];
/// A request that has taken this long is not repeated.
const RETRY_WINDOW: Duration = Duration::from_secs(1);

pub(super) struct Bucket {
    s3: AmazonS3,
    /// Sends a checksum with each upload, which Object Lock requires and some other servers reject.
    s3_with_checksums: AmazonS3,
    needs_checksums: AtomicBool,
    credentials: Arc<LastCredentials>,
    prefix: Path,
}

impl Bucket {
    /// `location` is `BUCKET[/PREFIX]`. An error says which setting to correct.
    pub(super) fn new(location: &str, config: &ObjectsConfig) -> Result<Self, String> {
        use AmazonS3ConfigKey::{AccessKeyId, Endpoint, Region, S3Endpoint, SecretAccessKey};

        let (bucket, prefix) = location.split_once('/').unwrap_or((location, ""));
        let prefix =
            Path::parse(prefix).map_err(|_| "remove `.`, `..` and `//` from the prefix")?;
        let environment = AmazonS3Builder::from_env();
        let variable = |key| environment.get_config_value(&key);
        let region = config
            .region
            .clone()
            .or(variable(Region))
            .unwrap_or_else(|| "us-east-1".to_owned());
        if !s3_error::is_name(&region) {
            return Err("remote.storage.s3.region must be a name such as eu-west-1".to_owned());
        }
        // Its own retries would log a line each.
        let no_retries = RetryConfig {
            max_retries: 0,
            ..RetryConfig::default()
        };
        let mut builder = environment
            .clone()
            .with_bucket_name(bucket)
            .with_region(region)
            .with_disable_bulk_delete(true)
            .with_retry(no_retries)
            .with_http_connector(Transport::default());
        if let Some(endpoint) = config
            .endpoint
            .clone()
            .or(variable(S3Endpoint))
            .or(variable(Endpoint))
        {
            let endpoint = Kind::HttpUrl
                .check(&endpoint)
                .map_err(|why| format!("the endpoint is invalid: {why}"))?;
            let endpoint = if config.is_virtual_hosted {
                virtual_host(&endpoint, bucket)?
            } else {
                endpoint
            };
            builder = builder.with_config(S3Endpoint, endpoint);
        }
        if config.is_virtual_hosted {
            builder = builder.with_virtual_hosted_style_request(true);
        }
        if let Some(key_id) = &config.kms_key_id {
            if !key_id.bytes().all(|byte| byte.is_ascii_graphic()) {
                return Err(
                    "remote.storage.s3.sse.kms.key.id must be an id, an ARN or an alias".into(),
                );
            }
            builder = builder.with_sse_kms_encryption(key_id);
        }
        match (&config.access_key_id, &config.secret_access_key) {
            (Some(key_id), Some(secret_key)) => {
                // A session token in the environment belongs to another key.
                let credential = AwsCredential {
                    key_id: key_id.expose().clone(),
                    secret_key: secret_key.expose().clone(),
                    token: None,
                };
                builder =
                    builder.with_credentials(Arc::new(StaticCredentialProvider::new(credential)));
            }
            (None, None)
                if variable(AccessKeyId).is_some() == variable(SecretAccessKey).is_some() => {}
            (None, None) => {
                return Err(
                    "set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or neither".to_owned(),
                );
            }
            _ => return Err(format!("set both {KEY_SETTINGS}, or neither")),
        }
        let build = |builder: AmazonS3Builder| {
            let invalid = "an AWS_ environment variable has an invalid value; correct or unset it";
            builder.build().map_err(|_| invalid)
        };
        let provider = Arc::clone(build(builder.clone())?.credentials());
        let credentials = Arc::new(LastCredentials::new(provider));
        let builder = builder.with_credentials(credentials.clone());
        Ok(Self {
            s3: build(builder.clone())?,
            s3_with_checksums: build(builder.with_checksum_algorithm(Checksum::SHA256))?,
            needs_checksums: AtomicBool::new(false),
            credentials,
            prefix,
        })
    }

    fn path(&self, key: &str) -> Path {
        self.prefix.parts().chain(Path::from(key).parts()).collect()
    }

    /// Runs `request` to its end on this thread.
    fn send<T>(&self, request: impl AsyncFn() -> object_store::Result<T>) -> Outcome<T> {
        // Without an I/O driver, this costs no thread and no file descriptor.
        let tokio = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .build();
        let tokio = tokio.map_err(|error| ObjectErrorKind::Unavailable(error.to_string()))?;
        // Cached. Fetched separately, so that its errors are not taken for those of the bucket.
        tokio
            .block_on(self.s3.credentials().get_credential())
            .map_err(|error| s3_error::no_credentials(&error))?;
        let (began, mut backoffs) = (Instant::now(), RETRY_BACKOFFS.into_iter());
        loop {
            let outcome = tokio
                .block_on(Box::pin(request()))
                .map_err(|error| s3_error::explain(&error, self.credentials.are_stale()));
            match (outcome, backoffs.next()) {
                (Err(ObjectErrorKind::Unavailable(_)), Some(backoff))
                    if began.elapsed() < RETRY_WINDOW =>
                {
                    std::thread::sleep(backoff);
                }
                (outcome, _) => return outcome,
            }
        }
    }
}

/// `endpoint` with `bucket` before its host.
fn virtual_host(endpoint: &str, bucket: &str) -> Result<String, &'static str> {
    let (scheme, rest) = endpoint.split_once("://").expect("it was checked");
    let host = rest.split([':', '/']).next().unwrap_or_default();
    if host.starts_with('[') || host.parse::<std::net::Ipv4Addr>().is_ok() {
        return Err(
            "remote.storage.s3.addressing.style=virtual needs a host name in remote.storage.s3.endpoint",
        );
    }
    Ok(format!(
        "{scheme}://{bucket}.{}",
        rest.trim_end_matches('/')
    ))
}

impl Store for Bucket {
    fn put(&self, key: &str, parts: &[Bytes]) -> Outcome<()> {
        let path = self.path(key);
        let put = async |s3: &AmazonS3| s3.put(&path, parts.iter().cloned().collect()).await;
        let written = self.send(async || {
            if !self.needs_checksums.load(Ordering::Relaxed) {
                match put(&self.s3).await {
                    Err(error) if s3_error::needs_checksum(&error) => {}
                    result => return result,
                }
                self.needs_checksums.store(true, Ordering::Relaxed);
            }
            put(&self.s3_with_checksums).await
        });
        // Some servers deny a write to a missing bucket, and give the reason only for a read.
        if let Err(ObjectErrorKind::Rejected(_)) = written
            && let Err(reason @ ObjectErrorKind::Rejected(_)) = self.get(key, Some(0..1))
        {
            return Err(reason);
        }
        written.map(drop)
    }

    fn get(&self, key: &str, range: Option<Range<u64>>) -> Outcome<Bytes> {
        self.send(async || {
            let options = GetOptions::new().with_range(range.clone());
            match self.s3.get_opts(&self.path(key), options).await {
                Err(error) if s3_error::is_past_the_end(&error) => Ok(Bytes::new()),
                response => response?.bytes().await,
            }
        })
    }

    fn list(&self, dir: &str) -> Outcome<Vec<(String, u64)>> {
        let dir = self.path(dir);
        let found = match self.send(async || self.s3.list_with_delimiter(Some(&dir)).await) {
            // The server took the bucket for a key.
            Err(ObjectErrorKind::NotFound) => Err(rejected(
                "remove the bucket from remote.storage.s3.endpoint",
            )),
            other => other,
        }?;
        let paths = found
            .objects
            .into_iter()
            .map(|it| (it.location, it.size))
            .chain(found.common_prefixes.into_iter().map(|it| (it, 0)));
        // Some tools create an empty object for the directory itself.
        Ok(paths
            .filter(|it| it.0 != dir)
            .filter_map(|(path, len)| Some((path.filename()?.to_owned(), len)))
            .collect())
    }

    fn copy(&self, from: &str, to: &str) -> Outcome<()> {
        let copied = self.send(async || self.s3.copy(&self.path(from), &self.path(to)).await);
        if matches!(copied, Err(ObjectErrorKind::Rejected(_))) {
            // Some servers report a missing source as an invalid argument.
            self.get(from, Some(0..1))?;
        }
        copied
    }

    fn delete(&self, key: &str) -> Outcome<()> {
        match self.send(async || self.s3.delete(&self.path(key)).await) {
            Err(ObjectErrorKind::NotFound) => Ok(()),
            other => other,
        }
    }
}
