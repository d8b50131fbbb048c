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

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use highwater_codec::{Field, Input, Output};
use highwater_record::crc;
use highwater_runtime::{
    ObjectError, ObjectErrorKind, ObjectFuture, Objects, ObjectsConfig, Runtime,
};
use highwater_types::{
    LeaderEpoch, ObjectKind, ObjectName, ObjectWriter, TopicId, TopicIdPartition, plant,
};

const MAGIC: &[u8; 4] = b"HWOS";
const PRE_RELEASE_MAGIC: &[u8; 4] = b"HWOB";
const VERSION: u8 = 1;
const RETRY_BACKOFF: Duration = Duration::from_millis(500);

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
        Ok(Self {
            runtime: runtime.clone(),
            objects: runtime.open_objects(config)?,
            url: config.url.trim_end_matches('/').into(),
            cluster_id: cluster_id.into(),
        })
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

    /// Repeats `request` for up to `limit` while the store is unavailable, and twice after corrupt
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
                Some(ObjectErrorKind::Corrupt) if corrupt_count < 2 => corrupt_count += 1,
                Some(ObjectErrorKind::Unavailable(_)) if self.runtime.mono() < deadline => {
                    self.runtime.sleep(RETRY_BACKOFF).await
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
        format!("{}/{path}", self.cluster_id)
    }

    /// An error about the object at `path`.
    #[must_use]
    pub fn error(&self, op: &'static str, path: &str, kind: ObjectErrorKind) -> ObjectError {
        ObjectError {
            op,
            url: format!("{}/{}", self.url, self.key(path)),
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

    /// Reads exactly `range` of an object, without verifying it.
    pub async fn read_range(&self, id: ObjectId, range: Range<u64>) -> Result<Bytes, ObjectError> {
        if range.is_empty() {
            return Err(self.corrupt(id));
        }
        let len = range.end - range.start;
        let bytes = self.objects.get(&self.key(&id.path()), Some(range)).await?;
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
        let names = self.objects.list(&self.key(&dir_of(partition))).await?;
        Ok(names.iter().filter_map(|it| parse_name(it)).collect())
    }

    pub(crate) fn write(&self, path: &str, value: &impl Field) -> ObjectFuture<()> {
        self.objects.put(&self.key(path), vec![encode(path, value)])
    }

    pub(crate) async fn read<T: Field>(&self, path: &str) -> Result<T, ObjectError> {
        let bytes = self.objects.get(&self.key(path), None).await?;
        decode(path, &bytes).map_err(|kind| self.error("read", path, kind))
    }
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
        None if intact.is_some() && bytes.starts_with(PRE_RELEASE_MAGIC) => {
            Err(ObjectErrorKind::Rejected(
                "a development build from before release 0.1.0 wrote the object: use that build"
                    .to_owned(),
            ))
        }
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
