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
use highwater_quorum::{Committed, Machine, Role};
use highwater_runtime::task::{Notified, Notify, oneshot};
use highwater_runtime::{DiskError, Lock, Observation, OnceSignal, Runtime};
use highwater_types::{BrokerId, ClusterLevel, LevelRange, UnsupportedLevel, plant, strict_checks};

use crate::changes::{ChangeQueue, Commit};
use crate::codec;
use crate::leader_transfers::{self, LeaderTransfers};
use crate::metadata::{Applied, CommitError};
use crate::state::{
    BrokerFlags, MetadataGrowth, MetadataRecord, MetadataState, NO_INCARNATION, ResponsiveBrokers,
    lacks_incarnation,
};
use draft::{DraftOutput, deposed_by};

mod draft;
mod offline;

pub use draft::Draft;
pub use offline::{read_state, read_state_at_end, read_state_prefix};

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

/// The part of a broker's registration that the controller's decisions about its session rest on.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct BrokerSession {
    incarnation: u64,
    flags: BrokerFlags,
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

/// The state behind the lock of [`MetadataStateMachine`].
///
/// `pending`, if set, is `committed` with the records of all `proposals` applied in order.
pub(crate) struct Inner {
    /// The committed state, which readers see.
    committed: Arc<MetadataState>,
    /// The state including pending proposals, which commands see. `None` unless this node is the
    /// leader.
    pending: Option<MetadataState>,
    role: Option<Role>,
    /// The pending proposals, in the order of their terms and tickets.
    proposals: VecDeque<Proposal>,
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
    /// Notified at each metadata event.
    events: Notify,
}

struct Proposal {
    term: u64,
    ticket: u64,
    records: Applied,
    waiting: Vec<oneshot::Sender<ProposalOutcome>>,
}

/// The output of a command: its result, its records and the proposal to submit.
pub(crate) struct CommandOutput<T, E> {
    pub result: Result<T, E>,
    pub records: Applied,
    /// `None` if there is nothing to propose.
    pub proposal: Option<EncodedProposal>,
    /// The outcome of the latest proposal that the result depends on; `None` if all are committed.
    pub outcome: Option<oneshot::Receiver<ProposalOutcome>>,
}

/// A proposal as the quorum takes it.
#[derive(Clone)]
pub(crate) struct EncodedProposal {
    /// Identifies the proposal within its term.
    pub ticket: u64,
    pub payload: Bytes,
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
            committed: Arc::default(),
            pending: None,
            role: None,
            proposals: VecDeque::new(),
            last_ticket: 0,
            applied: 0,
            deposed_at: BTreeMap::new(),
            snapshot_index: 0,
            failure: None,
            responsive: BTreeSet::new(),
            incarnations: Vec::new(),
            events: Notify::default(),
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
        Arc::clone(&self.lock().committed)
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

impl Inner {
    pub(crate) fn applied(&self) -> u64 {
        self.applied
    }

    /// The state after all pending proposals.
    pub(crate) fn latest(&self) -> Arc<MetadataState> {
        match &self.pending {
            Some(pending) if !self.proposals.is_empty() => Arc::new(pending.clone()),
            _ => Arc::clone(&self.committed),
        }
    }

    /// The session of `broker` after all pending proposals.
    pub(crate) fn session_of(&self, broker: BrokerId) -> Option<BrokerSession> {
        let broker = self
            .pending
            .as_ref()
            .unwrap_or(&self.committed)
            .broker(broker)?;
        Some(BrokerSession {
            incarnation: broker.incarnation,
            flags: broker.flags(),
        })
    }

    /// The cluster level after all pending proposals.
    pub(crate) fn proposed_level(&self) -> ClusterLevel {
        self.pending.as_ref().unwrap_or(&self.committed).level()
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
            .proposals
            .iter()
            .flat_map(|proposal| proposal.records.iter());
        self.deposed_at.get(&broker).is_some_and(|at| *at > index)
            || pending.any(|record| deposed_by(record, &self.committed) == Some(broker))
    }

    /// The brokers that are known to be alive, while this node leads.
    pub(crate) fn responsive(&mut self) -> &mut ResponsiveBrokers {
        &mut self.responsive
    }

    /// The number of callers waiting for an event plus the number of pending proposals.
    pub(crate) fn waiter_count(&self) -> usize {
        self.events.waiter_count() + self.proposals.len()
    }

    /// Completes at the next metadata event.
    pub(crate) fn wait(&self) -> Notified {
        self.events.notified()
    }

    /// Runs `command` on the latest state. [`Inner::availability`] must have shown that this node
    /// leads in `term`. With `validate_only` it runs on a copy, and nothing is proposed. `admit`
    /// checks that the disk has space for the given number of bytes, and charges the memory. Unless
    /// `prepared` is `None`, it lists the only healthy leaders that the command may depose.
    ///
    /// # Errors
    /// The error of `admit`; nothing changed.
    pub(crate) fn run<T, E>(
        &mut self,
        term: u64,
        validate_only: bool,
        prepared: Option<&LeaderTransfers>,
        admit: impl FnOnce(usize, &[MetadataGrowth]) -> Result<(), CommitError<E>>,
        command: impl FnOnce(&mut Draft<'_>) -> Result<T, E>,
    ) -> Result<Attempt<T, E>, CommitError<E>> {
        let mut copy;
        let pending = self.pending.as_mut().expect("this node is the leader");
        let state = if validate_only {
            copy = pending.clone();
            &mut copy
        } else {
            pending
        };
        let mut draft = Draft::new(state, &self.responsive);
        let result = command(&mut draft);
        let DraftOutput {
            records,
            level,
            transfers,
            growths,
        } = draft.finish();
        if result.is_err() && !validate_only && !records.is_empty() {
            self.rebuild_pending();
        }
        if result.is_err() || validate_only || records.is_empty() {
            // The result may depend on earlier proposals, which may still be lost, so the caller
            // must wait for them.
            let outcome = self.proposals.back_mut().map(Proposal::wait);
            return Ok(Attempt::Done(CommandOutput {
                result,
                records: Arc::from([]),
                proposal: None,
                outcome,
            }));
        }
        if prepared.is_some_and(|prepared| !leader_transfers::includes(prepared, &transfers)) {
            self.rebuild_pending();
            return Ok(Attempt::Unprepared(transfers));
        }
        // A proposal that raises the level precedes this one in the log, so it is committed first.
        // The Raft log keeps the payload in memory, so it must have no spare capacity.
        let payload = Bytes::copy_from_slice(&codec::encode_all(level, &records));
        if let Err(error) = admit(payload.len(), &growths) {
            self.rebuild_pending();
            return Err(error);
        }
        self.last_ticket += 1;
        let mut proposal = Proposal {
            term,
            ticket: self.last_ticket,
            records: Arc::clone(&records),
            waiting: Vec::new(),
        };
        let outcome = Some(proposal.wait());
        self.proposals.push_back(proposal);
        Ok(Attempt::Done(CommandOutput {
            result,
            records,
            proposal: Some(EncodedProposal {
                ticket: self.last_ticket,
                payload,
            }),
            outcome,
        }))
    }

    /// Rebuilds the pending state from the committed state and all pending proposals.
    fn rebuild_pending(&mut self) {
        let mut state = MetadataState::clone(&self.committed);
        for record in self
            .proposals
            .iter()
            .flat_map(|proposal| proposal.records.iter())
        {
            state
                .apply(record)
                .expect("these records were applied before");
        }
        self.pending = Some(state);
    }

    /// Sends `outcome` to the proposals for which `is_decided` holds, and removes them.
    fn complete_matching(
        &mut self,
        outcome: ProposalOutcome,
        is_decided: impl Fn(&Proposal) -> bool,
    ) {
        self.proposals.retain_mut(|proposal| {
            if !is_decided(proposal) {
                return true;
            }
            proposal.complete(outcome);
            false
        });
    }

    /// Wakes all callers waiting for a metadata event.
    pub(crate) fn wake(&self) {
        self.events.notify_all();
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

impl Machine for MetadataStateMachine {
    fn apply(&self, entry: &Committed) -> Result<(), String> {
        let mut inner = self.lock();
        // Terms only rise along the log, so undecided proposals of older terms are lost.
        inner.complete_matching(ProposalOutcome::Lost, |proposal| proposal.term < entry.term);
        let own_proposal = inner.proposals.pop_front_if(|proposal| {
            (proposal.term, proposal.ticket) == (entry.term, entry.ticket)
        });
        let records = match &own_proposal {
            Some(own_proposal) => Arc::clone(&own_proposal.records),
            None if entry.payload.is_empty() => Arc::from([]),
            None => self.decode(&entry.payload)?.into(),
        };
        let inner = &mut *inner;
        let committed = Arc::make_mut(&mut inner.committed);
        for record in records.iter() {
            if let Some(broker) = deposed_by(record, committed) {
                inner.deposed_at.insert(broker, entry.index);
            }
            if matches!(record, MetadataRecord::QuotasChanged { .. }) {
                self.quotas_version.fetch_add(1, Ordering::Relaxed);
            }
            committed
                .apply(record)
                .expect("committed records are consistent: every node applies the same log");
        }
        if let Some(runtime) = &self.runtime {
            let state: &MetadataState = committed;
            // Offline tools have no runtime and skip this, so that they can read any log.
            if strict_checks::are_enabled() {
                state.check_commit(&records);
            }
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
        if let Some(mut own_proposal) = own_proposal {
            own_proposal.complete(ProposalOutcome::Committed);
        }
        inner.wake();
        Ok(())
    }

    fn snapshot(&self) -> Bytes {
        let state = self.state();
        let (level, records) = (state.level(), state.records());
        plant!("snapshot-at-binary-level" => let level = self.supported.max);
        plant!("snapshot-omits-acls" => let records = without_acls(records));
        Bytes::from(codec::encode_all(level, &records))
    }

    fn restore(&self, index: u64, snapshot: &Bytes) -> Result<(), String> {
        let records = self.decode(snapshot)?;
        let mut state = MetadataState::default();
        for record in &records {
            state.apply(record).map_err(|error| error.to_string())?;
        }
        let mut inner = self.lock();
        inner.committed = Arc::new(state);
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
            inner.rebuild_pending();
        }
        inner.wake();
    }

    fn dropped(&self, term: u64, ticket: u64) {
        let mut inner = self.lock();
        inner.complete_matching(ProposalOutcome::Lost, |proposal| {
            proposal.term == term && proposal.ticket >= ticket
        });
        if inner.pending.is_some() {
            inner.rebuild_pending();
        }
        inner.wake();
    }

    fn disk(&self, failure: Option<DiskError>) {
        let mut inner = self.lock();
        inner.failure = failure;
        inner.wake();
    }
}

#[cfg(debug_assertions)]
fn without_acls(mut records: Vec<MetadataRecord>) -> Vec<MetadataRecord> {
    records.retain(|record| !matches!(record, MetadataRecord::AclChanged { .. }));
    records
}
