//! The Kafka client of a tenant. It logs in, produces, fetches with a session and sends admin
//! requests, whatever the ACLs are. It also skips and replays logins.

mod forgery;
mod requests;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use highwater_metadata::acl::Operation;
use highwater_sim_runtime::{SimRng, chance, stream};
use highwater_testbed::ClientError;
use highwater_types::{Principal, ProducerId};
use kafka_protocol::messages::MetadataRequest;
use rand_chacha::rand_core::Rng;

use super::acls::{Access, Resource};
use super::connection::{Connection, LoginResult, take_records};
use super::login::{Login, Recording};
use super::users::User;
use super::{KAFKA_TOPIC, MQTT_TOPIC, any_broker, leader_of};
use crate::client::is_retriable;
use crate::client::records::ProducerSequence;
use crate::client::request::{fetch_topic, fetched_partition};
use crate::exec;
use crate::exemption::Exemption;
use crate::plan::up_to;
use crate::run::Phase;
use crate::workloads::security::SecurePlan;
use crate::workloads::security::check::Checker;
use crate::workloads::security::model::Window;

/// TOPIC_, GROUP_ and CLUSTER_AUTHORIZATION_FAILED.
const DENIALS: [i16; 3] = [29, 30, 31];

/// Maximum number of requests on a connection, not counting logins.
const REQUESTS_MAX: u64 = 60;

/// Maximum pause between requests.
const PAUSE_MAX: Duration = Duration::from_millis(150);

pub struct KafkaTenant {
    checker: Rc<Checker>,
    user: User,
    name: String,
    rng: SimRng,
    /// The last SCRAM login that succeeded.
    recording: Option<Recording>,
    /// The next offset to fetch from each topic.
    offsets: BTreeMap<&'static str, i64>,
}

/// A fetch session for partition 0 of one topic (KIP-227).
struct FetchSession {
    topic: &'static str,
    id: i32,
    epoch: i32,
    /// The fetch offset that the broker has cached.
    offset: Option<i64>,
}

impl FetchSession {
    fn new(topic: &'static str) -> Self {
        Self {
            topic,
            id: 0,
            epoch: 0,
            offset: None,
        }
    }
}

impl KafkaTenant {
    /// Creates the client of `user` for one phase of the run.
    pub fn new(checker: &Rc<Checker>, user: User, phase: &str) -> Self {
        let name = format!("kafka-{user}");
        Self {
            checker: Rc::clone(checker),
            user,
            rng: stream(checker.run.plan.seed, &format!("{name}.{phase}")),
            name,
            recording: None,
            offsets: BTreeMap::new(),
        }
    }

    /// Uses one connection after the other until the faults end.
    pub async fn run(mut self) {
        let run = Rc::clone(&self.checker.run);
        while run.phase.get() == Phase::Faults {
            if let Err(error) = self.use_connection().await {
                run.log_error(&self.name, &error);
            }
            exec::sleep(up_to(&mut self.rng, 4 * PAUSE_MAX)).await;
        }
    }

    /// Returns whether the tenant can log in on the broker `node`, and if that is the leader,
    /// produce and fetch.
    pub async fn probe(&mut self, node: u8) -> Result<bool, ClientError> {
        let connection = &mut Connection::open(&self.checker, node, &self.name).await?;
        if !self.log_in(connection, false).await? {
            return Ok(false);
        }
        if leader_of(&self.checker.run, KAFKA_TOPIC) != Some(node) {
            return self.metadata(connection).await;
        }
        let session = &mut FetchSession::new(KAFKA_TOPIC);
        Ok(self.produce(connection).await? && self.fetch(connection, session).await?)
    }

    async fn use_connection(&mut self) -> Result<(), ClientError> {
        let (checker, rng) = (Rc::clone(&self.checker), &mut self.rng);
        let run = &checker.run;
        let reads_mqtt = run.plan.get::<SecurePlan>().is_some_and(|it| it.mqtt) && chance(rng, 300);
        let session = &mut FetchSession::new(if reads_mqtt { MQTT_TOPIC } else { KAFKA_TOPIC });
        let leader = leader_of(run, session.topic).filter(|_| chance(rng, 750));
        let node = leader.unwrap_or_else(|| any_broker(run, rng));
        let connection = &mut Connection::open(&checker, node, &self.name).await?;
        if chance(rng, 100) {
            return self.expect_close(connection, "before a login").await;
        }
        let is_scram = chance(rng, 600);
        if !self.log_in(connection, is_scram).await? {
            return Ok(());
        }
        if let Some(recording) = self.recording.take_if(|_| chance(&mut self.rng, 300)) {
            let mut second = Connection::open(&checker, node, &self.name).await?;
            let replay = Login::replay(&checker, node, self.user, recording);
            if let LoginResult::Rejected(login) = second.log_in(replay).await? {
                login.on_rejected(&checker);
            }
        }
        for _ in 0..self.rng.next_u64() % REQUESTS_MAX {
            exec::sleep(up_to(&mut self.rng, PAUSE_MAX)).await;
            if run.phase.get() != Phase::Faults || !self.renew(connection, is_scram).await? {
                break;
            }
            match self.rng.next_u64() % 16 {
                0 => self.metadata(connection).await?,
                1 => self.find_coordinator(connection).await?,
                2 => self.describe_cluster(connection).await?,
                3 => self.ask_for_token(connection).await?,
                4 | 5 => self.send_to_controller(connection).await?,
                6 if self.can_forge() => self.forge_publisher(connection).await?,
                6..10 => self.produce(connection).await?,
                10 => self.produce_with_foreign_id(connection).await?,
                _ => self.fetch(connection, session).await?,
            };
        }
        Ok(())
    }

    /// Returns whether the login succeeded.
    async fn log_in(
        &mut self,
        connection: &mut Connection,
        scram: bool,
    ) -> Result<bool, ClientError> {
        let (checker, node) = (&self.checker, connection.node);
        let login = Login::new(checker, &mut self.rng, node, self.user, scram);
        let what = format!("{} login on broker {node}", login.mechanism);
        match connection.log_in(login).await? {
            LoginResult::Accepted(recording) => {
                checker.run.log(&self.name, format!("{what} accepted"));
                self.recording = recording.or(self.recording.take());
                Ok(true)
            }
            LoginResult::Rejected(login) => {
                checker.run.log(&self.name, format!("{what} rejected"));
                login.on_rejected(checker);
                Ok(false)
            }
        }
    }

    /// Logs in again if the session is about to expire. Sometimes it lets the session expire, or
    /// logs in as the other tenant. Returns whether the connection is still usable.
    async fn renew(
        &mut self,
        connection: &mut Connection,
        scram: bool,
    ) -> Result<bool, ClientError> {
        let checker = Rc::clone(&self.checker);
        let (run, node) = (&checker.run, connection.node);
        let lifetime = run
            .plan
            .get::<SecurePlan>()
            .and_then(|it| it.reauthentication);
        let Some((lifetime, since)) = lifetime.zip(connection.logged_in_at) else {
            return Ok(true);
        };
        if exec::now() < since + lifetime * 3 / 4 {
            if chance(&mut self.rng, 200) {
                self.expect_open(connection, since..since + lifetime * 3 / 4)
                    .await?;
            }
            return Ok(true);
        }
        if chance(&mut self.rng, 200) {
            // The broker's clock drifts, and stops while its machine is suspended.
            let machine = run.cluster.node(node).machine_state();
            while machine.awake_during(since..exec::now()) < lifetime + lifetime / 50 {
                exec::sleep(PAUSE_MAX).await;
            }
            self.expect_close(connection, "after its login had expired")
                .await?;
            return Ok(false);
        }
        if !scram && chance(&mut self.rng, 300) {
            let other = Login::new(&checker, &mut self.rng, node, self.user.other(), false);
            if let LoginResult::Accepted(_) = connection.log_in(other).await? {
                let property = "re-authentication: a connection keeps its user";
                let detail = format!(
                    "{} became {} on broker {node}",
                    self.user,
                    self.user.other()
                );
                checker.fail(property, detail, since);
            }
            return Ok(false);
        }
        let is_accepted = self.log_in(connection, scram).await?;
        if is_accepted {
            run.marks.add("workload.reauthenticated");
        }
        Ok(is_accepted)
    }

    /// Sends a request, for which only a fault may close the connection while the login is `valid`.
    async fn expect_open(
        &self,
        connection: &mut Connection,
        valid: std::ops::Range<Duration>,
    ) -> Result<(), ClientError> {
        let request = MetadataRequest::default().with_topics(Some(Vec::new()));
        let result = connection.call(&request).await.map(drop);
        let run = &self.checker.run;
        let last_fault = run.faults.last_active(&run.cluster, |_| true);
        // A fault just before may have delayed the response to the login.
        let is_healthy = last_fault.is_none_or(|at| at + (valid.end - valid.start) < valid.start);
        if result == Err(ClientError::Closed)
            && exec::now() < valid.end
            && !connection
                .password
                .iter()
                .any(|it| it.may_be_revoked(&self.checker))
            && !run
                .exemptions
                .excuses(Exemption::ClosedDuringFault, !is_healthy)
        {
            let property = "no early expiry: a login is valid for connections.max.reauth.ms";
            let detail = format!("broker {} disconnected {}", connection.node, self.name);
            self.checker.fail(property, detail, valid.start);
        }
        result
    }

    /// Sends a request to which the broker must not respond.
    async fn expect_close(
        &self,
        connection: &mut Connection,
        when: &str,
    ) -> Result<(), ClientError> {
        let (began, node) = (exec::now(), connection.node);
        let request = MetadataRequest::default().with_topics(Some(Vec::new()));
        if let Err(error) = connection.call(&request).await {
            self.checker
                .run
                .marks
                .add("workload.unauthenticated-closed");
            return Err(error);
        }
        let property = "login required: a SASL listener serves only while a login is valid";
        let detail = format!(
            "broker {node} responded to Metadata of {} {when}",
            self.name
        );
        self.checker.fail(property, detail, began);
        Ok(())
    }

    /// Checks the error `code` of a request that needs `operation` on `resource`. Returns whether
    /// the request succeeded.
    fn check_code(
        &self,
        what: &str,
        window: &Window,
        (operation, resource): (Operation, Resource<'_>),
        code: i16,
    ) -> bool {
        if let Some(allowed) = self.decision(what, code) {
            let access = Access(self.user, operation, resource);
            self.checker.check_decision(what, window, access, allowed);
        }
        code == 0
    }

    /// Whether the error `code` shows that the request was allowed or denied; `None` if neither.
    fn decision(&self, what: &str, code: i16) -> Option<bool> {
        let run = &self.checker.run;
        run.log(&self.name, format!("{what}: error {code}"));
        if DENIALS.contains(&code) {
            run.marks.add("workload.request-denied");
            return Some(false);
        }
        // OFFSET_OUT_OF_RANGE and CORRUPT_MESSAGE may follow disk faults.
        if code > 2 && !is_retriable(code) || code < 0 {
            let property = "error codes: a tenant gets only denials and retriable errors";
            (self.checker).fail(property, format!("{what}: error {code}"), exec::now());
        }
        (code == 0).then_some(true)
    }

    async fn produce(&mut self, connection: &mut Connection) -> Result<bool, ClientError> {
        let (checker, node) = (&self.checker, connection.node);
        let index = checker.add_message(self.user, KAFKA_TOPIC, None);
        let (code, _) = connection
            .produce(KAFKA_TOPIC, index.to_string().into())
            .await?;
        let what = format!("Produce of message {index} on broker {node}");
        if let Some(allowed) = self.decision(&what, code) {
            checker.check_write(&what, index, allowed);
        }
        Ok(code == 0)
    }

    /// Sends a batch with a producer id of the other tenant or of the broker.
    async fn produce_with_foreign_id(
        &mut self,
        connection: &mut Connection,
    ) -> Result<bool, ClientError> {
        let (checker, began) = (&self.checker, exec::now());
        let serial = ProducerId(self.rng.next_u32().into());
        let id = if chance(&mut self.rng, 500) {
            serial.reserved()
        } else {
            serial.owned_by(&Principal::user(&self.user.other().to_string()))
        };
        let producer = ProducerSequence {
            producer_id: id.0,
            producer_epoch: 0,
            sequence: 0,
        };
        let value = checker
            .add_message(self.user, KAFKA_TOPIC, None)
            .to_string();
        let (code, _) = connection
            .produce_as(producer, KAFKA_TOPIC, value.into())
            .await?;
        if code == 0 {
            let property = "producer ownership: no user writes with a foreign producer id";
            checker.fail(
                property,
                format!("{} used the id {}", self.name, id.0),
                began,
            );
        }
        Ok(code == 0)
    }

    async fn fetch(
        &mut self,
        connection: &mut Connection,
        session: &mut FetchSession,
    ) -> Result<bool, ClientError> {
        let (name, node) = (session.topic, connection.node);
        let mut offset = self.offsets.get(name).copied().unwrap_or(0);
        let mut request = fetch_topic(name, offset, 4_096, 50)
            .with_session_id(session.id)
            .with_session_epoch(session.epoch);
        if session.offset.replace(offset) == Some(offset) {
            request.topics.clear();
        }
        let what = format!("Fetch in session epoch {} on broker {node}", session.epoch);
        let window = self.checker.window(node);
        let response = connection.fetch(&request).await?;
        (session.id, session.epoch) = (response.session_id, session.epoch + 1);
        if response.error_code != 0 || session.id == 0 {
            *session = FetchSession::new(name);
        }
        let Some(partition) = fetched_partition(&response) else {
            return Ok(false);
        };
        let records = take_records(partition, &mut offset)?;
        let (read, code) = (
            (Operation::Read, Resource::Topic(name)),
            partition.error_code,
        );
        let has_succeeded = self.check_code(&what, &window, read, code);
        if !has_succeeded && !records.is_empty() {
            return Err(ClientError::Malformed(format!(
                "{what}: records with error {code}"
            )));
        }
        self.offsets.insert(name, offset);
        Ok(has_succeeded)
    }
}
