//! WriteTxnMarkers version 2, which `kafka-protocol` lacks.
//!
//! It adds the transaction version to each marker (KIP-1228). Only Kafka's coordinators set that
//! field, and ours use the peer protocol, so it is skipped. The response is unchanged.

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use kafka_protocol::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use kafka_protocol::protocol::Encodable;

use super::api::ApiKey;
use super::error::Malformed;
use super::offsets::array;
use super::reader::Reader;
use super::{Response, guard};

/// Decodes the body of a WriteTxnMarkers request of version 2.
pub(super) fn decode_v2(body: &Bytes) -> Result<WriteTxnMarkersRequest, Malformed> {
    guard::check(ApiKey::WriteTxnMarkers, 2, body)?;
    let markers = array(&mut Reader::new(body), |reader| {
        let mut marker = WritableTxnMarker::default();
        marker.producer_id = reader.i64()?.into();
        marker.producer_epoch = reader.i16()?;
        marker.transaction_result = reader.u8()? != 0;
        let topics = array(reader, |reader| {
            let mut topic = WritableTxnMarkerTopic::default();
            topic.name = reader.name(true)?.into();
            topic.partition_indexes = array(reader, Reader::i32)?.unwrap_or_default();
            reader.skip_tags()?;
            Ok(topic)
        });
        marker.topics = topics?.unwrap_or_default();
        marker.coordinator_epoch = reader.i32()?;
        reader.u8()?;
        reader.skip_tags()?;
        Ok(marker)
    });
    Ok(WriteTxnMarkersRequest::default().with_markers(markers?.unwrap_or_default()))
}

impl Response for WriteTxnMarkersResponse {
    fn body_len(&self, _: i16) -> Result<usize, String> {
        self.compute_size(1).map_err(|why| why.to_string())
    }

    fn put_body(&self, _: i16, out: &mut BytesMut) -> Result<(), String> {
        self.encode(out, 1).map_err(|why| why.to_string())
    }
}
