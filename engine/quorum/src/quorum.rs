//! The public handle to a node's quorum task, and the task's startup.

use std::marker::PhantomData;
use std::sync::Arc;

use bytes::Bytes;
use highwater_runtime::task::oneshot;
use highwater_runtime::{Disk, DiskError, DiskErrorKind, Runtime};
use highwater_types::{BrokerId, plant};

use crate::consensus::InitialState;
use crate::entry::{Body, HardState, LogId, Snapshot};
use crate::error::{ChangeError, OpenError};
use crate::inbox::{ChangeRequest, ConfirmationRequest, Proposal, Shared};
use crate::machine::{Committed, Machine, Transport};
use crate::members::{Change, Members};
use crate::raft::Raft;
use crate::raft_log::frame::{FullState, encode_start};
use crate::raft_log::{DIR_NAME, RaftLogWriter, Truncation, number_of, raft_log_path, recover};
use crate::status::Status;
use crate::task::{Task, TaskParts};

/// The log id of a new quorum's bootstrap snapshot. The first entry follows it, so a node that
/// joins with an empty log must receive this snapshot first.
const BOOTSTRAP_LOG_ID: LogId = LogId { index: 1, term: 1 };

/// A handle to a node's quorum task. Clones refer to the same task and may be used on any core.
pub struct Quorum<M> {
    shared: Arc<Shared>,
    machine: PhantomData<fn(M)>,
}

impl<M> Clone for Quorum<M> {
    fn clone(&self) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            machine: PhantomData,
        }
    }
}

/// How a node initializes its log at startup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StartMode {
    /// Continue with the existing log in the data directory.
    Existing,
    /// Bootstrap a new quorum with this node as its only member.
    Bootstrap {
        /// The initial state of the state machine: empty, or migrated from an older format.
        snapshot: Bytes,
    },
    /// Start with an empty log, which the leader fills after adding this node as a learner. Until
    /// then the node does not vote: it may be a former member that lost the record of its votes.
    Join,
}

/// Quorum configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// The number of bytes appended to a Raft log file before it is replaced by a new one.
    pub raft_log_bytes_max: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            raft_log_bytes_max: 4 << 20,
        }
    }
}

/// The result of recovery at startup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovery {
    /// Whether there was no log.
    pub fresh: bool,
    /// The last entry that is known to be committed and has been applied.
    pub applied: u64,
    /// The torn tail that was truncated, if any.
    pub truncation: Option<Truncation>,
}

impl<M: Machine> Quorum<M> {
    /// Whether the data directory contains a quorum log.
    ///
    /// # Errors
    /// [`DiskError`] if the directory cannot be listed.
    pub fn exists(runtime: &Runtime) -> Result<bool, DiskError> {
        match runtime.disk().list(DIR_NAME) {
            Ok(entries) => Ok(entries.iter().any(|entry| number_of(&entry.name).is_some())),
            Err(error) if error.kind == DiskErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Starts the quorum task of node `me` on the current core.
    ///
    /// Returns once all entries known to be committed are applied. If this node is the only voter,
    /// that is the whole log, and the node is the leader by then. If Raft log writes fail, this
    /// still succeeds: [`Machine::disk`] is called and the task keeps retrying. Only the creation
    /// of a new log fails with the write error.
    ///
    /// # Errors
    /// [`OpenError`]; no existing data is lost.
    pub async fn open(
        runtime: Runtime,
        me: BrokerId,
        start_mode: StartMode,
        transport: Arc<dyn Transport>,
        machine: Arc<M>,
        options: Options,
    ) -> Result<(Self, Recovery), OpenError> {
        let disk = runtime.disk().clone();
        let recovered = recover(&disk)?;
        let is_new = recovered.is_none();
        let log = match (start_mode, &recovered) {
            (StartMode::Existing, Some(recovered)) => recovered.log.clone(),
            (StartMode::Existing, None) => return Err(OpenError::Missing),
            (_, Some(_)) => return Err(OpenError::Exists),
            (StartMode::Bootstrap { snapshot }, None) => bootstrap_log(me, snapshot),
            (StartMode::Join, None) => FullState::default(),
        };
        if is_new {
            disk.create_dir(DIR_NAME)?;
        }
        let initial = replay(&*machine, Some(me), log)?;
        plant!("term-forgotten" => let initial = with_term_of_last_entry(initial));
        let recovery = Recovery {
            fresh: is_new,
            applied: initial.applied.index,
            truncation: recovered
                .as_ref()
                .and_then(|recovered| recovered.truncation.clone()),
        };
        let shared = Arc::new(Shared::new());
        let (started, response) = oneshot::channel();
        let random_source = runtime.clone();
        let task = Task::new(TaskParts {
            runtime: runtime.clone(),
            me,
            transport,
            machine,
            applied: initial.applied,
            consensus: Raft::new(
                me,
                initial,
                Box::new(move || random_source.draw("quorum.election")),
            ),
            raft_log: RaftLogWriter::new(disk, recovered, options.raft_log_bytes_max),
            kept_bytes_max: options.raft_log_bytes_max / 8,
            shared: Arc::clone(&shared),
            is_new,
            started,
        });
        runtime.spawn("quorum", task.run());
        response
            .await
            .expect("the task reports its startup result")?;
        let quorum = Self {
            shared,
            machine: PhantomData,
        };
        Ok((quorum, recovery))
    }

    /// Proposes a command as the leader of `term`. `ticket` must be one more than that of the
    /// previous proposal in this term. Only queues the proposal, so it may be called under the
    /// state machine's own lock.
    ///
    /// [`Machine::apply`] or [`Machine::dropped`] reports the outcome. After [`Machine::restore`]
    /// the outcome is unknown.
    pub fn propose(&self, term: u64, ticket: u64, payload: Bytes) {
        self.shared.push(|batch| {
            batch.proposals.push_back(Proposal {
                term,
                ticket,
                payload,
            });
        });
    }

    /// Delivers a message that node `from` sent with [`Transport::send`]. `message` may be
    /// arbitrary bytes.
    pub fn receive(&self, from: BrokerId, message: Bytes) {
        self.shared.push(|batch| batch.add_message(from, message));
    }

    /// Changes the membership, one change at a time. Returns once a majority of voters has
    /// persisted that the change is committed. Waits for as long as this node does not know the
    /// outcome.
    ///
    /// # Errors
    /// [`ChangeError`].
    pub async fn change(&self, change: Change) -> Result<(), ChangeError> {
        let (reply, response) = oneshot::channel();
        self.shared
            .push(|batch| batch.changes.push(ChangeRequest { change, reply }));
        response.await.unwrap_or(Err(ChangeError::Stopped))
    }

    /// Transfers leadership to `to`, which must be a voter. Proposals are held meanwhile. This node
    /// remains the leader if the transfer does not complete within an election timeout.
    pub fn transfer(&self, to: BrokerId) {
        self.shared.push(|batch| batch.transfer = Some(to));
    }

    /// Returns true once a majority of voters has acknowledged a heartbeat of `term` that was sent
    /// after this call. No other leader had committed anything when the call began. Returns false
    /// if this node is not, or no longer, the leader of `term`. The caller must set a timeout.
    pub async fn confirm_leadership(&self, term: u64) -> bool {
        let (reply, confirmed) = oneshot::channel();
        self.shared.push(|batch| {
            batch
                .confirmations
                .push(ConfirmationRequest { term, reply })
        });
        confirmed.await.is_ok()
    }

    /// Returns this node's view of the quorum.
    #[must_use]
    pub fn status(&self) -> Status {
        self.shared.status()
    }

    /// Stops the task after the write in flight completes. Afterwards nothing is proposed, received
    /// or applied.
    pub async fn stop(&self) {
        let (sender, stopped) = oneshot::channel();
        self.shared.push(|batch| batch.stops.push(sender));
        // If the task had already exited, the sender was dropped.
        let _ = stopped.await;
    }
}

/// Applies the whole log of a data directory to `machine`, without modifying the disk. Returns
/// `false` if there is no log. For inspection only: the last entries may be uncommitted, and
/// another leader may still overwrite them.
///
/// # Errors
/// [`OpenError`], which names the file.
pub fn read_log<M: Machine>(disk: &Disk, machine: &M) -> Result<bool, OpenError> {
    let Some(recovered) = recover(disk)? else {
        return Ok(false);
    };
    let mut log = recovered.log;
    log.hard.commit = log.base.log_id.index + log.entries.len() as u64;
    replay(machine, None, log)?;
    Ok(true)
}

/// Returns the initial log of a new quorum.
fn bootstrap_log(me: BrokerId, state: Bytes) -> FullState {
    FullState {
        hard: HardState {
            term: BOOTSTRAP_LOG_ID.term,
            vote: None,
            commit: BOOTSTRAP_LOG_ID.index,
        },
        base: Snapshot {
            log_id: BOOTSTRAP_LOG_ID,
            members: Members::alone(me),
            state,
        },
        entries: Vec::new(),
    }
}

/// Returns the path and content of the Raft log that [`StartMode::Bootstrap`] writes, for a tool
/// that creates a data directory without running a node.
#[must_use]
pub fn bootstrap_raft_log(me: BrokerId, snapshot: Bytes) -> (String, Bytes) {
    let content = encode_start(1, &bootstrap_log(me, snapshot));
    (raft_log_path(1), Bytes::from(content))
}

/// Applies all entries that are known to be committed to the state machine.
///
/// A sole voter's log is committed up to the entry that adds another voter: no other node's
/// acknowledgement was needed, and no other node can overwrite these entries. Without `me`, the
/// commit index alone determines which entries are applied.
fn replay<M: Machine>(
    machine: &M,
    me: Option<BrokerId>,
    log: FullState,
) -> Result<InitialState, OpenError> {
    let FullState {
        mut hard,
        base,
        entries,
    } = log;
    if base.log_id.index > 0 {
        machine
            .restore(base.log_id.index, &base.state)
            .map_err(|why| OpenError::State { why })?;
    }
    let (mut applied, mut members) = (base.log_id, base.members);
    for entry in &entries {
        if entry.index > hard.commit && !me.is_some_and(|me| members.is_sole_voter(me)) {
            break;
        }
        match &entry.body {
            Body::Empty => {}
            Body::Change(change) => drop(members.apply(*change)),
            Body::Command { ticket, payload } => {
                let committed = Committed {
                    index: entry.index,
                    term: entry.term,
                    ticket: *ticket,
                    payload: payload.clone(),
                };
                let applied = machine.apply(&committed);
                applied.map_err(|why| OpenError::State { why })?;
            }
        }
        applied = entry.log_id();
    }
    hard.commit = applied.index;
    Ok(InitialState {
        hard,
        base: base.log_id,
        entries,
        applied,
        members,
    })
}

/// Planted bug: forgets a term in which no entry was appended, and the vote in it.
#[cfg(debug_assertions)]
fn with_term_of_last_entry(mut initial: InitialState) -> InitialState {
    let term = initial
        .entries
        .last()
        .map_or(initial.base.term, |entry| entry.term);
    if term < initial.hard.term {
        initial.hard.term = term;
        initial.hard.vote = None;
    }
    initial
}
