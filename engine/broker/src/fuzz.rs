//! Exposes private decoders to the fuzz targets (`docs/contributors/fuzzing.md`).

use highwater_runtime::Reader;

pub use crate::replicas::key_index::fuzz::{key_index, key_index_sample};

/// Reads a PROXY protocol header.
pub async fn proxy_header(reader: &mut Reader) -> bool {
    crate::clients::proxy_protocol::read_header(reader)
        .await
        .is_ok()
}

/// Decompresses the records of a replica fetch response.
pub fn compressed_fetch(input: &[u8]) -> bool {
    crate::replicas::replication::compression::decode(input).is_some()
}
