//! Edits one bridge in the setting `mqtt.bridges`, and keeps the others.

use highwater_metadata::bridges::BridgeDefinition;
use highwater_protocol_admin::SessionDescription;

use super::AdminError;
use super::loss::Change;
use crate::kafka::{Client, ClientError, ConfigResource};

pub(super) const SETTING: &str = "mqtt.bridges";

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
    let BridgeDefinition { name, .. } = definition.parse()?;
    let mut all = definitions(client)?;
    match all.iter_mut().find(|it| name_of(it) == name) {
        Some(_) if is_new => return Err(AdminError::BridgeExists(name)),
        Some(old) => *old = definition,
        None => all.push(definition),
    }
    Ok((SETTING.to_owned(), Some(all.join(","))))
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

/// The stored session of the bridge `name`; `None` until the bridge has started.
///
/// # Errors
/// See [`ClientError`].
pub fn session(client: &mut Client, name: &str) -> Result<Option<SessionDescription>, ClientError> {
    client.session(&format!("$bridge/{name}"), None)
}

/// The name in the text of a definition.
#[must_use]
pub fn name_of(definition: &str) -> &str {
    definition.split_whitespace().next().unwrap_or_default()
}
