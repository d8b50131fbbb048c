//! Edits one bridge in the setting `mqtt.bridges`, and keeps the others.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use highwater_metadata::acl::{Identity, Operation, ResourceType};
use highwater_metadata::bridges::BridgeDefinition;
use highwater_protocol_admin::{AccessQuery, SessionDescription};

use super::loss::{self, Change};
use super::{AdminError, shared_setting};
use crate::kafka::{Client, ClientError, ConfigResource};

/// The setting that has all definitions.
pub const SETTING: &str = "mqtt.bridges";

/// The definitions of all bridges: the cluster-wide ones, or else those of the settings files.
///
/// # Errors
/// See [`ClientError`].
pub fn definitions(client: &mut Client) -> Result<Vec<String>, ClientError> {
    let mut configs = client.configs(ConfigResource::AllBrokers)?;
    if configs.iter().all(|it| it.name != SETTING) {
        configs = client.configs_of_brokers()?.concat();
    }
    let values = configs
        .iter()
        .filter(|it| it.name == SETTING)
        .filter_map(|it| it.value.as_ref());
    let mut all = Vec::<String>::new();
    for text in values.flat_map(|it| it.split(',')).map(str::trim) {
        if !text.is_empty() && all.iter().all(|it| name_of(it) != name_of(text)) {
            all.push(text.to_owned());
        }
    }
    Ok(all)
}

/// The change that adds `definition`. Unless `is_new`, it replaces a bridge of the same name.
///
/// # Errors
/// See [`AdminError`].
pub fn with(client: &mut Client, definition: &str, is_new: bool) -> Result<Change, AdminError> {
    // A comma would start another bridge.
    let definition = definition.replace(',', "%2C");
    let parsed: BridgeDefinition = definition.parse()?;
    let name = parsed.name.clone();
    let mut all = definitions(client)?;
    match all.iter_mut().find(|it| name_of(it) == name) {
        Some(_) if is_new => return Err(AdminError::BridgeExists(name)),
        Some(old) => *old = definition,
        None => all.push(definition),
    }
    let change = (SETTING.to_owned(), Some(all.join(",")));
    if let Err(error) = check_rights(client, &parsed) {
        // A caller who may not change bridges at all is told that instead.
        client.validate_configs(ConfigResource::AllBrokers, &[change])?;
        return Err(error);
    }
    Ok(change)
}

/// The change that removes the bridge `name`.
///
/// # Errors
/// See [`AdminError`].
pub fn without(client: &mut Client, name: &str) -> Result<Change, AdminError> {
    let mut all = definitions(client)?;
    let at = all.iter().position(|it| name_of(it) == name);
    all.remove(at.ok_or_else(|| AdminError::UnknownBridge(name.to_owned()))?);
    Ok((SETTING.to_owned(), Some(all.join(","))))
}

/// What the change that `change` returns would lose, after the broker has validated it.
///
/// # Errors
/// See [`AdminError`].
pub fn losses(
    client: &mut Client,
    change: impl Fn(&mut Client) -> Result<Change, AdminError>,
) -> Result<Vec<String>, AdminError> {
    loop {
        let (before, changes) = (definitions(client)?, [change(client)?]);
        client.validate_configs(ConfigResource::AllBrokers, &changes)?;
        let losses = loss::of_settings(client, None, &changes);
        // A bridge that was added meanwhile would seem to be removed.
        if losses.is_empty() || definitions(client)? == before {
            return Ok(losses);
        }
    }
}

/// Makes the change that `change` returns, which is [`with`] or [`without`].
///
/// # Errors
/// See [`AdminError`].
pub fn apply(
    client: &mut Client,
    change: impl Fn(&mut Client) -> Result<Change, AdminError>,
) -> Result<(), AdminError> {
    shared_setting::edit(client, SETTING, |it| {
        Ok((change(it)?.1.unwrap_or_default(), ()))
    })
}

/// Fails if the ACLs deny the local user of `bridge` one of its filters.
fn check_rights(client: &mut Client, bridge: &BridgeDefinition) -> Result<(), AdminError> {
    let user = bridge.local_user.as_deref().unwrap_or(Identity::ANONYMOUS);
    let sent = bridge
        .outbound
        .iter()
        .map(|it| (Operation::Read, "subscribe", it.filter.clone()));
    let received =
        (bridge.inbound.iter()).map(|it| (Operation::Write, "publish", it.target_filter()));
    for (operation, verb, filter) in sent.chain(received) {
        let (is_allowed, _) = client.authorize(AccessQuery {
            user: user.to_owned(),
            host: Some(Ipv4Addr::LOCALHOST.to_string()),
            client_id: format!("$bridge/{}", bridge.name),
            resource_type: ResourceType::MqttTopic as u8,
            name: filter.clone(),
            operation: operation as u8,
        })?;
        if !is_allowed {
            let user = user.to_owned();
            return Err(AdminError::BridgeDenied { user, verb, filter });
        }
    }
    Ok(())
}

/// The stored session of the bridge `name`; `None` until the bridge has started.
///
/// # Errors
/// See [`ClientError`].
pub fn session(client: &mut Client, name: &str) -> Result<Option<SessionDescription>, ClientError> {
    client.session(&format!("$bridge/{name}"), None)
}

/// A bridge that waits at rejected messages.
#[derive(Clone, Debug)]
pub struct Blocked {
    /// Says which messages are rejected, and why.
    pub description: String,
    /// The address of the broker that runs it.
    addr: String,
}

/// The blocked bridges of the brokers that respond, by name.
///
/// # Errors
/// See [`ClientError`].
pub fn all_blocked(client: &mut Client) -> Result<BTreeMap<String, Blocked>, ClientError> {
    let mut all = BTreeMap::new();
    let brokers = client.brokers()?.brokers.into_values();
    for addr in brokers
        .filter(|broker| !broker.is_fenced)
        .map(|broker| broker.addr)
    {
        // Such a broker is down, or its release drops rejected messages.
        for (name, description) in client.rejected_messages(&addr).unwrap_or_default() {
            let addr = addr.clone();
            all.insert(name, Blocked { description, addr });
        }
    }
    Ok(all)
}

/// The bridge `name`, if it is blocked.
///
/// # Errors
/// See [`AdminError`].
pub fn blocked(client: &mut Client, name: &str) -> Result<Blocked, AdminError> {
    if definitions(client)?
        .iter()
        .all(|text| name_of(text) != name)
    {
        return Err(AdminError::UnknownBridge(name.to_owned()));
    }
    let blocked = all_blocked(client)?.remove(name);
    blocked.ok_or_else(|| AdminError::BridgeNotBlocked(name.to_owned()))
}

/// Drops the rejected messages of the bridge `name`, and describes them.
///
/// # Errors
/// See [`AdminError`].
pub fn skip(client: &mut Client, name: &str, blocked: &Blocked) -> Result<String, AdminError> {
    let skipped = client.skip_rejected(&blocked.addr, name)?;
    skipped.ok_or_else(|| AdminError::BridgeNotBlocked(name.to_owned()))
}

/// The name in the text of a definition.
#[must_use]
pub fn name_of(definition: &str) -> &str {
    definition.split_whitespace().next().unwrap_or_default()
}
