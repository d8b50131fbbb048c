//! Exposes private decoders to the fuzz targets (`docs/contributors/fuzzing.md`).

use crate::meta::{MetaRead, PartitionMeta};
use crate::{data_dir, index, producer_state};

/// Decodes a file that starts with its magic number and ends with its CRC.
pub fn small_file(content: &[u8]) -> bool {
    if let MetaRead::Good(meta) = PartitionMeta::decode(content) {
        assert_eq!(meta.encode(), content);
        return true;
    }
    if let Some(found) = producer_state::decode(content) {
        let again = producer_state::encode(&found.producers, found.offset, found.fingerprint);
        assert_eq!(producer_state::decode(&again), Some(found));
        return true;
    }
    data_dir::fuzz::small_file(content)
}

/// Decodes an entry of the index store.
pub fn index_entry(key: &[u8], value: &[u8]) -> bool {
    index::decode(key, value).is_some()
}
