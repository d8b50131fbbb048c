//! A client that produces or fetches faster than its quota allows. It ignores the throttle time,
//! and tries to escape it by reconnecting, the producer also over MQTT.
//!
//! In any interval, one broker process may let it transfer the quota for that interval and for the
//! burst, plus one request for each connection: as in Kafka, the delay follows the request.

use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use highwater_metadata::quotas::QuotaKey;
use highwater_protocol_mqtt::{QoS, ReasonCode, Version};
use highwater_sim_runtime::{SimRng, chance, stream};
use highwater_testbed::ClientError;

use super::connection::{Connection, LoginResult};
use super::login::Login;
use super::mqtt_connection::{ConnectOptions, MqttConnection};
use super::users::User;
use super::{QUOTA_TOPIC, leader_of};
use crate::client::request::{fetch_topic, fetched_partition};
use crate::exec;
use crate::plan::up_to;
use crate::run::Phase;
use crate::workloads::security::SecurePlan;
use crate::workloads::security::check::Checker;
use crate::workloads::security::model::{Entry, Window};

/// The brokers' `quota.window.num`, and the burst that it results in.
pub const WINDOW_COUNT: u32 = 2;
const BURST: Duration = Duration::from_secs(WINDOW_COUNT as u64 - 1);

/// The size of a record's value.
const VALUE_BYTES: usize = 400;

/// Maximum pause between requests. It limits the client while there is no quota.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// The probability of a new connection before a request.
const RECONNECT_PERMILLE: u32 = 80;

/// The number of transfers that the longest checked interval has.
const TRANSFERS_MAX: usize = 64;

/// A request that succeeded.
struct Transfer {
    sent: Duration,
    /// No more than the broker has counted.
    bytes: usize,
    /// The number of the connection.
    connection: usize,
    /// The highest quota that the broker may have had since the previous transfer.
    rate: u64,
}

pub struct MeteredClient {
    checker: Rc<Checker>,
    key: QuotaKey,
    rng: SimRng,
    connection_count: usize,
    /// The broker and incarnation of `transfers`, and a window that starts at the last of them.
    process: Option<((u8, u64), Window)>,
    transfers: VecDeque<Transfer>,
}

impl MeteredClient {
    /// Creates a producer or a consumer, depending on `key`.
    pub fn new(checker: &Rc<Checker>, key: QuotaKey) -> Self {
        Self {
            checker: Rc::clone(checker),
            key,
            rng: stream(checker.run.plan.seed, key.name()),
            connection_count: 0,
            process: None,
            transfers: VecDeque::new(),
        }
    }

    /// Uses one connection after the other until the faults end.
    pub async fn run(mut self) {
        let run = Rc::clone(&self.checker.run);
        while run.phase.get() == Phase::Faults {
            let node = leader_of(&run, QUOTA_TOPIC).unwrap_or(1);
            let may_publish = self.key == QuotaKey::ProducerByteRate
                && run.plan.get::<SecurePlan>().is_some_and(|it| it.mqtt);
            let result = if may_publish && chance(&mut self.rng, 500) {
                self.use_mqtt(node).await
            } else {
                self.use_kafka(node).await
            };
            if let Err(error) = result {
                run.log_error(self.key.name(), &error);
                exec::sleep(Duration::from_millis(500)).await;
            }
        }
    }

    async fn use_kafka(&mut self, node: u8) -> Result<(), ClientError> {
        let checker = Rc::clone(&self.checker);
        let run = &checker.run;
        let mut connection = Connection::open(&checker, node, self.key.name()).await?;
        if let LoginResult::Rejected(login) = connection.log_in(self.on_connected(node)).await? {
            login.on_rejected(&checker);
            return Err(ClientError::Closed);
        }
        let lifetime = run
            .plan
            .get::<SecurePlan>()
            .and_then(|it| it.reauthentication);
        let until = lifetime.map_or(Duration::MAX, |lifetime| exec::now() + lifetime);
        while self.continues().await && exec::now() < until {
            let sent = exec::now();
            let (bytes, throttle_ms) = self.transfer(&mut connection).await?;
            if throttle_ms > 0 {
                run.marks.add("workload.throttled");
            }
            let what = format!("{bytes} bytes on broker {node}, throttle time {throttle_ms} ms");
            run.log(self.key.name(), what);
            self.check(node, sent, bytes);
        }
        Ok(())
    }

    async fn use_mqtt(&mut self, node: u8) -> Result<(), ClientError> {
        let (checker, name) = (Rc::clone(&self.checker), self.key.name());
        let mut connection =
            MqttConnection::open(&checker, User::Meter, name, node, Version::V5).await?;
        connection.payload_len = VALUE_BYTES;
        let options = ConnectOptions {
            client_id: name,
            clean_start: true,
            will: None,
        };
        let (reason, _) = connection.connect(options, self.on_connected(node)).await?;
        if reason != ReasonCode::SUCCESS {
            return Err(ClientError::Closed);
        }
        while self.continues().await {
            let sent = exec::now();
            connection.publish("$tenants/meter/load", QoS::AtLeastOnce, false);
            connection.await_responses().await?;
            self.check(node, sent, VALUE_BYTES);
        }
        Ok(())
    }

    /// Counts a new connection to the broker `node`, and returns its login.
    fn on_connected(&mut self, node: u8) -> Login {
        let checker = &self.checker;
        let incarnation = checker.run.cluster.node(node).disk().incarnation();
        if self
            .process
            .as_ref()
            .is_none_or(|(it, _)| *it != (node, incarnation))
        {
            self.process = Some(((node, incarnation), checker.window(node)));
            self.transfers.clear();
        }
        self.connection_count += 1;
        Login::new(checker, &mut self.rng, node, User::Meter, false)
    }

    /// Pauses, and returns whether to send another request on the connection.
    async fn continues(&mut self) -> bool {
        exec::sleep(up_to(&mut self.rng, PAUSE_MAX)).await;
        let is_running = self.checker.run.phase.get() == Phase::Faults;
        is_running && !chance(&mut self.rng, RECONNECT_PERMILLE)
    }

    /// Sends one request. Returns the bytes of its records and the throttle time.
    async fn transfer(&self, connection: &mut Connection) -> Result<(usize, i32), ClientError> {
        let (code, bytes, throttle_ms) = if self.key == QuotaKey::ProducerByteRate {
            let value = vec![b'q'; VALUE_BYTES].into();
            let (code, throttle_ms) = connection.produce(QUOTA_TOPIC, value).await?;
            (code, VALUE_BYTES, throttle_ms)
        } else {
            // With a limit of 1 byte, the response has just the first batch.
            let response = connection
                .fetch(&fetch_topic(QUOTA_TOPIC, 0, 1, 100))
                .await?;
            let partition = fetched_partition(&response);
            let records = partition.and_then(|it| it.records.as_ref());
            let bytes = records.map_or(0, |it| it.len().min(VALUE_BYTES));
            let code = partition.map_or(response.error_code, |it| it.error_code);
            (code, bytes, response.throttle_time_ms)
        };
        match code {
            0 => Ok((bytes, throttle_ms)),
            _ => Err(ClientError::NoLeader),
        }
    }

    /// Adds a transfer that has just completed, and checks the intervals that end with it.
    fn check(&mut self, node: u8, sent: Duration, bytes: usize) {
        let (checker, entry) = (&self.checker, Entry::Quota(self.key));
        let (_, window) = self.process.as_mut().expect("set with the connection");
        let window = std::mem::replace(window, checker.window(node));
        let cluster = &checker.run.cluster;
        let rates = (checker.model.borrow()).values_during(cluster, &window, entry, true);
        let rates: Option<Vec<u64>> = rates.into_iter().collect();
        let Some(rate) = rates.and_then(|rates| rates.into_iter().max()) else {
            return self.transfers.clear();
        };
        self.transfers.truncate(TRANSFERS_MAX - 1);
        self.transfers.push_front(Transfer {
            sent,
            bytes,
            connection: self.connection_count,
            rate,
        });
        let (mut total, mut rate) = (0, 0);
        for first in &self.transfers {
            (total, rate) = (total + first.bytes, first.rate.max(rate));
            let seconds = (exec::now() - first.sent).as_secs_f64();
            let connections = self.connection_count - first.connection + 1;
            // The factor allows for the drift of the broker's clock.
            let earned = rate as f64 * (seconds + BURST.as_secs_f64()) * 1.01;
            let limit = earned as usize + connections * VALUE_BYTES;
            if total > limit {
                let property = "quotas: a client stays within its byte rate and burst";
                let detail = format!(
                    "broker {node} transferred {total} bytes in {seconds:.3} s on {connections} \
                     connections; the {} allows {limit}",
                    entry.with(Some(rate))
                );
                return checker.fail(property, detail, first.sent);
            }
        }
    }
}
