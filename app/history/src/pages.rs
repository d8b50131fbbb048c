//! Requests pages from the leaders of their partitions, through failovers and quotas.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use highwater_client::kafka::{Client, ClientError};
use highwater_protocol_admin::history::{
    HistoryPage, HistoryQuery, HistoryRange, HistoryReply, ReadHistory,
};
use highwater_types::{Offset, TopicIdPartition};

use crate::HistoryError;

/// How long one request is retried.
const RETRY_TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The longest pause between two calls of the caller's callback.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Is called between attempts, and may end the read.
pub(crate) type Waiting<'a> = dyn FnMut() -> Result<(), HistoryError> + 'a;

/// Reads the pages of one query.
pub(crate) struct Pages<'a> {
    pub(crate) client: &'a mut Client,
    query: &'a HistoryQuery,
    /// The addresses of the leaders that another broker has named.
    leaders: BTreeMap<TopicIdPartition, String>,
    brokers: BTreeMap<i32, String>,
}

impl<'a> Pages<'a> {
    pub(crate) fn new(client: &'a mut Client, query: &'a HistoryQuery) -> Self {
        Self {
            client,
            query,
            leaders: BTreeMap::new(),
            brokers: BTreeMap::new(),
        }
    }

    pub(crate) fn plan(&mut self) -> Result<Vec<HistoryRange>, HistoryError> {
        let began = Instant::now();
        loop {
            match self.client.plan_history(self.query) {
                Err(error) if is_transient(&error) && began.elapsed() < RETRY_TIMEOUT => {
                    thread::sleep(RETRY_PAUSE)
                }
                planned => return Ok(planned??),
            }
        }
    }

    /// The first page of `range`, or else the offset before which its records are deleted.
    pub(crate) fn read(
        &mut self,
        range: HistoryRange,
        bytes_max: u32,
        has_entries: bool,
        waiting: &mut Waiting<'_>,
    ) -> Result<Result<HistoryPage, Offset>, HistoryError> {
        let request = ReadHistory {
            query: self.query.clone(),
            range,
            bytes_max,
            has_entries,
        };
        let mut began = Instant::now();
        loop {
            let leader = self.leaders.get(&range.partition).cloned();
            let error = match self.client.read_history(leader.as_deref(), &request) {
                Err(error) => error,
                Ok(reply) => match reply? {
                    HistoryReply::Page(page) if page.next > range.from => return Ok(Ok(page)),
                    HistoryReply::Deleted(start) if start > range.from => return Ok(Err(start)),
                    HistoryReply::Throttled(pause_ms) => {
                        thread::sleep(Duration::from_millis(pause_ms.into()).min(PAUSE_MAX));
                        began = Instant::now();
                        waiting()?;
                        continue;
                    }
                    HistoryReply::Leader(id) if leader.is_none() => {
                        match self.address_of(id.0.cast_signed()) {
                            Ok(address) => {
                                self.leaders.insert(range.partition, address);
                                continue;
                            }
                            Err(error) => error,
                        }
                    }
                    _ => no_leader(),
                },
            };
            if !is_transient(&error) || began.elapsed() >= RETRY_TIMEOUT {
                return Err(error.into());
            }
            self.leaders.remove(&range.partition);
            self.brokers.clear();
            thread::sleep(RETRY_PAUSE);
            waiting()?;
        }
    }

    fn address_of(&mut self, id: i32) -> Result<String, ClientError> {
        if !self.brokers.contains_key(&id) {
            self.brokers = self.client.topics(&[])?.brokers;
        }
        self.brokers.get(&id).cloned().ok_or_else(no_leader)
    }
}

fn is_transient(error: &ClientError) -> bool {
    error.is_retriable() || error.is_unreachable()
}

fn no_leader() -> ClientError {
    ClientError::Unavailable {
        what: "read the history".to_owned(),
        why: "a partition has no leader".to_owned(),
    }
}
