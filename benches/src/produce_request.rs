//! A Produce request that is encoded once, and changed in place for each send.

use std::iter;
use std::net::SocketAddr;

use bytes::Bytes;
use highwater_client::kafka::{Acks, encode_request, produce_request};
use highwater_client::load::batch;
use kafka_protocol::messages::InitProducerIdRequest;

use crate::LoadError;
use crate::client::{connect, retry};
use crate::wire::PRODUCE_VERSION;

/// Byte position of the correlation id in a frame.
const CORRELATION_AT: usize = 8;

/// Assigns sequence numbers, and the partitions of one leader in turn.
#[derive(Clone)]
pub struct Assigner {
    /// Each partition with its next sequence number.
    partitions: Vec<(i32, i32)>,
    turn: usize,
    correlation_id: i32,
    /// The producer id and epoch, if the producer is idempotent (KIP-98).
    identity: Option<(i64, i16)>,
}

impl Assigner {
    pub fn new(partitions: &[i32]) -> Self {
        Self {
            partitions: partitions.iter().map(|index| (*index, 0)).collect(),
            turn: 0,
            correlation_id: 0,
            identity: None,
        }
    }

    /// Obtains a producer id from `broker`, which all later batches carry.
    pub fn enable_idempotence(&mut self, broker: SocketAddr) -> Result<(), LoadError> {
        let mut connection = connect(broker)?;
        let request = InitProducerIdRequest::default().with_transactional_id(None);
        let (granted, _) = retry("get a producer id", || {
            let granted = connection.call_in_version(&request, 4)?;
            Ok((granted.error_code, granted))
        })?;
        self.identity = Some((*granted.producer_id, granted.producer_epoch));
        Ok(())
    }

    /// Makes `request`, whose batches have `record_count` records each, this producer's next one.
    pub fn assign(&mut self, request: &mut Request, record_count: u64) {
        request.frame[CORRELATION_AT..][..4].copy_from_slice(&self.correlation_id.to_be_bytes());
        self.correlation_id = self.correlation_id.wrapping_add(1);
        for (index, batch) in request.partitions_mut() {
            if self.turn == self.partitions.len() {
                self.turn = 0;
            }
            let (partition, sequence) = &mut self.partitions[self.turn];
            self.turn += 1;
            index.copy_from_slice(&partition.to_be_bytes());
            if let Some((id, epoch)) = self.identity {
                batch::set_producer(batch, id, epoch, *sequence);
                *sequence = sequence.wrapping_add(record_count as i32) & i32::MAX;
            }
        }
    }
}

/// An encoded Produce request with batches of equal length.
pub struct Request {
    pub frame: Vec<u8>,
    batch_count: usize,
    batch_len: usize,
}

impl Request {
    /// Encodes a request with `batch_count` copies of `batch`.
    pub fn new(topic: &str, acks: Acks, batch: &Bytes, batch_count: usize) -> Self {
        let request = produce_request(topic, acks, iter::repeat_n((0, batch.clone()), batch_count));
        let frame = encode_request(&request, PRODUCE_VERSION, 0);
        Self {
            frame: frame.expect("the version has these fields").to_vec(),
            batch_count,
            batch_len: batch.len(),
        }
    }

    /// Iterates over the encoded index and the batch of each partition.
    pub fn partitions_mut(&mut self) -> impl Iterator<Item = (&mut [u8], &mut [u8])> {
        // The index is followed by the batch's length as a varint, the batch and a tag count.
        let batch_len = self.batch_len;
        let varint_len = (batch_len + 1).ilog2() as usize / 7 + 1;
        let entry_len = 4 + varint_len + batch_len + 1;
        let end = self.frame.len() - 2;
        let entries = &mut self.frame[end - self.batch_count * entry_len..end];
        entries.chunks_exact_mut(entry_len).map(move |entry| {
            let (index, rest) = entry.split_at_mut(4);
            (index, &mut rest[varint_len..][..batch_len])
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_that_is_changed_in_place_equals_a_newly_encoded_one() {
        for len in [0, 126, 127, 16_382, 16_383, 65_536] {
            let mut request = Request::new("topic", Acks::All, &vec![1; len].into(), 2);
            let mut assigner = Assigner::new(&[997, 998, 999]);
            assigner.assign(&mut request, 1);
            assigner.assign(&mut request, 1);
            request.partitions_mut().for_each(|(_, it)| it.fill(2));
            let batches = [999, 997].map(|partition| (partition, vec![2; len].into()));
            let expected = produce_request("topic", Acks::All, batches);
            let expected = encode_request(&expected, PRODUCE_VERSION, 1).expect("encodes");
            assert!(request.frame == expected, "{len} bytes");
        }
    }
}
