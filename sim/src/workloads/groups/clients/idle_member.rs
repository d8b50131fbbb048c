//! An idle group member, which only sends heartbeats and must keep its place.
//!
//! It is alone in its group, so no other member causes a rebalance. The check needs no run
//! without faults: it applies as long as the same coordinator gets each heartbeat in time.

use std::rc::Rc;
use std::time::Duration;

use highwater_testbed::ClientError;
use highwater_timeline::Actor;
use kafka_protocol::messages::{ApiKey, HeartbeatRequest, JoinGroupRequest, SyncGroupRequest};
use kafka_protocol::protocol::StrBytes;

use super::group::{
    ILLEGAL_GENERATION, MEMBER_ID_REQUIRED, REBALANCE_IN_PROGRESS, UNKNOWN_MEMBER_ID, join_request,
};
use crate::client::route::{Coordinator, Router};
use crate::client::{is_retriable, wire};
use crate::cluster::OFFSETS_TOPIC;
use crate::exec;
use crate::exemption::Exemption;
use crate::history::Failure;
use crate::run::{Phase, Run};

/// The name of the client and of its group.
const NAME: &str = "idle";

const SESSION: Duration = Duration::from_millis(600);
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(200);

/// The longest time from one heartbeat's request to the next one's response in which the session
/// cannot expire, even on a drifting clock.
const GAP_MAX: Duration = Duration::from_millis(580);

struct IdleMember {
    run: Rc<Run>,
    route: Router,
    /// Empty while not a member.
    id: StrBytes,
    /// A JoinGroup request may still arrive, and start a rebalance.
    has_late_join: bool,
}

/// Stays in the group until the faults end.
pub(crate) async fn run(run: Rc<Run>) {
    let mut member = IdleMember {
        route: Router::new(&run, NAME),
        has_late_join: run.plan.duplicates_requests(ApiKey::JoinGroup),
        run,
        id: StrBytes::default(),
    };
    while member.run.phase.get() == Phase::Faults {
        if let Err(error) = member.generation().await {
            member.run.log_error(NAME, &error);
        }
        exec::sleep(Duration::from_millis(100)).await;
    }
}

impl IdleMember {
    /// Joins, and sends heartbeats until the coordinator may have missed one.
    async fn generation(&mut self) -> Result<(), ClientError> {
        let epochs = self.coordinator_epochs();
        let Some(generation) = self.join().await? else {
            return Ok(());
        };
        let joined = exec::now();
        if !self.sync(generation).await? {
            return Ok(());
        }
        let (mut renewed, mut is_counted) = (joined, false);
        while self.run.phase.get() == Phase::Faults {
            exec::sleep(HEARTBEAT_INTERVAL).await;
            let sent = exec::now();
            let code = self.heartbeat(generation).await?;
            let is_healthy = exec::now() - renewed < GAP_MAX && self.coordinator_epochs() == epochs;
            if [UNKNOWN_MEMBER_ID, ILLEGAL_GENERATION, REBALANCE_IN_PROGRESS].contains(&code) {
                (self.run).log(NAME, format!("heartbeat rejected, error {code}"));
                self.on_place_lost(code, is_healthy, joined);
            }
            // A loading coordinator accepts any heartbeat, so after a gap only a new generation
            // proves that this client is still a member.
            if !self.is_success("Heartbeat", code) || !is_healthy {
                break;
            }
            renewed = sent;
            if !is_counted && renewed > joined + 3 * SESSION {
                self.run.marks.add("workload.idle-member-kept");
                is_counted = true;
            }
        }
        Ok(())
    }

    /// Returns the new generation, if this client is its only member.
    async fn join(&mut self) -> Result<Option<i32>, ClientError> {
        let request = join_request(NAME, &self.id, SESSION);
        let version = self.route.version::<JoinGroupRequest>(5);
        let broker = self.route.coordinator(Coordinator::Group(NAME)).await?;
        let sent = self.route.send(broker, version, &request).await?;
        let joined = self
            .route
            .receive::<JoinGroupRequest>(broker, version, sent);
        let joined = joined.await.inspect_err(|_| self.has_late_join = true)?;
        let (code, generation) = (joined.error_code, joined.generation_id);
        let what = format!("joined generation {generation}, error {code}");
        self.run.log(NAME, what);
        if [0, MEMBER_ID_REQUIRED].contains(&code) {
            self.id = joined.member_id;
        }
        let is_alone = self.is_success("JoinGroup", code) && joined.members.len() == 1;
        Ok(is_alone.then_some(generation))
    }

    async fn sync(&mut self, generation: i32) -> Result<bool, ClientError> {
        let request = SyncGroupRequest::default()
            .with_group_id(wire::group(NAME))
            .with_generation_id(generation)
            .with_member_id(self.id.clone());
        let version = self.route.version::<SyncGroupRequest>(3);
        let synced = self.route.call_coordinator(NAME, version, &request).await?;
        Ok(self.is_success("SyncGroup", synced.error_code))
    }

    async fn heartbeat(&mut self, generation: i32) -> Result<i16, ClientError> {
        let request = HeartbeatRequest::default()
            .with_group_id(wire::group(NAME))
            .with_generation_id(generation)
            .with_member_id(self.id.clone());
        let version = self.route.version::<HeartbeatRequest>(3);
        let response = self.route.call_coordinator(NAME, version, &request).await?;
        Ok(response.error_code)
    }

    /// Judges the error `code` of a heartbeat in the generation that began at `joined`.
    fn on_place_lost(&self, code: i16, is_healthy: bool, joined: Duration) {
        let exemptions = &self.run.exemptions;
        let may_have_rejoined = self.has_late_join && code != UNKNOWN_MEMBER_ID;
        if exemptions.excuses(Exemption::HeartbeatGap, !is_healthy)
            || exemptions.excuses(Exemption::LateGroupRequest, may_have_rejoined)
        {
            return;
        }
        let what = format!(
            "the only member of group {NAME} joined at {joined:.3?} and sent every heartbeat within \
             its session timeout of {SESSION:?}, but got error {code}"
        );
        let property = "group stability: a healthy, idle member keeps its place";
        self.run.fail(
            Failure::safety(property, what)
                .about(Actor::Group(NAME.to_owned()))
                .since(joined),
        );
    }

    /// Handles the error `code` of a response, and returns whether there is none.
    fn is_success(&mut self, api: &str, code: i16) -> bool {
        self.route.on_coordinator_error(NAME, code);
        match code {
            UNKNOWN_MEMBER_ID => self.id = StrBytes::default(),
            0 | ILLEGAL_GENERATION | REBALANCE_IN_PROGRESS | MEMBER_ID_REQUIRED => {}
            code if is_retriable(code) => {}
            code => self.run.fail(
                Failure::safety(
                    "error codes: group requests return only expected errors",
                    format!("{NAME}, {api}: error {code}"),
                )
                .about(Actor::Group(NAME.to_owned())),
            ),
        }
        code == 0
    }

    /// The leader epochs of `__consumer_offsets`, which change when a coordinator moves.
    fn coordinator_epochs(&self) -> Option<Vec<u32>> {
        let state = self.run.cluster.latest_metadata()?;
        let partitions = state.topic(OFFSETS_TOPIC)?.partitions.iter();
        Some(partitions.map(|state| state.leader_epoch.0).collect())
    }
}
