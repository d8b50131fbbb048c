//! Compares the audit log with the admin client's history.

use std::collections::BTreeSet;
use std::time::Duration;

use highwater_metadata::state::AUDIT_TOPIC;
use highwater_runtime::LogEvent;
use highwater_timeline::text::joined;

use super::acls::ACLS;
use super::admin::Admin;
use super::users::User;
use super::{LIMIT, retry};
use crate::client::direct::DirectClient;
use crate::exec;
use crate::history::Failure;
use crate::workloads::security::check::Checker;
use crate::workloads::security::model::{Entry, Value};

/// Checks that the broker `node` has recorded the change that it has just acknowledged, and that no
/// request was recorded twice. The request was sent at `began`.
pub(super) fn check_acknowledged(
    checker: &Checker,
    node: u8,
    (entry, value): (Entry, Value),
    began: Duration,
) {
    let cluster = &checker.run.cluster;
    let recent = cluster.node(node).machine_state().audited_changes(began);
    let is_recorded = recent.iter().any(|it| {
        let matched_nothing = value.is_none() && it.field("details") == Some("no ACL matched");
        (describes(it, entry, value) || matched_nothing)
            && it.field("outcome") == Some("success")
            && it.field("principal") == Some("User:ANONYMOUS")
            && it.field("interface") == Some("kafka")
    });
    // An earlier request without a response may be recorded at any time, so totals are compared.
    let all = cluster
        .nodes()
        .iter()
        .flat_map(|it| it.machine_state().audited_changes(Duration::ZERO));
    let recorded = all.filter(|it| describes(it, entry, value)).count();
    let model = checker.model.borrow();
    // A record does not tell which password was set.
    let shown = |value: Value| {
        value.map(|it| {
            if matches!(entry, Entry::Password(_)) {
                0
            } else {
                it
            }
        })
    };
    let sent = model
        .changes
        .iter()
        .filter(|it| it.entry == entry && shown(it.value) == shown(value))
        .count();
    if !is_recorded || recorded > sent {
        let property = "audit: an acknowledged change has exactly one audit record";
        let detail = format!(
            "broker {node} acknowledged the {} and recorded {}; {sent} such requests have \
             {recorded} records",
            entry.with(value),
            joined(recent.iter().map(|it| &it.message))
        );
        checker.fail(property, detail, began);
    }
}

/// Whether `event` is about a request that sets `entry` to `value`.
fn describes(event: &LogEvent, entry: Entry, value: Value) -> bool {
    let [action, resource, details] =
        ["action", "resource", "details"].map(|name| event.field(name).unwrap_or_default());
    match entry {
        Entry::Acl(index) => {
            action == value.map_or("DeleteAcls", |_| "CreateAcls")
                && details == ACLS[index].binding().to_string()
        }
        Entry::Password(user) => {
            resource == format!("user:{user}")
                && details.starts_with(value.map_or("delete", |_| "set"))
        }
        Entry::Quota(key) => {
            let expected = match value {
                Some(rate) => format!("set {}={rate}", key.name()),
                None => format!("delete {}", key.name()),
            };
            resource == format!("quota:user={}", User::Meter) && details == expected
        }
    }
}

/// Makes changes after the faults, and checks that their records reach the topic. They are queued
/// behind all records from the time of the faults.
///
/// # Errors
/// A liveness failure, or a violation that was seen meanwhile.
pub(super) async fn check_topic(checker: &Checker, admin: &mut Admin) -> Result<(), Failure> {
    let (run, began) = (&checker.run, exec::now());
    for user in User::TENANTS {
        let change = async || Ok(admin.change(Entry::Password(user), Some(0)).await);
        retry(run, began + LIMIT, "a change to audit", change).await?;
    }
    let mut missing = BTreeSet::new();
    for node in run.cluster.nodes() {
        for event in node.machine_state().audited_changes(began) {
            let field = |name| event.field(name).unwrap_or_default();
            missing.insert([
                format!(
                    "\"broker\":{},\"sequence\":{},",
                    node.number(),
                    field("sequence")
                ),
                format!(
                    "\"action\":{:?},\"resource\":{:?},",
                    field("action"),
                    field("resource")
                ),
            ]);
        }
    }
    let (mut client, mut offset) = (DirectClient::new(run, "audit-log"), 0);
    let read = async || {
        for record in client.read((AUDIT_TOPIC, 0), &mut offset).await? {
            let json = String::from_utf8_lossy(record.value.as_deref().unwrap_or_default());
            missing.retain(|parts| !parts.iter().all(|it| json.contains(it)));
        }
        Ok(missing.is_empty())
    };
    retry(run, began + LIMIT, "reading the audit records", read).await
}
