//! The metadata state machine on top of Raft: the committed state for readers, and the latest
//! proposed state for commands.
//!
//! ```text
//! command -> records --propose--> quorum --committed--> visible, command returns
//! ```
//! Commands run one at a time on the quorum leader. Each sees the records of all earlier commands,
//! even uncommitted ones. Readers see only committed records, so a topic that a crash could undo is
//! never served. After a leader change, a pending proposal may or may not be committed; its caller
//! waits until the log shows which.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, MutexGuard};

use bytes::Bytes;
use highwater_quorum::{Committed, Machine, OpenError as ReadStateError, Role, read_log};
use highwater_runtime::task::oneshot;
use highwater_runtime::{Disk, DiskError, Lock, Observation, OnceSignal, Runtime};
use highwater_types::{
    BrokerId, ClusterLevel, LeaderEpoch, LevelRange, TopicIdPartition, UnsupportedLevel, plant,
};

use crate::changes::{ChangeQueue, Commit};
use crate::codec;
use crate::leader_transfers::{self, LeaderTransfers};
use crate::metadata::{Applied, CommitError};
use crate::state::{
    MetadataGrowth, MetadataRecord, MetadataState, NO_INCARNATION, ResponsiveBrokers,
    lacks_incarnation,
};

/// The outcome of a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProposalOutcome {
    /// The proposal is committed and visible.
    Committed,
    /// The proposal will never be committed.
    Lost,
    /// This node installed a snapshot, so the outcome is unknown. Check the state.
    Unknown,
}

/// Whether a command can run on this node.
pub(crate) enum Availability {
    /// This node is the leader in the given term.
    Leader(u64),
    /// This node is not the leader. Carries the leader, if known.
    NotLeader(Option<BrokerId>),
    /// The disk has failed.
    DiskFailed(DiskError),
}

/// The metadata state machine, shared by the quorum task, readers and commands.
pub struct MetadataStateMachine {
    me: BrokerId,
    supported: LevelRange,
    /// Set once this node knows that it does not support the cluster level.
    pub(crate) unsupported: OnceSignal<UnsupportedLevel>,
    changes: Arc<ChangeQueue>,
    /// See [`crate::Metadata::quotas_version`]. Changed only under the lock.
    pub(crate) quotas_version: AtomicU64,
    inner: Lock<Inner>,
    /// Counts the changes of the committed state. Written under the lock.
    version: AtomicU64,
    /// Observes each committed state. Offline tools have none.
    runtime: Option<Runtime>,
}

pub(crate) struct Inner {
    /// The committed state, which readers see.
    visible: Arc<MetadataState>,
    /// The state including pending proposals, which commands see. `None` unless this node is the
    /// leader.
    pending: Option<MetadataState>,
    role: Option<Role>,
    /// Pending proposals, in order.
    queue: VecDeque<Proposal>,
    last_ticket: u64,
    applied: u64,
    /// The index of the last commit that took a partition leadership from each broker, among those
    /// that this process has applied.
    deposed_at: BTreeMap<BrokerId, u64>,
    /// The index of the last restored snapshot. Any commit up to it may have deposed any broker.
    pub snapshot_index: u64,
    failure: Option<DiskError>,
    /// The brokers that are known to be alive, while this node leads.
    responsive: ResponsiveBrokers,
    /// The incarnations recorded in the data directory, plus the current one. Empty if the
    /// directory records none.
    pub incarnations: Vec<u64>,
    waiters: Vec<oneshot::Sender<()>>,
}

struct Proposal {
    term: u64,
    ticket: u64,
    records: Applied,
    waiting: Vec<oneshot::Sender<ProposalOutcome>>,
}

/// A command's working copy of the state, and the records that the command has produced so far.
pub struct Draft<'a> {
    state: &'a mut MetadataState,
    responsive: &'a ResponsiveBrokers,
    records: Vec<MetadataRecord>,
    transfers: LeaderTransfers,
    growths: Vec<MetadataGrowth>,
}

impl Draft<'_> {
    /// The state with all added records applied.
    #[must_use]
    pub fn state(&self) -> &MetadataState {
        self.state
    }

    /// The brokers that are known to be alive.
    #[must_use]
    pub fn responsive(&self) -> &ResponsiveBrokers {
        self.responsive
    }

    /// Whether adding `record` would make the command wait for a leader.
    pub(crate) fn needs_transfer(&self, record: &MetadataRecord) -> bool {
        transfer_of(record, self.state).is_some_and(|(leader, _)| is_healthy(self.state, leader))
    }

    /// Applies and adds a record that was derived from [`Draft::state`].
    ///
    /// # Panics
    /// If the record is inconsistent with the state.
    pub fn add(&mut self, record: MetadataRecord) {
        if let Some((leader, transfer)) = transfer_of(&record, self.state) {
            self.transfers.entry(leader).or_default().push(transfer);
        }
        self.growths.extend(self.state.memory_growth(&record));
        self.state
            .apply(&record)
            .expect("a command's records are consistent with the state they came from");
        self.records.push(record);
    }
}

/// The output of a command: its result, its records and the proposal to submit.
pub(crate) struct CommandOutput<T, E> {
    pub result: Result<T, E>,
    pub records: Applied,
    /// The ticket and the payload; `None` if there is nothing to propose.
    pub proposal: Option<(u64, Bytes)>,
    /// The outcome of the latest proposal that the result depends on; `None` if all are committed.
    pub outcome: Option<oneshot::Receiver<ProposalOutcome>>,
}

/// The end of one run of a command.
pub(crate) enum Attempt<T, E> {
    Done(CommandOutput<T, E>),
    /// Nothing changed: prepare these leaders, and run the command again.
    Unprepared(LeaderTransfers),
}

impl MetadataStateMachine {
    pub(crate) fn new(
        me: BrokerId,
        supported: LevelRange,
        changes: Arc<ChangeQueue>,
        runtime: Option<Runtime>,
    ) -> Self {
        let inner = Inner {
            visible: Arc::default(),
            pending: None,
            role: None,
            queue: VecDeque::new(),
            last_ticket: 0,
            applied: 0,
            deposed_at: BTreeMap::new(),
            snapshot_index: 0,
            failure: None,
            responsive: BTreeSet::new(),
            incarnations: Vec::new(),
            waiters: Vec::new(),
        };
        Self {
            me,
            supported,
            unsupported: OnceSignal::default(),
            changes,
            runtime,
            quotas_version: AtomicU64::new(0),

            inner: Lock::new(inner),
            version: AtomicU64::new(0),
        }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    /// A snapshot of the committed state. Cheap to get, but do not hold it across an await: a
    /// concurrent commit would have to copy the state.
    pub(crate) fn state(&self) -> Arc<MetadataState> {
        Arc::clone(&self.lock().visible)
    }

    /// See [`crate::Metadata::version`].
    pub(crate) fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// The index of the latest commit published to this broker's partitions, settings and groups;
    /// `None` while newer commits are still being published.
    pub(crate) fn published(&self) -> Option<u64> {
        // Commits are queued under this lock, so none can come between these two reads.
        let inner = self.lock();
        self.changes.is_done().then_some(inner.applied)
    }

    /// Decodes a commit or a snapshot, unless it needs a higher cluster level than this node supports.
    fn decode(&self, encoded: &[u8]) -> Result<Vec<MetadataRecord>, String> {
        let (records, supported) = (codec::decode_all(encoded), self.supported);
        let levels = records.iter().flatten().map(MetadataRecord::level);
        if let Some(level) = levels.chain(codec::level_of(encoded)).max()
            && level > supported.max
        {
            let error = UnsupportedLevel { level, supported };
            self.unsupported.set(error);
            return Err(error.to_string());
        }
        records.ok_or_else(|| "a metadata record is invalid or has an unknown kind".to_owned())
    }
}

/// Reads the metadata in a data directory without modifying it, for inspection, even while a broker
/// is running. Returns `None` if there is no metadata. The latest changes may be
/// uncommitted.
///
/// # Errors
/// [`ReadStateError`], which names the file, or a level above [`LevelRange::RELEASED`].
pub fn read_state(disk: &Disk) -> Result<Option<Arc<MetadataState>>, ReadStateError> {
    Ok(read_state_at_end(disk, LevelRange::RELEASED)?.map(|(state, _)| state))
}

/// Like [`read_state`] for the `supported` levels. Also returns the index of the last entry, which
/// tells the newer of two directories.
///
/// # Errors
/// [`ReadStateError`], which names the file.
pub fn read_state_at_end(
    disk: &Disk,
    supported: LevelRange,
) -> Result<Option<(Arc<MetadataState>, u64)>, ReadStateError> {
    let state_machine = MetadataStateMachine::new(BrokerId(1), supported, Arc::default(), None);
    let found = read_log(disk, &state_machine)?;
    let index = state_machine.lock().applied();
    Ok(found.then(|| (state_machine.state(), index)))
}

/// The metadata up to the first entry that cannot be read; empty if there is none. For checks before
/// a startup, which an uncommitted entry above the `supported` levels does not prevent.
#[must_use]
pub fn read_state_prefix(disk: &Disk, supported: LevelRange) -> Arc<MetadataState> {
    let state_machine = MetadataStateMachine::new(BrokerId(1), supported, Arc::default(), None);
    let _ = read_log(disk, &state_machine);
    state_machine.state()
}

impl Inner {
    pub(crate) fn applied(&self) -> u64 {
        self.applied
    }

    /// The state after all pending proposals.
    pub(crate) fn latest(&self) -> Arc<MetadataState> {
        match &self.pending {
            Some(pending) if !self.queue.is_empty() => Arc::new(pending.clone()),
            _ => Arc::clone(&self.visible),
        }
    }

    /// The incarnation of `broker`, and whether it is fenced and leaving, after all pending proposals.
    pub(crate) fn registration_of(&self, broker: BrokerId) -> Option<(u64, bool, bool)> {
        let known = self
            .pending
            .as_ref()
            .unwrap_or(&self.visible)
            .broker(broker)?;
        Some((known.incarnation, known.fenced, known.leaving))
    }

    /// The cluster level after all pending proposals.
    pub(crate) fn proposed_level(&self) -> ClusterLevel {
        self.pending.as_ref().unwrap_or(&self.visible).level()
    }

    pub(crate) fn availability(&self) -> Availability {
        if let Some(failure) = &self.failure {
            return Availability::DiskFailed(failure.clone());
        }
        match (self.role, &self.pending) {
            (Some(Role::Leader { term }), Some(_)) => Availability::Leader(term),
            (Some(Role::Follower { leader, .. }), _) => Availability::NotLeader(leader),
            _ => Availability::NotLeader(None),
        }
    }

    /// The node that leads the quorum, as far as this node knows.
    pub(crate) fn leader(&self, me: BrokerId) -> Option<BrokerId> {
        match self.role {
            Some(Role::Leader { .. }) => Some(me),
            Some(Role::Follower { leader, .. }) => leader,
            None => None,
        }
    }

    /// See [`crate::Metadata::is_deposed_after`].
    pub(crate) fn is_deposed_after(&self, broker: BrokerId, index: u64) -> bool {
        let mut pending = self
            .queue
            .iter()
            .flat_map(|proposal| proposal.records.iter());
        self.deposed_at.get(&broker).is_some_and(|at| *at > index)
            || pending.any(|record| deposed_by(record, &self.visible) == Some(broker))
    }

    /// The brokers that are known to be alive, while this node leads.
    pub(crate) fn responsive(&mut self) -> &mut ResponsiveBrokers {
        &mut self.responsive
    }

    /// The number of callers waiting for an event plus the number of pending proposals.
    pub(crate) fn waiter_count(&self) -> usize {
        self.waiters.len() + self.queue.len()
    }

    /// Returns a receiver that completes at the next metadata event.
    pub(crate) fn wait(&mut self) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        // Drop cancelled waiters. Most time out, and on an idle cluster no event removes them.
        self.waiters.retain(|waiter| !waiter.is_canceled());
        self.waiters.push(sender);
        receiver
    }

    /// Runs `command` on the latest state. [`Inner::availability`] must have shown that this node
    /// leads in `term`. The state is left unchanged unless `keep` is set. `room` checks that the
    /// given number of bytes can be written, and that the memory suffices. Unless `prepared` is
    /// `None`, it lists the only healthy leaders that the command may depose.
    ///
    /// # Errors
    /// The error of `room`; nothing changed.
    pub(crate) fn run<T, E>(
        &mut self,
        term: u64,
        keep: bool,
        prepared: Option<&LeaderTransfers>,
        room: impl FnOnce(usize, &[MetadataGrowth]) -> Result<(), CommitError<E>>,
        command: impl FnOnce(&mut Draft<'_>) -> Result<T, E>,
    ) -> Result<Attempt<T, E>, CommitError<E>> {
        let mut rehearsal;
        let pending = self.pending.as_mut().expect("this node is the leader");
        let state = if keep {
            pending
        } else {
            rehearsal = pending.clone();
            &mut rehearsal
        };
        let mut draft = Draft {
            state,
            responsive: &self.responsive,
            records: Vec::new(),
            transfers: LeaderTransfers::new(),
            growths: Vec::new(),
        };
        let response = command(&mut draft);
        // A proposal that raises the level precedes this one in the log, so it is committed first.
        let level = draft.state.level();
        let growths = draft.growths;
        let mut transfers = draft.transfers;
        transfers.retain(|id, _| is_healthy(draft.state, *id));
        let records: Applied = draft.records.into();
        if response.is_err() && keep && !records.is_empty() {
            self.rebuild();
        }
        if response.is_err() || !keep || records.is_empty() {
            // The result may depend on earlier proposals, which may still be lost, so the caller
            // must wait for them.
            let fate = self.queue.back_mut().map(Proposal::wait);
            return Ok(Attempt::Done(CommandOutput {
                result: response,
                records: Arc::from([]),
                proposal: None,
                outcome: fate,
            }));
        }
        if prepared.is_some_and(|prepared| !leader_transfers::includes(prepared, &transfers)) {
            self.rebuild();
            return Ok(Attempt::Unprepared(transfers));
        }
        // The Raft log keeps the payload in memory, so it must have no spare capacity.
        let payload = Bytes::copy_from_slice(&codec::encode_all(level, &records));
        if let Err(full) = room(payload.len(), &growths) {
            self.rebuild();
            return Err(full);
        }
        self.last_ticket += 1;
        let mut proposal = Proposal {
            term,
            ticket: self.last_ticket,
            records: Arc::clone(&records),
            waiting: Vec::new(),
        };
        let fate = Some(proposal.wait());
        self.queue.push_back(proposal);
        Ok(Attempt::Done(CommandOutput {
            result: response,
            records,
            proposal: Some((self.last_ticket, payload)),
            outcome: fate,
        }))
    }

    /// Rebuilds the pending state from the committed state and all pending proposals.
    fn rebuild(&mut self) {
        let mut state = MetadataState::clone(&self.visible);
        for record in self
            .queue
            .iter()
            .flat_map(|proposal| proposal.records.iter())
        {
            state
                .apply(record)
                .expect("these records were applied before");
        }
        self.pending = Some(state);
    }

    /// Completes every proposal that matches `ended` with the outcome `outcome`.
    fn complete_matching(&mut self, outcome: ProposalOutcome, ended: impl Fn(&Proposal) -> bool) {
        self.queue.retain_mut(|proposal| {
            let ends = ended(proposal);
            if ends {
                proposal.complete(outcome);
            }
            !ends
        });
    }

    /// Wakes all callers waiting for a metadata event.
    pub(crate) fn wake(&mut self) {
        for waiter in self.waiters.drain(..) {
            // The waiter may have been cancelled.
            let _ = waiter.send(());
        }
    }
}

impl Proposal {
    fn wait(&mut self) -> oneshot::Receiver<ProposalOutcome> {
        let (sender, receiver) = oneshot::channel();
        self.waiting.push(sender);
        receiver
    }

    fn complete(&mut self, outcome: ProposalOutcome) {
        for waiting in self.waiting.drain(..) {
            // The caller may have timed out.
            let _ = waiting.send(outcome);
        }
    }
}

/// A failover does not wait for the broker that has failed.
fn is_healthy(state: &MetadataState, leader: BrokerId) -> bool {
    state.is_unfenced(leader) && state.disk_problem(leader).is_none()
}

/// If `record` gives a partition another leader: the current one, the partition and the next leader epoch.
fn transfer_of(
    record: &MetadataRecord,
    before: &MetadataState,
) -> Option<(BrokerId, (TopicIdPartition, LeaderEpoch))> {
    let MetadataRecord::PartitionChanged {
        id,
        partition,
        state,
    } = record
    else {
        return None;
    };
    let leader = state.leader.and(deposed_by(record, before))?;
    Some((
        leader,
        (TopicIdPartition::new(*id, *partition), state.leader_epoch),
    ))
}

/// The broker that loses a partition leadership when `record` is applied to `before`.
fn deposed_by(record: &MetadataRecord, before: &MetadataState) -> Option<BrokerId> {
    let MetadataRecord::PartitionChanged {
        id,
        partition,
        state,
    } = record
    else {
        return None;
    };
    let leader = before
        .partition_by_id(TopicIdPartition::new(*id, *partition))?
        .leader;
    leader.filter(|_| leader != state.leader)
}

impl Machine for MetadataStateMachine {
    fn apply(&self, entry: &Committed) -> Result<(), String> {
        let mut inner = self.lock();
        // Terms only rise along the log, so undecided proposals of older terms are lost.
        inner.complete_matching(ProposalOutcome::Lost, |proposal| proposal.term < entry.term);
        let own = inner.queue.pop_front_if(|proposal| {
            (proposal.term, proposal.ticket) == (entry.term, entry.ticket)
        });
        let records = match &own {
            Some(own) => Arc::clone(&own.records),
            None if entry.payload.is_empty() => Arc::from([]),
            None => self.decode(&entry.payload)?.into(),
        };
        let inner = &mut *inner;
        let visible = Arc::make_mut(&mut inner.visible);
        for record in records.iter() {
            if let Some(broker) = deposed_by(record, visible) {
                inner.deposed_at.insert(broker, entry.index);
            }
            if matches!(record, MetadataRecord::QuotasChanged { .. }) {
                self.quotas_version.fetch_add(1, Ordering::Relaxed);
            }
            visible
                .apply(record)
                .expect("committed records are consistent: every node applies the same log");
        }
        if let Some(runtime) = &self.runtime {
            let state: &MetadataState = visible;
            runtime.observe(|| Observation::Metadata(entry.index, state));
        }
        inner.applied = entry.index;
        self.version.fetch_add(1, Ordering::Release);
        if records.iter().any(MetadataRecord::needs_publishing) {
            self.changes.push(Commit {
                index: entry.index,
                records,
                is_snapshot: false,
            });
        }
        if let Some(mut own) = own {
            own.complete(ProposalOutcome::Committed);
        }
        inner.wake();
        Ok(())
    }

    fn snapshot(&self) -> Bytes {
        let state = self.state();
        let (level, records) = (state.level(), state.records());
        plant!("snapshot-at-binary-level" => let level = self.supported.max);
        plant!("snapshot-omits-acls" => let records = {
            let is_acl = |record: &MetadataRecord| matches!(record, MetadataRecord::AclChanged { .. });
            records.into_iter().filter(|record| !is_acl(record)).collect()
        });
        Bytes::from(codec::encode_all(level, &records))
    }

    fn restore(&self, index: u64, snapshot: &Bytes) -> Result<(), String> {
        let records = self.decode(snapshot)?;
        let mut state = MetadataState::default();
        for record in &records {
            state.apply(record).map_err(|error| error.to_string())?;
        }
        let mut inner = self.lock();
        inner.visible = Arc::new(state);
        self.quotas_version.fetch_add(1, Ordering::Relaxed);
        (inner.applied, inner.snapshot_index) = (index, index);
        self.version.fetch_add(1, Ordering::Release);
        inner.complete_matching(ProposalOutcome::Unknown, |_| true);
        self.changes.push(Commit {
            index,
            records: Arc::from([]),
            is_snapshot: true,
        });
        inner.wake();
        Ok(())
    }

    fn incarnation(&self, node: BrokerId) -> u64 {
        let state = self.state();
        state
            .broker(node)
            .map_or(NO_INCARNATION, |known| known.incarnation)
    }

    fn predates_incarnation(&self, incarnation: u64) -> bool {
        lacks_incarnation(&self.lock().incarnations, incarnation)
    }

    fn role(&self, role: Role) {
        let mut inner = self.lock();
        inner.role = Some(role);
        inner.pending = None;
        inner.responsive.clear();
        if let Role::Leader { term } = role {
            inner.complete_matching(ProposalOutcome::Lost, |proposal| proposal.term < term);
            inner.last_ticket = 0;
            inner.responsive.insert(self.me);
            inner.rebuild();
        }
        inner.wake();
    }

    fn dropped(&self, term: u64, ticket: u64) {
        let mut inner = self.lock();
        inner.complete_matching(ProposalOutcome::Lost, |proposal| {
            proposal.term == term && proposal.ticket >= ticket
        });
        if inner.pending.is_some() {
            inner.rebuild();
        }
        inner.wake();
    }

    fn disk(&self, failure: Option<DiskError>) {
        let mut inner = self.lock();
        inner.failure = failure;
        inner.wake();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cancelled_waiters_are_removed() {
        let state_machine =
            MetadataStateMachine::new(BrokerId(1), LevelRange::RELEASED, Arc::default(), None);
        let waits = state_machine.lock().wait();
        for _ in 0..10_000 {
            drop(state_machine.lock().wait());
        }
        assert_eq!(
            state_machine.lock().waiters.len(),
            2,
            "one waits, and one gave up last"
        );
        drop(waits);
    }
}
