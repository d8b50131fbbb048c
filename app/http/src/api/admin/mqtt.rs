//! Mapping rules and bridges. A bridge's definition names the files with its secrets, and has none.

use axum::Json;
use axum::extract::State;
use highwater_client::admin::mapping;
use highwater_client::kafka::{Client, ConfigResource};
use highwater_metadata::bridges::BridgeDefinition;
use highwater_metadata::mapping::{MESSAGES_TOPIC, Rule, Rules};
use highwater_types::BrokerId;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Empty, Named, Outcome, conflict, done, invalid, run};
use crate::{ApiError, AppState, User};

const BRIDGES_SETTING: &str = "mqtt.bridges";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SetRule {
    /// With `expose`, the prefix.
    filter: String,
    topic: String,
    #[serde(default)]
    expose: bool,
    #[serde(default)]
    hashed_levels: Vec<u32>,
    position: Option<u16>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct DeleteRule {
    filter: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SetBridge {
    definition: String,
    /// Whether to reject the name of an existing bridge.
    #[serde(default)]
    is_new: bool,
}

pub(super) fn rules(client: &mut Client, _: Empty) -> Outcome {
    let status = client.mapping(None)?;
    let rules: Rules = status.active.parse().map_err(invalid)?;
    let rules = rules.as_slice().iter().map(|it| {
        json!({
            "filter": it.filter(),
            "topic": it.topic().to_string(),
            "expose": it.exposed_as().is_some(),
            "hashed_levels": Vec::from_iter(it.hashed_levels()),
        })
    });
    let rules = Vec::from_iter(rules);
    Ok(json!({ "rules": rules, "default_topic": MESSAGES_TOPIC, "pending": status.pending }))
}

pub(super) fn set_rule(client: &mut Client, input: SetRule) -> Outcome {
    let rule = if input.expose {
        Rule::expose(&input.filter, &input.topic)
    } else {
        Rule::store(&input.filter, &input.topic, &input.hashed_levels)
    };
    let ((position, _), _) = mapping::set(client, &rule.map_err(invalid)?, input.position)?;
    Ok(json!({ "position": position }))
}

pub(super) fn delete_rule(client: &mut Client, input: DeleteRule) -> Outcome {
    mapping::delete(client, &[input.filter])?;
    done()
}

pub(super) async fn bridges(
    State(state): State<AppState>,
    user: User,
) -> Result<Json<Value>, ApiError> {
    let (broker, who) = (state.config.broker, user.0.clone());
    let running = state
        .engine
        .call(|engine| async move { engine.cluster.bridges(&who).await })
        .await?;
    let list = move |client: &mut Client| {
        let bridges = definitions(client, broker)?.into_iter().map(|text| {
            let found = running.iter().find(|(_, it)| it.name == name_of(&text));
            let status = found.map(|(broker, it)| {
                json!({
                    "broker": broker,
                    "is_connected": it.is_connected,
                    "backlog": it.backlog,
                    "is_backlog_exact": it.is_backlog_exact,
                })
            });
            json!({ "name": name_of(&text), "definition": text, "status": status })
        });
        Ok(json!({ "bridges": Vec::from_iter(bridges) }))
    };
    run(state, user, Box::new(list)).await
}

pub(super) async fn set_bridge(
    State(state): State<AppState>,
    user: User,
    Json(input): Json<SetBridge>,
) -> Result<Json<Value>, ApiError> {
    if input.definition.contains(',') {
        return Err(invalid(
            "Write a comma in the definition of a bridge as `%2C`.",
        ));
    }
    let BridgeDefinition { name, .. } = input.definition.parse().map_err(invalid)?;
    change_bridges(state, user, move |all| {
        match all.iter_mut().find(|it| name_of(it) == name) {
            Some(_) if input.is_new => {
                return Err(conflict(format!(
                    "The bridge `{name}` exists. Edit it instead."
                )));
            }
            Some(old) => *old = input.definition,
            None => all.push(input.definition),
        }
        Ok(())
    })
    .await
}

pub(super) async fn delete_bridge(
    State(state): State<AppState>,
    user: User,
    Json(Named { name }): Json<Named>,
) -> Result<Json<Value>, ApiError> {
    change_bridges(state, user, move |all| {
        let at = all.iter().position(|it| name_of(it) == name);
        all.remove(at.ok_or_else(|| conflict(format!("The bridge `{name}` does not exist.")))?);
        Ok(())
    })
    .await
}

/// Applies `edit` to this broker's definitions, and sets the result for all brokers.
async fn change_bridges(
    state: AppState,
    user: User,
    edit: impl FnOnce(&mut Vec<String>) -> Result<(), ApiError> + Send + 'static,
) -> Result<Json<Value>, ApiError> {
    let broker = state.config.broker;
    let change = move |client: &mut Client| {
        let mut all = definitions(client, broker)?;
        edit(&mut all)?;
        let setting = (BRIDGES_SETTING.to_owned(), Some(all.join(",")));
        client.alter_configs(ConfigResource::AllBrokers, &[setting])?;
        done()
    };
    run(state, user, Box::new(change)).await
}

/// The definitions that apply on `broker`, also if they are from its settings file.
fn definitions(client: &mut Client, broker: BrokerId) -> Result<Vec<String>, ApiError> {
    let configs = client.configs(ConfigResource::Broker(broker.0.cast_signed()))?;
    let setting = configs.into_iter().find(|it| it.name == BRIDGES_SETTING);
    let text = setting.and_then(|it| it.value).unwrap_or_default();
    Ok(text
        .split(',')
        .map(str::trim)
        .filter(|it| !it.is_empty())
        .map(str::to_owned)
        .collect())
}

fn name_of(definition: &str) -> &str {
    definition.split_whitespace().next().unwrap_or_default()
}
