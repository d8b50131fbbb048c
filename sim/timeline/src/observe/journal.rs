//! The journal: the records of which it has the only durable copy, and its replays.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use highwater_log::Log;

use super::EventLog;
use crate::event::{Event, EventKind};
use crate::series::{Micros, Series};
use crate::subject::Actor;
use crate::text::{joined, offsets};

#[derive(Default)]
pub(crate) struct JournalObserver {
    /// By broker and directory. A recording without disk operations has none.
    dirs: BTreeMap<(u8, String), Directory>,
    /// How often each journal file was written from its start, by broker and name.
    passes: BTreeMap<(u8, String), u32>,
}

/// What has happened to the segment files of a replica since its log was opened.
#[derive(Default)]
struct Directory {
    replayed: BTreeSet<String>,
    replayed_len: u64,
}

/// The journal's part of one replica.
#[derive(Default)]
pub(crate) struct Journaled {
    /// The offsets that are durable, but not fsynced in their segment.
    offsets: Series<Range<u64>>,
    is_open: bool,
    /// When the log was last closed by a crash or a disk error.
    closed: Option<Micros>,
}

impl Journaled {
    /// Whether only the journal has fsynced `offset` at the time `at`.
    pub fn has(&self, offset: u64, at: Micros) -> bool {
        self.offsets.at(at).is_some_and(|it| it.contains(&offset))
    }

    fn last(&self) -> Range<u64> {
        self.offsets.last().cloned().unwrap_or_default()
    }

    /// Records that the log of the partition `name` is offline, or that its broker is down.
    pub fn close(&mut self, events: &mut EventLog, name: &impl ToString) {
        if !std::mem::take(&mut self.is_open) {
            return;
        }
        self.closed = Some(events.now);
        if !self.last().is_empty() {
            let text = format!(
                "The journal of broker {} has the only fsynced copy of {} on that broker",
                events.broker,
                offsets(&self.last())
            );
            add(events, "only in journal", text).in_partition(&name.to_string());
        }
    }
}

impl JournalObserver {
    /// Notes a successful operation on the `bytes` of the file `path`.
    pub fn disk(&mut self, events: &mut EventLog, op: &str, path: &str, bytes: Range<u64>) {
        let broker = events.broker;
        let Some((dir, file)) = path.split_once('/') else {
            return;
        };
        if dir == "journal" {
            let passes = self.passes.entry((broker, file.to_owned())).or_default();
            if op == "create" {
                *passes = 0;
            } else if op == "write" && bytes.start == 0 {
                *passes += 1;
                // The first pass fills the file with zeros.
                if *passes > 2 {
                    let text = format!("The journal of broker {broker} reuses its file {file}");
                    add(events, "file reused", text);
                }
            }
        } else if file.ends_with(".msg") {
            let directory = self.dirs.entry((broker, dir.to_owned())).or_default();
            // A log appends to its segments. Only a replay writes at a position.
            if op == "write" {
                directory.replayed.insert(file.to_owned());
                directory.replayed_len += bytes.end - bytes.start;
            } else if matches!(op, "rename" | "remove") {
                let verb = if op == "rename" {
                    "replaces"
                } else {
                    "removes"
                };
                let text = format!("Broker {broker} {verb} the segment file {path}");
                add(events, format!("{verb} {file}"), text).in_partition(dir);
            }
        }
    }

    /// Reads the `log` of a replica that is online.
    pub fn sample(&mut self, events: &mut EventLog, replica: &mut Journaled, log: &Log) {
        let last = replica.last();
        let end = log.synced().0;
        let fsynced = log.checkpoint().synced.max(log.start()).0;
        let start = if !std::mem::replace(&mut replica.is_open, true) {
            self.reopened(events, replica, log);
            end
        } else {
            // A log keeps the checkpoint from before its recovery until its next fsync.
            fsynced.max(last.start).min(end)
        };
        replica.offsets.set(events.now, start..end);
    }

    /// Describes the replay. If records of the journal are missing, its events name them.
    fn reopened(&mut self, events: &mut EventLog, replica: &Journaled, log: &Log) {
        let broker = events.broker;
        let name = log.name().to_string();
        let Some(dir) = self.dirs.remove(&(broker, name.clone())) else {
            return;
        };
        let expected = replica.last();
        let replayed = match dir.replayed_len {
            0 if expected.is_empty() => return,
            0 => format!("nothing into {name}"),
            len => format!("{len} bytes into {name} ({})", joined(dir.replayed)),
        };
        let mut text = format!("The journal of broker {broker} has replayed {replayed}");
        let mut records = Vec::new();
        if expected.contains(&log.end().0) {
            let lost = log.end().0..expected.end;
            text += &format!(", and the log lacks {}", offsets(&lost));
            records.push((name.clone(), lost));
            let closed = events.events.iter_mut().rfind(|it| {
                (Some(it.at), it.kind, it.broker)
                    == (replica.closed, EventKind::Journal, Some(broker))
                    && it.partition.as_ref() == Some(&name)
            });
            if let Some(closed) = closed {
                closed.records.clone_from(&records);
            }
        }
        add(events, "replayed", text).in_partition(&name).records = records;
    }
}

fn add(events: &mut EventLog, label: impl Into<String>, text: String) -> &mut Event {
    events.change(&Actor::Journal, label, text)
}
