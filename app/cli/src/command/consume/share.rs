//! `consume --share`: acquires records as a member of a share group, writes them, and accepts them.
//!
//! The [`Worker`] runs on its own thread, so heartbeats and the exit do not wait for standard output.

use std::io;
use std::sync::mpsc::{self, Receiver, Sender, TryRecvError};
use std::thread;
use std::time::{Duration, Instant};

use highwater_client::kafka::{Acquired, ClientError, ShareFetcher, ShareMember};

use super::super::failure::Failure;
use super::super::{interrupt, output};
use super::membership::{HEARTBEAT_INTERVAL, OUTAGE_LIMIT, is_transient};
use super::reader::{Offsets, RETRY_PAUSE, Reader};
use super::sink::Sink;

/// The most records that are locked at a time. All must be written within the lock duration.
const ACQUIRED_COUNT_MAX: usize = 100;
/// How long the exit waits for a blocked write, or for a broker.
const EXIT_LIMIT: Duration = Duration::from_secs(5);

type Outcome = Result<(), Failure>;

/// Writes up to `count` records. With `ends`, stops once the group has processed the records below
/// them.
pub(super) fn run(
    reader: Reader,
    group: &str,
    sink: Sink,
    count: usize,
    ends: Option<Offsets>,
) -> Outcome {
    interrupt::catch()?;
    let mut member = ShareMember::new(&reader.client, group, &reader.topic);
    let ((assign, assignments), (finish, finished)) = (mpsc::channel(), mpsc::channel());
    let worker = Worker {
        reader,
        fetcher: member.fetcher(),
        group: group.to_owned(),
        sink,
        left: count,
        ends,
    };
    // The thread is never joined: it may be blocked on standard output when the process exits.
    let thread = thread::Builder::new().name("worker".to_owned());
    let spawned = thread.spawn(move || drop(finish.send(worker.run(&assignments))));
    spawned.map_err(|error| Failure::failed(format!("cannot start a thread: {error}")))?;
    let outcome = send_heartbeats(&mut member, &assign, &finished);
    drop(assign);
    // If the worker is blocked, the exit closes its connections, which releases its records.
    let last = finished.recv_timeout(EXIT_LIMIT).unwrap_or(Ok(()));
    // If this fails, the coordinator removes the member when its session expires.
    let _ = member.leave();
    outcome.and(last)
}

/// Passes each new assignment to the worker, until the worker has finished or a signal arrives.
fn send_heartbeats(
    member: &mut ShareMember,
    assign: &Sender<Vec<i32>>,
    finished: &Receiver<Outcome>,
) -> Outcome {
    let (mut assigned, mut failing_since, mut due) = (Vec::new(), None, Instant::now());
    while !interrupt::is_requested() {
        if assigned.is_empty() || Instant::now() >= due {
            match member.heartbeat() {
                Ok(partitions) => {
                    (failing_since, due) = (None, Instant::now() + HEARTBEAT_INTERVAL);
                    if partitions != assigned {
                        assigned = partitions.to_vec();
                        // Fails only if the worker has finished.
                        let _ = assign.send(assigned.clone());
                    }
                }
                Err(error) => {
                    let outage = failing_since.get_or_insert_with(Instant::now).elapsed();
                    if !is_transient(&error) || outage > OUTAGE_LIMIT {
                        return Err(error.into());
                    }
                }
            }
        }
        if let Ok(outcome) = finished.recv_timeout(RETRY_PAUSE) {
            return outcome;
        }
    }
    Ok(())
}

/// Fetches, writes and accepts the records of the assigned partitions.
struct Worker {
    reader: Reader,
    fetcher: ShareFetcher,
    group: String,
    sink: Sink,
    /// How many more records may be written.
    left: usize,
    /// With `--exit`, the end offsets as of the start of the command.
    ends: Option<Offsets>,
}

impl Worker {
    /// Runs until `--count` or `--exit` ends the command, or the sender of `assignments` is dropped.
    fn run(mut self, assignments: &Receiver<Vec<i32>>) -> Outcome {
        let outcome = self.consume(assignments);
        self.fetcher.close();
        outcome?;
        self.sink.end().or_else(ignore_closed_pipe)
    }

    fn consume(&mut self, assignments: &Receiver<Vec<i32>>) -> Outcome {
        let (wanted, mut assigned) = (self.left, Vec::new());
        while self.left > 0 && !interrupt::is_requested() {
            match assignments.try_recv() {
                Ok(partitions) => assigned = partitions,
                Err(TryRecvError::Disconnected) => break,
                Err(TryRecvError::Empty) => {}
            }
            while assigned.is_empty() {
                let Ok(partitions) = assignments.recv() else {
                    return Ok(());
                };
                assigned = partitions;
            }
            let count = self.left.min(ACQUIRED_COUNT_MAX) as u16;
            let fetch =
                &mut |it: &mut Reader| self.fetcher.fetch(&it.cluster, &it.topic, &assigned, count);
            let mut acquired = self.reader.retry(fetch)?;
            if let Err(error) = self.write(&mut acquired) {
                return ignore_closed_pipe(error);
            }
            if let Err(error) = self.fetcher.accept(&acquired) {
                output::note(&format!("Some records may be delivered again: {error}"));
            }
            if self.is_at_end(&assigned, &acquired)? {
                if self.left == wanted {
                    output::note(
                        "No records: the group has none left to process. By default a new share \
                         group starts at the end; `highwater group reset` moves it.",
                    );
                }
                break;
            }
        }
        Ok(())
    }

    /// Writes and flushes `acquired`, from which it removes the records beyond `--count`.
    fn write(&mut self, acquired: &mut [Acquired]) -> io::Result<()> {
        for found in acquired {
            found.truncate(self.left);
            self.left -= found.records.len();
            for record in &found.records {
                self.sink.write(found.partition, record)?;
            }
        }
        self.sink.flush()
    }

    /// Whether `--exit` ends the command. An empty fetch does not show that: the leader may be
    /// loading the group's state, and another member may yet release its records.
    fn is_at_end(&mut self, assigned: &[i32], latest: &[Acquired]) -> Result<bool, ClientError> {
        let Some(ends) = &self.ends else {
            return Ok(false);
        };
        let end = |index: i32| ends.get(&index).copied().unwrap_or(0);
        let is_behind = |it: &Acquired| {
            it.records
                .last()
                .is_some_and(|last| last.offset < end(it.partition) - 1)
        };
        if latest.iter().any(is_behind) {
            return Ok(false);
        }
        let offsets = self
            .reader
            .retry(&mut |it| it.client.share_offsets(&self.group))?;
        Ok(assigned.iter().all(|index| {
            let key = (self.reader.topic.name.clone(), *index);
            offsets.starts.get(&key) >= Some(&end(*index))
        }))
    }
}

fn ignore_closed_pipe(error: io::Error) -> Outcome {
    match error.kind() {
        io::ErrorKind::BrokenPipe => Ok(()),
        _ => Err(error.into()),
    }
}
