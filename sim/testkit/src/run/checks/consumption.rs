//! How far the command has fetched and committed one topic.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use highwater_types::TopicId;

use super::{Evidence, advice};
use crate::run::finding::{Finding, Kind, Step, counted};
use crate::run::stored::{Position, StoredTopic};
use crate::traffic::{Commit, Fetch, Origin};

/// How long after a request a fault can keep the next one from reaching the brokers.
pub(super) const REACTION_TIME: Duration = Duration::from_secs(1);

pub(super) struct Consumption<'a> {
    pub evidence: &'a Evidence,
    pub id: TopicId,
    pub topic: &'a StoredTopic,
    /// `None` for all groups.
    pub group: Option<&'a str>,
    /// The offsets that the coordinator has, by partition.
    committed: BTreeMap<i32, i64>,
    /// The ranges of all fetches, merged: the end for each start.
    fetched: BTreeMap<Position, i64>,
}

/// A partition for whose last records the command has not even tried to commit.
pub(super) struct Lag<'a> {
    pub last_record: Position,
    /// The last request with the highest offset.
    pub commit: Option<&'a Commit>,
}

impl<'a> Consumption<'a> {
    pub fn new(evidence: &'a Evidence, id: TopicId, group: Option<&'a str>) -> Self {
        let topic = &evidence.stored.topics[&id];
        let mut committed = BTreeMap::new();
        for (name, offsets) in &evidence.stored.offsets {
            let is_selected = group.is_none_or(|group| group == name);
            for offset in offsets
                .iter()
                .filter(|offset| is_selected && offset.topic == topic.name)
            {
                let highest = committed.entry(offset.partition).or_insert(0);
                *highest = offset.offset.max(*highest);
            }
        }
        let fetches = evidence
            .traffic
            .fetches
            .iter()
            .filter(|fetch| fetch.topic == id);
        let ranges = BTreeSet::from_iter(
            fetches.map(|fetch| ((fetch.partition, fetch.offsets.start), fetch.offsets.end)),
        );
        let mut fetched = BTreeMap::<Position, i64>::new();
        for (start, end) in ranges {
            match fetched.last_entry() {
                Some(last) if last.key().0 == start.0 && *last.get() >= start.1 => {
                    let last = last.into_mut();
                    *last = end.max(*last);
                }
                _ => drop(fetched.insert(start, end)),
            }
        }
        Self {
            evidence,
            id,
            topic,
            group,
            committed,
            fetched,
        }
    }

    pub fn name(&self) -> &'a str {
        &self.topic.name
    }

    pub fn record_name(&self, (partition, offset): Position) -> String {
        format!("{}-{partition} offset {offset}", self.name())
    }

    /// The command's commit requests, whatever their result.
    pub fn commits(&self) -> impl DoubleEndedIterator<Item = &'a Commit> + use<'a> {
        let (traffic, id, group) = (&self.evidence.traffic, self.id, self.group);
        traffic.commits.iter().filter(move |commit| {
            commit.topic == id
                && group.is_none_or(|group| group == commit.group)
                && traffic.is_from_command(&commit.origin)
        })
    }

    pub fn fetches_of(
        &self,
        (partition, offset): Position,
    ) -> impl DoubleEndedIterator<Item = &'a Fetch> + use<'a> {
        let id = self.id;
        self.evidence.traffic.fetches.iter().filter(move |fetch| {
            (fetch.topic, fetch.partition) == (id, partition) && fetch.offsets.contains(&offset)
        })
    }

    /// The command's last request to read the topic.
    pub fn reader(&self) -> Option<&'a Origin> {
        let traffic = &self.evidence.traffic;
        let positions = traffic.positions.range((self.id, 0)..=(self.id, i32::MAX));
        let fetches = traffic
            .fetches
            .iter()
            .filter(|fetch| fetch.topic == self.id);
        let origins = positions.map(|(_, (origin, _))| origin);
        origins
            .chain(fetches.map(|fetch| &fetch.origin))
            .filter(|origin| traffic.is_from_command(origin))
            .max_by_key(|origin| origin.at)
    }

    pub fn has_offsets(&self) -> bool {
        !self.committed.is_empty()
    }

    pub fn is_committed(&self, (partition, offset): Position) -> bool {
        self.committed
            .get(&partition)
            .is_some_and(|committed| offset < *committed)
    }

    pub fn is_fetched(&self, position: Position) -> bool {
        let range = self.fetched.range(..=position).next_back();
        range.is_some_and(|(start, end)| start.0 == position.0 && position.1 < *end)
    }

    /// Whether the last process of the command fetches behind the record.
    pub fn is_jumped(&self, (partition, offset): Position) -> bool {
        let position = self.evidence.traffic.positions.get(&(self.id, partition));
        position
            .is_some_and(|(origin, next)| offset < *next && self.evidence.kill_of(origin).is_none())
    }

    /// Whether the consumer will not get the record in the future.
    pub fn is_passed(&self, position: Position) -> bool {
        self.is_committed(position) || self.is_jumped(position) && !self.is_fetched(position)
    }

    pub fn remaining(&self) -> Vec<Position> {
        let positions = self.topic.records().map(|(position, _)| position);
        positions
            .filter(|position| !self.is_passed(*position))
            .collect()
    }

    pub fn lags(&self) -> Vec<Lag<'a>> {
        let lags = self.last_records().map(|last_record| Lag {
            last_record,
            commit: (self.commits())
                .filter(|commit| commit.partition == last_record.0)
                .max_by_key(|commit| commit.offset),
        });
        lags.filter(|lag| {
            !self.is_passed(lag.last_record)
                && lag
                    .commit
                    .is_none_or(|commit| commit.offset <= lag.last_record.1)
        })
        .collect()
    }

    /// Whether the commits of every partition end at the offset of its last record.
    pub fn is_off_by_one(&self) -> bool {
        let lags = self.lags();
        let is_one_short = |lag: &Lag<'_>| {
            lag.commit
                .is_some_and(|commit| commit.offset == lag.last_record.1)
        };
        match &lags[..] {
            _ if lags.len() < self.last_records().count() || !lags.iter().all(is_one_short) => {
                false
            }
            // A fault may have kept a single commit from being sent.
            [
                Lag {
                    commit: Some(commit),
                    ..
                },
            ] => !self
                .evidence
                .has_fault(commit.origin.at..=commit.origin.at + REACTION_TIME),
            lags => !lags.is_empty(),
        }
    }

    /// Reports the [`Self::lags`], for a command that has processed all records.
    pub fn commit_behind(&self) -> Option<Finding> {
        let lags = self.lags();
        let commit = lags
            .iter()
            .filter_map(|lag| lag.commit)
            .max_by_key(|commit| commit.origin.at);
        let origin = commit.map(|commit| &commit.origin).or(self.reader())?;
        let remaining = self.remaining();
        let message = format!(
            "left {} of {} uncommitted after processing, so the next start repeats that work",
            counted(remaining.len(), "record"),
            self.name()
        );
        let (cause, fix) = match commit {
            _ if self.is_off_by_one() => (
                "each commit has the offset of the last processed record",
                advice::COMMIT_NEXT_OFFSET,
            ),
            Some(_) => (
                "the last commit of a partition does not cover its last records",
                advice::COMMIT_THE_REST,
            ),
            None => (
                "no offset of the partition was ever committed",
                advice::COMMIT_THE_REST,
            ),
        };
        let mut finding = Finding::new(Kind::CommitBehind, origin, message, fix);
        finding.cause = Some(cause.to_owned());
        let last_fetch = commit.and_then(|commit| {
            self.fetches_of((commit.partition, commit.offset))
                .next_back()
        });
        let finding = finding
            .with_steps(last_fetch.map(|fetch| self.fetch_step(fetch)))
            .with_steps(commit.map(|commit| self.commit_step(commit)));
        Some(finding.with_records(self.name(), remaining))
    }

    /// The fix for a transactional producer whose consumer commits outside the transactions.
    pub fn advice_on_commits(&self) -> Option<&'static str> {
        let has = |is_transactional| {
            self.commits()
                .any(|commit| commit.is_transactional == is_transactional)
        };
        match (has(true), has(false)) {
            (true, true) => Some(advice::COMMIT_ONLY_IN_TRANSACTION),
            (true, false) => None,
            (false, _) => Some(advice::COMMIT_IN_TRANSACTION),
        }
    }

    pub fn fetch_step(&self, fetch: &Fetch) -> Step {
        let (name, partition) = (self.name(), fetch.partition);
        let (first, last) = (fetch.offsets.start, fetch.offsets.end - 1);
        Step::new(
            fetch.origin.at,
            format!("fetches {name}-{partition} offsets {first}-{last}"),
        )
    }

    pub fn commit_step(&self, commit: &Commit) -> Step {
        let Commit {
            partition, offset, ..
        } = commit;
        let how = if commit.is_transactional {
            " in a transaction"
        } else {
            ""
        };
        Step::new(
            commit.origin.at,
            format!(
                "commits offset {offset} of {}-{partition}{how}",
                self.name()
            ),
        )
    }

    fn last_records(&self) -> impl Iterator<Item = Position> + use<'a> {
        let logs = self.topic.logs.iter().zip(0..);
        logs.filter_map(|(log, partition)| Some((partition, log.records.last()?.0)))
    }
}
