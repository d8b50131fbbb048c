//! Reads the records of a query in time order.
//!
//! A later offset can have an earlier timestamp, so the first pass finds the lowest timestamp of every page.
//! A result that fits into the memory needs no second pass.

use std::collections::VecDeque;
use std::sync::mpsc::{self, SyncSender};
use std::thread;

use bytes::Bytes;
use highwater_client::kafka::{Client, ClientError};
use highwater_protocol_admin::history::{HistoryEntry, HistoryQuery, HistoryRange, Refusal};

use crate::HistoryError;
use crate::pages::{Pages, Waiting};
use crate::sorter::{Malformed, Sorter};

/// The bounds on the size of a page. Within them, a page of every partition fits into the memory.
const PAGE_BYTES_MIN: usize = 8 << 10;
const PAGE_BYTES_MAX: usize = 1 << 20;

/// The two passes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// No record has been passed on yet.
    Searching,
    /// The records are passed on.
    Reading,
}

/// Is told the phase, and how many of how many units of it are done. An error ends the read.
pub type Progress<'a> = dyn FnMut(Phase, u64, u64) -> Result<(), HistoryError> + 'a;

/// Receives each record with its partition number.
pub(crate) type Visit<'a> = dyn FnMut(u32, HistoryEntry<'_>) -> Result<(), HistoryError> + 'a;

/// Passes all records of `query` to `visit`, and holds about `bytes_max` bytes of them.
pub(crate) fn read(
    client: &mut Client,
    query: &HistoryQuery,
    bytes_max: usize,
    progress: &mut Progress<'_>,
    visit: &mut Visit<'_>,
) -> Result<(), HistoryError> {
    let (mut pages, mut sorter) = (Pages::new(client, query), Sorter::new(bytes_max));
    let ranges = pages.plan()?;
    let page_bytes =
        (bytes_max / 8 / ranges.len().max(1)).clamp(PAGE_BYTES_MIN, PAGE_BYTES_MAX) as u32;
    let total = ranges.iter().map(|range| range.end.since(range.from)).sum();
    let mut done = 0;
    for mut rest in ranges {
        let mut is_untouched = true;
        while rest.from < rest.end {
            let mut report = || progress(Phase::Searching, done, total);
            report()?;
            let next = match pages.read(rest, page_bytes, sorter.has_room(), &mut report)? {
                // The query could have begun a moment later.
                Err(start) if is_untouched => start.min(rest.end),
                Err(_) => return Err(deleted()),
                Ok(page) => {
                    if let Some(lowest_ms) = page.lowest_ms {
                        is_untouched = false;
                        let end = page.next;
                        sorter.add(HistoryRange { end, ..rest }, lowest_ms, &page.entries)?;
                    }
                    page.next
                }
            };
            done += next.since(rest.from);
            rest.from = next;
        }
    }
    let (planned, client) = (sorter.pending(), pages.client.sibling());
    thread::scope(|scope| {
        let (sender, ahead) = mpsc::sync_channel(1);
        if !planned.is_empty() {
            let builder = thread::Builder::new().name("highwater-pages".to_owned());
            let planned = &planned;
            builder.spawn_scoped(scope, move || read_ahead(client, query, planned, &sender))?;
        }
        let (mut planned, mut ready) = (planned.iter().peekable(), VecDeque::new());
        loop {
            let (left, total) = sorter.counts();
            let mut report = || progress(Phase::Reading, (total - left) as u64, total as u64);
            report()?;
            sorter.release(visit)?;
            let Some(range) = sorter.wanted() else {
                return Ok(());
            };
            if planned.next_if_eq(&&range).is_none() {
                ready.push_front(entries_of(&mut pages, range, &mut report)?);
            }
            while ready.is_empty() {
                ready = ahead.recv().expect("each planned page is sent")?;
                report()?;
            }
            sorter.load(&ready.pop_front().expect("it is not empty"))?;
        }
    })
}

/// Sends the entries of `planned` in groups, so that the broker works while rows are written. An empty
/// group only asks whether the receiver still waits.
fn read_ahead(
    mut client: Client,
    query: &HistoryQuery,
    planned: &[HistoryRange],
    sender: &SyncSender<Result<VecDeque<Bytes>, HistoryError>>,
) {
    let (mut pages, mut group, mut len) = (Pages::new(&mut client, query), VecDeque::new(), 0);
    let send = |group| sender.send(Ok(group)).map_err(|_| deleted());
    let result = planned.iter().try_for_each(|range| {
        let entries = entries_of(&mut pages, *range, &mut || send(VecDeque::new()))?;
        len += entries.len().max(PAGE_BYTES_MIN);
        group.push_back(entries);
        if len >= PAGE_BYTES_MAX {
            len = 0;
            send(std::mem::take(&mut group))?;
        }
        Ok(())
    });
    let _ = sender.send(result.map(|()| group));
}

/// All entries of `rest`, which was one page in the first pass.
fn entries_of(
    pages: &mut Pages<'_>,
    mut rest: HistoryRange,
    waiting: &mut Waiting<'_>,
) -> Result<Bytes, HistoryError> {
    let mut entries = Bytes::new();
    while rest.from < rest.end {
        let Ok(page) = pages.read(rest, PAGE_BYTES_MAX as u32, true, waiting)? else {
            return Err(deleted());
        };
        rest.from = page.next;
        entries = if entries.is_empty() {
            page.entries
        } else {
            [entries, page.entries].concat().into()
        };
    }
    Ok(entries)
}

fn deleted() -> HistoryError {
    let why = "Messages of the range were deleted while it was read. Choose a later start, or raise the retention.";
    Refusal::NotFound(why.to_owned()).into()
}

impl From<Malformed> for HistoryError {
    fn from(_: Malformed) -> Self {
        Self::Client(ClientError::Malformed {
            addr: "the leader".to_owned(),
            why: "a page of the history is cut short".to_owned(),
        })
    }
}
