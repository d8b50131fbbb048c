//! The main thread of `consume --group`: joins the group, sends heartbeats, commits and leaves.
//!
//! The [`Printer`] runs on another thread, so none of this waits for standard output.
//!
//! ```text
//! Joining --> Assigned --> Stable --> Revoking --> Joining
//!                `-- rebalance --> Joining
//! ```

use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, thread};

use highwater_client::kafka::{ClientError, Member};

use super::super::failure::Failure;
use super::super::{interrupt, output};
use super::handoff::{Assignment, Handoff};
use super::printer::Printer;
use super::reader::{Offsets, RETRY_PAUSE};
use super::sink::Sink;

/// The interval of heartbeats and commits.
pub(super) const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// The interval at which the group's leader looks for new partitions.
const METADATA_INTERVAL: Duration = Duration::from_secs(5);
/// How long a rebalance or the exit waits for a blocked write to standard output.
const WRITE_LIMIT: Duration = Duration::from_secs(2);
/// How long the coordinator may be unavailable before the command fails.
pub(super) const OUTAGE_LIMIT: Duration = Duration::from_secs(60);
/// How long the last commit is retried.
const EXIT_LIMIT: Duration = Duration::from_secs(15);

enum Phase {
    Joining,
    /// The committed offsets of these partitions are needed.
    Assigned(Vec<i32>),
    /// The printer owns the partitions.
    Stable,
    /// The flushed offsets must be committed before the partitions are given up.
    Revoking,
}

struct Membership {
    member: Member,
    handoff: Arc<Handoff>,
    phase: Phase,
    /// The serial of the latest assignment.
    serial: u64,
    /// The committed offsets of the latest assignment.
    committed: Offsets,
    metadata_checked: Instant,
}

/// Runs `printer` on the partitions that the group assigns to `member`, until it is done or a
/// signal arrives.
pub(super) fn run(member: Member, printer: Printer) -> Result<(), Failure> {
    let handoff = Arc::clone(&printer.handoff);
    let no_thread = |error: io::Error| Failure::failed(format!("cannot start a thread: {error}"));
    let stopped = Arc::clone(&handoff);
    interrupt::on_signal(Box::new(move || stopped.stop(None))).map_err(no_thread)?;
    // The thread is never joined: it may be blocked on standard output when the process exits.
    let thread = thread::Builder::new().name("printer".to_owned());
    thread.spawn(|| printer.run()).map_err(no_thread)?;
    let mut membership = Membership {
        member,
        handoff: Arc::clone(&handoff),
        phase: Phase::Joining,
        serial: 0,
        committed: Offsets::new(),
        metadata_checked: Instant::now(),
    };
    handoff.stop(membership.participate().err().map(Failure::from));
    handoff.revoke(WRITE_LIMIT);
    let committed = membership.commit_last();
    // If this fails, the coordinator removes the member when its session expires.
    let _ = membership.member.leave();
    let (sink, failure) = handoff.finish();
    failure.map_or(committed, Err)?;
    match sink.map(Sink::end) {
        Some(Err(error)) if error.kind() != io::ErrorKind::BrokenPipe => Err(error.into()),
        _ => Ok(()),
    }
}

impl Membership {
    fn participate(&mut self) -> Result<(), ClientError> {
        let mut failing_since = None;
        while !self.handoff.is_stopping() {
            match self.step() {
                Ok(()) => failing_since = None,
                Err(error) if error.needs_rejoin() => {
                    failing_since = None;
                    self.phase = match self.phase {
                        Phase::Stable => Phase::Revoking,
                        _ => Phase::Joining,
                    };
                }
                Err(error) if is_transient(&error) => {
                    if failing_since.get_or_insert_with(Instant::now).elapsed() > OUTAGE_LIMIT {
                        return Err(error);
                    }
                    self.handoff.pause(RETRY_PAUSE);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn step(&mut self) -> Result<(), ClientError> {
        match &self.phase {
            Phase::Joining => {
                let partitions = self.member.join(&|| self.handoff.is_stopping())?;
                self.phase = Phase::Assigned(partitions);
            }
            Phase::Assigned(partitions) => {
                // An open transaction can delay the offsets for longer than the session lasts.
                self.member.heartbeat()?;
                self.committed = self.member.committed(partitions)?;
                self.serial += 1;
                let list = output::list(partitions);
                output::note(&format!("Joined the group; assigned partitions: {list}"));
                self.handoff.assign(Assignment {
                    serial: self.serial,
                    member_id: self.member.id().to_owned(),
                    partitions: partitions.clone(),
                    committed: self.committed.clone(),
                });
                self.phase = Phase::Stable;
            }
            Phase::Stable => {
                self.member.heartbeat()?;
                self.commit()?;
                if self.metadata_checked.elapsed() >= METADATA_INTERVAL {
                    self.metadata_checked = Instant::now();
                    if self.member.is_assignment_stale()? {
                        self.phase = Phase::Revoking;
                        return Ok(());
                    }
                }
                self.handoff.pause(HEARTBEAT_INTERVAL);
            }
            Phase::Revoking => {
                self.handoff.revoke(WRITE_LIMIT);
                self.commit()?;
                self.phase = Phase::Joining;
            }
        }
        Ok(())
    }

    /// Commits the offsets that have changed.
    fn commit(&mut self) -> Result<(), ClientError> {
        let mut offsets = self.handoff.flushed();
        offsets.retain(|index, offset| self.committed.get(index) != Some(offset));
        if !offsets.is_empty() {
            self.member.commit(&offsets)?;
            self.committed.extend(offsets);
        }
        Ok(())
    }

    fn commit_last(&mut self) -> Result<(), Failure> {
        // After JoinGroup, the flushed partitions may belong to another member.
        if !matches!(self.phase, Phase::Stable | Phase::Revoking) {
            return Ok(());
        }
        let began = Instant::now();
        loop {
            match self.commit() {
                Ok(()) => return Ok(()),
                Err(error) if is_transient(&error) && began.elapsed() < EXIT_LIMIT => {
                    thread::sleep(RETRY_PAUSE);
                }
                Err(error @ ClientError::TopicRecreated(_)) => return Err(error.into()),
                Err(error) => {
                    let mut failure = Failure::from(error);
                    failure.message += "\nThe group will read the last records again.";
                    return Err(failure);
                }
            }
        }
    }
}

pub(super) fn is_transient(error: &ClientError) -> bool {
    error.is_retriable() || error.is_unreachable()
}
