//! Two static group members (KIP-345), which restart and leave their old incarnations running.
//!
//! Once the group is stable, nothing may rebalance it: neither the restart of a member, nor that of
//! the coordinator, nor a failover. The newest incarnation of each member keeps the assignment, and
//! the one before it is fenced.

mod incarnation;

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use highwater_sim_runtime::{SimRng, chance, stream};
use highwater_testbed::ClientError;
use highwater_timeline::Actor;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{ApiKey, JoinGroupResponse};
use kafka_protocol::protocol::StrBytes;
use rand_chacha::rand_core::RngCore;

use self::incarnation::{Incarnation, PendingJoin};
use super::group::{ILLEGAL_GENERATION, REBALANCE_IN_PROGRESS, UNKNOWN_MEMBER_ID};
use crate::client::is_retriable;
use crate::exec;
use crate::exemption::Exemption;
use crate::history::Failure;
use crate::run::{Phase, Run};

const GROUP: &str = "static";
const INSTANCES: [&str; 2] = ["static0", "static1"];

const FENCED_INSTANCE_ID: i16 = 82;

const KEEPS_PLACE: &str =
    "static membership: the newest incarnation keeps its assignment without a rebalance";
const IS_FENCED: &str = "static membership: a replaced incarnation gets FENCED_INSTANCE_ID";

struct Member {
    current: Incarnation,
    /// The incarnation that `current` has replaced or, while `current` has no id, will replace.
    old: Option<Incarnation>,
}

struct StaticGroup {
    run: Rc<Run>,
    rng: SimRng,
    members: [Member; 2],
    /// The generation in which both members got their assignments.
    stable: Option<i32>,
    /// A JoinGroup request may still arrive, and replace a member or start a rebalance.
    has_late_join: bool,
}

/// Runs both members until the faults end.
pub(crate) async fn run(run: Rc<Run>) {
    let member = |instance| Member {
        current: Incarnation::new(&run, instance),
        old: None,
    };
    let mut group = StaticGroup {
        run: Rc::clone(&run),
        rng: stream(run.plan.seed, GROUP),
        members: INSTANCES.map(member),
        stable: None,
        has_late_join: run.plan.duplicates_requests(ApiKey::JoinGroup),
    };
    while run.phase.get() == Phase::Faults {
        let result = match group.stable {
            None => group.rebalance().await,
            Some(generation) => group.step(generation).await,
        };
        if let Err(error) = result {
            run.log_error(GROUP, &error);
        }
        exec::sleep(Duration::from_millis(20 + group.rng.next_u64() % 300)).await;
    }
}

/// The assignment of `instance` in `generation`.
fn assignment(instance: &str, generation: i32) -> Bytes {
    format!("{instance} in generation {generation}").into()
}

impl StaticGroup {
    /// Makes one attempt to bring both members into a stable generation.
    async fn rebalance(&mut self) -> Result<(), ClientError> {
        if self.members[0].current.id.is_empty() {
            self.join(0).await?;
        }
        // The first member's request completes the rebalance that the second one starts.
        let pending = self.members[1].current.send_join().await?;
        exec::sleep(Duration::from_millis(10)).await;
        let first = self.join(0).await;
        let second = self.receive_join(1, pending).await;
        let joined = [first?, second?];
        for (nth, response) in joined.iter().enumerate() {
            self.on_rebalance_result(nth, "JoinGroup", response.error_code);
        }
        let generation = joined[0].generation_id;
        let is_joined =
            |one: &JoinGroupResponse| one.error_code == 0 && one.generation_id == generation;
        let leader = joined.iter().position(|one| one.members.len() == 2);
        let Some(leader) = leader.filter(|_| joined.iter().all(is_joined)) else {
            return Ok(());
        };
        let shares = self.members.iter().map(|Member { current, .. }| {
            SyncGroupRequestAssignment::default()
                .with_member_id(current.id.clone())
                .with_assignment(assignment(current.instance, generation))
        });
        for (nth, shares) in [(leader, shares.collect()), (1 - leader, Vec::new())] {
            let (code, _) = self.members[nth].current.sync(generation, shares).await?;
            self.on_rebalance_result(nth, "SyncGroup", code);
            if code != 0 {
                return Ok(());
            }
        }
        self.stable = Some(generation);
        Ok(())
    }

    fn on_rebalance_result(&mut self, nth: usize, api: &str, code: i16) {
        match code {
            UNKNOWN_MEMBER_ID | FENCED_INSTANCE_ID => {
                self.members[nth].current.id = StrBytes::default()
            }
            0 | ILLEGAL_GENERATION | REBALANCE_IN_PROGRESS => {}
            code if is_retriable(code) => {}
            code => self.run.fail(
                Failure::safety(
                    "error codes: group requests return only expected errors",
                    format!("{}, {api}: error {code}", INSTANCES[nth]),
                )
                .about(Actor::Group(GROUP.to_owned())),
            ),
        }
    }

    async fn join(&mut self, nth: usize) -> Result<JoinGroupResponse, ClientError> {
        let pending = self.members[nth].current.send_join().await?;
        self.receive_join(nth, pending).await
    }

    async fn receive_join(
        &mut self,
        nth: usize,
        pending: PendingJoin,
    ) -> Result<JoinGroupResponse, ClientError> {
        let joined = self.members[nth].current.receive_join(pending).await;
        joined.inspect_err(|_| self.has_late_join = true)
    }

    /// Lets one member of the stable group act.
    async fn step(&mut self, generation: i32) -> Result<(), ClientError> {
        let nth = self.rng.next_u64() as usize % 2;
        let member = &mut self.members[nth];
        if !member.current.id.is_empty() && chance(&mut self.rng, 150) {
            let new = Incarnation::new(&self.run, INSTANCES[nth]);
            member.old = Some(std::mem::replace(&mut member.current, new));
        }
        if member.current.id.is_empty() {
            return self.rejoin(nth, generation).await;
        }
        match self.rng.next_u64() % 4 {
            0 => self.check_assignment(nth, generation).await?,
            1 => self.check_fenced(nth, generation).await?,
            2 => {
                let code = member.current.commit(generation).await?;
                self.expect_success(nth, "OffsetCommit", code);
            }
            _ => {
                let code = member.current.heartbeat(generation).await?;
                self.expect_success(nth, "Heartbeat", code);
            }
        }
        Ok(())
    }

    /// Joins as the new incarnation of the member `nth`.
    async fn rejoin(&mut self, nth: usize, generation: i32) -> Result<(), ClientError> {
        let joined = self.join(nth).await?;
        if !self.expect_success(nth, "JoinGroup", joined.error_code) {
            return Ok(());
        }
        if joined.generation_id != generation {
            self.on_place_lost(nth, format!("joined generation {}", joined.generation_id));
            return Ok(());
        }
        self.run.marks.add("workload.static-member-restarted");
        self.check_assignment(nth, generation).await
    }

    async fn check_assignment(&mut self, nth: usize, generation: i32) -> Result<(), ClientError> {
        let (code, got) = self.members[nth]
            .current
            .sync(generation, Vec::new())
            .await?;
        // A loading coordinator also returns REBALANCE_IN_PROGRESS. A heartbeat tells them apart.
        if code != REBALANCE_IN_PROGRESS
            && self.expect_success(nth, "SyncGroup", code)
            && got != assignment(INSTANCES[nth], generation)
        {
            let got = String::from_utf8_lossy(&got);
            self.on_place_lost(nth, format!("got the assignment \"{got}\""));
        }
        Ok(())
    }

    /// Checks the error `code` that the newest incarnation got. Returns whether there is none.
    fn expect_success(&mut self, nth: usize, api: &str, code: i16) -> bool {
        if code != 0 && !is_retriable(code) {
            self.on_place_lost(nth, format!("got error {code} for {api}"));
        }
        code == 0
    }

    fn on_place_lost(&mut self, nth: usize, what: String) {
        if is_deposed(&self.run, &self.members[nth].current) {
            return;
        }
        let generation = self.stable.take().expect("the group was stable");
        let what = format!(
            "{}, a member of generation {generation}, {what}",
            INSTANCES[nth]
        );
        self.run.log(GROUP, what.clone());
        if !(self.run.exemptions).excuses(Exemption::LateGroupRequest, self.has_late_join) {
            self.run
                .fail(Failure::safety(KEEPS_PLACE, what).about(Actor::Group(GROUP.to_owned())));
        }
    }

    /// Commits and sends a heartbeat as the replaced incarnation of the member `nth`.
    async fn check_fenced(&mut self, nth: usize, generation: i32) -> Result<(), ClientError> {
        let (run, instance) = (&self.run, INSTANCES[nth]);
        let Some(old) = &mut self.members[nth].old else {
            return Ok(());
        };
        // A loading coordinator accepts any heartbeat. The commit before it shows that loading has
        // finished, and a coordinator does not start to load at that very moment twice.
        for is_first in [true, false] {
            let mut result = ("OffsetCommit", old.commit(generation).await?);
            if result.1 == FENCED_INSTANCE_ID {
                result = ("Heartbeat", old.heartbeat(generation).await?);
            }
            let (api, code) = result;
            let may_be_loading = is_first && result == ("Heartbeat", 0);
            if (run.exemptions).excuses(Exemption::CoordinatorLoading, may_be_loading) {
                continue;
            }
            let is_committed = result == ("OffsetCommit", 0);
            if code == FENCED_INSTANCE_ID {
                run.marks.add("workload.static-member-fenced");
            } else if is_committed || !is_retriable(code) && !is_deposed(run, old) {
                let what = format!("{api} of the replaced incarnation of {instance}: error {code}");
                run.fail(Failure::safety(IS_FENCED, what).about(Actor::Group(GROUP.to_owned())));
            }
            break;
        }
        Ok(())
    }
}

/// Whether the coordinator of `member` has been replaced, and may respond from stale state.
fn is_deposed(run: &Run, member: &Incarnation) -> bool {
    crate::client::deposed::excuses_coordinator(run, &member.route, GROUP)
}
