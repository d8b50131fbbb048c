//! Reads the records of a query in time order.
//!
//! A later offset can have an earlier timestamp, so the first pass finds the lowest timestamp of every page.
//! A result that fits into the memory needs no second pass.

use std::collections::VecDeque;
use std::io;
use std::sync::mpsc::{self, Receiver, Sender, SyncSender};
use std::thread::{self, Scope};

use bytes::Bytes;
use highwater_client::kafka::{Client, ClientError};
use highwater_protocol_admin::history::{
    HistoryEntry, HistoryPage, HistoryQuery, HistoryRange, Refusal,
};
use highwater_types::Offset;

use crate::HistoryError;
use crate::pages::{Pages, Waiting};
use crate::sorter::{Malformed, Sorter};

/// The bounds on the size of a page. Within them, a page of every partition fits into the memory.
const PAGE_BYTES_MIN: usize = 8 << 10;
const PAGE_BYTES_MAX: usize = 1 << 20;

/// Fewer offsets are not worth a second connection.
const SPLIT_OFFSETS_MIN: u64 = 5_000;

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
    let mut pages = Pages::new(client, query);
    let mut sorter =
        thread::scope(|scope| first_pass(scope, &mut pages, query, bytes_max, progress))?;
    let (planned, client) = (sorter.pending(), pages.client.sibling());
    thread::scope(|scope| {
        let (sender, ahead) = mpsc::sync_channel(1);
        if !planned.is_empty() {
            let planned = &planned;
            spawn(scope, move || read_ahead(client, query, planned, &sender))?;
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

/// Adds all pages to a sorter. Once that is full, a second connection reads half of each large range.
fn first_pass<'scope>(
    scope: &'scope Scope<'scope, '_>,
    pages: &mut Pages<'_>,
    query: &'scope HistoryQuery,
    bytes_max: usize,
    progress: &mut Progress<'_>,
) -> Result<Sorter, HistoryError> {
    let mut sorter = Sorter::new(bytes_max);
    let ranges = pages.plan()?;
    let page_bytes =
        (bytes_max / 8 / ranges.len().max(1)).clamp(PAGE_BYTES_MIN, PAGE_BYTES_MAX) as u32;
    let total = ranges.iter().map(|range| range.end.since(range.from)).sum();
    let mut done = 0;
    for range in ranges {
        let (mut rest, mut is_untouched) = (range, true);
        let mut second_half: Option<(Offset, Receiver<Scanned>)> = None;
        while rest.from < rest.end {
            let mut report = || progress(Phase::Searching, done, total);
            report()?;
            let left = rest.end.since(rest.from);
            if second_half.is_none() && !sorter.has_room() && left > SPLIT_OFFSETS_MIN {
                let from = rest.from.plus(left / 2);
                let (client, half) = (pages.client.sibling(), HistoryRange { from, ..rest });
                let (sender, scanned) = mpsc::channel();
                spawn(scope, move || {
                    scan(client, query, half, page_bytes, &sender)
                })?;
                second_half = Some((from, scanned));
            }
            let page = match &second_half {
                Some((middle, scanned)) if rest.from >= *middle => {
                    match scanned.recv().expect("each page is sent") {
                        Some(page) => page?,
                        None => continue,
                    }
                }
                _ => {
                    let end = second_half.as_ref().map_or(rest.end, |(middle, _)| *middle);
                    let first_half = HistoryRange { end, ..rest };
                    let page =
                        pages.read(first_half, page_bytes, sorter.has_room(), &mut report)?;
                    page.map_err(|start| start.min(end))
                }
            };
            let next = match page {
                // The query could have begun a moment later.
                Err(start) if is_untouched => start,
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
    Ok(sorter)
}

/// The result of [`Pages::read`]; `None` only asks whether the receiver still waits.
type Scanned = Option<Result<Result<HistoryPage, Offset>, HistoryError>>;

/// Sends the pages of `rest` without their entries, while the receiver waits.
fn scan(
    mut client: Client,
    query: &HistoryQuery,
    mut rest: HistoryRange,
    page_bytes: u32,
    sender: &Sender<Scanned>,
) {
    let mut pages = Pages::new(&mut client, query);
    while rest.from < rest.end {
        let mut waiting = || sender.send(None).map_err(|_| deleted());
        let page = pages.read(rest, page_bytes, false, &mut waiting);
        let page = page.map(|page| page.map_err(|start| start.min(rest.end)));
        rest.from = match &page {
            Ok(Ok(HistoryPage { next, .. }) | Err(next)) => *next,
            Err(_) => rest.end,
        };
        if sender.send(Some(page)).is_err() {
            return;
        }
    }
}

fn spawn<'scope>(
    scope: &'scope Scope<'scope, '_>,
    work: impl FnOnce() + Send + 'scope,
) -> io::Result<()> {
    let builder = thread::Builder::new().name("highwater-pages".to_owned());
    builder.spawn_scoped(scope, work).map(drop)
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
