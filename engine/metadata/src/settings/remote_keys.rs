//! The settings of the object store, of backups and of tiered storage.

use highwater_runtime::ObjectsConfig;
use highwater_types::ClusterLevel;

use super::error::BadValue;
use super::key::{bool, int, key, long, same};
use super::{Key, Kind, Layers, SettingValue};

/// The names of the settings of an object store: URL, endpoint, region, key id, secret key, addressing
/// style and KMS key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreKeys(pub [&'static str; 7]);

/// The settings of the store for tiered records, which is also the default for backups.
pub const TIER_STORE_KEYS: StoreKeys = StoreKeys([
    "remote.storage.url",
    "remote.storage.s3.endpoint",
    "remote.storage.s3.region",
    "remote.storage.s3.access.key.id",
    "remote.storage.s3.secret.access.key",
    "remote.storage.s3.addressing.style",
    "remote.storage.s3.sse.kms.key.id",
]);
/// The settings of the store for backups.
pub const BACKUP_STORE_KEYS: StoreKeys = StoreKeys([
    "backup.storage.url",
    "backup.storage.s3.endpoint",
    "backup.storage.s3.region",
    "backup.storage.s3.access.key.id",
    "backup.storage.s3.secret.access.key",
    "backup.storage.s3.addressing.style",
    "backup.storage.s3.sse.kms.key.id",
]);
/// The setting with the key that encrypts backups.
pub const ENCRYPTION_KEY: &str = "backup.encryption.key";
/// The setting that forbids backups without that key.
pub const ENCRYPTION_REQUIRED: &str = "backup.encryption.required";

const VIRTUAL: &str = "virtual";
const ADDRESSING_STYLE: Kind = Kind::Choice {
    supported: &["path", VIRTUAL],
};

impl StoreKeys {
    /// The name of the setting with the URL.
    #[must_use]
    pub const fn url(self) -> &'static str {
        self.0[0]
    }

    /// The name of the setting with the endpoint.
    #[must_use]
    pub const fn endpoint(self) -> &'static str {
        self.0[1]
    }

    /// The store whose settings `value_of` returns; `None` without a URL.
    pub fn read(
        self,
        value_of: impl Fn(&'static str) -> Option<SettingValue>,
    ) -> Option<ObjectsConfig> {
        let [
            url,
            endpoint,
            region,
            access_key_id,
            secret_access_key,
            style,
            kms_key,
        ] = self.0.map(value_of);
        let plain = |value: Option<SettingValue>| Some(value?.shown().to_owned());
        let secret = |value: Option<SettingValue>| value?.secret().cloned();
        Some(ObjectsConfig {
            url: plain(url)?,
            endpoint: plain(endpoint),
            region: plain(region),
            access_key_id: secret(access_key_id),
            secret_access_key: secret(secret_access_key),
            is_virtual_hosted: plain(style).as_deref() == Some(VIRTUAL),
            kms_key_id: plain(kms_key),
            is_backup_store: self == BACKUP_STORE_KEYS,
            encryption_key: None,
        })
    }

    /// The settings that locate `store`, without its credentials.
    pub fn location(
        self,
        store: &ObjectsConfig,
    ) -> impl Iterator<Item = (&'static str, Option<&str>)> {
        let [url, endpoint, region, _, _, style, kms_key] = self.0;
        [
            (url, Some(store.url.as_str())),
            (endpoint, store.endpoint.as_deref()),
            (region, store.region.as_deref()),
            (style, store.is_virtual_hosted.then_some(VIRTUAL)),
            (kms_key, store.kms_key_id.as_deref()),
        ]
        .into_iter()
    }
}

/// Sorted by name.
#[rustfmt::skip]
pub(super) static TOPIC: &[Key] = &[
    key("local.retention.bytes", long(-2), Some("-2"), "When a partition of a tiered topic has more than this on the broker's disk, segments that have been uploaded are deleted from the disk. All tiered topics with a negative value share a quarter of the volume.").synonyms(&[same("log.local.retention.bytes")]),
    key("local.retention.ms", long(-2), Some("-2"), "On a tiered topic, an uploaded segment is deleted from disk when its newest record reaches this age. With a negative value, `retention.ms` applies.").synonyms(&[same("log.local.retention.ms")]),
    key("remote.log.copy.disable", bool(), Some("false"), "Stops the uploads of a tiered topic. Its tiered records stay readable until they expire."),
    key("remote.log.delete.on.disable", bool(), Some("false"), "Confirms that turning off `remote.storage.enable` deletes the records that are no longer on disk."),
    key("remote.storage.enable", bool(), Some("false"), "Whether the topic is tiered: its records are uploaded to `remote.storage.url`, and read from there once they are deleted from disk. Not for compacted topics."),
];

/// Sorted by name.
#[rustfmt::skip]
pub(super) static BROKER: &[Key] = &[
    key(ENCRYPTION_KEY, Kind::Password, None, "Encrypts and authenticates backups: 32 random bytes in Base64 or hexadecimal, as from `openssl rand -base64 32`. Keep a copy outside the cluster, because a restore needs it. Specific to Highwater.").privileged(),
    key(ENCRYPTION_REQUIRED, bool(), Some("false"), "Whether backups fail while `backup.encryption.key` is not set. The restore of an encrypted backup sets it. Specific to Highwater.").privileged(),
    key("backup.interval.ms", long(0), Some("0"), "The time between the starts of two backups; 0 for no schedule. Specific to Highwater.").privileged(),
    key("backup.retention.count", int(1), Some("30"), "How many scheduled backups are kept. Those from `highwater backup create` stay until they are deleted. Specific to Highwater.").privileged(),
    key("backup.storage.s3.access.key.id", Kind::Password, None, "Like `remote.storage.s3.access.key.id`, for `backup.storage.url`. Specific to Highwater.").privileged(),
    key("backup.storage.s3.addressing.style", ADDRESSING_STYLE, Some("path"), "Like `remote.storage.s3.addressing.style`, for `backup.storage.url`. Specific to Highwater.").privileged().level_of(|_| ClusterLevel::OTHER_SYSTEMS),
    key("backup.storage.s3.endpoint", Kind::HttpUrl, None, "Like `remote.storage.s3.endpoint`, for `backup.storage.url`. Specific to Highwater.").privileged(),
    key("backup.storage.s3.region", Kind::Text, None, "Like `remote.storage.s3.region`, for `backup.storage.url`. Specific to Highwater.").privileged(),
    key("backup.storage.s3.secret.access.key", Kind::Password, None, "Like `remote.storage.s3.secret.access.key`, for `backup.storage.url`. Specific to Highwater.").privileged(),
    key("backup.storage.s3.sse.kms.key.id", Kind::Text, None, "Like `remote.storage.s3.sse.kms.key.id`, for `backup.storage.url`. Specific to Highwater.").privileged().level_of(|_| ClusterLevel::OTHER_SYSTEMS),
    key("backup.storage.url", Kind::StoreUrl, None, "A separate object store for backups: `s3://BUCKET/PREFIX` or `file:///DIRECTORY`. Backups in it include their own copies of the tiered records. If it is not set, backups go to `remote.storage.url`. Specific to Highwater.").privileged(),
    key("backup.verify.interval.ms", long(0), Some("0"), "How often the controller downloads and checks the newest backup; 0 for no schedule. Specific to Highwater.").privileged(),
    key("log.local.retention.bytes", long(-2), Some("-2"), "Default of the topic setting `local.retention.bytes`."),
    key("log.local.retention.ms", long(-2), Some("-2"), "Default of the topic setting `local.retention.ms`."),
    key("remote.log.manager.copier.thread.pool.size", Kind::Int { min: 1, max: 64 }, Some("2"), "How many partitions a broker uploads at once for tiering, and how many for a backup. Each takes up to 16 MiB of memory.").at_start(),
    key("remote.storage.delete.delay.ms", long(100), Some("3600000"), "An object is deleted once nothing has referred to it for at least this long, so that reads in progress can finish. Specific to Highwater."),
    key("remote.storage.s3.access.key.id", Kind::Password, None, "The access key id. Without it, the credentials come from the `AWS_` environment variables, or from the role of the instance or pod. Specific to Highwater.").privileged(),
    key("remote.storage.s3.addressing.style", ADDRESSING_STYLE, Some("path"), "Whether requests go to `HOST/BUCKET`, or with `virtual` to `BUCKET.HOST`. The endpoint never has the bucket. Specific to Highwater.").privileged().level_of(|_| ClusterLevel::OTHER_SYSTEMS),
    key("remote.storage.s3.endpoint", Kind::HttpUrl, None, "The `http://` or `https://` URL of an S3-compatible server. Unset for AWS. Specific to Highwater.").privileged(),
    key("remote.storage.s3.region", Kind::Text, None, "The region of the bucket. The default is `AWS_REGION`, or else `us-east-1`. Specific to Highwater.").privileged(),
    key("remote.storage.s3.secret.access.key", Kind::Password, None, "The secret of the access key. Specific to Highwater.").privileged(),
    key("remote.storage.s3.sse.kms.key.id", Kind::Text, None, "The id, ARN or alias of the KMS key with which S3 encrypts new objects (SSE-KMS). Without it, the default encryption of the bucket applies. Specific to Highwater.").privileged().level_of(|_| ClusterLevel::OTHER_SYSTEMS),
    key("remote.storage.url", Kind::StoreUrl, None, "Where tiered records are stored, and backups unless `backup.storage.url` is set: `s3://BUCKET/PREFIX`, or `file:///DIRECTORY` with a directory that all brokers share. Specific to Highwater.").privileged(),
];

/// The settings of a tiered topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TierSettings {
    /// False with `remote.log.copy.disable`, or if a broker default makes the topic compacted.
    pub uploads: bool,
    /// `local.retention.bytes`, unless it is negative.
    pub local_retention_bytes: Option<u64>,
    /// `local.retention.ms`, unless it is negative.
    pub local_retention_ms: Option<u64>,
}

impl TierSettings {
    /// The size at which segments roll at the latest, because only sealed ones can be deleted.
    pub(super) fn segment_bytes_max(&self) -> Option<u64> {
        self.local_retention_bytes
            .map(|bytes| bytes.clamp(1 << 20, 16 << 20).max(bytes / 4))
    }
}

/// A broker's settings for the object store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteSettings {
    /// `None` without `remote.storage.url`.
    pub store: Option<ObjectsConfig>,
    /// The store of standalone backups; `None` without `backup.storage.url` and an encryption key.
    pub standalone: Option<ObjectsConfig>,
    /// `backup.encryption.required`.
    pub requires_encryption: bool,
    /// `remote.storage.delete.delay.ms`.
    pub delete_delay_ms: u64,
    /// `remote.log.manager.copier.thread.pool.size`.
    pub uploads_max: usize,
    /// `backup.interval.ms`, unless it is 0.
    pub backup_interval_ms: Option<i64>,
    /// `backup.retention.count`.
    pub backups_kept: usize,
    /// `backup.verify.interval.ms`, unless it is 0.
    pub verify_interval_ms: Option<i64>,
}

impl RemoteSettings {
    /// The store for new backups.
    #[must_use]
    pub fn backup_store(&self) -> Option<&ObjectsConfig> {
        self.standalone.as_ref().or(self.store.as_ref())
    }
}

impl Layers<'_> {
    /// The effective settings for the object store.
    #[must_use]
    pub fn remote_settings(&self) -> RemoteSettings {
        let given = |name| self.given(name).cloned();
        let store = TIER_STORE_KEYS.read(given);
        let encryption_key = self.secret(ENCRYPTION_KEY).cloned();
        let standalone = BACKUP_STORE_KEYS
            .read(given)
            .or(store.clone().filter(|_| encryption_key.is_some()));
        RemoteSettings {
            store,
            standalone: standalone.map(|config| ObjectsConfig {
                encryption_key,
                ..config
            }),
            requires_encryption: given(ENCRYPTION_REQUIRED)
                .is_some_and(|value| value.shown() == "true"),
            verify_interval_ms: Some(self.number("backup.verify.interval.ms"))
                .filter(|interval_ms| *interval_ms > 0),
            delete_delay_ms: self
                .number("remote.storage.delete.delay.ms")
                .cast_unsigned(),
            uploads_max: self.number("remote.log.manager.copier.thread.pool.size") as usize,
            backup_interval_ms: Some(self.number("backup.interval.ms"))
                .filter(|interval_ms| *interval_ms > 0),
            backups_kept: self.number("backup.retention.count") as usize,
        }
    }
}

pub(super) fn check_store_url(value: &str) -> Result<String, BadValue> {
    match value.trim_end_matches('/').split_once("://") {
        Some(("s3", rest)) if has_authority(rest, "-_.") => Ok(value.to_owned()),
        Some(("file", path)) if path.starts_with('/') => Ok(value.to_owned()),
        _ => Err(BadValue::Syntax {
            expected: "s3://BUCKET, s3://BUCKET/PREFIX or file:///DIRECTORY",
        }),
    }
}

pub(super) fn check_http_url(value: &str) -> Result<String, BadValue> {
    match value.split_once("://") {
        Some(("http" | "https", rest)) if has_authority(rest, "-_.:[]") => Ok(value.to_owned()),
        _ => Err(BadValue::Syntax {
            expected: "https://HOST[:PORT] or http://HOST[:PORT]",
        }),
    }
}

/// Whether `rest` starts with letters, digits and `punctuation` up to its first slash.
fn has_authority(rest: &str, punctuation: &str) -> bool {
    let authority = rest.split('/').next().unwrap_or_default();
    !authority.is_empty()
        && authority
            .chars()
            .all(|character| character.is_ascii_alphanumeric() || punctuation.contains(character))
}
