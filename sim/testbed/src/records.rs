//! Builds record batches, and reads those of a Fetch response.

use bytes::Bytes;
use highwater_protocol_kafka::batch::{self, Codec, WireBatch, WireRecord};
use kafka_protocol::messages::fetch_response::PartitionData;

/// Returns the offsets and values in a fetch response.
pub fn values(data: &PartitionData) -> Vec<(i64, String)> {
    let Some(records) = &data.records else {
        return Vec::new();
    };
    let batches = batch::read(records).expect("the broker sends good batches");
    let records = batches.into_iter().flat_map(|batch| batch.records);
    records
        .map(|record| {
            let value = record.value.unwrap_or_default();
            (record.offset, String::from_utf8_lossy(&value).into_owned())
        })
        .collect()
}

/// Builds a batch of records with these values and no keys.
pub fn batch_of(values: &[&str]) -> WireBatch {
    let record = |value: &&str| WireRecord {
        offset: 0,
        timestamp: 1_767_225_600_000,
        key: None,
        value: Some(Bytes::copy_from_slice(value.as_bytes())),
        headers: Vec::new(),
    };
    WireBatch::of(values.iter().map(record).collect())
}

/// Encodes `batch` with zstd compression.
pub fn packed(batch: &WireBatch) -> Bytes {
    batch::write(batch, Codec::Zstd).freeze()
}
