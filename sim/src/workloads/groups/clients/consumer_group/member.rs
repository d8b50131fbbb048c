//! What the members of both protocols share: restarts, the lease, and the partitions that they own.
//!
//! A member's lease is the time until which the coordinator cannot have removed it. It is counted
//! from when a successful request was sent. Like a real consumer, a member does not stop when its
//! lease ends: it only ceases to count as an owner, and its commits must not disturb a successor.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use highwater_sim_runtime::{SimRng, chance, stream};
use highwater_testbed::ClientError;
use highwater_timeline::Actor;
use kafka_protocol::messages::ApiKey;
use kafka_protocol::protocol::{Request, StrBytes};
use rand_chacha::rand_core::RngCore;

use super::subscription::{NAMED_COUNT, SUBSCRIPTIONS, Subscription};
use super::{Group, Joined, classic, heartbeat};
use crate::client::route::{Coordinator, Router};
use crate::client::{is_retriable, wire};
use crate::cluster::OFFSETS_TOPIC;
use crate::exec;
use crate::exemption::Exemption;
use crate::history::Failure;
use crate::run::{Phase, Run};
use crate::workloads::groups::history::PartitionId;
use crate::workloads::groups::plan::{CONSUMER_GROUP, GroupProtocol, MemberPlan};

/// The maximum time between the end of a process and the start of the next.
const DOWNTIME_MAX: Duration = Duration::from_millis(2_500);

/// The name of the member `number` in the trace, which is also its instance id.
pub(super) fn name(number: usize) -> String {
    format!("worker{number}")
}

/// How a process ends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    Leave,
    Crash,
}

/// A partition that a member holds or has held.
#[derive(Clone, Copy)]
pub(super) struct Holding {
    pub partition: PartitionId,
    /// The index of the ownership in the history.
    pub index: usize,
    /// The member's epoch or generation.
    pub epoch: i32,
}

/// One application, whose processes are members one after the other.
pub(super) struct Member {
    pub group: Rc<Group>,
    pub run: Rc<Run>,
    pub plan: MemberPlan,
    pub number: usize,
    pub route: Router,
    pub rng: SimRng,
    /// Whether the current process uses the classic protocol.
    pub is_classic: bool,
    pub subscription: &'static Subscription,
    /// The member id; empty until the coordinator assigns one.
    pub id: StrBytes,
    /// The member epoch or the generation; 0 while not a member.
    pub epoch: i32,
    /// The index in the history of each partition's ownership.
    pub owned: BTreeMap<PartitionId, usize>,
    /// The partition that was revoked last, for a commit with an old epoch.
    pub revoked: Option<Holding>,
    lease_end: Duration,
    /// When the last request to the coordinator was sent.
    pub sent: Duration,
    /// Whether it was sent to a broker that had not been deposed. Any successor then starts the
    /// member's session after `sent`.
    pub is_coordinator_current: bool,
    /// See [`crate::workloads::groups::history::Ownership::has_late_request`].
    has_late_request: bool,
    /// A static member's request to join timed out. If it arrives late, it may replace a later
    /// process.
    has_late_join: bool,
    /// When the process next leaves, crashes or stalls.
    interrupted_at: Duration,
}

impl Member {
    pub fn new(group: &Rc<Group>, number: usize) -> Self {
        let run = Rc::clone(&group.run);
        Self {
            group: Rc::clone(group),
            plan: group.plan.members[number],
            number,
            route: Router::new(&run, &name(number)),
            rng: stream(run.plan.seed, &name(number)),
            run,
            is_classic: false,
            subscription: &SUBSCRIPTIONS[0],
            id: StrBytes::default(),
            epoch: 0,
            owned: BTreeMap::new(),
            revoked: None,
            lease_end: Duration::ZERO,
            sent: Duration::ZERO,
            is_coordinator_current: false,
            has_late_request: false,
            has_late_join: false,
            interrupted_at: Duration::MAX,
        }
    }

    /// Runs one process after the other, until the group has converged after the faults.
    pub async fn run(mut self) {
        let duplicates = |api| self.run.plan.duplicates_requests(api);
        let has_duplicates =
            duplicates(ApiKey::JoinGroup) || duplicates(ApiKey::ConsumerGroupHeartbeat);
        for process in 0.. {
            self.is_classic = match self.plan.protocol {
                GroupProtocol::Either => chance(&mut self.rng, 500),
                protocol => protocol == GroupProtocol::Classic,
            };
            self.id = StrBytes::default();
            self.has_late_request = has_duplicates || self.has_late_join;
            self.draw_subscription();
            self.draw_interruption();
            if self.is_classic {
                Box::pin(classic::run(&mut self)).await
            } else {
                Box::pin(heartbeat::run(&mut self, process)).await
            }
            if self.is_done() {
                return;
            }
            let downtime = self.draw_time(DOWNTIME_MAX);
            exec::sleep(downtime).await;
        }
    }

    pub fn has_faults(&self) -> bool {
        self.run.phase.get() == Phase::Faults
    }

    fn is_done(&self) -> bool {
        self.group.is_done.get() || self.run.phase.get() == Phase::Done
    }

    pub fn below(&mut self, end: usize) -> usize {
        (self.rng.next_u64() % end as u64) as usize
    }

    pub fn draw_time(&mut self, max: Duration) -> Duration {
        Duration::from_millis(self.below(max.as_millis() as usize + 1) as u64)
    }

    /// How long the next revocation takes.
    pub fn draw_revocation_time(&mut self) -> Duration {
        if self.has_faults() {
            self.draw_time(self.plan.revocation_max)
        } else {
            Duration::ZERO
        }
    }

    fn draw_interruption(&mut self) {
        if let Some(max) = self.plan.lifetime_max {
            self.interrupted_at = exec::now() + self.draw_time(max);
        }
    }

    fn draw_subscription(&mut self) {
        let count = match self.plan.uses_regex && !self.is_classic {
            true => SUBSCRIPTIONS.len(),
            false if self.plan.resubscribes => NAMED_COUNT,
            false => 1,
        };
        self.subscription = &SUBSCRIPTIONS[self.below(count)];
    }

    /// Sometimes changes the subscription, and returns whether it did.
    pub fn maybe_resubscribe(&mut self) -> bool {
        let changes = self.plan.resubscribes && self.has_faults() && chance(&mut self.rng, 60);
        if changes {
            self.draw_subscription();
        }
        changes
    }

    /// Returns how the process ends, if it ends now; it has then given up its partitions. Instead it
    /// may stall beyond its session timeout, and then commit an offset.
    pub async fn interruption(&mut self) -> Option<Ending> {
        let is_due = self.has_faults() && exec::now() >= self.interrupted_at;
        let (ending, what) = match is_due.then(|| self.below(4)) {
            _ if self.is_done() => (Ending::Crash, "stops"),
            None => return None,
            Some(0) => {
                self.route.log("stalls".to_owned());
                let timeout = self.group.plan.timeout;
                let longer = self.draw_time(timeout);
                exec::sleep(timeout + longer).await;
                self.use_offsets().await;
                self.draw_interruption();
                return None;
            }
            Some(1) => (Ending::Crash, "crashes"),
            Some(_) => (Ending::Leave, "leaves"),
        };
        self.route.log(what.to_owned());
        self.lose_membership();
        Some(ending)
    }

    pub fn instance_id(&self) -> Option<StrBytes> {
        let id = || wire::text(&name(self.number));
        self.plan.is_static.then(id)
    }

    /// Sends a request that may change the membership. Returns `None` if there is no response.
    pub async fn call<R: Request>(&mut self, version: i16, request: &R) -> Option<R::Response> {
        let broker = self.prepare_call().await?;
        let response = self.route.call(broker, version, request).await;
        response.map_err(|error| self.on_failure(&error)).ok()
    }

    async fn prepare_call(&mut self) -> Option<u8> {
        let found = self.route.coordinator(Coordinator::Group(CONSUMER_GROUP));
        let found = found.await;
        let cluster = &self.run.cluster;
        self.sent = exec::now();
        self.is_coordinator_current = cluster.is_single_node()
            || cluster.coordinator(OFFSETS_TOPIC, CONSUMER_GROUP) == found.clone().ok();
        found.map_err(|error| self.on_failure(&error)).ok()
    }

    fn on_failure(&mut self, error: &ClientError) {
        self.run.log_error(&name(self.number), error);
        // A request does not outlive the process that it was sent to, nor a connection reset.
        let is_up = |broker| self.run.cluster.node(broker).broker().is_some();
        let unanswered = self.route.unanswered_since(self.sent);
        if *error == ClientError::TimedOut && unanswered.is_some_and(is_up) {
            self.has_late_request = true;
            self.has_late_join |= self.plan.is_static && self.epoch == 0;
        }
    }

    /// Handles an error `code` that does not concern the membership, and so must be retriable.
    pub fn expect_retriable(&mut self, api: &str, code: i16) {
        self.route.on_coordinator_error(CONSUMER_GROUP, code);
        if !is_retriable(code) {
            self.run.fail(
                Failure::safety(
                    "error codes: group requests return only expected errors",
                    format!("{}, {api}: error {code}", name(self.number)),
                )
                .about(Actor::Group(CONSUMER_GROUP.to_owned())),
            );
        }
    }

    /// Reports a violation by this member's last response, unless a late request explains it.
    pub fn fail(&self, property: &str, what: String) {
        if !(self.run.exemptions).excuses(Exemption::LateGroupRequest, self.has_late_request) {
            let what = format!("{} {what}", name(self.number));
            self.run.fail(
                Failure::safety(property, what).about(Actor::Group(CONSUMER_GROUP.to_owned())),
            );
        }
    }

    /// Whether the last response must reflect the group's latest state. If not, counts the exemption.
    pub fn is_response_current(&self) -> bool {
        !(self.run.exemptions).excuses(Exemption::WithinLease, !self.is_coordinator_current)
    }

    pub fn has_lease(&self) -> bool {
        exec::now() < self.lease_end
    }

    /// Judges the error `code`, with which the coordinator has denied that this is a member.
    pub fn check_removal(&self, api: &str, code: i16) {
        if self.has_lease() && self.is_response_current() {
            let (epoch, end) = (self.epoch, self.lease_end);
            self.fail(
                "group membership: a member is removed only after its session or rebalance timeout",
                format!("in epoch {epoch} got error {code} for {api}, but was due at {end:?}"),
            );
        }
    }

    /// Takes the partitions of `assignment` that the member does not own yet.
    pub fn acquire(&mut self, assignment: &BTreeSet<PartitionId>) {
        for partition in assignment {
            if !self.owned.contains_key(partition) {
                let (label, epoch) = (self.group.label(*partition), self.epoch);
                self.route.log(format!("owns {label} in epoch {epoch}"));
                let mut history = self.run.history.borrow_mut();
                let all = &mut history.groups_mut().ownerships;
                let index = all.begin(*partition, self.number, self.sent, exec::now());
                self.owned.insert(*partition, index);
            }
        }
        let joined = Joined {
            id: self.id.to_string(),
            is_classic: self.is_classic,
            subscription: self.subscription,
        };
        self.group.joined.borrow_mut().insert(self.number, joined);
    }

    /// Extends the lease after a response which shows that neither the session timeout nor the
    /// rebalance timeout began before the request was sent.
    pub fn renew_lease(&mut self) {
        if self.is_response_current() {
            // The coordinator counts whole milliseconds, on a clock that may be fast.
            let timeout = self.group.plan.timeout;
            let clocks = self.run.plan.clocks.iter();
            let drift = clocks.map(|clock| clock.seen(timeout).saturating_sub(timeout));
            let margin = drift.max().unwrap_or_default() + Duration::from_millis(3);
            self.lease_end = self.sent + timeout.saturating_sub(margin);
        }
    }

    /// Records that the member owns its partitions until the lease ends, and checks that no other
    /// member does.
    pub fn check_ownership(&self) {
        for (partition, index) in &self.owned {
            let (own, others) = {
                let mut history = self.run.history.borrow_mut();
                let all = &mut history.groups_mut().ownerships;
                let own = all.get_mut(*partition, *index);
                (own.end, own.has_late_request) = (self.lease_end, self.has_late_request);
                (*own, all.overlapping(*partition, *index))
            };
            for other in others {
                let [first, second] = if own.start < other.start {
                    [own, other]
                } else {
                    [other, own]
                };
                let exemptions = &self.run.exemptions;
                if exemptions.excuses(Exemption::LateGroupRequest, first.has_late_request) {
                    continue;
                }
                let what = format!(
                    "partition {} was assigned to {} at {:.3?}, while {} had owned it since {:.3?} and \
                     had neither revoked it nor timed out",
                    self.group.label(*partition),
                    name(second.member),
                    second.start,
                    name(first.member),
                    first.start,
                );
                let property = "exclusive ownership: no partition has two owners";
                return self.run.fail(
                    Failure::safety(property, what).about(Actor::Group(CONSUMER_GROUP.to_owned())),
                );
            }
        }
    }

    /// Gives up all partitions except those in `kept`.
    pub fn revoke_all_but(&mut self, kept: &BTreeSet<PartitionId>) {
        for (partition, index) in self.owned.extract_if(.., |it, _| !kept.contains(it)) {
            let (label, epoch) = (self.group.label(partition), self.epoch);
            self.route.log(format!("gives up {label} in epoch {epoch}"));
            let mut history = self.run.history.borrow_mut();
            let all = &mut history.groups_mut().ownerships;
            let own = all.get_mut(partition, index);
            own.end = own.end.min(exec::now());
            self.revoked = Some(Holding {
                partition,
                index,
                epoch,
            });
        }
    }

    /// Gives up all partitions and the epoch.
    pub fn lose_membership(&mut self) {
        self.revoke_all_but(&BTreeSet::new());
        (self.epoch, self.revoked, self.lease_end) = (0, None, Duration::ZERO);
        self.group.joined.borrow_mut().remove(&self.number);
    }
}
