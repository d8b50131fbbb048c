//! A scripted Kafka broker on the simulated network.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use highwater_protocol_kafka::message::api::{APIS, ApiKey};
use highwater_protocol_kafka::message::{Request, decode_request, encode_response};
use highwater_runtime::{Reader, Runtime, Writer};
use highwater_sasl::{ClientFirst, Credential, ScramHash, ScramServer};
use highwater_sim_runtime::TestRuntime;
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::metadata_response::MetadataResponseBroker;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::StrBytes;

/// What the broker does, which a test may change at any time, and what it has seen.
#[derive(Default)]
pub(super) struct Script {
    /// The id and the machine of each broker in its metadata.
    pub(super) brokers: RefCell<Vec<(i32, u8)>>,
    pub(super) cluster_id: Cell<&'static str>,
    /// Requires SCRAM-SHA-256 with the password `secret`, for sessions of this length.
    pub(super) session_lifetime: Cell<Option<Duration>>,
    /// Sent in place of each response.
    pub(super) raw: RefCell<Option<Bytes>>,
    /// Requests are read, but get no response.
    pub(super) is_silent: Cell<bool>,
    /// A request is read at once, but takes effect as if it had arrived at this rate.
    pub(super) bytes_per_s: Cell<Option<u32>>,
    pub(super) throttle_ms: Cell<i32>,
    pub(super) keys: RefCell<Vec<ApiKey>>,
    pub(super) open_count: Cell<usize>,
    pub(super) accepted_count: Cell<usize>,
}

/// Starts a broker at `10.0.0.machine:9092`, which lists itself as broker 1.
pub(super) fn start(runtime: &TestRuntime, machine: u8) -> Rc<Script> {
    let script = Rc::new(Script::default());
    script.brokers.replace(vec![(1, machine)]);
    let (host, own) = (runtime.machine(machine).handle(), Rc::clone(&script));
    let mut listener = runtime
        .block_on(host.net().listen(&address(machine)))
        .unwrap();
    runtime.spawn("broker", async move {
        while let Ok((reader, writer, _)) = listener.accept().await {
            own.accepted_count.update(|count| count + 1);
            own.open_count.update(|count| count + 1);
            let mut peer = Peer {
                runtime: host.clone(),
                script: Rc::clone(&own),
                scram: None,
                session_end: Duration::ZERO,
            };
            host.spawn("connection", async move {
                peer.serve(reader, writer).await;
                peer.script.open_count.update(|count| count - 1);
            });
        }
    });
    script
}

pub(super) fn address(machine: u8) -> String {
    format!("10.0.0.{machine}:9092")
}

struct Peer {
    runtime: Runtime,
    script: Rc<Script>,
    scram: Option<ScramServer>,
    session_end: Duration,
}

impl Peer {
    /// Like Kafka, it reads no request while it writes a response.
    async fn serve(&mut self, mut reader: Reader, mut writer: Writer) -> Option<()> {
        let mut input = BytesMut::new();
        loop {
            while input.len() < 4 || input.len() < 4 + (&input[..]).get_u32() as usize {
                input.reserve(65_536);
                reader.read(&mut input).await.ok().filter(|len| *len > 0)?;
            }
            let len = input.get_u32();
            let frame = input.split_to(len as usize).freeze();
            if let Some(rate) = self.script.bytes_per_s.get() {
                self.runtime
                    .sleep(Duration::from_secs(len.into()) / rate)
                    .await;
            }
            if self.script.is_silent.get() {
                continue;
            }
            let raw = self.script.raw.borrow().clone();
            let (response, closes) = match raw {
                Some(raw) => (raw, false),
                None => self.respond(&frame)?,
            };
            writer
                .write_all(&mut vec![response])
                .await
                .ok()
                .filter(|()| !closes)?;
        }
    }

    /// The response, and whether the connection closes after it.
    fn respond(&mut self, frame: &Bytes) -> Option<(Bytes, bool)> {
        let (header, request) = decode_request(frame).unwrap();
        let script = Rc::clone(&self.script);
        script.keys.borrow_mut().push(header.key);
        let has_sasl = script.session_lifetime.get().is_some();
        macro_rules! encoded {
            ($response:expr) => {
                encode_response(
                    header.correlation_id,
                    header.key,
                    header.version,
                    &$response,
                )
                .unwrap()
            };
        }
        let response = match request {
            Request::ApiVersions(_) => {
                let apis = APIS.iter().map(|api| {
                    let listed = ApiVersion::default().with_api_key(api.key as i16);
                    listed
                        .with_min_version(api.served_min)
                        .with_max_version(api.served_max)
                });
                encoded!(ApiVersionsResponse::default().with_api_keys(apis.collect()))
            }
            Request::SaslHandshake(request) => {
                let code = match request.mechanism.as_str() {
                    _ if !has_sasl => 34,
                    "SCRAM-SHA-256" => 0,
                    _ => 33,
                };
                let enabled = vec![StrBytes::from_static_str("SCRAM-SHA-256")];
                let response = SaslHandshakeResponse::default().with_mechanisms(enabled);
                return Some((encoded!(response.with_error_code(code)), code != 0));
            }
            Request::SaslAuthenticate(request) => {
                let response = self.authenticate(&request.auth_bytes);
                return Some((encoded!(response), response.error_code != 0));
            }
            _ if has_sasl && self.runtime.mono() >= self.session_end => return None,
            Request::Metadata(_) => encoded!(script.metadata()),
            Request::Produce(_) => {
                encoded!(ProduceResponse::default().with_throttle_time_ms(script.throttle_ms.get()))
            }
            // The response has exactly `max_bytes` of records.
            Request::Fetch(request) => {
                let records = vec![0; request.max_bytes as usize];
                let partition = PartitionData::default().with_records(Some(records.into()));
                let topic = FetchableTopicResponse::default().with_partitions(vec![partition]);
                encoded!(FetchResponse::default().with_responses(vec![topic]))
            }
            other => unreachable!("{other:?}"),
        };
        Some((response, false))
    }

    fn authenticate(&mut self, message: &[u8]) -> SaslAuthenticateResponse {
        let response = SaslAuthenticateResponse::default();
        let Some(scram) = self.scram.take() else {
            let credential = Credential::from_password(ScramHash::Sha256, b"secret", b"s", 4_096);
            let first = ClientFirst::parse(message).unwrap();
            let (scram, challenge) = first.challenge(credential.unwrap(), [0; 24]);
            self.scram = Some(scram);
            return response.with_auth_bytes(challenge.into());
        };
        let Ok(signature) = scram.finish(message) else {
            return response.with_error_code(58);
        };
        let lifetime = self.script.session_lifetime.get().unwrap();
        self.session_end = self.runtime.mono() + lifetime;
        let response = response.with_auth_bytes(signature.into());
        response.with_session_lifetime_ms(lifetime.as_millis() as i64)
    }
}

impl Script {
    fn metadata(&self) -> MetadataResponse {
        let broker = |&(id, machine): &(i32, u8)| {
            MetadataResponseBroker::default()
                .with_node_id(id.into())
                .with_host(StrBytes::from_string(format!("10.0.0.{machine}")))
                .with_port(9092)
        };
        MetadataResponse::default()
            .with_cluster_id(Some(StrBytes::from_static_str(self.cluster_id.get())))
            .with_brokers(self.brokers.borrow().iter().map(broker).collect())
    }
}
