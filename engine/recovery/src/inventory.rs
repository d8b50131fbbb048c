//! The contents of one surviving data directory. Specified in `docs/format/recovery.md`.
//!
//! ```text
//! "HWIV" | version u8 (1) | count u32 | inventory* | crc u32
//! ```

use bytes::Bytes;
use highwater_codec::{Field, Input, Output, encoded};
use highwater_types::{
    BrokerId, LeaderEpoch, Offset, ProducerIdAndEpoch, TopicIdPartition, TopicPartition,
};

use crate::RecoveryError;

const HEADER: &[u8] = b"HWIV\x01";

/// Leaves room below the Raft log's limit of 2^62 for the terms and indexes that are skipped.
const RAFT_NUMBERS_END: u64 = 1 << 61;

encoded! {
    /// The metadata and the log end offsets of one stopped node. All of it is durable, so the
    /// directory has the same inventory until a broker with a quorum runs on it.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Inventory {
        /// The node id.
        pub node: BrokerId,
        /// The term of the last entry of the Raft log.
        pub term: u64,
        /// The index of that entry.
        pub index: u64,
        /// The voters as of that entry.
        pub voters: Vec<BrokerId>,
        /// A snapshot of the metadata as of that entry. It includes the users' credentials.
        pub metadata: Bytes,
        /// The partition directories, whether or not the metadata has them.
        pub logs: Vec<ReplicaLog>,
    }
}

encoded! {
    /// One partition directory.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct ReplicaLog {
        /// The topic name.
        pub topic: String,
        /// The topic id and partition index.
        pub key: TopicIdPartition,
        /// The log end offset.
        pub end: Offset,
        /// The leader epoch of the last record.
        pub last_epoch: Option<LeaderEpoch>,
        /// The newest leader epoch, which may have no records.
        pub newest_epoch: Option<LeaderEpoch>,
        /// Whether the disk may have lost fsynced records.
        pub is_damaged: bool,
        /// The producers with an open transaction.
        pub open_transactions: Vec<ProducerIdAndEpoch>,
        /// In `__transaction_state`: the commit markers that may not be written yet.
        pub commits: Vec<(TopicIdPartition, ProducerIdAndEpoch)>,
    }
}

impl ReplicaLog {
    /// The partition, which displays as the name of its directory.
    #[must_use]
    pub fn name(&self) -> TopicPartition {
        TopicPartition {
            topic: self.topic.as_str().into(),
            partition: self.key.partition,
        }
    }
}

impl Inventory {
    /// Encodes `inventories` as the content of a file.
    #[must_use]
    pub fn encode_all(inventories: &[Self]) -> Bytes {
        let mut content = Self::without_checksum(inventories);
        content.extend(highwater_record::crc::crc32c(&content).to_be_bytes());
        content.into()
    }

    /// Decodes the result of [`Inventory::encode_all`].
    ///
    /// # Errors
    /// [`RecoveryError::BadInventory`].
    pub fn decode_all(content: &Bytes) -> Result<Vec<Self>, RecoveryError> {
        let is_valid = |it: &Self| it.term.max(it.index) < RAFT_NUMBERS_END;
        content
            .split_last_chunk()
            .filter(|(body, crc)| highwater_record::crc::crc32c(body).to_be_bytes() == **crc)
            .and_then(|(body, _)| body.strip_prefix(HEADER))
            .and_then(|body| {
                Input::decode(content.slice_ref(body), <Vec<Self> as Field>::take).ok()
            })
            .filter(|all| !all.is_empty() && all.iter().all(is_valid))
            .ok_or(RecoveryError::BadInventory)
    }

    pub(crate) fn checksum(inventories: &[Self]) -> u32 {
        highwater_record::crc::crc32c(&Self::without_checksum(inventories))
    }

    fn without_checksum(inventories: &[Self]) -> Vec<u8> {
        let mut out = Output::new();
        inventories.to_vec().put(&mut out);
        [HEADER, &out.into_parts().concat()].concat()
    }
}
