//! A connection to a broker's SASL listener for Kafka clients.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use highwater_sasl::Mechanism;
use highwater_testbed::{ClientError, KafkaConnection};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{
    FetchRequest, FetchResponse, SaslAuthenticateRequest, SaslHandshakeRequest,
};
use kafka_protocol::records::Compression;

use super::login::{BoundPassword, Login, Recording};
use crate::client::producer::ProduceOptions;
use crate::client::records::{ProducerSequence, decode, encode};
use crate::client::route::connect;
use crate::client::sent;
use crate::client::wire::{Request, newest_version, only, text};
use crate::cluster::process::{SASL_PORT, sasl_host};
use crate::exec;
use crate::history::{ReadRecord, SentRecord};
use crate::workloads::security::check::Checker;

const SASL_AUTHENTICATION_FAILED: i16 = 58;

/// The newest version of Produce and of Fetch that has topic names.
pub const VERSION_WITH_NAMES: i16 = 12;

/// The result of a login.
pub enum LoginResult {
    /// With the messages, if the mechanism is SCRAM.
    Accepted(Option<Recording>),
    /// The broker closes the connection.
    Rejected(Login),
}

/// After any error, the connection must not be used again.
pub struct Connection {
    checker: Rc<Checker>,
    client: KafkaConnection,
    pub node: u8,
    /// When the response to the last login arrived; `None` before the first.
    pub logged_in_at: Option<Duration>,
    /// The password of that login.
    pub password: Option<BoundPassword>,
}

impl Connection {
    /// Connects to the broker `node` with the client id `name`.
    pub async fn open(checker: &Rc<Checker>, node: u8, name: &str) -> Result<Self, ClientError> {
        let client = connect(&checker.run, node, SASL_PORT, name).await?;
        Ok(Self {
            checker: Rc::clone(checker),
            client,
            node,
            logged_in_at: None,
            password: None,
        })
    }

    /// Logs in, or logs in again (KIP-368). The caller checks a rejection.
    pub async fn log_in(&mut self, mut login: Login) -> Result<LoginResult, ClientError> {
        let mechanism = text(login.mechanism.name());
        let request = SaslHandshakeRequest::default().with_mechanism(mechanism);
        let code = self.call(&request).await?.error_code;
        if code != 0 {
            return Err(ClientError::Malformed(format!(
                "SaslHandshake: error {code}"
            )));
        }
        let request =
            |it: &[u8]| SaslAuthenticateRequest::default().with_auth_bytes(it.to_vec().into());
        let mut response = self.call(&request(login.first_message())).await?;
        if response.error_code == 0 && login.mechanism != Mechanism::Plain {
            let proof = request(login.respond(&response.auth_bytes)?);
            response = self.call(&proof).await?;
        }
        match response.error_code {
            0 => {
                self.logged_in_at = Some(exec::now());
                self.password = login.bound_password();
                let recording = login.on_accepted(&self.checker, &response.auth_bytes)?;
                Ok(LoginResult::Accepted(recording))
            }
            SASL_AUTHENTICATION_FAILED => Ok(LoginResult::Rejected(login)),
            code => Err(ClientError::Malformed(format!(
                "SaslAuthenticate: error {code}"
            ))),
        }
    }

    /// Sends `request` in its newest version, and returns the response.
    pub async fn call<R: Request>(&mut self, request: &R) -> Result<R::Response, ClientError> {
        self.call_in(newest_version::<R>(), request).await
    }

    /// The socket, for requests whose responses are not read.
    pub fn socket(&mut self) -> &mut KafkaConnection {
        &mut self.client
    }

    pub async fn call_in<R: Request>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        let run = &self.checker.run;
        sent::kafka(&run.marks, version, request);
        let limit = run.timeouts().1;
        let revoked = self
            .password
            .as_ref()
            .filter(|it| it.is_revoked(&self.checker, self.node));
        let response = self.client.call(version, request, limit).await?;
        if let Some(password) = revoked {
            password.on_served_after_revocation(&self.checker, self.node);
        }
        Ok(response)
    }

    /// Writes one record to partition 0 of `name`. Returns the error code and the throttle time.
    pub async fn produce(&mut self, name: &str, value: Bytes) -> Result<(i16, i32), ClientError> {
        self.produce_as(ProducerSequence::NONE, name, value).await
    }

    /// Like [`Self::produce`], with the given producer fields.
    pub(crate) async fn produce_as(
        &mut self,
        producer: ProducerSequence,
        name: &str,
        value: Bytes,
    ) -> Result<(i16, i32), ClientError> {
        let record = SentRecord::single(0, 0, value, exec::now());
        let batch = encode(&[record], producer, Compression::None);
        self.produce_batch(name, batch).await
    }

    /// Like [`Connection::produce`], for an encoded batch.
    pub async fn produce_batch(
        &mut self,
        name: &str,
        batch: Bytes,
    ) -> Result<(i16, i32), ClientError> {
        let request = ProduceOptions::default().request([(name.to_owned(), 0, batch)]);
        let response = self.call_in(VERSION_WITH_NAMES, &request).await?;
        for leader in &response.node_endpoints {
            self.check_address("Produce", leader.node_id.0, &leader.host, leader.port);
        }
        let partitions = &only("Produce", &response.responses)?.partition_responses;
        let code = only("Produce", partitions)?.error_code;
        Ok((code, response.throttle_time_ms))
    }

    pub async fn fetch(&mut self, request: &FetchRequest) -> Result<FetchResponse, ClientError> {
        self.call_in(VERSION_WITH_NAMES, request).await
    }

    /// Checks the address that a response of `api` has for the broker `node`.
    pub fn check_address(&self, api: &str, node: i32, host: &str, port: i32) {
        super::check_address(
            &self.checker,
            api,
            (host, port),
            (&sasl_host(node), SASL_PORT),
        );
    }
}

/// The records of `partition`. Advances `offset` past them.
pub fn take_records(
    partition: &PartitionData,
    offset: &mut i64,
) -> Result<Vec<ReadRecord>, ClientError> {
    let records = decode(partition.records.clone().unwrap_or_default());
    let records = records.map_err(ClientError::Malformed)?;
    *offset = records.last().map_or(*offset, |last| last.offset + 1);
    Ok(records)
}
