//! The producer id and the sequence numbers of an idempotent producer. Source: KIP-98.

use std::net::SocketAddr;

use kafka_protocol::messages::InitProducerIdRequest;

use crate::client::{connect, retry};
use crate::{LoadError, batch};

/// Numbers the batches that one producer sends to one topic.
#[derive(Debug)]
pub struct Idempotence {
    producer_id: i64,
    epoch: i16,
    /// The next sequence number, by partition index.
    sequences: Vec<i32>,
}

impl Idempotence {
    /// Obtains a new producer id from `broker`.
    ///
    /// # Errors
    /// [`LoadError::Refused`], or a connection error.
    pub fn init(broker: SocketAddr) -> Result<Self, LoadError> {
        let mut connection = connect(broker)?;
        let request = InitProducerIdRequest::default().with_transactional_id(None);
        let (granted, _) = retry("get a producer id", || {
            let granted = connection.call_in_version(&request, 4)?;
            Ok((granted.error_code, granted))
        })?;
        Ok(Self {
            producer_id: *granted.producer_id,
            epoch: granted.producer_epoch,
            sequences: Vec::new(),
        })
    }

    /// Makes `batch`, which has `record_count` records, this producer's next one for `partition`.
    pub fn assign(&mut self, partition: i32, batch: &mut [u8], record_count: u64) {
        let index = partition as usize;
        if self.sequences.len() <= index {
            self.sequences.resize(index + 1, 0);
        }
        let sequence = &mut self.sequences[index];
        batch::set_producer(batch, self.producer_id, self.epoch, *sequence);
        *sequence = sequence.wrapping_add(record_count as i32) & i32::MAX;
    }
}
