//! What the members of both protocols share: restarts, the lease, and the partitions that they own.
//!
//! A member's lease is the time until which the coordinator cannot have removed it. It is counted
//! from when a successful request was sent. Like a real consumer, a member does not stop when its
//! lease ends: it only ceases to count as an owner, and its commits must not disturb a successor.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use highwater_sim_runtime::{SimRng, chance, stream};
use highwater_timeline::Actor;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::ApiKey;
use kafka_protocol::protocol::StrBytes;
use rand_chacha::rand_core::Rng;

use super::subscription::Subscription;
use super::{Group, Joined, classic, heartbeat};
use crate::exec;
use crate::exemption::Exemption;
use crate::history::Failure;
use crate::run::{Phase, Run};
use crate::workloads::groups::clients::group_client::GroupClient;
use crate::workloads::groups::history::PartitionId;
use crate::workloads::groups::plan::{GroupProtocol, MemberPlan};

/// The maximum time between the end of a process and the start of the next.
const DOWNTIME_MAX: Duration = Duration::from_millis(2_500);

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
    pub client: GroupClient,
    pub rng: SimRng,
    pub subscription: &'static Subscription,
    /// The index in the history of each partition's ownership.
    pub owned: BTreeMap<PartitionId, usize>,
    /// The partition that was revoked last, for a commit with an old epoch.
    pub revoked: Option<Holding>,
    pub lease_end: Duration,
    /// A JoinGroup was rejected at a limit since the lease was renewed. As in Kafka, a full group then
    /// removes the member.
    pub was_join_limited: bool,
    /// When the process next leaves, crashes or stalls.
    interrupted_at: Duration,
}

impl Member {
    pub fn new(group: &Rc<Group>, number: usize) -> Self {
        let run = Rc::clone(&group.run);
        let mut client = GroupClient::new(&run, &group.member_name(number), group.name);
        client.is_static = group.plan.members[number].is_static;
        Self {
            group: Rc::clone(group),
            plan: group.plan.members[number],
            number,
            rng: stream(run.plan.seed, &client.name),
            client,
            run,
            subscription: &group.subscriptions[0],
            owned: BTreeMap::new(),
            revoked: None,
            lease_end: Duration::ZERO,
            was_join_limited: false,
            interrupted_at: Duration::MAX,
        }
    }

    /// Runs one process after the other, until the group has converged after the faults.
    pub async fn run(mut self) {
        let duplicates = |api| self.run.plan.duplicates_requests(api);
        let has_duplicates =
            duplicates(ApiKey::JoinGroup) || duplicates(ApiKey::ConsumerGroupHeartbeat);
        for process in 0.. {
            self.client.is_classic = match self.plan.protocol {
                GroupProtocol::Either => chance(&mut self.rng, 500),
                protocol => protocol == GroupProtocol::Classic,
            };
            self.client.id = StrBytes::default();
            self.client.has_late_request = has_duplicates || self.client.has_late_join;
            self.draw_subscription();
            self.draw_interruption();
            if self.client.is_classic {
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
        let count = match self.plan.uses_regex && !self.client.is_classic {
            true => self.group.subscriptions.len(),
            false if self.plan.resubscribes => self.group.named_subscriptions().len(),
            false => 1,
        };
        let nth = self.below(count);
        self.subscription = &self.group.subscriptions[nth];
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
                self.client.route.log("stalls".to_owned());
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
        self.client.route.log(what.to_owned());
        self.lose_membership();
        Some(ending)
    }

    /// Reports a violation by this member's last response, unless a late request explains it.
    pub fn fail(&self, property: &str, what: String) {
        if !(self.run.exemptions).excuses(Exemption::LateGroupRequest, self.client.has_late_request)
        {
            self.run.fail(self.client.failure(property, &what));
        }
    }

    /// Whether the last response must reflect the group's latest state. If not, counts the exemption.
    pub fn is_response_current(&self) -> bool {
        !(self.run.exemptions).excuses(Exemption::WithinLease, !self.client.is_coordinator_current)
    }

    pub fn has_lease(&self) -> bool {
        exec::now() < self.lease_end
    }

    /// Judges `error`, with which the coordinator has denied that this is a member.
    pub fn check_removal(&self, api: &str, error: ResponseError) {
        if self.has_lease() && !self.was_join_limited && self.is_response_current() {
            let code = error.code();
            let (epoch, end) = (self.client.epoch, self.lease_end);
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
                let (label, epoch) = (self.group.label(*partition), self.client.epoch);
                self.client
                    .route
                    .log(format!("owns {label} in epoch {epoch}"));
                let mut all = self.group.ownerships.borrow_mut();
                let index = all.begin(*partition, self.number, self.client.sent, exec::now());
                self.owned.insert(*partition, index);
                if let Some(topic_partition) = self.group.partition(*partition) {
                    self.client.seek_to_committed(topic_partition);
                }
            }
        }
        let joined = Joined {
            id: self.client.id.to_string(),
            is_classic: self.client.is_classic,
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
            self.lease_end = self.client.sent + timeout.saturating_sub(margin);
            self.was_join_limited = false;
        }
    }

    /// Records that the member owns its partitions until the lease ends, and checks that no other
    /// member does.
    pub fn check_ownership(&self) {
        for (partition, index) in &self.owned {
            let (own, others) = {
                let mut all = self.group.ownerships.borrow_mut();
                let own = all.get_mut(*partition, *index);
                (own.end, own.has_late_request) = (self.lease_end, self.client.has_late_request);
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
                    self.group.member_name(second.member),
                    second.start,
                    self.group.member_name(first.member),
                    first.start,
                );
                let property = "exclusive ownership: no partition has two owners";
                return self.run.fail(
                    Failure::safety(property, what).about(Actor::Group(self.group.name.to_owned())),
                );
            }
        }
    }

    /// Gives up all partitions except those in `kept`.
    pub fn revoke_all_but(&mut self, kept: &BTreeSet<PartitionId>) {
        for (partition, index) in self.owned.extract_if(.., |it, _| !kept.contains(it)) {
            let (label, epoch) = (self.group.label(partition), self.client.epoch);
            self.client
                .route
                .log(format!("gives up {label} in epoch {epoch}"));
            let mut all = self.group.ownerships.borrow_mut();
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
        (self.client.epoch, self.revoked, self.lease_end) = (0, None, Duration::ZERO);
        self.group.joined.borrow_mut().remove(&self.number);
    }
}
