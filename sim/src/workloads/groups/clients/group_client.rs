//! The client of every group member: its identity, and the requests of the classic protocol.
//!
//! A request without a response fails with NETWORK_EXCEPTION. Unexpected error codes are reported
//! here, so callers retry after any error that they do not handle.

mod offsets;
mod poll;
mod transaction;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use highwater_testbed::ClientError;
use highwater_timeline::Actor;
use kafka_protocol::ResponseError::{
    self, FencedInstanceId, IllegalGeneration, MemberIdRequired, NetworkException,
    RebalanceInProgress, UnknownMemberId,
};
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, SyncGroupRequest,
};
use kafka_protocol::protocol::StrBytes;

use crate::client::route::{Coordinator, Router};
use crate::client::wire::Request;
use crate::client::{is_retriable, wire};
use crate::cluster::OFFSETS_TOPIC;
use crate::exec;
use crate::history::{Failure, TopicPartition};
use crate::run::Run;

pub(crate) use transaction::TransactionEnd;

/// One consumer's connections, membership and positions.
pub(crate) struct GroupClient {
    run: Rc<Run>,
    pub route: Router,
    /// The client id.
    pub name: String,
    group: &'static str,
    /// Whether the member uses its name as `group.instance.id`.
    pub is_static: bool,
    /// Whether the member uses the classic protocol.
    pub is_classic: bool,
    /// The member id; empty until the coordinator assigns one.
    pub id: StrBytes,
    /// The member epoch or the generation; 0 while not a member.
    pub epoch: i32,
    /// When the last request about the membership was sent.
    pub sent: Duration,
    /// Whether it was sent to a broker that had not been deposed. Any successor then starts the
    /// member's session after `sent`.
    pub is_coordinator_current: bool,
    /// See [`crate::workloads::groups::history::Ownership::has_late_request`].
    pub has_late_request: bool,
    /// A static member's request to join timed out. If it arrives late, it may replace a later
    /// process.
    pub has_late_join: bool,
    /// The next offset to consume in each partition, and when the request that returned it was sent.
    positions: BTreeMap<TopicPartition, (i64, Duration)>,
}

/// A request that awaits its response.
pub(crate) struct Pending {
    broker: u8,
    version: i16,
    correlation: i32,
}

impl GroupClient {
    /// Creates a dynamic member with the classic protocol, which has not joined yet.
    pub fn new(run: &Rc<Run>, name: &str, group: &'static str) -> Self {
        Self {
            run: Rc::clone(run),
            route: Router::new(run, name),
            name: name.to_owned(),
            group,
            is_static: false,
            is_classic: true,
            id: StrBytes::default(),
            epoch: 0,
            sent: Duration::ZERO,
            is_coordinator_current: false,
            has_late_request: false,
            has_late_join: false,
            positions: BTreeMap::new(),
        }
    }

    pub fn instance_id(&self) -> Option<StrBytes> {
        self.is_static.then(|| wire::text(&self.name))
    }

    /// Sends a [`join_request`] as this member.
    pub async fn send_join(&mut self, request: JoinGroupRequest) -> Result<Pending, ResponseError> {
        let request = request
            .with_group_id(wire::group(self.group))
            .with_member_id(self.id.clone())
            .with_group_instance_id(self.instance_id());
        self.send(self.route.version::<JoinGroupRequest>(5), &request)
            .await
    }

    /// Receives the JoinGroup response, and takes the member id from it.
    pub async fn receive_join(
        &mut self,
        pending: Pending,
    ) -> Result<JoinGroupResponse, ResponseError> {
        let joined = self.receive::<JoinGroupRequest>(pending).await?;
        if joined.error_code == MemberIdRequired.code() && !self.is_static {
            self.id = joined.member_id;
            return Err(MemberIdRequired);
        }
        self.check_classic("JoinGroup", joined.error_code)?;
        self.route
            .log(format!("joined generation {}", joined.generation_id));
        self.id = joined.member_id.clone();
        Ok(joined)
    }

    /// Returns this member's assignment. Only a leader passes `assignments`.
    pub async fn sync(
        &mut self,
        generation: i32,
        assignments: Vec<SyncGroupRequestAssignment>,
    ) -> Result<Bytes, ResponseError> {
        let request = SyncGroupRequest::default()
            .with_group_id(wire::group(self.group))
            .with_generation_id(generation)
            .with_member_id(self.id.clone())
            .with_group_instance_id(self.instance_id())
            .with_assignments(assignments);
        let version = self.route.version::<SyncGroupRequest>(3);
        let synced = self.call(version, &request).await?;
        self.check_classic("SyncGroup", synced.error_code)?;
        Ok(synced.assignment)
    }

    pub async fn heartbeat(&mut self, generation: i32) -> Result<(), ResponseError> {
        let request = HeartbeatRequest::default()
            .with_group_id(wire::group(self.group))
            .with_generation_id(generation)
            .with_member_id(self.id.clone())
            .with_group_instance_id(self.instance_id());
        let version = self.route.version::<HeartbeatRequest>(3);
        let response = self.call(version, &request).await?;
        self.check_classic("Heartbeat", response.error_code)
    }

    pub async fn leave(&mut self) {
        let identity = MemberIdentity::default()
            .with_member_id(self.id.clone())
            .with_group_instance_id(self.instance_id());
        let request = LeaveGroupRequest::default()
            .with_group_id(wire::group(self.group))
            .with_members(vec![identity]);
        let version = self.route.version::<LeaveGroupRequest>(3);
        if let Ok(response) = self.call(version, &request).await {
            self.route
                .log(format!("left, error {}", response.error_code));
        }
    }

    /// Sends a request that may change the membership, and returns the response.
    pub async fn call<R: Request>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<R::Response, ResponseError> {
        let pending = self.send(version, request).await?;
        self.receive::<R>(pending).await
    }

    /// The first half of [`GroupClient::call`]. After an error, no broker has the request.
    pub async fn send<R: Request>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<Pending, ResponseError> {
        let found = self.route.coordinator(Coordinator::Group(self.group)).await;
        self.sent = exec::now();
        let broker = found.map_err(|it| self.on_failure(&it))?;
        let cluster = &self.run.cluster;
        self.is_coordinator_current = cluster.is_single_node()
            || cluster.coordinator(OFFSETS_TOPIC, self.group) == Some(broker);
        let sent = self.route.send(broker, version, request).await;
        let correlation = sent.map_err(|it| self.on_failure(&it))?;
        Ok(Pending {
            broker,
            version,
            correlation,
        })
    }

    /// The second half of [`GroupClient::call`].
    pub async fn receive<R: Request>(
        &mut self,
        pending: Pending,
    ) -> Result<R::Response, ResponseError> {
        let response =
            (self.route).receive::<R>(pending.broker, pending.version, pending.correlation);
        let response = response.await;
        // A request does not outlive the process that it was sent to, nor a connection reset.
        let is_up = self.run.cluster.node(pending.broker).broker().is_some();
        if is_up && matches!(response, Err(ClientError::TimedOut)) {
            self.has_late_request = true;
            self.has_late_join |= self.is_static && self.epoch == 0;
        }
        response.map_err(|it| self.on_failure(&it))
    }

    /// Handles an error that does not concern the membership, and so must be retriable.
    pub fn expect_retriable(&mut self, api: &str, error: ResponseError) {
        let code = error.code();
        self.route.on_coordinator_error(self.group, code);
        if !is_retriable(code) {
            let property = "error codes: group requests return only expected errors";
            self.run
                .fail(self.failure(property, &format!("got error {code} for {api}")));
        }
    }

    /// A violation that this client has seen. `what` follows the client's name.
    pub fn failure(&self, property: &str, what: &str) -> Failure {
        let what = format!("{} {what}", self.name);
        Failure::safety(property, what).about(Actor::Group(self.group.to_owned()))
    }

    /// Whether `error` says that this client is not a member of the current classic generation.
    pub fn is_classic_rejection(&self, error: ResponseError) -> bool {
        matches!(
            error,
            UnknownMemberId | IllegalGeneration | RebalanceInProgress
        ) || error == FencedInstanceId && self.is_static
    }

    fn check_classic(&mut self, api: &str, code: i16) -> Result<(), ResponseError> {
        let Some(error) = ResponseError::try_from_code(code) else {
            return Ok(());
        };
        self.route.log(format!("{api}: error {code}"));
        if !self.is_classic_rejection(error) {
            self.expect_retriable(api, error);
        }
        Err(error)
    }

    /// Logs a request that got no valid response.
    pub fn on_failure(&self, error: &ClientError) -> ResponseError {
        self.run.log_error(&self.name, error);
        NetworkException
    }
}

/// Builds a JoinGroup request without the group and the member. `timeout` is both the session and the
/// rebalance timeout.
pub(crate) fn join_request(subscription: Bytes, timeout: Duration) -> JoinGroupRequest {
    let protocol = JoinGroupRequestProtocol::default()
        .with_name(StrBytes::from_static_str("roundrobin"))
        .with_metadata(subscription);
    JoinGroupRequest::default()
        .with_session_timeout_ms(timeout.as_millis() as i32)
        .with_rebalance_timeout_ms(timeout.as_millis() as i32)
        .with_protocol_type(StrBytes::from_static_str("consumer"))
        .with_protocols(vec![protocol])
}

/// A subscription that the coordinator cannot decode.
pub(crate) const OPAQUE_SUBSCRIPTION: &[u8] = b"\x00\x01";
