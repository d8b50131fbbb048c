//! One process of a static group member: its connections, its member id and its requests.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use highwater_testbed::ClientError;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, SyncGroupRequest,
};
use kafka_protocol::protocol::StrBytes;

use super::GROUP;
use crate::client::offsets::commit_request;
use crate::client::route::{Coordinator, Router};
use crate::client::wire;
use crate::run::Run;
use crate::workloads::groups::clients::group::join_request;

/// Longer than a run, so that every restart is within the session timeout.
const SESSION: Duration = Duration::from_secs(600);

const REBALANCE_TIMEOUT: Duration = Duration::from_millis(700);

/// A JoinGroup request that awaits its response: the broker and the correlation id.
pub(super) type PendingJoin = (u8, i32);

pub(super) struct Incarnation {
    run: Rc<Run>,
    pub route: Router,
    /// The `group.instance.id`.
    pub instance: &'static str,
    /// The member id; empty until the coordinator assigns one.
    pub id: StrBytes,
}

impl Incarnation {
    pub fn new(run: &Rc<Run>, instance: &'static str) -> Self {
        Self {
            run: Rc::clone(run),
            route: Router::new(run, instance),
            instance,
            id: StrBytes::default(),
        }
    }

    fn instance_id(&self) -> Option<StrBytes> {
        Some(StrBytes::from_static_str(self.instance))
    }

    pub async fn send_join(&mut self) -> Result<PendingJoin, ClientError> {
        let request = join_request(GROUP, &self.id, REBALANCE_TIMEOUT)
            .with_session_timeout_ms(SESSION.as_millis() as i32)
            .with_group_instance_id(self.instance_id());
        let version = self.route.version::<JoinGroupRequest>(5);
        let broker = self.route.coordinator(Coordinator::Group(GROUP)).await?;
        Ok((broker, self.route.send(broker, version, &request).await?))
    }

    /// Receives the JoinGroup response, and takes its member id if it has no error.
    pub async fn receive_join(
        &mut self,
        (broker, correlation): PendingJoin,
    ) -> Result<JoinGroupResponse, ClientError> {
        let version = self.route.version::<JoinGroupRequest>(5);
        let joined = self
            .route
            .receive::<JoinGroupRequest>(broker, version, correlation);
        let joined = joined.await?;
        let (code, generation) = (joined.error_code, joined.generation_id);
        self.route.on_coordinator_error(GROUP, code);
        let what = format!("joined generation {generation}, error {code}");
        self.route.log(what);
        if code == 0 {
            self.id = joined.member_id.clone();
        }
        Ok(joined)
    }

    /// Returns the error code and this member's assignment. Only a leader passes `assignments`.
    pub async fn sync(
        &mut self,
        generation: i32,
        assignments: Vec<SyncGroupRequestAssignment>,
    ) -> Result<(i16, Bytes), ClientError> {
        let request = SyncGroupRequest::default()
            .with_group_id(wire::group(GROUP))
            .with_generation_id(generation)
            .with_member_id(self.id.clone())
            .with_group_instance_id(self.instance_id())
            .with_assignments(assignments);
        let synced = self.route.call_group(GROUP, 3, &request).await?;
        Ok((self.on_result(synced.error_code), synced.assignment))
    }

    /// Returns the error code.
    pub async fn heartbeat(&mut self, generation: i32) -> Result<i16, ClientError> {
        let request = HeartbeatRequest::default()
            .with_group_id(wire::group(GROUP))
            .with_generation_id(generation)
            .with_member_id(self.id.clone())
            .with_group_instance_id(self.instance_id());
        let code = self.route.call_group(GROUP, 3, &request).await?.error_code;
        Ok(self.on_result(code))
    }

    /// Commits an offset and returns the error code.
    pub async fn commit(&mut self, generation: i32) -> Result<i16, ClientError> {
        let request = commit_request(GROUP, self.run.plain_partitions()[0], 0)
            .with_generation_id_or_member_epoch(generation)
            .with_member_id(self.id.clone())
            .with_group_instance_id(self.instance_id());
        let response = self.route.call_group(GROUP, 7, &request).await?;
        let mut parts = response.topics.iter().flat_map(|topic| &topic.partitions);
        let omitted = || ClientError::Malformed("OffsetCommit omits the partition".to_owned());
        Ok(self.on_result(parts.next().ok_or_else(omitted)?.error_code))
    }

    fn on_result(&mut self, code: i16) -> i16 {
        self.route.on_coordinator_error(GROUP, code);
        code
    }
}
