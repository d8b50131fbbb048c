//! Random follower operations: replicated appends, truncations, resets, and operations during a
//! sync.

use highwater_types::{SegmentBoundary, SegmentNo};

use super::random_ops::Run;
use super::*;
use crate::ReplicaError;

impl Run {
    /// Appends some batches from a leader, in the active segment or in the leader's next one.
    pub fn append_replicated(&mut self) {
        let (mut bytes, mut batches) = (Vec::new(), Vec::new());
        let end = self.log.end();
        let mut base = end.0;
        for _ in 0..self.below(4) {
            let (mut staged, batch) = self.next_batch(base);
            staged.assign(crc_seed(), Offset(base), LeaderEpoch(self.epoch));
            if let Some((id, epoch, first)) = batch.producer {
                let next = first + batch.values.len() as i32;
                self.sequences[id as usize] = (epoch, next);
            }
            bytes.extend_from_slice(staged.bytes());
            base = batch.end();
            batches.push(batch);
        }
        let mut segment = self.log.local().active_segment();
        if self.below(4) == 0 {
            let no = SegmentNo(segment.no.0 + self.below(3));
            segment = SegmentBoundary {
                no,
                start: end,
                created_ms: self.now_ms - 7,
            };
        }
        let newest = LeaderEpoch(self.epoch);
        let appended = self
            .log
            .append_replicated(&bytes, segment, newest, self.now_ms);
        if appended == Err(ReplicaError::Unsynced) {
            assert!(self.log.needs_sync(), "{}", self.what());
            self.forget_sequences();
            return;
        }
        assert!(!self.log.sync.blocks_appends(), "{}", self.what());
        let appended = appended.unwrap_or_else(|error| panic!("{}: {error}", self.what()));
        let rolled = if appended.rolled { ", rolled" } else { "" };
        self.trace
            .push(format!("replicated [{end}, {base}){rolled}"));
        for batch in batches {
            self.model.append(batch);
        }
        assert_eq!(appended.end.0, self.model.end, "{}", self.what());
    }

    /// Seeds divisible by three also truncate below the high watermark, as in an unclean election.
    fn truncates_committed(&self) -> bool {
        self.seed % 3 == 0
    }

    /// Completes the producer state, as a replica does before it appends. Crashes and truncations of
    /// uncommitted records must not lose it: the replica would leave the ISR.
    pub fn complete_producers(&mut self) {
        if !self.truncates_committed() {
            assert_eq!(self.log.producers().missing_from(), None, "{}", self.what());
        }
        self.log.accept_producer_loss();
    }

    pub fn truncate(&mut self) {
        let mut from = self.model.start.max(self.model.limit);
        if self.truncates_committed() {
            from = self.model.start.saturating_sub(self.below(20));
        }
        let to = from + self.below(self.model.end.saturating_sub(from) + 1);
        let end = match self.below(3) {
            0 => self.log.truncate_keeping_files(Offset(to), self.now_ms),
            _ => self.log.truncate_to(Offset(to), self.now_ms),
        };
        let end = end.unwrap_or_else(|error| panic!("{}: {error}", self.what()));
        self.trace.push(format!("truncate {to}"));
        self.complete_producers();
        self.model.truncate(to);
        assert_eq!(end.0, self.model.end, "{}", self.what());
        self.model.check(&self.log, &self.what());
        self.forget_sequences();
        if self.below(2) == 0 {
            self.epoch += 1;
        }
    }

    pub fn restart(&mut self) {
        if !self.truncates_committed() {
            return;
        }
        let to = self.below(self.model.end + 50);
        self.log
            .reset_to(Offset(to), self.now_ms)
            .unwrap_or_else(|error| panic!("{}: {error}", self.what()));
        self.trace.push(format!("restart {to}"));
        self.complete_producers();
        self.model.restart(to);
        self.forget_sequences();
    }

    /// Runs other operations while a sync is in progress.
    pub fn sync_concurrently(&mut self) {
        let Some(job) = self.log.begin_sync() else {
            return;
        };
        let (start, older) = (self.model.start, self.model.older.len());
        self.trace.push("begin sync".to_owned());
        for _ in 0..self.below(4) {
            match self.below(4) {
                0 => self.truncate(),
                1 => self.append_replicated(),
                2 => self.restart(),
                _ => self.append(),
            }
        }
        let done = self.rt.block_on(job.run()).expect("no fault is injected");
        self.log.finish_sync(done);
        self.trace.push(format!("synced {}", self.log.synced()));
        self.model.synced(&self.log, older, start);
    }
}
