//! Members of one consumer group, using the classic protocol. They join, sync, commit and fetch
//! offsets, leave, and occasionally exceed their session timeout.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use highwater_sim_runtime::{SimRng, chance, stream};
use highwater_testbed::ClientError;
use highwater_timeline::Actor;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    GroupId, HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest,
    SyncGroupRequest,
};
use kafka_protocol::protocol::StrBytes;
use rand_chacha::rand_core::RngCore;

use crate::client::is_retriable;
use crate::client::offsets::{commit_request, committed};
use crate::client::route::Router;
use crate::exec;
use crate::history::{Failure, Outcome, TopicPartition};
use crate::run::{Phase, Run};
use crate::workloads::groups::history::{GroupCommit, GroupRead};

/// The group's name.
pub(crate) const GROUP: &str = "team";

/// The session timeout, also used as the rebalance timeout.
const SESSION: Duration = Duration::from_millis(1_500);

pub(super) const ILLEGAL_GENERATION: i16 = 22;
pub(crate) const UNKNOWN_MEMBER_ID: i16 = 25;
pub(super) const REBALANCE_IN_PROGRESS: i16 = 27;
pub(super) const MEMBER_ID_REQUIRED: i16 = 79;

/// One member.
pub(crate) struct Member {
    run: Rc<Run>,
    route: Router,
    name: String,
    rng: SimRng,
    /// The member id that the coordinator assigned; empty while not a member.
    id: StrBytes,
}

/// A member's assignment in one generation.
struct Assignment {
    generation: i32,
    partitions: Vec<TopicPartition>,
}

impl Member {
    pub fn new(run: Rc<Run>, number: u16) -> Self {
        let name = format!("memb{number}");
        let rng = stream(run.plan.seed, &name);
        Self {
            route: Router::new(&run, &name),
            run,
            name,
            rng,
            id: StrBytes::default(),
        }
    }

    /// Participates in the group until the faults end.
    pub async fn run(mut self) {
        while self.is_working() {
            if let Err(error) = self.generation().await {
                self.run.log_error(&self.name, &error);
                self.pause(200).await;
            }
        }
    }

    fn is_working(&self) -> bool {
        self.run.phase.get() == Phase::Faults
    }

    async fn pause(&mut self, ms_max: u64) {
        exec::sleep(Duration::from_millis(self.rng.next_u64() % (ms_max + 1))).await;
    }

    /// Joins the group and works until the generation ends. A member may stop earlier, and then
    /// rejoins, leaves, or sleeps past its session timeout.
    async fn generation(&mut self) -> Result<(), ClientError> {
        let Some(joined) = self.join().await? else {
            self.pause(100).await;
            return Ok(());
        };
        let Some(share) = self.sync(&joined).await? else {
            self.pause(50).await;
            return Ok(());
        };
        for _ in 0..1 + self.rng.next_u64() % 12 {
            self.pause(300).await;
            if !self.is_working() || !self.is_current(&share).await? {
                return Ok(());
            }
            self.work(&share).await?;
        }
        if chance(&mut self.rng, 300) {
            return self.leave().await;
        }
        if chance(&mut self.rng, 300) {
            // The group rebalances without this member, whose next commit must be rejected.
            exec::sleep(SESSION * 2).await;
            self.work(&share).await?;
        }
        Ok(())
    }

    async fn join(&mut self) -> Result<Option<JoinGroupResponse>, ClientError> {
        let request = join_request(GROUP, &self.id, SESSION);
        let joined = self.route.call_group(GROUP, 5, &request).await?;
        let (code, generation) = (joined.error_code, joined.generation_id);
        self.run.log(
            &self.name,
            format!("joined generation {generation}, error {code}"),
        );
        match code {
            0 => {
                self.id = joined.member_id.clone();
                return Ok(Some(joined));
            }
            MEMBER_ID_REQUIRED => self.id = joined.member_id,
            code => self.on_error("JoinGroup", code),
        }
        Ok(None)
    }

    async fn sync(
        &mut self,
        joined: &JoinGroupResponse,
    ) -> Result<Option<Assignment>, ClientError> {
        let generation = joined.generation_id;
        let number = self
            .run
            .history
            .borrow_mut()
            .groups_mut()
            .group
            .next_number();
        let share = |at: usize, id: &StrBytes| {
            let places = self.run.plain_partitions().into_iter().enumerate();
            let own = places.filter(|(nth, _)| nth % joined.members.len() == at);
            let own: Vec<String> = own.map(|(_, place)| place.to_string()).collect();
            SyncGroupRequestAssignment::default()
                .with_member_id(id.clone())
                .with_assignment(format!("{generation}|{number}|{id}|{}", own.join(",")).into())
        };
        let members = joined.members.iter().enumerate();
        let request = SyncGroupRequest::default()
            .with_group_id(GroupId(StrBytes::from_static_str(GROUP)))
            .with_generation_id(generation)
            .with_member_id(self.id.clone())
            .with_assignments(members.map(|(at, one)| share(at, &one.member_id)).collect());
        let synced = self.route.call_group(GROUP, 3, &request).await?;
        let code = synced.error_code;
        let text = String::from_utf8_lossy(&synced.assignment).into_owned();
        self.run.log(
            &self.name,
            format!("SyncGroup in generation {generation}, error {code}"),
        );
        if code != 0 {
            self.on_error("SyncGroup", code);
            return Ok(None);
        }
        let parts: Vec<&str> = text.split('|').collect();
        let fits =
            parts.len() == 4 && parts[0] == generation.to_string() && parts[2] == self.id.as_str();
        if !fits {
            self.run.fail(
                Failure::safety(
                    "group assignment: a member gets its own assignment for its generation",
                    format!("{} in generation {generation}: {text:?}", self.id),
                )
                .about(Actor::Group(GROUP.to_owned())),
            );
            return Ok(None);
        }
        let leader = parts[1].parse().unwrap_or(u64::MAX);
        let reported = self
            .run
            .history
            .borrow_mut()
            .groups_mut()
            .group
            .synced(generation, leader);
        if let Err(other) = reported {
            self.run.fail(
                Failure::safety(
                    "group assignment: each generation has exactly one assignment",
                    format!("generation {generation}: assignments {other} and {leader}"),
                )
                .about(Actor::Group(GROUP.to_owned())),
            );
        }
        let places = self.run.plain_partitions().into_iter();
        let is_own =
            |place: &TopicPartition| parts[3].split(',').any(|own| own == place.to_string());
        Ok(Some(Assignment {
            generation,
            partitions: places.filter(is_own).collect(),
        }))
    }

    async fn is_current(&mut self, share: &Assignment) -> Result<bool, ClientError> {
        let request = HeartbeatRequest::default()
            .with_group_id(GroupId(StrBytes::from_static_str(GROUP)))
            .with_generation_id(share.generation)
            .with_member_id(self.id.clone());
        let code = self.route.call_group(GROUP, 3, &request).await?.error_code;
        if code != 0 {
            self.on_error("Heartbeat", code);
        }
        Ok(code == 0)
    }

    /// Commits or fetches the offset of one assigned partition.
    async fn work(&mut self, share: &Assignment) -> Result<(), ClientError> {
        if share.partitions.is_empty() {
            return Ok(());
        }
        let place =
            share.partitions[(self.rng.next_u64() % share.partitions.len() as u64) as usize];
        if chance(&mut self.rng, 400) {
            fetch_offset(&self.run, &mut self.route, place).await?;
            return Ok(());
        }
        let (offset, at, newest) = {
            let mut history = self.run.history.borrow_mut();
            let offset = history.groups_mut().group.next_number() as i64;
            let commits = history.groups_mut().group.commits.entry(place).or_default();
            commits.push(GroupCommit {
                offset,
                sent: exec::now(),
                outcome: Outcome::Unknown,
                rejected: false,
            });
            let at = commits.len() - 1;
            (offset, at, history.groups().group.newest())
        };
        let request = commit_request(GROUP, place, offset)
            .with_generation_id_or_member_epoch(share.generation)
            .with_member_id(self.id.clone());
        let response = self.route.call_group(GROUP, 7, &request).await?;
        let part = response
            .topics
            .first()
            .and_then(|topic| topic.partitions.first());
        let left_out =
            || ClientError::Malformed("OffsetCommit response omits the partition".to_owned());
        let code = part.ok_or_else(left_out)?.error_code;
        let what = format!(
            "{place}: commit of offset {offset} in generation {}, error {code}",
            share.generation
        );
        self.run.log(&self.name, what.clone());
        {
            let mut history = self.run.history.borrow_mut();
            let commits = history
                .groups_mut()
                .group
                .commits
                .get_mut(&place)
                .expect("inserted above");
            match code {
                0 => commits[at].outcome = Outcome::Acked(exec::now()),
                ILLEGAL_GENERATION | UNKNOWN_MEMBER_ID | REBALANCE_IN_PROGRESS => {
                    commits[at].rejected = true;
                    self.run.marks.add("workload.group-commit-fenced");
                }
                _ => {}
            }
        }
        if code != 0 {
            self.on_error("OffsetCommit", code);
        } else if newest > share.generation {
            self.run.fail(
                Failure::safety(
                    "generation fencing: a commit from a stale generation is rejected",
                    format!("{what}, generation {newest} already existed"),
                )
                .about(Actor::Group(GROUP.to_owned())),
            );
        }
        Ok(())
    }

    async fn leave(&mut self) -> Result<(), ClientError> {
        let member = MemberIdentity::default().with_member_id(self.id.clone());
        let request = LeaveGroupRequest::default()
            .with_group_id(GroupId(StrBytes::from_static_str(GROUP)))
            .with_members(vec![member]);
        self.id = StrBytes::default();
        let code = self.route.call_group(GROUP, 3, &request).await?.error_code;
        self.run.log(&self.name, format!("left, error {code}"));
        self.pause(1_000).await;
        Ok(())
    }

    fn on_error(&mut self, what: &str, code: i16) {
        self.route.on_coordinator_error(GROUP, code);
        match code {
            UNKNOWN_MEMBER_ID => self.id = StrBytes::default(),
            ILLEGAL_GENERATION | REBALANCE_IN_PROGRESS => {}
            code if is_retriable(code) => {}
            code => self.run.fail(
                Failure::safety(
                    "error codes: group requests return only expected errors",
                    format!("{}, {what}: error {code}", self.name),
                )
                .about(Actor::Group(GROUP.to_owned())),
            ),
        }
    }
}

/// Builds a JoinGroup request with `timeout` as both the session and the rebalance timeout.
pub(crate) fn join_request(
    group: &'static str,
    id: &StrBytes,
    timeout: Duration,
) -> JoinGroupRequest {
    let protocol = JoinGroupRequestProtocol::default()
        .with_name(StrBytes::from_static_str("own"))
        .with_metadata(Bytes::from_static(b"\x00\x01"));
    JoinGroupRequest::default()
        .with_group_id(GroupId(StrBytes::from_static_str(group)))
        .with_session_timeout_ms(timeout.as_millis() as i32)
        .with_rebalance_timeout_ms(timeout.as_millis() as i32)
        .with_member_id(id.clone())
        .with_protocol_type(StrBytes::from_static_str("consumer"))
        .with_protocols(vec![protocol])
}

/// Fetches the group's committed offset for `place` and records it in the history. Returns `None`
/// if the response has an error code.
///
/// # Errors
/// See [`ClientError`].
pub(crate) async fn fetch_offset(
    run: &Run,
    route: &mut Router,
    place: TopicPartition,
) -> Result<Option<i64>, ClientError> {
    let began = exec::now();
    let Some(offset) = committed(route, GROUP, place).await? else {
        return Ok(None);
    };
    if !crate::client::deposed::is_offset_current(run, route, GROUP) {
        // A deposed coordinator may return a stale offset.
        return Ok(Some(offset));
    }
    let read = GroupRead {
        offset,
        began,
        ended: exec::now(),
    };
    run.log("group", format!("committed offset of {place} is {offset}"));
    let mut history = run.history.borrow_mut();
    history
        .groups_mut()
        .group
        .reads
        .entry(place)
        .or_default()
        .push(read);
    Ok(Some(offset))
}
