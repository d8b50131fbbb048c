//! A reference model of the log: a list of batches, and the losses that a crash may cause.

use std::collections::BTreeMap;

use super::*;

/// One appended batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Batch {
    pub base: u64,
    pub values: Vec<String>,
    pub epoch: u32,
    pub timestamp: i64,
    /// Id, epoch, first sequence number.
    pub producer: Option<(i64, i16, i32)>,
}

impl Batch {
    pub fn end(&self) -> u64 {
        self.base + self.values.len() as u64
    }

    fn last_sequence(&self, first: i32) -> i32 {
        first + self.values.len() as i32 - 1
    }
}

/// The batches of a log, and the limits on what a crash may undo.
#[derive(Clone, Debug, Default)]
pub(super) struct Model {
    pub batches: Vec<Batch>,
    pub start: u64,
    pub end: u64,
    /// All records below this offset were acknowledged as durable.
    pub synced: u64,
    /// The log start that was acknowledged as durable.
    pub start_synced: u64,
    /// The high watermark at which segments were last deleted. Only an unclean election truncates
    /// below it.
    pub limit: u64,
    /// The state of producers whose records are deleted may have been lost.
    pub forgets: bool,
    /// With a truncation below `limit`: the same for records below this offset.
    pub forgotten: u64,
    /// The log was reset, and the reset is not durable: a crash may leave an empty log.
    pub restarted: bool,
    /// The log's states before truncations that are not durable. A power loss may restore one.
    pub older: Vec<Model>,
}

impl Model {
    pub fn append(&mut self, batch: Batch) {
        assert_eq!(batch.base, self.end);
        self.end = batch.end();
        self.batches.push(batch);
    }

    /// Truncates to the last batch boundary at or before `to`. If that removes the batch that
    /// contains the log start, the log is reset to `to`.
    pub fn truncate(&mut self, to: u64) {
        if to >= self.end {
            return;
        }
        self.remember();
        if to < self.limit {
            (self.forgets, self.forgotten) = (true, self.forgotten.max(self.start));
        }
        let cut = self.batches.iter().find(|batch| batch.end() > to);
        let border = cut.map_or(to, |batch| batch.base.min(to));
        self.batches.retain(|batch| batch.end() <= to);
        if border < self.start {
            self.restarted = true;
            self.limit = to;
            self.start = to;
            self.end = to;
        } else {
            self.end = border;
        }
        self.synced = self.synced.min(border);
    }

    /// Resets the model to an empty log at `start`.
    pub fn restart(&mut self, start: u64) {
        self.remember();
        self.batches.clear();
        (self.start, self.end, self.synced, self.limit) = (start, start, 0, 0);
        (self.restarted, self.forgets) = (true, true);
    }

    fn remember(&mut self) {
        let older = std::mem::take(&mut self.older);
        let before = self.clone();
        self.older = older;
        self.older.push(before);
    }

    /// Completes a sync that began with `older` restorable states and the log start `start`.
    pub fn synced(&mut self, log: &TestLog, older: usize, start: u64) {
        self.older.drain(..older);
        if self.older.is_empty() {
            self.synced = log.synced().0;
            self.start_synced = start;
            self.restarted = false;
        }
    }

    fn records(&self) -> Vec<(u64, String)> {
        let all = self.batches.iter().flat_map(|batch| {
            batch
                .values
                .iter()
                .enumerate()
                .map(|(at, value)| (batch.base + at as u64, value))
        });
        all.filter(|(offset, _)| *offset >= self.start)
            .map(|(offset, value)| (offset, value.clone()))
            .collect()
    }

    /// The last five batches of each producer in its newest epoch: (first, last, base).
    pub fn producers(&self) -> BTreeMap<i64, (i16, Vec<(i32, i32, u64)>)> {
        let mut all: BTreeMap<i64, (i16, Vec<(i32, i32, u64)>)> = BTreeMap::new();
        for batch in &self.batches {
            let Some((id, epoch, first)) = batch.producer else {
                continue;
            };
            let entry = all.entry(id).or_insert((epoch, Vec::new()));
            if entry.0 != epoch {
                *entry = (epoch, Vec::new());
            }
            entry
                .1
                .push((first, batch.last_sequence(first), batch.base));
            if entry.1.len() > 5 {
                entry.1.remove(0);
            }
        }
        all
    }

    /// Checks that `log`, recovered after a crash, has all durable records, and adopts its state.
    /// Returns whether truncations were undone.
    pub fn crashed(&mut self, log: &TestLog, what: &str) -> bool {
        let (start, end) = (log.start().0, log.end().0);
        assert!(
            end >= self.synced,
            "{what}: the log ends at {end}, synced was {}",
            self.synced
        );
        let (synced, restarted) = (self.synced, self.restarted);
        // Newest first. Until a sync, another crash may restore any of them.
        let mut states = std::mem::take(&mut self.older);
        states.push(self.clone());
        let fits = states
            .iter()
            .rposition(|state| state.mismatch(log).is_none());
        let is_empty = restarted && start == end;
        let Some(fits) = fits.or(is_empty.then(|| states.len() - 1)) else {
            let why: Vec<_> = states.iter().map(|state| state.mismatch(log)).collect();
            panic!("{what}: the log matches no earlier state: {why:#?}");
        };
        let undone = fits + 1 < states.len();
        *self = states[fits].clone();
        // Records that recovery truncated from an older state may also reappear.
        if states.len() == 1 || self.end == end {
            states.remove(fits);
        }
        self.batches.retain(|batch| batch.end() <= end);
        (self.start, self.end, self.synced) = (start, end, synced);
        self.forgets |= restarted;
        self.restarted |= restarted;
        self.older = states;
        undone
    }

    /// The reason why `log` cannot result from a crash in this state, or `None` if it can.
    fn mismatch(&self, log: &TestLog) -> Option<String> {
        let (start, end) = (log.start().0, log.end().0);
        if end > self.end {
            return Some(format!("it ends at {end}, past {}", self.end));
        }
        let is_known = start >= self.start_synced && start <= self.start;
        if !is_known && !self.restarted {
            let (from, to) = (self.start_synced, self.start);
            return Some(format!("it starts at {start}, not in [{from}, {to}]"));
        }
        let got = records(log);
        let wanted = Self {
            start,
            ..self.clone()
        };
        let mut wanted = wanted.records();
        wanted.retain(|(offset, _)| *offset < end);
        let same = got
            .iter()
            .zip(&wanted)
            .take_while(|(got, wanted)| got == wanted)
            .count();
        (got != wanted).then(|| format!("{:?} for {:?}", got.get(same), wanted.get(same)))
    }

    /// The log holds exactly this model.
    pub fn check(&self, log: &TestLog, what: &str) {
        assert_eq!(log.start().0, self.start, "{what}: log start");
        assert_eq!(log.end().0, self.end, "{what}: log end");
        let records = records(log);
        let expected = self.records();
        let differs = records
            .iter()
            .zip(&expected)
            .position(|(got, wanted)| got != wanted);
        assert_eq!(
            differs, None,
            "{what}: {records:?} differ from {expected:?}"
        );
        assert_eq!(
            records.len(),
            expected.len(),
            "{what}: {records:?} of {expected:?}"
        );
        for batch in self.batches.iter().filter(|batch| batch.base >= self.start) {
            let epoch = log.epochs().epoch_at(Offset(batch.base));
            assert_eq!(
                epoch,
                Some(LeaderEpoch(batch.epoch)),
                "{what}: epoch of {}",
                batch.base
            );
        }
        self.check_producers(log, what);
        self.check_time(log, what);
    }

    fn check_producers(&self, log: &TestLog, what: &str) {
        let got: BTreeMap<_, _> = log
            .producers()
            .iter()
            .map(|(id, entry)| {
                let batches = entry.batches().iter();
                let batches = batches
                    .map(|old| (old.first_sequence, old.last_sequence, old.base_offset.0))
                    .collect();
                (id.0, (entry.epoch.0, batches))
            })
            .collect();
        if !self.forgets {
            assert_eq!(got, self.producers(), "{what}: producers");
            return;
        }
        // Batches that are no longer in any segment may be missing, but retained state must be
        // correct.
        for (id, (epoch, expected)) in self.producers() {
            let in_log = expected
                .iter()
                .filter(|(_, _, base)| *base >= self.start.max(self.forgotten));
            let in_log = in_log.count();
            let Some((got_epoch, batches)) = got.get(&id) else {
                assert_eq!(in_log, 0, "{what}: {id} is not known, {expected:?}");
                continue;
            };
            assert_eq!(*got_epoch, epoch, "{what}: epoch of {id}, {batches:?}");
            assert!(
                expected.ends_with(batches),
                "{what}: {batches:?} of {expected:?}"
            );
            assert!(
                batches.len() >= in_log,
                "{what}: {batches:?} of {expected:?}"
            );
        }
    }

    fn check_time(&self, log: &TestLog, what: &str) {
        let stamps = self
            .batches
            .iter()
            .flat_map(|batch| (batch.base..batch.end()).map(|offset| (offset, batch.timestamp)));
        let stamps: Vec<_> = stamps.filter(|(offset, _)| *offset >= self.start).collect();
        for wanted in stamps.iter().map(|(_, stamp)| *stamp).step_by(5) {
            let first = stamps.iter().find(|(_, stamp)| *stamp >= wanted);
            let found = log
                .offset_for_time(wanted, log.end())
                .expect("the log is intact");
            let found = found.map(|found| (found.offset.0, found.timestamp));
            assert_eq!(found, first.copied(), "{what}: first at {wanted}");
        }
        let newest = stamps.iter().map(|(_, stamp)| *stamp).max();
        let first = stamps.iter().find(|(_, stamp)| Some(*stamp) == newest);
        let found = log.max_timestamp(log.end()).expect("the log is intact");
        let found = found.map(|found| (found.offset.0, found.timestamp));
        assert_eq!(found, first.copied(), "{what}: the newest");
    }
}
