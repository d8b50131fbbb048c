//! The audit log: who changed or was denied what. The design is in ADR 40.
//!
//! ```text
//!  change, denial, login --------> limit of its principal -> category -+-> log event
//!                                                                      '-> queue -> __audit_log
//! ```

mod limiter;
mod record;
mod topic;

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use highwater_metadata::acl::Identity;
use highwater_metadata::settings::Interface;
use highwater_runtime::{Lock, Runtime};
use highwater_types::Principal;

use crate::Broker;
use limiter::Limiter;
pub use record::Category;
use record::{Record, TEXT_BYTES_MAX, shortened};
use topic::TopicQueues;

/// In each window, this many denials are recorded for each of this many principals. The same
/// applies to failed logins and addresses.
const WINDOW: Duration = Duration::from_secs(1);
const DENIALS_MAX: usize = 10;
const DENIED_PRINCIPALS_MAX: usize = 100;

/// In each window, this many successful logins are recorded for each of this many users.
const LOGINS_MAX: usize = 100;
const LOGIN_USERS_MAX: usize = 10_000;

/// A principal's changes beyond this volume in this many windows are [`Category::Bulk`].
const CHANGE_BYTES_MAX: usize = 4 << 20;
const CHANGE_WINDOWS: u64 = 3_600;
const CHANGING_PRINCIPALS_MAX: usize = 10_000;

/// The typical size of a record without its resource and details.
const RECORD_BYTES: usize = 256;

/// The maximum length of the details in one record. Longer ones continue in further records.
const DETAILS_BYTES_MAX: usize = 64 << 10;

/// A change of one resource that a client requested.
#[derive(Clone, Debug)]
pub struct Change<'a> {
    /// The name of the request, such as `CreateTopics`.
    pub action: &'static str,
    /// The type and the name of the resource.
    pub resource: (&'static str, &'a str),
    /// What was requested. It must hold no secret.
    pub details: &'a str,
    /// The result.
    pub outcome: Outcome,
}

/// The result of a [`Change`]. A reason must hold no secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The change has taken effect.
    Success,
    /// Nothing was changed, for this reason.
    Failed(String),
    /// The same, but the broker may have connected to a server that the request named.
    FailedCheck(String),
    /// The change may or may not take effect, for this reason.
    Unknown(String),
}

/// The audit log of one broker. Shared by all front ends and cores; no method waits for I/O.
pub struct AuditLog {
    runtime: Runtime,
    broker: i32,
    changes: Lock<Limiter>,
    denials: Lock<Limiter>,
    logins: Lock<Limiter>,
    successful_logins: Lock<Limiter>,
    /// `audit.successful.logins.enable`.
    records_successful_logins: bool,
    sequences: [AtomicU64; Category::ALL.len()],
    /// `None` unless `audit.topic.enable` is set.
    topic: Option<Arc<TopicQueues>>,
}

impl AuditLog {
    pub(crate) fn new(broker: &Broker) -> Arc<Self> {
        let has_topic = broker.settings().security.has_audit_topic;
        Arc::new(Self {
            runtime: broker.runtime().clone(),
            broker: broker.node_id(),
            changes: Lock::new(Limiter::new(CHANGE_BYTES_MAX, CHANGING_PRINCIPALS_MAX)),
            denials: Lock::new(Limiter::new(DENIALS_MAX, DENIED_PRINCIPALS_MAX)),
            logins: Lock::new(Limiter::new(DENIALS_MAX, DENIED_PRINCIPALS_MAX)),
            successful_logins: Lock::new(Limiter::new(LOGINS_MAX, LOGIN_USERS_MAX)),
            records_successful_logins: broker.settings().security.audits_successful_logins,
            sequences: Default::default(),
            topic: has_topic.then(|| TopicQueues::new(broker)),
        })
    }

    /// Starts the background tasks on the calling core. Call it once, after startup.
    pub fn start(self: &Arc<Self>, broker: &Arc<Broker>) {
        if let Some(topic) = &self.topic {
            topic.start(broker);
        }
        let (audit, runtime) = (Arc::downgrade(self), self.runtime.clone());
        self.runtime.spawn("audit windows", async move {
            for window in 1_u64.. {
                runtime.sleep(WINDOW).await;
                let Some(audit) = audit.upgrade() else {
                    return;
                };
                audit.record_suppressed();
                if window.is_multiple_of(CHANGE_WINDOWS) {
                    audit.changes.lock().end_window();
                }
            }
        });
    }

    /// Waits a few seconds at most until the topic has all records. Call it before a shutdown.
    pub async fn flush(&self) {
        self.record_suppressed();
        if let Some(topic) = &self.topic {
            topic.flush(&self.runtime).await;
        }
    }

    /// Records a change that the ACLs did not deny. Only [`Outcome::Failed`] can be suppressed.
    pub fn change(&self, who: &Identity, change: &Change<'_>) {
        let (owner, resource) = (who.owner(), resource_name(change.resource));
        let (outcome, reason) = match &change.outcome {
            Outcome::Success => ("success", ""),
            Outcome::Failed(reason) | Outcome::FailedCheck(reason) => ("failed", &**reason),
            Outcome::Unknown(reason) => ("unknown", &**reason),
        };
        let write = |category, details| {
            let record = Record {
                action: change.action,
                resource: &resource,
                details,
                outcome,
                reason,
                ..Record::of(who)
            };
            self.write(category, owner, record);
        };
        if matches!(change.outcome, Outcome::Failed(_)) {
            if self.denials.lock().admit(owner, 1) {
                write(Category::Denial, shortened(change.details, TEXT_BYTES_MAX));
            }
            return;
        }
        for details in split_details(change.details) {
            let len = RECORD_BYTES + resource.len() + details.len();
            if self.changes.lock().admit(owner, len) {
                write(Category::Change, details);
            } else {
                write(Category::Bulk, details);
            }
        }
    }

    /// Records or counts that `who` was denied `action` on a resource, which has a type and a name.
    pub fn denial(
        &self,
        who: &Identity,
        action: &'static str,
        resource: (&str, &str),
        reason: impl FnOnce() -> String,
    ) {
        if self.denials.lock().admit(who.owner(), 1) {
            let record = Record {
                action,
                resource: &resource_name(resource),
                outcome: "denied",
                reason: &reason(),
                ..Record::of(who)
            };
            self.write(Category::Denial, who.owner(), record);
        }
    }

    /// Records or counts a failed login. `user` must exist: any other name may be a password.
    pub(crate) fn failed_login(
        &self,
        (host, interface): (IpAddr, &Interface),
        user: Option<&str>,
        reason: fmt::Arguments<'_>,
    ) {
        let owner = Principal::address(host);
        if self.logins.lock().admit(&owner, 1) {
            let user = user.map(Principal::user);
            let record = Record {
                principal: user.as_ref().map_or("", Principal::as_str),
                action: "login",
                outcome: "failed",
                reason: &reason.to_string(),
                ..Record::from_client(host, Some(interface))
            };
            self.write(Category::Login, &owner, record);
        }
    }

    /// Records or counts that `who` has logged in with `mechanism`, if that is enabled.
    pub(crate) fn successful_login(&self, who: &Identity, mechanism: &str) {
        if self.records_successful_logins && self.successful_logins.lock().admit(who.owner(), 1) {
            let record = Record {
                action: "login",
                details: mechanism,
                outcome: "success",
                ..Record::of(who)
            };
            self.write(Category::Login, who.owner(), record);
        }
    }

    /// Ends the window of denials and logins, and records how many were suppressed in it.
    fn record_suppressed(&self) {
        for (category, limiter) in [
            (Category::Denial, &self.denials),
            (Category::Login, &self.logins),
            (Category::Login, &self.successful_logins),
        ] {
            let counts = limiter.lock().end_window();
            for (principal, suppressed) in counts {
                let owner = principal.clone().unwrap_or_else(Principal::anonymous);
                let record = Record {
                    principal: principal.as_ref().map_or("", Principal::as_str),
                    outcome: "suppressed",
                    suppressed,
                    ..Record::default()
                };
                self.write(category, &owner, record);
            }
        }
    }

    fn write(&self, category: Category, owner: &Principal, record: Record<'_>) {
        let record = Record {
            time: self.runtime.wall_ms(),
            broker: self.broker,
            sequence: self.sequences[category as usize].fetch_add(1, Ordering::Relaxed),
            principal: shortened(record.principal, TEXT_BYTES_MAX),
            reason: shortened(record.reason, TEXT_BYTES_MAX),
            ..record
        };
        record.log(&self.runtime, category);
        if let Some(topic) = &self.topic {
            topic.push(category, owner, &record);
        }
    }
}

fn resource_name((kind, name): (&str, &str)) -> String {
    format!("{kind}:{}", shortened(name, TEXT_BYTES_MAX))
}

/// Splits `details` into one part for each record, between two list items if possible.
fn split_details(mut details: &str) -> Vec<&str> {
    let mut parts = Vec::new();
    while details.len() > DETAILS_BYTES_MAX {
        let head = shortened(details, DETAILS_BYTES_MAX);
        let (part, rest) = details.split_at(head.rfind(", ").map_or(head.len(), |at| at + 2));
        parts.push(part);
        details = rest;
    }
    parts.push(details);
    parts
}
