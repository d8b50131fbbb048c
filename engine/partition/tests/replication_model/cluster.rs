//! The state of the model: three replicas, the controller, and the steps that they take.

use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};

use highwater_metadata::state::{AlterIsrError, ElectionConfig};
use highwater_replication::LeaderState;
use highwater_types::{BrokerId, Offset};

use crate::controller::{BROKERS, Controller};
use crate::properties::{self, Case, Committed};
use crate::replica::{AlterIsr, Replica};
use crate::search::{Model, Shared};

/// The limits of one search. The other steps are unlimited, and so is the length of a run.
#[derive(Clone, Copy)]
pub struct Bounds {
    pub config: ElectionConfig,
    pub append_count: u8,
    /// The alternatives for the first fault of a run, for the second, and so on. Each fault may
    /// happen at any time after the previous one.
    pub faults: &'static [&'static [Fault]],
    /// The brokers that apply metadata at any later time. The others apply it as it is committed.
    pub late_brokers: &'static [BrokerId],
}

/// An event that disturbs replication.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// An operator makes the broker the leader.
    Elect(BrokerId),
    /// The controller fences the broker, which keeps running.
    Fence(BrokerId),
    /// The broker loses its unsynced records, restarts and registers. Downtime needs no state of its
    /// own: a broker that is down is one that takes no step.
    PowerLoss(BrokerId),
    /// A power loss in which the disk also loses its last fsynced record. With
    /// `min.insync.replicas=2`, the fault model allows one in a run.
    BadDisk(BrokerId),
    /// `replica.lag.time.max.ms` passes on the leader.
    Lag(BrokerId),
    /// The leader stops waiting for the response to an AlterIsr request, which may still arrive.
    AlterIsrTimeout(BrokerId),
}

/// One step of a broker, or of the controller for that broker.
#[derive(Clone, Copy, Debug)]
pub enum Action {
    Append(BrokerId),
    Fsync(BrokerId),
    /// The follower reports its position, and then truncates or gets at most one record.
    Fetch(BrokerId),
    ProposeIsr(BrokerId),
    /// The controller decides on the AlterIsr request with this index.
    DecideIsr(usize),
    ApplyMetadata(BrokerId),
    Unfence(BrokerId),
    ReportLogEnd(BrokerId),
    Inject(Fault),
}

/// An AlterIsr request on its way to the controller.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct InFlight {
    request: AlterIsr,
    /// Whether the sender will get the response.
    is_awaited: bool,
}

#[derive(Clone)]
pub struct Cluster {
    /// The appends and faults that remain.
    bounds: Bounds,
    controller: Shared<Controller>,
    replicas: [Shared<Replica>; 3],
    /// Sorted, because requests arrive in any order.
    in_flight: Shared<Vec<InFlight>>,
    committed: Shared<Committed>,
}

impl Hash for Cluster {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (self.bounds.append_count, self.bounds.faults.len()).hash(hasher);
        self.controller.hash(hasher);
        self.replicas.hash(hasher);
        self.in_flight.hash(hasher);
        self.committed.hash(hasher);
    }
}

impl Model for Cluster {
    type Action = Action;
    type Case = Case;

    fn actions(&self) -> Vec<Action> {
        let partition = self.controller.partition();
        let mut actions = Vec::from_iter((0..self.in_flight.len()).map(Action::DecideIsr));
        let mut allow = |action, is_possible| {
            if is_possible {
                actions.push(action);
            }
        };
        for replica in &self.replicas {
            let (id, is_leader) = (replica.id, replica.is_leader());
            let awaits_log_end = partition.awaits_log_end_of(id, replica.incarnation);
            let is_behind = replica.is_behind(partition);
            let may_append = is_leader && self.bounds.append_count > 0;
            // With `durability=replicated`, an fsync only makes a power loss harmless.
            let may_fsync = !self.bounds.config.acks_before_fsync && replica.synced < replica.end();
            allow(Action::Append(id), may_append);
            allow(Action::Fsync(id), may_fsync);
            allow(Action::Fetch(id), self.serving_leader(replica).is_some());
            allow(Action::ProposeIsr(id), is_leader);
            allow(Action::ApplyMetadata(id), is_behind);
            allow(Action::Unfence(id), self.controller.is_fenced(id));
            allow(Action::ReportLogEnd(id), awaits_log_end && !is_behind);
        }
        for &fault in self.bounds.faults.first().copied().unwrap_or_default() {
            allow(Action::Inject(fault), self.may_inject(fault));
        }
        actions
    }

    fn step(&mut self, action: Action, reached: &mut BTreeSet<Case>) {
        let (config, before) = (self.bounds.config, self.controller.clone());
        let high_watermarks = BROKERS.map(|id| self.replica(id).high_watermark);
        match action {
            Action::Append(id) => {
                self.bounds.append_count -= 1;
                self.update(id, Replica::append);
            }
            Action::Fsync(id) => self.update(id, |replica| replica.synced = replica.end()),
            Action::Fetch(id) => self.fetch(id, reached),
            Action::ProposeIsr(id) => self.propose_isr(id),
            Action::DecideIsr(index) => self.decide_isr(index, reached),
            Action::ApplyMetadata(id) => self.apply_metadata(id),
            Action::Unfence(id) => self.controller.change_broker(id, false),
            Action::ReportLogEnd(id) => {
                let (incarnation, end) = (self.replica(id).incarnation, self.replica(id).end());
                self.controller.record_log_end(id, incarnation, end);
            }
            Action::Inject(fault) => self.inject(fault, reached),
        }
        let (before, after) = (before.partition(), self.controller.partition());
        if before.partition_epoch != after.partition_epoch {
            properties::check_election(before, after, config);
            self.committed.on_partition_change(before, after, reached);
        }
        self.deliver_stale_requests(reached);
        for id in BROKERS {
            let is_late = self.bounds.late_brokers.contains(&id);
            if !is_late && self.replica(id).is_behind(self.controller.partition()) {
                self.apply_metadata(id);
            }
        }
        let partition = self.controller.partition();
        for (replica, before) in self.replicas.iter().zip(high_watermarks) {
            if replica.is_leader() && replica.high_watermark > before {
                self.committed.on_commit(replica, partition, reached);
            }
        }
        for replica in &self.replicas {
            self.committed.check_held_by(replica, partition, config);
        }
    }
}

impl Cluster {
    /// An empty partition, whose state all replicas have applied.
    pub fn new(bounds: Bounds) -> Self {
        let mut cluster = Self {
            bounds,
            controller: Shared::new(Controller::new(bounds.config)),
            replicas: BROKERS.map(|id| Shared::new(Replica::new(id))),
            in_flight: Shared::new(Vec::new()),
            committed: Shared::new(Committed::default()),
        };
        for id in BROKERS {
            cluster.apply_metadata(id);
        }
        cluster
    }

    fn replica(&self, id: BrokerId) -> &Shared<Replica> {
        &self.replicas[id.0 as usize]
    }

    /// Changes a replica. A leader recomputes its high watermark after every change.
    fn update<T>(&mut self, id: BrokerId, change: impl FnOnce(&mut Replica) -> T) -> T {
        let replica = &mut *self.replicas[id.0 as usize];
        let result = change(replica);
        replica.advance_high_watermark(self.bounds.config);
        result
    }

    /// The leader of `follower`, if both are in the same leader epoch (KIP-320).
    fn serving_leader(&self, follower: &Replica) -> Option<BrokerId> {
        let leader = self.replica(follower.leader?);
        let serves = leader.id != follower.id && leader.is_leader();
        (serves && leader.epoch == follower.epoch).then_some(leader.id)
    }

    fn fetch(&mut self, id: BrokerId, reached: &mut BTreeSet<Case>) {
        let follower = self.replica(id).clone();
        let leader_id = self.serving_leader(&follower).expect("a possible action");
        if let Some(diverging) = self.replica(leader_id).detect_divergence(&follower) {
            self.update(id, |replica| replica.handle_divergence(diverging));
            let (leader, truncated) = (self.replica(leader_id), self.replica(id));
            properties::check_truncation(leader, &follower, truncated, reached);
        } else {
            properties::check_log_matching(self.replica(leader_id), &follower);
            self.update(leader_id, |leader| leader.update_follower(&follower));
            let leader = self.replica(leader_id).clone();
            self.update(id, |replica| replica.append_from(&leader));
        }
    }

    /// A call that proposes nothing only refreshes timestamps. Its effect is discarded, which
    /// saves most states.
    fn propose_isr(&mut self, id: BrokerId) {
        let mut leader = Replica::clone(self.replica(id));
        if let Some(request) = leader.next_isr_change(self.bounds.config) {
            self.update(id, |replica| *replica = leader);
            self.in_flight.push(InFlight {
                request,
                is_awaited: true,
            });
            self.in_flight.sort();
        }
    }

    fn decide_isr(&mut self, index: usize, reached: &mut BTreeSet<Case>) {
        let sent = self.in_flight.remove(index);
        let epoch = sent.request.partition_epoch;
        let has_copies =
            (self.in_flight.iter()).any(|other| other.request.partition_epoch == epoch);
        match self.controller.alter_isr(&sent.request, has_copies) {
            Ok(()) => {}
            Err(AlterIsrError::Ineligible) => {
                reached.insert(Case::IneligibleReplica);
                if sent.is_awaited {
                    self.update(sent.request.sender, |leader| {
                        leader.on_alter_isr_outcome(&sent.request, LeaderState::on_rejected);
                    });
                }
            }
            Err(AlterIsrError::Unknown | AlterIsrError::Fenced | AlterIsrError::Outdated) => {
                reached.insert(Case::StaleAlterIsr);
            }
        }
    }

    /// A request with an old partition epoch has no effect whenever it arrives, so one order suffices.
    fn deliver_stale_requests(&mut self, reached: &mut BTreeSet<Case>) {
        let current = self.controller.partition().partition_epoch;
        let is_stale = |sent: &InFlight| sent.request.partition_epoch < current;
        while let Some(index) = self.in_flight.iter().position(is_stale) {
            self.decide_isr(index, reached);
            let after = self.controller.partition().partition_epoch;
            assert_eq!(after, current, "a stale AlterIsr request was committed");
        }
    }

    fn apply_metadata(&mut self, id: BrokerId) {
        let controller = self.controller.clone();
        self.update(id, |replica| {
            replica.apply_partition_state(controller.partition());
        });
    }

    fn may_inject(&self, fault: Fault) -> bool {
        match fault {
            Fault::Elect(id) => self.controller.partition().leader != Some(id),
            Fault::Fence(id) => !self.controller.is_fenced(id),
            Fault::PowerLoss(_) => true,
            Fault::BadDisk(id) => self.replica(id).synced > Offset::ZERO,
            Fault::Lag(id) => self.replica(id).is_leader(),
            Fault::AlterIsrTimeout(id) => self.awaited_request(id).is_some(),
        }
    }

    fn awaited_request(&self, sender: BrokerId) -> Option<usize> {
        let is_awaited = |sent: &InFlight| sent.is_awaited && sent.request.sender == sender;
        self.in_flight.iter().rposition(is_awaited)
    }

    fn inject(&mut self, fault: Fault, reached: &mut BTreeSet<Case>) {
        self.bounds.faults = &self.bounds.faults[1..];
        match fault {
            Fault::Elect(id) => self.controller.elect(id),
            Fault::Fence(id) => {
                self.controller.change_broker(id, true);
                self.remove_follower(id);
            }
            Fault::PowerLoss(id) => self.restart(id, self.replica(id).synced, reached),
            Fault::BadDisk(id) => {
                self.update(id, |replica| replica.has_bad_disk = true);
                self.restart(id, Offset(self.replica(id).synced.0 - 1), reached);
            }
            Fault::Lag(id) => self.update(id, Replica::let_lag_time_pass),
            Fault::AlterIsrTimeout(id) => {
                let index = self.awaited_request(id).expect("a possible action");
                self.in_flight[index].is_awaited = false;
                let request = self.in_flight[index].request.clone();
                self.in_flight.sort();
                self.update(id, |leader| {
                    leader.on_alter_isr_outcome(&request, LeaderState::on_no_response);
                });
            }
        }
    }

    fn restart(&mut self, id: BrokerId, surviving_end: Offset, reached: &mut BTreeSet<Case>) {
        if self.committed.is_lost_by(self.replica(id), surviving_end) {
            reached.insert(Case::CommittedRecordLostInCrash);
        }
        self.update(id, |replica| replica.restart(surviving_end));
        let incarnation = self.replica(id).incarnation;
        self.controller.register(id, incarnation);
        self.remove_follower(id);
    }

    /// The leaders forget a `fenced` follower. A late leader never does, which is the harder case.
    fn remove_follower(&mut self, fenced: BrokerId) {
        for id in BROKERS {
            if !self.bounds.late_brokers.contains(&id) && self.replica(id).is_leader() {
                self.update(id, |leader| leader.remove_follower(fenced));
            }
        }
    }
}
