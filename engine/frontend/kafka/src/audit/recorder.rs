//! Turns the entries of one request and their error codes into audit records.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use highwater_broker::audit::{AuditLog, Change, Outcome};
use highwater_metadata::acl::{CLUSTER_NAME, Identity};

use crate::error_code::ResponseError;

pub(super) const CLUSTER: (&str, &str) = ("cluster", CLUSTER_NAME);

/// How many unsuccessful entries of a request are described; one more record counts the rest.
/// Successful entries are bounded by the resources that exist.
const UNSUCCESSFUL_MAX: usize = 10_000;

/// The error code of an entry; `None` if the response has none for it.
pub(super) type Code = Option<i16>;

/// Records the entries of one request.
pub(super) struct Recorder<'a> {
    audit: &'a AuditLog,
    who: &'a Identity,
    action: &'static str,
    has_response: bool,
    /// The successful entries, so that repeating one adds no records.
    seen: BTreeSet<(&'static str, String, String)>,
    unsuccessful_count: usize,
    /// Whether an entry beyond [`UNSUCCESSFUL_MAX`] may take effect.
    has_omitted_unknown: bool,
}

impl<'a> Recorder<'a> {
    pub fn new(
        audit: &'a AuditLog,
        who: &'a Identity,
        action: &'static str,
        has_response: bool,
    ) -> Self {
        Self {
            audit,
            who,
            action,
            has_response,
            seen: BTreeSet::new(),
            unsuccessful_count: 0,
            has_omitted_unknown: false,
        }
    }

    /// Records one entry. The reason is only the name of its error, because an error message may
    /// repeat a secret from the request.
    pub fn add(
        &mut self,
        resource: (&'static str, &str),
        code: Code,
        details: impl FnOnce() -> String,
    ) {
        use ResponseError::*;
        let code = code.filter(|_| self.has_response);
        let outcome = match code.map(ResponseError::try_from_code) {
            Some(None) => Outcome::Success,
            // The authorizer has recorded the denial.
            Some(Some(
                TopicAuthorizationFailed | GroupAuthorizationFailed | ClusterAuthorizationFailed,
            )) => return,
            // These can occur after the change was appended to a log.
            Some(Some(
                error @ (RequestTimedOut
                | UnknownServerError
                | KafkaStorageError
                | NotLeaderOrFollower
                | NotEnoughReplicasAfterAppend
                | ConcurrentTransactions
                | NotCoordinator
                | CoordinatorNotAvailable),
            )) => Outcome::Unknown(format!("{error:?}")),
            Some(Some(error)) => Outcome::Failed(format!("{error:?}")),
            None => Outcome::Unknown("no response".into()),
        };
        if outcome != Outcome::Success {
            self.unsuccessful_count += 1;
            if self.unsuccessful_count > UNSUCCESSFUL_MAX {
                self.has_omitted_unknown |= matches!(outcome, Outcome::Unknown(_));
                return;
            }
        }
        let details = details();
        if outcome != Outcome::Success
            || self
                .seen
                .insert((resource.0, format!("{:.512}", resource.1), details.clone()))
        {
            self.write(resource, &details, outcome);
        }
    }

    pub fn finish(self) {
        if let count @ 1.. = self.unsuccessful_count.saturating_sub(UNSUCCESSFUL_MAX) {
            let reason = format!("{count} more entries did not succeed");
            let outcome = if self.has_omitted_unknown {
                Outcome::Unknown(reason)
            } else {
                Outcome::Failed(reason)
            };
            self.write(CLUSTER, "", outcome);
        }
    }

    fn write(&self, resource: (&'static str, &str), details: &str, outcome: Outcome) {
        let action = self.action;
        self.audit.change(
            self.who,
            &Change {
                action,
                resource,
                details,
                outcome,
            },
        );
    }
}

/// The error codes of a response whose entries are not in the order of the request.
pub(super) struct Codes<K>(BTreeMap<K, i16>);

impl<K: Ord> Codes<K> {
    /// Among the codes of one key, success wins, so that a repeated entry cannot hide a change.
    pub fn of(entries: impl Iterator<Item = (K, i16)>) -> Self {
        let mut codes = BTreeMap::new();
        for (key, code) in entries {
            let known = codes.entry(key).or_insert(code);
            if code == 0 {
                *known = 0;
            }
        }
        Self(codes)
    }

    pub fn get(&self, key: &K) -> Code {
        self.0.get(key).copied()
    }
}

/// The top-level error code of a response, which applies to all entries unless it is 0.
pub(super) fn top_level(code: i16) -> Code {
    (code != 0).then_some(code)
}

/// Joins `items` with commas.
pub(super) fn list(items: impl Iterator<Item = impl Display>) -> String {
    items
        .map(|it| it.to_string())
        .collect::<Vec<_>>()
        .join(", ")
}
