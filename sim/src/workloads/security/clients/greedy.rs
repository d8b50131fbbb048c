//! A user that exhausts one resource, and a modest user that must still get some of it.
//!
//! The modest user is never rejected for lack of the resource. After the faults, its requests must
//! also complete while the greedy user holds all that it can get. The clients of the other
//! workloads need the same resource, and their own checkers apply.

use std::rc::Rc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use highwater_protocol_mqtt::{ReasonCode, Version};
use highwater_runtime::task::{LocalBoxFuture, join_all, select_biased};
use highwater_sim_runtime::stream;
use highwater_testbed::ClientError;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{GroupId, JoinGroupRequest, OffsetCommitRequest};

use super::connection::{Connection, LoginResult, VERSION_WITH_NAMES};
use super::leader_of;
use super::login::Login;
use super::mqtt_connection::{ConnectOptions, MqttConnection};
use super::users::User;
use crate::client::request::{fetch_topic, fetched_partition};
use crate::client::route::{Coordinator, Router};
use crate::client::wire::{only, text, topic};
use crate::exec;
use crate::history::Failure;
use crate::run::Phase;
use crate::workloads::security::check::Checker;
use crate::workloads::security::plan::Attack;

/// The topic of both users.
pub const TOPIC: &str = "secure.shares";

const PROPERTY: &str = "shares: a user that exhausts a resource leaves some to the others";

/// The first result of [`name_of`].
const FIRST_NAME: &str = "AaAaAaAaAaAaAaAaAaAaAaAaAaAaAaAa";

/// The size of the modest user's records. It is above what a connection may hold without a charge.
const VALUE_BYTES: usize = 48 << 10;

/// The size of the modest user's subscriptions and offset metadata.
const ENTRY_BYTES: usize = 512;

/// How often the modest user is tried during the faults. What it adds must fit into the headroom.
const PROBES_MAX: u16 = 4;

/// Longer than the pause between the last fault and the final check.
const SESSION_TIMEOUT_MS: i32 = 600_000;

const INVALID_COMMIT_OFFSET_SIZE: i16 = 28;
const GROUP_MAX_SIZE_REACHED: i16 = 81;

/// The clients of both users.
pub struct GreedyUser {
    checker: Rc<Checker>,
    attack: Attack,
    route: Router,
    /// The number of the greedy user's next group or session. The modest user has the first ones.
    next: u16,
    held: Vec<Connection>,
}

impl GreedyUser {
    pub fn new(checker: &Rc<Checker>, attack: Attack) -> Self {
        let is_final = checker.run.phase.get() != Phase::Faults;
        Self {
            checker: Rc::clone(checker),
            attack,
            route: Router::new(&checker.run, "greedy"),
            next: if is_final { 1 << 15 } else { PROBES_MAX + 1 },
            held: Vec::new(),
        }
    }

    /// Keeps the resource exhausted until the faults end.
    pub async fn run(mut self) {
        let (run, mut probes) = (Rc::clone(&self.checker.run), 0..PROBES_MAX);
        let rounds = async {
            loop {
                let mut result = self.exhaust().await;
                if result.is_ok()
                    && let Some(number) = probes.next()
                {
                    result = self.probe(number).await;
                }
                if let Err(error) = result {
                    run.log_error("greedy", &error);
                }
                exec::sleep(Duration::from_secs(2)).await;
            }
        };
        let end = async {
            while run.phase.get() == Phase::Faults {
                exec::sleep(super::BACKOFF).await;
            }
        };
        select_biased(end, rounds).await;
    }

    /// Exhausts the resource, and returns whether a broker has named the greedy user.
    ///
    /// # Errors
    /// A request of either user has failed.
    pub async fn finish(&mut self) -> Result<bool, ClientError> {
        self.exhaust().await?;
        self.probe(PROBES_MAX).await?;
        let mut brokers = self.checker.run.cluster.brokers();
        Ok(brokers.any(|(_, broker)| {
            let counts = broker.limit_monitor().counts();
            counts
                .iter()
                .any(|(_, who, _)| who.user_name() == Some(User::Greedy.name()))
        }))
    }

    async fn exhaust(&mut self) -> Result<(), ClientError> {
        self.held.clear();
        let node = self.target().await?;
        match self.attack {
            Attack::Requests | Attack::Responses => self.hold_connections(node).await?,
            // The last size leaves less room than the modest user needs.
            Attack::Members => self.fill(node, &[64 << 10, 8 << 10, ENTRY_BYTES]).await?,
            Attack::Offsets => self.fill(node, &[4_000, ENTRY_BYTES]).await?,
            Attack::Sessions => self.fill(node, &[0]).await?,
        }
        let run = &self.checker.run;
        run.marks.add("workload.resource-exhausted");
        run.log(
            "greedy",
            format!("holds all {} of broker {node}", self.attack.name()),
        );
        Ok(())
    }

    /// Leaves a request unfinished, or responses unread, on each of several connections.
    async fn hold_connections(&mut self, node: u8) -> Result<(), ClientError> {
        const WRITE_TIME: Duration = Duration::from_millis(100);
        if self.attack == Attack::Responses {
            let mut connection = self.log_in(User::Modest, node).await?;
            if fetch(&mut connection).await? == 0 {
                produce(&mut connection).await?;
            }
        }
        for _ in 0..Attack::CONNECTIONS {
            let mut connection = self.log_in(User::Greedy, node).await?;
            let socket = connection.socket();
            if self.attack == Attack::Requests {
                let mut frame = BytesMut::new();
                frame.put_u32(128 << 10);
                frame.put_bytes(0, 64 << 10);
                // The broker may stop reading, or close the connection.
                select_biased(socket.write(frame.freeze()), exec::sleep(WRITE_TIME)).await;
            } else {
                // Enough responses to fill the socket's buffer.
                for _ in 0..3 {
                    let request = fetch_topic(TOPIC, 0, 1 << 20, 0);
                    socket
                        .send(VERSION_WITH_NAMES, &request, WRITE_TIME)
                        .await?;
                }
            }
            self.held.push(connection);
        }
        Ok(())
    }

    /// Adds entries of each of `sizes` until one is rejected.
    async fn fill(&mut self, node: u8, sizes: &[usize]) -> Result<(), ClientError> {
        for size in sizes {
            let mut count = 1;
            for round in 0.. {
                if round * Attack::CONNECTIONS > 1_000 {
                    let property = "limits: the state that one user can create is bounded";
                    let detail = format!("broker {node} accepted 1,000 {}", self.attack.name());
                    self.checker.run.fail(Failure::safety(property, detail));
                    return Err(ClientError::Closed);
                }
                self.next += count;
                let add = |number| -> LocalBoxFuture<'_, _> {
                    Box::pin(self.add(User::Greedy, node, number, *size))
                };
                let results = join_all((self.next - count..self.next).map(add).collect()).await;
                if results
                    .into_iter()
                    .collect::<Result<Vec<_>, _>>()?
                    .contains(&false)
                {
                    break;
                }
                count = Attack::CONNECTIONS;
            }
        }
        Ok(())
    }

    /// Lets the modest user take a little of the resource.
    async fn probe(&mut self, number: u16) -> Result<(), ClientError> {
        let node = self.target().await?;
        if matches!(self.attack, Attack::Requests | Attack::Responses) {
            let mut connection = self.log_in(User::Modest, node).await?;
            produce(&mut connection).await?;
            if fetch(&mut connection).await? < VALUE_BYTES {
                return Err(ClientError::TimedOut);
            }
        } else if !self.add(User::Modest, node, number, ENTRY_BYTES).await? {
            let detail = format!(
                "broker {node} has no room for the {} of the modest user",
                self.attack.name()
            );
            self.checker.fail(PROPERTY, detail, exec::now());
        }
        Ok(())
    }

    /// Creates a session, or a group with a member or an offset of `size` bytes. Returns false if
    /// the broker rejects it at a limit.
    async fn add(
        &self,
        user: User,
        node: u8,
        number: u16,
        size: usize,
    ) -> Result<bool, ClientError> {
        let name = name_of(number);
        if self.attack == Attack::Sessions {
            let mut connection =
                MqttConnection::open(&self.checker, user, user.name(), node, Version::V5).await?;
            let options = ConnectOptions {
                client_id: &name,
                clean_start: false,
                will: None,
            };
            return match connection.connect(options, self.login(user, node)).await?.0 {
                ReasonCode::SUCCESS => Ok(true),
                ReasonCode::QUOTA_EXCEEDED => Ok(false),
                _ => Err(ClientError::NoLeader),
            };
        }
        let mut connection = self.log_in(user, node).await?;
        let code = if self.attack == Attack::Members {
            join(&mut connection, &name, size).await?
        } else {
            commit(&mut connection, &name, size).await?
        };
        match code {
            0 => Ok(true),
            INVALID_COMMIT_OFFSET_SIZE | GROUP_MAX_SIZE_REACHED => Ok(false),
            _ => Err(ClientError::NoLeader),
        }
    }

    /// The broker to which both users connect.
    async fn target(&mut self) -> Result<u8, ClientError> {
        match self.attack {
            Attack::Members | Attack::Offsets => {
                self.route
                    .find_coordinator(Coordinator::Group(FIRST_NAME))
                    .await
            }
            _ => leader_of(&self.checker.run, TOPIC).ok_or(ClientError::NoLeader),
        }
    }

    async fn log_in(&self, user: User, node: u8) -> Result<Connection, ClientError> {
        let mut connection = Connection::open(&self.checker, node, user.name()).await?;
        if let LoginResult::Rejected(login) = connection.log_in(self.login(user, node)).await? {
            login.on_rejected(&self.checker);
            return Err(ClientError::Closed);
        }
        Ok(connection)
    }

    fn login(&self, user: User, node: u8) -> Login {
        let rng = &mut stream(self.checker.run.plan.seed, "greedy");
        Login::new(&self.checker, rng, node, user, false)
    }
}

/// A group id, client id or transactional id. `Aa` and `BB` have the same hash, so all have the same coordinator.
pub(super) fn name_of(number: u16) -> String {
    (0..16)
        .map(|bit| ["Aa", "BB"][usize::from((number >> bit) & 1)])
        .collect()
}

async fn produce(connection: &mut Connection) -> Result<(), ClientError> {
    match connection
        .produce(TOPIC, vec![b'g'; VALUE_BYTES].into())
        .await?
    {
        (0, _) => Ok(()),
        _ => Err(ClientError::NoLeader),
    }
}

/// Returns the size of the records from the start of the topic.
async fn fetch(connection: &mut Connection) -> Result<usize, ClientError> {
    let response = connection.fetch(&fetch_topic(TOPIC, 0, 1 << 20, 0)).await?;
    let partition = fetched_partition(&response).filter(|it| it.error_code == 0);
    let records = &partition.ok_or(ClientError::NoLeader)?.records;
    Ok(records.as_ref().map_or(0, Bytes::len))
}

async fn join(connection: &mut Connection, group: &str, size: usize) -> Result<i16, ClientError> {
    let protocol = JoinGroupRequestProtocol::default()
        .with_name(text("range"))
        .with_metadata(vec![0; size].into());
    let request = JoinGroupRequest::default()
        .with_group_id(GroupId(text(group)))
        .with_session_timeout_ms(SESSION_TIMEOUT_MS)
        .with_rebalance_timeout_ms(SESSION_TIMEOUT_MS)
        .with_protocol_type(text("greedy"))
        // A static member joins in one request, and a retry replaces it.
        .with_group_instance_id(Some(text("only")))
        .with_protocols(vec![protocol]);
    Ok(connection.call(&request).await?.error_code)
}

async fn commit(connection: &mut Connection, group: &str, size: usize) -> Result<i16, ClientError> {
    let offset = OffsetCommitRequestPartition::default()
        .with_committed_metadata(Some(text(&"m".repeat(size))));
    let offsets = OffsetCommitRequestTopic::default()
        .with_name(topic(TOPIC))
        .with_partitions(vec![offset]);
    let request = OffsetCommitRequest::default()
        .with_group_id(GroupId(text(group)))
        .with_topics(vec![offsets]);
    let response = connection.call_in(8, &request).await?;
    let partitions = &only("OffsetCommit", &response.topics)?.partitions;
    Ok(only("OffsetCommit", partitions)?.error_code)
}
