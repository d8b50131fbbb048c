//! Parses Produce and Fetch responses in place; kafka-protocol would allocate for each.
//!
//! Source: Kafka protocol guide, Produce v9, Fetch v12; flexible versions, response header v1.

use highwater_client::kafka::ClientError;

use crate::LoadError;

pub const PRODUCE_VERSION: i16 = 9;
pub const FETCH_VERSION: i16 = 12;

/// Parses a Produce response and returns its correlation id.
///
/// # Errors
/// [`LoadError::Client`] with the first partition's error; [`LoadError::Malformed`].
pub fn read_produced(answer: &[u8]) -> Result<i32, LoadError> {
    let mut input = Input {
        bytes: answer,
        at: 0,
        during: "produce",
    };
    let correlation = input.int32()?;
    input.tags()?;
    if input.len()? != 1 {
        return Err(input.malformed());
    }
    let topic = input.len()?;
    input.take(topic)?;
    let count = input.len()?;
    if count == 0 {
        return Err(input.malformed());
    }
    for _ in 0..count {
        input.int32()?;
        input.no_error()?;
        input.take(24)?; // base offset, append time, log start
        if input.len()? != 0 {
            return Err(input.malformed()); // record errors without an error code
        }
        let message = input.len()?;
        input.take(message)?;
        input.tags()?;
    }
    Ok(correlation)
}

/// Parses a Fetch response and calls `see` with the records of each partition.
///
/// # Errors
/// [`LoadError::Client`] with the first error; [`LoadError::Malformed`]; the error of `see`;
/// [`LoadError::WrongData`] if a `read_committed` response lists an aborted transaction.
pub fn read_fetched<'a>(
    answer: &'a [u8],
    mut see: impl FnMut(i32, &'a [u8]) -> Result<(), LoadError>,
) -> Result<(), LoadError> {
    let mut input = Input {
        bytes: answer,
        at: 0,
        during: "fetch",
    };
    input.int32()?;
    input.tags()?;
    input.int32()?;
    input.no_error()?;
    input.int32()?;
    for _ in 0..input.len()? {
        let topic = input.len()?;
        input.take(topic)?;
        for _ in 0..input.len()? {
            let partition = input.int32()?;
            input.no_error()?;
            input.take(24)?; // high watermark, last stable offset, log start
            if input.len()? != 0 {
                let what = format!("a transaction in partition {partition} was aborted");
                return Err(LoadError::WrongData(what));
            }
            input.int32()?;
            let records = input.len()?;
            see(partition, input.take(records)?)?;
            input.tags()?;
        }
        input.tags()?;
    }
    Ok(())
}

struct Input<'a> {
    bytes: &'a [u8],
    at: usize,
    during: &'static str,
}

impl<'a> Input<'a> {
    fn malformed(&self) -> LoadError {
        LoadError::Malformed {
            during: self.during,
            at: self.at,
        }
    }

    fn take(&mut self, len: usize) -> Result<&'a [u8], LoadError> {
        let end = self.at.checked_add(len).ok_or_else(|| self.malformed())?;
        let part = self
            .bytes
            .get(self.at..end)
            .ok_or_else(|| self.malformed())?;
        self.at = end;
        Ok(part)
    }

    fn int32(&mut self) -> Result<i32, LoadError> {
        Ok(i32::from_be_bytes(
            self.take(4)?.try_into().expect("four bytes were taken"),
        ))
    }

    fn no_error(&mut self) -> Result<(), LoadError> {
        let code = i16::from_be_bytes(self.take(2)?.try_into().expect("two bytes were taken"));
        Ok(ClientError::check(self.during, code, None)?)
    }

    fn varint(&mut self) -> Result<usize, LoadError> {
        let mut value = 0;
        for shift in (0..35).step_by(7) {
            let byte = self.take(1)?[0];
            value |= usize::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err(self.malformed())
    }

    /// Reads a compact length; null is treated as empty.
    fn len(&mut self) -> Result<usize, LoadError> {
        Ok(self.varint()?.saturating_sub(1))
    }

    fn tags(&mut self) -> Result<(), LoadError> {
        for _ in 0..self.varint()? {
            self.varint()?;
            let len = self.varint()?;
            self.take(len)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::BytesMut;
    use kafka_protocol::messages::ProduceResponse;
    use kafka_protocol::messages::produce_response::{
        PartitionProduceResponse, TopicProduceResponse,
    };
    use kafka_protocol::protocol::Encodable;

    #[test]
    fn read_produced_reports_the_error_of_a_later_partition() {
        let partition = |code| PartitionProduceResponse::default().with_error_code(code);
        let topic = TopicProduceResponse::default()
            .with_partition_responses([0, 0, 45].map(partition).to_vec());
        let response = ProduceResponse::default().with_responses(vec![topic]);
        let mut bytes = BytesMut::zeroed(5); // the header
        response.encode(&mut bytes, 9).expect("encodes");
        let error = read_produced(&bytes).expect_err("a partition failed");
        assert!(error.to_string().contains("(45)"), "{error}");
    }
}
