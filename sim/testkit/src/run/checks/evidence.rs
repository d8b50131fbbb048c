//! Everything that was observed in one seed.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use highwater_types::TopicId;

use crate::run::finding::{Step, counted};
use crate::run::stored::{Position, Stored};
use crate::traffic::{Fetch, Fingerprint, Origin, Session, Traffic, Write};
use crate::world::{FaultKind, InjectedFault};

/// Times are those of the brokers.
#[derive(Default)]
pub(in crate::run) struct Evidence {
    pub traffic: Traffic,
    pub stored: Stored,
    pub faults: Vec<InjectedFault>,
    pub ending: Ending,
    pub exited_at: Duration,
}

/// How the last process of the command has ended.
#[derive(Clone, Copy, Default, PartialEq)]
pub(in crate::run) enum Ending {
    /// With the exit code 0.
    #[default]
    Exited,
    /// By the kit's SIGTERM, for which it may have had no handler.
    Terminated { at: Duration },
    /// With an error, or not at all.
    Failed,
}

impl Evidence {
    /// Whether the command wrote or received a record that the checks can account for.
    pub fn has_checked_records(&self) -> bool {
        let Self {
            traffic, stored, ..
        } = self;
        let is_checked = |origin: &Origin, topic| {
            origin.connection >= traffic.first_connection
                && stored
                    .topics
                    .get(&topic)
                    .is_some_and(|it| it.records().next().is_some())
        };
        let mut sessions = traffic.sessions.range(traffic.first_connection..);
        traffic
            .writes
            .iter()
            .any(|it| it.is_complete() && is_checked(&it.origin, it.topic))
            || (traffic.positions.iter())
                .any(|((topic, _), (origin, _))| is_checked(origin, *topic))
            || traffic
                .fetches
                .iter()
                .any(|it| is_checked(&it.origin, it.topic))
            || sessions.any(|(_, session)| {
                !session.subscriptions.is_empty() || !session.received.is_empty()
            })
    }

    /// The MQTT connections of the command.
    pub(super) fn sessions(&self) -> impl Iterator<Item = &Session> {
        let sessions = self.traffic.sessions.range(self.traffic.first_connection..);
        sessions.map(|(_, session)| session)
    }

    /// The kill that has ended the process which sent a request.
    pub(super) fn kill_of(&self, origin: &Origin) -> Option<&InjectedFault> {
        let mut kills = self.faults.iter().filter(|fault| fault.kind.is_kill());
        kills.find(|kill| kill.incarnation == origin.incarnation)
    }

    pub(super) fn has_fault(&self, time: RangeInclusive<Duration>) -> bool {
        self.faults_in(time).next().is_some()
    }

    /// The first fault in `time` after which a consumer gets records again.
    pub(super) fn interruption(&self, time: RangeInclusive<Duration>) -> Option<&InjectedFault> {
        self.faults_in(time).find(|fault| {
            fault.kind.is_kill() || matches!(fault.kind, FaultKind::Evict | FaultKind::Disconnect)
        })
    }

    /// Whether the client has neither stored the first record of `write` nor sent it again.
    pub(super) fn is_given_up(&self, write: &Write) -> bool {
        let Some(record) = write
            .records
            .first()
            .filter(|_| write.ack.is_none() || write.is_transactional())
        else {
            return false;
        };
        let is_same = |other: &Fingerprint| other.content == record.content;
        let mut later = self
            .traffic
            .writes
            .iter()
            .rev()
            .take_while(|later| later.origin.at > write.origin.at);
        let topic = self.stored.topics.get(&write.topic);
        !later.any(|later| later.records.iter().any(is_same))
            && topic.is_none_or(|topic| !topic.records().any(|(_, stored)| is_same(&stored)))
    }

    /// The records of aborted transactions that the command has fetched with `read_uncommitted`.
    pub(super) fn aborted_reads(
        &self,
        topic: TopicId,
    ) -> BTreeMap<Position, (&Fetch, Fingerprint)> {
        let mut reads = BTreeMap::new();
        for fetch in &self.traffic.fetches {
            if fetch.topic != topic
                || !fetch.reads_uncommitted
                || !self.traffic.is_from_command(&fetch.origin)
            {
                continue;
            }
            let aborted = &self.stored.topics[&topic].logs[fetch.partition as usize].aborted;
            let index_of = |offset| aborted.partition_point(|(other, _)| *other < offset);
            for (offset, record) in
                &aborted[index_of(fetch.offsets.start)..index_of(fetch.offsets.end)]
            {
                reads
                    .entry((fetch.partition, *offset))
                    .or_insert((fetch, *record));
            }
        }
        reads
    }

    pub(super) fn write_step(&self, write: &Write) -> Step {
        let topic = self.stored.topics.get(&write.topic);
        let name = topic.map_or("a topic that does not exist", |topic| &topic.name);
        let result = match write.ack {
            None if write.expects_ack() => ", and gets no acknowledgement",
            _ => "",
        };
        let records = counted(write.records.len(), "record");
        Step::new(
            write.origin.at,
            format!("sends {records} to {name}{result}"),
        )
    }

    fn faults_in(&self, time: RangeInclusive<Duration>) -> impl Iterator<Item = &InjectedFault> {
        let faults = self.faults.iter();
        faults.filter(move |fault| fault.start <= *time.end() && fault.end >= *time.start())
    }
}
