//! Explains why a record has more than one result.

use super::{Cause, RecordHistory, advice};
use crate::run::finding::fault_at;
use crate::traffic::{Fetch, Mode};

impl<'a> RecordHistory<'a, '_> {
    pub fn repeated(&self) -> Cause<'a> {
        let mut fetches = self.input.fetches_of(self.position);
        let (Some(last), Some(first)) = (fetches.next_back(), fetches.next()) else {
            return self
                .redelivered_message()
                .unwrap_or_else(|| self.stored_twice());
        };
        let steps = [first, last].map(|fetch| self.input.fetch_step(fetch));
        let name = self.name();
        let mut commits = self.input.commits();
        if self.input.is_off_by_one()
            && let Some(commit) =
                commits.find(|commit| (commit.partition, commit.offset) == self.position)
        {
            let text = format!(
                "the client committed the offset of {name} itself, so it got that record again"
            );
            return Cause::new(&commit.origin, text, advice::COMMIT_NEXT_OFFSET)
                .with_steps(steps)
                .with_steps([self.input.commit_step(commit)]);
        }
        let fault = self
            .evidence()
            .interruption(first.origin.at..=last.origin.at);
        if let Some(fetch) = self.resumed_by_application() {
            let start = fetch.offsets.start;
            let text = format!(
                "the consumer resumed at offset {start}, which it had never committed, so it stores its position \
                 itself; it had already processed {name}"
            );
            let fix = if start == self.position.1 {
                advice::STORE_NEXT_OFFSET
            } else {
                advice::PROCESS_IDEMPOTENTLY
            };
            let steps = [first, fetch].map(|fetch| self.input.fetch_step(fetch));
            return Cause::new(&fetch.origin, text, fix)
                .with_steps(steps)
                .with_fault(fault);
        }
        let text = format!(
            "{name} was delivered again, because its offset was not yet committed when the consumer \
             was interrupted; it was processed both times"
        );
        Cause::new(&last.origin, text, advice::PROCESS_IDEMPOTENTLY)
            .with_steps(steps)
            .with_fault(fault)
    }

    /// The fetch that returns to the record from an offset which no commit accounts for.
    fn resumed_by_application(&self) -> Option<&'a Fetch> {
        let (partition, offset) = self.position;
        let refetches = self.evidence().traffic.refetches().filter(|fetch| {
            (fetch.topic, fetch.partition) == (self.input.id, partition)
                && fetch.offsets.contains(&offset)
        });
        // An earlier one may only have prefetched the record.
        let fetch = refetches.min_by_key(|fetch| offset - fetch.offsets.start)?;
        let start = fetch.offsets.start;
        // A commit after a higher one only echoes the position that the application has chosen.
        let is_committed = (self
            .input
            .commits()
            .filter(|commit| commit.partition == partition))
        .take_while(|commit| commit.offset <= start && commit.origin.at <= fetch.origin.at)
        .any(|commit| commit.offset == start);
        let mut previous = self.input.fetches_of((fetch.partition, start - 1));
        let is_continuation = previous.any(|previous| {
            previous.origin.connection == fetch.origin.connection && previous.offsets.end == start
        });
        (start > 0 && !is_committed && !is_continuation).then_some(fetch)
    }

    /// The record was delivered at most once.
    fn stored_twice(&self) -> Cause<'a> {
        let (evidence, name) = (self.evidence(), self.name());
        let content = self.content();
        let mut writes = evidence.traffic.writes.iter().filter(|write| {
            write.topic == self.input.id
                && write.records.iter().any(|record| record.content == content)
        });
        let copies = self
            .input
            .topic
            .records()
            .filter(|(_, record)| record.content == content);
        if let (Some(first), Some(last), 2..) = (writes.next(), writes.next_back(), copies.count())
        {
            let kill = evidence
                .kill_of(&first.origin)
                .filter(|_| last.origin.incarnation != first.origin.incarnation);
            let (reason, fix) = match (kill, &first.mode) {
                (Some(_), _) => (
                    "the process was killed, and the next one sent it again",
                    "write the records and the program's progress in one transaction, or let the consumers deduplicate by a record id",
                ),
                (None, Mode::Idempotent) => (
                    "its send timed out although it was stored, and the application sent it again as a new record",
                    "leave retries to the idempotent producer, with a long delivery timeout, or let the consumers deduplicate by a record id",
                ),
                (None, _) => (
                    "it was sent again",
                    "let the consumers deduplicate by a record id",
                ),
            };
            return Cause::new(
                &first.origin,
                format!("the log has {name} more than once: {reason}"),
                fix,
            )
            .with_steps([first, last].map(|write| evidence.write_step(write)))
            .with_fault(kill.or(fault_at(&evidence.faults, first.origin.at)));
        }
        let fetch = self.input.fetches_of(self.position).next();
        let origin = fetch.map(|fetch| fetch.origin.clone()).unwrap_or_default();
        let text = format!(
            "the brokers did not deliver {name} twice, so the application itself has repeated it"
        );
        Cause::new(&origin, text, advice::PROCESS_IDEMPOTENTLY)
    }
}
