//! The losses from a change of cluster-wide settings.

use std::collections::BTreeSet;

use highwater_metadata::bridges::{BridgeDefinition, BridgeTopic, parse};
use highwater_metadata::mapping::Rules;
use highwater_metadata::mapping::{MESSAGES_TOPIC, Rule};
use highwater_metadata::settings::{
    BACKUP_STORE_KEYS, ENCRYPTION_KEY, StoreKeys, TIER_STORE_KEYS, UNREAD_SETTING,
};
use highwater_metadata::state::QUEUED_TOPIC;
use highwater_protocol_admin::links::LinkStatus;

use super::broker_levels::BrokerLevels;
use super::{Change, CheckError, backlog, count, limit, retention};
use crate::admin::bridges;
use crate::kafka::{Client, ClientError};

const BACKUP_COUNT: &str = "backup.retention.count";
const DELETION_DELAY: &str = "link.deletion.delay.ms";
const OFFSETS_RETENTION: &str = "offsets.retention.minutes";

/// The broker keys that can lose data, besides the defaults of [`retention::KEYS`].
pub(super) const KEYS: [&str; 11] = [
    DELETION_DELAY,
    BACKUP_COUNT,
    OFFSETS_RETENTION,
    ENCRYPTION_KEY,
    BACKUP_STORE_KEYS.url(),
    BACKUP_STORE_KEYS.endpoint(),
    TIER_STORE_KEYS.url(),
    TIER_STORE_KEYS.endpoint(),
    bridges::SETTING,
    retention::BUDGET,
    UNREAD_SETTING,
];

pub(super) fn losses(client: &mut Client, changes: &[Change]) -> Result<Vec<String>, CheckError> {
    let mut losses = BTreeSet::new();
    for before in &BrokerLevels::fetch(client)? {
        let after = &before.with(changes);
        let is_changed =
            |key| before.value(key).trim_end_matches('/') != after.value(key).trim_end_matches('/');
        let lowered =
            |key| Some(limit(&after.value(key))).filter(|it| *it < limit(&before.value(key)));
        losses.extend(retention::of_defaults(client, before, after)?);
        let [old, new] = [before, after]
            .map(|it| parse(&it.value(bridges::SETTING)).expect("the value was validated"));
        for old in &old {
            losses.extend(of_bridge(
                client,
                old,
                new.iter().find(|it| it.name == old.name),
            ));
        }
        let queued = [before, after].map(|levels| levels.value(UNREAD_SETTING));
        if retention::lowered_budget(&queued[0], &queued[1])
            .is_some_and(|bytes| may_exceed_queued(client, bytes))
        {
            losses.insert(format!(
                "If stored sessions keep more unread messages than {UNREAD_SETTING} allows, the largest \
                 ones end."
            ));
        }
        let has_no_mirror =
            |links: Vec<LinkStatus>| links.iter().all(|link| link.definition.is_push());
        if lowered(DELETION_DELAY).is_some() && !client.links().is_ok_and(has_no_mirror) {
            let loss = "Records that the source of a link has deleted are deleted here sooner.";
            losses.insert(loss.to_owned());
        }
        if let Some(minutes) = lowered(OFFSETS_RETENTION) {
            losses.extend(of_offsets(client, minutes)?);
        }
        let has = |keys: StoreKeys| !before.value(keys.url()).is_empty();
        let is_standalone = has(BACKUP_STORE_KEYS) || before.has_encryption_key;
        let keys = if has(BACKUP_STORE_KEYS) {
            BACKUP_STORE_KEYS
        } else {
            TIER_STORE_KEYS
        };
        let url = before.value(keys.url());
        let is_moved = is_changed(keys.url())
            || url.starts_with("s3:") && is_changed(keys.endpoint())
            || is_standalone && is_changed(BACKUP_STORE_KEYS.url());
        let has_new_key = is_standalone && changes.iter().any(|it| it.0 == ENCRYPTION_KEY);
        let kept = lowered(BACKUP_COUNT);
        if url.is_empty()
            || !is_moved && !has_new_key && kept.is_none()
            || client.backup_status()?.state.last_id == 0
        {
            continue;
        }
        let backups = client.backups()?;
        if is_moved && !backups.is_empty() {
            losses.insert(format!(
                "The cluster no longer lists or maintains its {} at {url}, unless the objects \
                 were copied to the new location.",
                count(backups.len() as u64, "backup")
            ));
        }
        if has_new_key && !backups.is_empty() {
            losses.insert(format!(
                "If the key changes, the cluster no longer lists or maintains its {} at {url}. A \
                 backup can be restored only with the key that it was taken with.",
                count(backups.len() as u64, "backup")
            ));
        }
        let newest_first = backups.into_iter().rev().filter_map(|(_, it)| it.ok());
        let expired = newest_first
            .filter(|it| it.is_scheduled)
            .skip(kept.map_or(usize::MAX, |it| it as usize));
        losses.extend(expired.map(|it| format!("The scheduled backup {} is deleted.", it.id)));
    }
    Ok(Vec::from_iter(losses))
}

/// Whether retention may have moved more than `bytes` of unread messages to their internal topic.
fn may_exceed_queued(client: &mut Client, bytes: u64) -> bool {
    /// Its size is that of the packed segments, and no codec is expected to shrink them by more.
    const RATIO_MAX: u64 = 1_000;
    match client.topic(QUEUED_TOPIC, false) {
        Ok((cluster, _)) => retention::may_exceed(client, &cluster, bytes / RATIO_MAX),
        Err(error) => !error.is_unknown_topic(),
    }
}

/// Whether retention may have moved unread messages of the topic `name` to their internal topic.
pub fn may_have_unread_copies(client: &mut Client, name: &str) -> bool {
    let rules = client.mapping(None).ok();
    let rules = rules.and_then(|rules| rules.active.parse::<Rules>().ok());
    rules.is_none_or(|rules| rules.uses(name)) && may_exceed_queued(client, 0)
}

fn of_offsets(client: &mut Client, minutes: u64) -> Result<Vec<String>, ClientError> {
    let mut list = client.groups()?;
    if let Some((_, error)) = list.failures.pop() {
        return Err(error);
    }
    list.groups.retain(|it| {
        it.state == "Empty" && it.committed.as_ref().is_none_or(|all| !all.is_empty())
    });
    let age = count(minutes, "minute");
    Ok(Vec::from_iter(list.groups.iter().map(|it| {
        format!(
            "Group {:?} loses its offsets once it has been empty for {age}.",
            it.name
        )
    })))
}

/// The losses from replacing the bridge `old` with `new`, or from removing it.
fn of_bridge(
    client: &mut Client,
    old: &BridgeDefinition,
    new: Option<&BridgeDefinition>,
) -> Vec<String> {
    let name = &old.name;
    let mut waiting = || match bridges::session(client, name) {
        Ok(session) => session.as_ref().and_then(backlog),
        Err(_) => Some("an unknown number of messages".to_owned()),
    };
    let mut losses = Vec::from_iter(match new {
        // Also without a backlog: the messages from now on are never forwarded.
        None => Some(format!(
            "Bridge {name:?} is removed, and its backlog of {} is never forwarded.",
            waiting().as_deref().unwrap_or("0 messages")
        )),
        Some(new) => dropped_part(old, new).and_then(|part| {
            Some(format!(
                "Bridge {name:?} has a backlog of {}, and drops those that {part}.",
                waiting()?
            ))
        }),
    });
    let keeps_remote_session = new.is_some_and(|new| {
        (&new.address, &new.client_id, &new.user) == (&old.address, &old.client_id, &old.user)
            && (old.clean_session.remote || !new.clean_session.remote)
            && covers(&new.inbound, &old.inbound)
    });
    if !old.inbound.is_empty() && !keeps_remote_session {
        losses.push(format!(
            "Bridge {name:?} may never receive the messages that {} has queued for it.",
            old.address
        ));
    }
    losses
}

/// Which messages of the backlog of `old` the definition `new` does not forward.
fn dropped_part(old: &BridgeDefinition, new: &BridgeDefinition) -> Option<&'static str> {
    if new.clean_session.local && !old.clean_session.local {
        Some("wait when it connects")
    } else if new.drops_oldest && !old.drops_oldest {
        Some("exceed the default retention limits")
    } else if new.packet_bytes_max < old.packet_bytes_max {
        Some("exceed max.packet.bytes")
    } else if has_qos0_now(old, new) {
        Some("it cannot send at once with qos=0")
    } else if !covers(&new.outbound, &old.outbound) {
        Some("the new filters do not match")
    } else {
        (new.local_user != old.local_user).then_some("the new local.user may not read")
    }
}

/// Whether `new` sends a topic with QoS 0 for which `old` has kept a backlog.
fn has_qos0_now(old: &BridgeDefinition, new: &BridgeDefinition) -> bool {
    let queued = |bridge: &BridgeDefinition| {
        Vec::from_iter(
            bridge
                .outbound
                .iter()
                .filter(|topic| topic.qos > 0)
                .cloned(),
        )
    };
    new.outbound.iter().any(|topic| topic.qos == 0) && !covers(&queued(new), &queued(old))
}

/// Whether each filter of the topics `old` is within one of `new`.
fn covers(new: &[BridgeTopic], old: &[BridgeTopic]) -> bool {
    let [new, old] =
        [new, old].map(|topics| Vec::from_iter(topics.iter().map(|topic| &topic.filter)));
    let rules = Vec::from_iter(
        new.iter()
            .flat_map(|it| Rule::store(it, MESSAGES_TOPIC, &[])),
    );
    old.iter()
        .all(|it| new.contains(it) || rules.iter().any(|rule| rule.covers(it)))
}
