//! The keys of one cluster's objects, and the envelope of everything but compressed blocks.
//!
//! ```text
//! CLUSTER_ID/backups/ID
//! CLUSTER_ID/owner/GENERATION-NONCE
//! CLUSTER_ID/logs/TOPIC_ID-PARTITION/tier-EPOCH-SEQUENCE-NONCE.chunk or .manifest
//! CLUSTER_ID/logs/TOPIC_ID-PARTITION/backup-ID-NONCE.chunk or .manifest
//!
//! envelope: "HWOS" | version u8 | fields | crc u32
//! ```
//! The CRC-32C also covers the key after the cluster id, so that no object passes for another.
//!
//! Standalone backups have the same keys below `CLUSTER_ID/standalone` or `CLUSTER_ID/encrypted-KEY_ID`,
//! so they share no object with a tier, even at the same URL (ADR 43).

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use highwater_codec::{Field, Input, Output};
use highwater_record::crc;
use highwater_runtime::{
    ObjectError, ObjectErrorKind, ObjectFuture, Objects, ObjectsConfig, Runtime, interval,
};
use highwater_types::{
    LeaderEpoch, ObjectKind, ObjectName, ObjectWriter, TopicId, TopicIdPartition, plant,
};

use crate::cipher::Cipher;

const STANDALONE_DIR: &str = "standalone";
const ENCRYPTED_DIR_PREFIX: &str = "encrypted-";
const MAGIC: &[u8; 4] = b"HWOS";
const VERSION: u8 = 1;

/// The part of an object store that belongs to one cluster. Cheap to clone.
///
/// # Errors
/// All requests fail with [`ObjectError`], whose kind says who acts next.
#[derive(Clone, Debug)]
pub struct ClusterStore {
    pub(crate) runtime: Runtime,
    objects: Objects,
    url: Arc<str>,
    cluster_id: Arc<str>,
    /// The directory of standalone backups.
    dir: Option<Arc<str>>,
    cipher: Option<Arc<Cipher>>,
}

/// Identifies a chunk or a manifest within a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectId(pub TopicIdPartition, pub ObjectName);

impl ObjectId {
    /// The key after the cluster id.
    #[must_use]
    pub fn path(&self) -> String {
        let ObjectName {
            writer,
            nonce,
            kind,
        } = self.1;
        let writer = match writer {
            ObjectWriter::Tier {
                leader_epoch,
                sequence,
            } => format!("tier-{leader_epoch}-{sequence}"),
            ObjectWriter::Backup(id) => format!("backup-{id}"),
        };
        let suffix = match kind {
            ObjectKind::Chunk => "chunk",
            ObjectKind::Manifest => "manifest",
        };
        format!("{}/{writer}-{nonce:016x}.{suffix}", dir_of(self.0))
    }
}

impl ClusterStore {
    /// Opens the objects of `cluster_id` in the store of `config`. Sends no request.
    pub fn open(
        runtime: &Runtime,
        config: &ObjectsConfig,
        cluster_id: &str,
    ) -> Result<Self, ObjectError> {
        let objects = runtime.open_objects(config)?;
        let cipher = config
            .encryption_key
            .as_ref()
            .map(|key| Cipher::new(key.expose()))
            .transpose();
        let cipher = cipher.map_err(|why| ObjectError {
            op: "open",
            url: config.url.clone(),
            kind: ObjectErrorKind::Rejected(why),
        })?;
        Ok(Self {
            runtime: runtime.clone(),
            objects,
            url: config.url.trim_end_matches('/').into(),
            cluster_id: cluster_id.into(),
            dir: match &cipher {
                Some(cipher) => Some(format!("{ENCRYPTED_DIR_PREFIX}{:016x}", cipher.id).into()),
                None => config.is_backup_store.then(|| STANDALONE_DIR.into()),
            },
            cipher: cipher.map(Arc::new),
        })
    }

    /// Whether the backups here have their own copies of the tiered records.
    #[must_use]
    pub fn is_standalone(&self) -> bool {
        self.dir.is_some()
    }

    /// Whether objects are encrypted, so that a read of a range downloads the whole object.
    #[must_use]
    pub fn is_encrypted(&self) -> bool {
        self.cipher.is_some()
    }

    /// Where the cluster's tiers would be at this URL.
    #[must_use]
    pub fn for_tiers(&self) -> Self {
        Self {
            dir: None,
            cipher: None,
            ..self.clone()
        }
    }

    /// All directories that may have backups of the cluster, with this store's encryption key.
    pub(crate) async fn directories(&self) -> Result<Vec<Self>, ObjectError> {
        let mut names = self.objects.list(&self.cluster_id).await?;
        names.retain(|it| it == STANDALONE_DIR || key_id_of(it).is_some());
        let dirs = names.into_iter().map(|it| Some(it.into())).chain([None]);
        Ok(dirs
            .map(|dir| Self {
                dir,
                ..self.clone()
            })
            .collect())
    }

    /// The URL of a directory with encrypted backups of the cluster, if the store has one.
    pub async fn find_encrypted(&self) -> Result<Option<String>, ObjectError> {
        for store in self.directories().await? {
            if store.dir.as_deref().and_then(key_id_of).is_some()
                && !store.backup_ids().await?.is_empty()
            {
                return Ok(Some(store.url_of("")));
            }
        }
        Ok(None)
    }

    /// Checks that the encryption key, or its absence, fits the directory.
    pub(crate) fn check_key(&self, path: &str) -> Result<(), ObjectError> {
        let given = self.cipher.as_ref().map(|it| it.id);
        let why = match (self.dir.as_deref().and_then(key_id_of), given) {
            (needed, given) if needed == given => return Ok(()),
            (None, _) => {
                "the backup is not encrypted, so anyone with access to the store may have written it. \
                 `highwater backup list --url URL --key-file FILE` shows the authentic ones; choose \
                 one with --backup"
            }
            (_, None) => "the backup is encrypted. Give its backup.encryption.key with --key-file",
            _ => {
                "the backup is encrypted with another key. Give that key, or choose another backup"
            }
        };
        Err(self.error("read", path, ObjectErrorKind::Rejected(why.to_owned())))
    }

    /// The objects of another cluster in the same store.
    #[must_use]
    pub fn of_cluster(&self, cluster_id: &str) -> Self {
        Self {
            cluster_id: cluster_id.into(),
            ..self.clone()
        }
    }

    /// The cluster to which the objects belong.
    #[must_use]
    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// Repeats `request` for up to `limit` while the store is unavailable, and four times after corrupt
    /// bytes, which may have changed in transit.
    pub async fn retry<T>(
        &self,
        limit: Duration,
        request: impl AsyncFn() -> Result<T, ObjectError>,
    ) -> Result<T, ObjectError> {
        let (deadline, mut corrupt_count) = (self.runtime.mono() + limit, 0);
        loop {
            let result = request().await;
            match result.as_ref().err().map(|it| &it.kind) {
                Some(ObjectErrorKind::Corrupt) if corrupt_count < 4 => corrupt_count += 1,
                Some(ObjectErrorKind::Unavailable(_)) if self.runtime.mono() < deadline => {
                    self.runtime.sleep(interval::OBJECT_STORE).await
                }
                _ => return result,
            }
        }
    }

    /// Whether both are clones of one result of [`ClusterStore::open`].
    #[must_use]
    pub fn is_same_client(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.url, &other.url)
    }

    /// The whole store.
    #[must_use]
    pub fn objects(&self) -> &Objects {
        &self.objects
    }

    /// The key of `path` in the whole store.
    #[must_use]
    pub fn key(&self, path: &str) -> String {
        match &self.dir {
            Some(dir) => format!("{}/{dir}/{path}", self.cluster_id),
            None => format!("{}/{path}", self.cluster_id),
        }
    }

    /// The URL of the object at `path`.
    #[must_use]
    pub fn url_of(&self, path: &str) -> String {
        format!("{}/{}", self.url, self.key(path))
    }

    /// An error about the object at `path`.
    #[must_use]
    pub fn error(&self, op: &'static str, path: &str, kind: ObjectErrorKind) -> ObjectError {
        ObjectError {
            op,
            url: self.url_of(path),
            kind,
        }
    }

    /// The error for a corrupt object.
    #[must_use]
    pub fn corrupt(&self, id: ObjectId) -> ObjectError {
        self.error("read", &id.path(), ObjectErrorKind::Corrupt)
    }

    /// A name that no object has had.
    #[must_use]
    pub fn new_name(&self, writer: ObjectWriter, kind: ObjectKind) -> ObjectName {
        let nonce = self.runtime.draw("remote.object-name") ^ self.runtime.incarnation();
        plant!("object-key-reused" => let nonce = 0);
        ObjectName {
            writer,
            nonce,
            kind,
        }
    }

    /// Reads exactly `range` of an object, without verifying it. An encrypted one is downloaded whole.
    pub async fn read_range(&self, id: ObjectId, range: Range<u64>) -> Result<Bytes, ObjectError> {
        if range.is_empty() {
            return Err(self.corrupt(id));
        }
        let len = range.end - range.start;
        let key = self.key(&id.path());
        let bytes = if let Some(cipher) = self.cipher.clone() {
            let stored = self.objects.get(&key, None).await?;
            let plain = self
                .runtime
                .compute(move || cipher.decrypt(&key, stored))
                .await;
            let plain = plain.filter(|it| it.len() as u64 >= range.end);
            plain
                .ok_or_else(|| self.corrupt(id))?
                .slice(range.start as usize..range.end as usize)
        } else {
            self.objects.get(&key, Some(range)).await?
        };
        if bytes.len() as u64 == len {
            Ok(bytes)
        } else {
            Err(self.corrupt(id))
        }
    }

    /// Deletes an object, if it exists.
    pub fn delete(&self, id: ObjectId) -> ObjectFuture<()> {
        self.objects.delete(&self.key(&id.path()))
    }

    /// The partitions that have objects.
    pub async fn partitions(&self) -> Result<Vec<TopicIdPartition>, ObjectError> {
        let names = self.objects.list(&self.key("logs")).await?;
        Ok(names.iter().filter_map(|it| parse_partition(it)).collect())
    }

    /// The objects of `partition`. Other files in its directory are ignored.
    pub async fn names(&self, partition: TopicIdPartition) -> Result<Vec<ObjectName>, ObjectError> {
        Ok(self
            .lengths(partition)
            .await?
            .into_iter()
            .map(|it| it.0)
            .collect())
    }

    /// Like [`ClusterStore::names`], each with its length before any encryption.
    pub async fn lengths(
        &self,
        partition: TopicIdPartition,
    ) -> Result<Vec<(ObjectName, u64)>, ObjectError> {
        let added = self.cipher.as_ref().map_or(0, |_| Cipher::OVERHEAD as u64);
        let entries = self.objects.entries(&self.key(&dir_of(partition))).await?;
        let parse =
            |(name, len): (String, u64)| Some((parse_name(&name)?, len.saturating_sub(added)));
        Ok(entries.into_iter().filter_map(parse).collect())
    }

    pub(crate) fn write(&self, path: &str, value: &impl Field) -> ObjectFuture<()> {
        let key = self.key(path);
        let mut bytes = encode(path, value);
        if let Some(cipher) = &self.cipher {
            bytes = cipher.encrypt(&key, self.new_nonce(), &[bytes]);
        }
        self.objects.put(&key, vec![bytes])
    }

    pub(crate) async fn write_chunk(
        &self,
        id: ObjectId,
        mut parts: Vec<Bytes>,
    ) -> Result<(), ObjectError> {
        let key = self.key(&id.path());
        if let Some(cipher) = self.cipher.clone() {
            let nonce = self.new_nonce();
            let key = key.clone();
            parts = vec![
                self.runtime
                    .compute(move || cipher.encrypt(&key, nonce, &parts))
                    .await,
            ];
        }
        self.objects.put(&key, parts).await
    }

    pub(crate) async fn read<T: Field>(&self, path: &str) -> Result<T, ObjectError> {
        self.check_key(path)?;
        let key = self.key(path);
        let stored = self.objects.get(&key, None).await?;
        let plain = match &self.cipher {
            Some(cipher) => cipher.decrypt(&key, stored).ok_or(ObjectErrorKind::Corrupt),
            None => Ok(stored),
        };
        plain
            .and_then(|it| decode(path, &it))
            .map_err(|kind| self.error("read", path, kind))
    }

    fn new_nonce(&self) -> u128 {
        let draw = || u128::from(self.runtime.draw("remote.nonce"));
        draw() << 64 | draw()
    }
}

fn key_id_of(dir: &str) -> Option<u64> {
    u64::from_str_radix(dir.strip_prefix(ENCRYPTED_DIR_PREFIX)?, 16).ok()
}

/// Puts `value` in the envelope for the object at `path`.
pub(crate) fn encode(path: &str, value: &impl Field) -> Bytes {
    let mut fields = Output::new();
    value.put(&mut fields);
    let mut out = [&MAGIC[..], &[VERSION]].concat();
    fields
        .into_parts()
        .iter()
        .for_each(|part| out.extend_from_slice(part));
    out.extend(checksum(path, &out));
    out.into()
}

pub(crate) fn decode<T: Field>(path: &str, bytes: &Bytes) -> Result<T, ObjectErrorKind> {
    let intact = bytes
        .split_last_chunk()
        .filter(|(body, crc)| **crc == checksum(path, body));
    match intact.and_then(|(body, _)| body.strip_prefix(MAGIC)) {
        Some([VERSION, fields @ ..]) => {
            Input::decode(bytes.slice_ref(fields), T::take).map_err(|_| ObjectErrorKind::Corrupt)
        }
        Some([version, ..]) => Err(ObjectErrorKind::Rejected(format!(
            "the object has format version {version}, and this build reads version {VERSION}: use the \
             version of Highwater that wrote it"
        ))),
        _ => Err(ObjectErrorKind::Corrupt),
    }
}

pub(crate) fn checksum(path: &str, body: &[u8]) -> [u8; 4] {
    crc::append(crc::crc32c(path.as_bytes()), body).to_be_bytes()
}

fn dir_of(key: TopicIdPartition) -> String {
    format!("logs/{}-{}", key.topic, key.partition)
}

fn parse_partition(name: &str) -> Option<TopicIdPartition> {
    let (topic, partition) = name.split_once('-')?;
    let topic = TopicId(u128::from_str_radix(topic, 16).ok()?.to_be_bytes());
    Some(TopicIdPartition::new(topic, partition.parse().ok()?))
}

fn parse_name(name: &str) -> Option<ObjectName> {
    let fields = Vec::from_iter(name.split(['-', '.']));
    let (writer, [nonce, suffix]) = fields.split_last_chunk()?;
    Some(ObjectName {
        writer: match writer {
            ["tier", epoch, sequence] => ObjectWriter::Tier {
                leader_epoch: LeaderEpoch(epoch.parse().ok()?),
                sequence: sequence.parse().ok()?,
            },
            ["backup", id] => ObjectWriter::Backup(id.parse().ok()?),
            _ => return None,
        },
        nonce: u64::from_str_radix(nonce, 16).ok()?,
        kind: match *suffix {
            "chunk" => ObjectKind::Chunk,
            "manifest" => ObjectKind::Manifest,
            _ => return None,
        },
    })
}
