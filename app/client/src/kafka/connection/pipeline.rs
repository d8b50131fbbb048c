//! Produce requests with several in flight on one connection, for load generation.

use std::collections::VecDeque;

use bytes::Bytes;
use highwater_kafka_client::session::Expected;
use kafka_protocol::messages::{ProduceRequest, ProduceResponse};
use kafka_protocol::protocol::Decodable;

use super::Connection;
use crate::kafka::producer::PRODUCE_MAX;
use crate::kafka::{Acks, ClientError, produce_request};
use crate::login::Login;

/// The `timeout_ms` of a request. It is below the response timeout, so the broker's error is seen.
const ACK_TIMEOUT_MS: i32 = 20_000;

/// Sends encoded batches of one topic to one leader. It neither retries nor follows the leader.
pub struct ProducePipeline {
    connection: Connection,
    topic: String,
    acks: Acks,
    version: i16,
    /// Requests whose response has not been read.
    in_flight: VecDeque<Expected>,
    is_throttled: bool,
}

impl ProducePipeline {
    /// Connects to the leader at `addr`.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn open(addr: &str, login: &Login, topic: &str, acks: Acks) -> Result<Self, ClientError> {
        let connection = Connection::open(addr, login)?;
        Ok(Self {
            version: connection.version::<ProduceRequest>(PRODUCE_MAX)?,
            connection,
            topic: topic.to_owned(),
            acks,
            in_flight: VecDeque::new(),
            is_throttled: false,
        })
    }

    /// Whether all responses must be read before the next request, to re-authenticate.
    #[must_use]
    pub fn must_drain(&self) -> bool {
        self.connection.is_login_due()
    }

    /// Whether any response had a `throttle_time_ms`.
    #[must_use]
    pub fn is_throttled(&self) -> bool {
        self.is_throttled
    }

    /// Sends `batch` without waiting for the response.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn send(&mut self, partition: i32, batch: Bytes) -> Result<(), ClientError> {
        if self.in_flight.is_empty() {
            self.connection.authenticate_if_due()?;
        }
        let request = produce_request(&self.topic, self.acks, [(partition, batch)])
            .with_timeout_ms(ACK_TIMEOUT_MS);
        let expected = self.connection.send(&request, self.version)?;
        if self.acks != Acks::None {
            self.in_flight.push_back(expected);
        }
        Ok(())
    }

    /// Waits for the response to the oldest request; with acks=0, returns at once.
    ///
    /// # Errors
    /// [`ClientError::Rejected`] if the batch is rejected. Others: see [`ClientError`].
    pub fn receive(&mut self) -> Result<(), ClientError> {
        let Some(oldest) = self.in_flight.pop_front() else {
            return Ok(());
        };
        let connection = &mut self.connection;
        let mut body = connection.receive(oldest)?;
        let response = ProduceResponse::decode(&mut body, self.version)
            .map_err(|error| connection.malformed(error.to_string()))?;
        self.is_throttled |= response.throttle_time_ms > 0;
        let results = response.responses.into_iter();
        for result in results.flat_map(|topic| topic.partition_responses) {
            let what = format!("write to {}-{}", self.topic, result.index);
            let message = result.error_message.map(|text| text.to_string());
            ClientError::check(what, result.error_code, message)?;
        }
        Ok(())
    }

    /// Waits until the broker has read all requests, which acks=0 does not confirm.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn flush(&mut self) -> Result<(), ClientError> {
        assert!(self.in_flight.is_empty(), "responses are outstanding");
        if self.acks == Acks::None {
            self.connection.overview(false)?;
        }
        Ok(())
    }
}
